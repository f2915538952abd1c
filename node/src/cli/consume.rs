//! `meshwork log consume`: prints the entries that a consumer has not confirmed, and confirms them.

use std::sync::mpsc::sync_channel;

use clap::Args;
use meshwork::internals::doors::answers::logs::{UnconfirmedEntries, UnconfirmedEntry};
use meshwork_sync::{Key, Prefix};
use serde::de::IgnoredAny;
use serde_json::json;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::events::Events;
use super::exit::{Exit, Failure};
use super::key::{Reach, prefix_bytes};
use super::output;

#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    /// The streams: namespace/, and the first characters of their names
    #[arg(value_parser = Prefix::parse)]
    prefix: Prefix,
    /// The name of the consumer, namespace/name, under which its position is stored
    #[arg(long = "as", value_name = "KEY")]
    name: Key,
    /// Wait for further entries, until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    reach: Reach,
    /// Print one object for each entry
    #[arg(long)]
    json: bool,
}

pub(super) fn run(client: &NodeClient, args: &ConsumeArgs) -> Result<(), Failure> {
    if !args.follow {
        return catch_up(client, args);
    }

    // The watch begins first, so that it reports each entry that a read does not have.
    let watch = ApiPath::from("watch").with("prefix", prefix_bytes(&args.prefix));
    let changes = Events::new(client.stream(watch)?);

    // One read answers all changes so far, so the channel keeps a single signal.
    let (signal, signals) = sync_channel(1);
    let watcher = std::thread::spawn(move || {
        for frame in changes {
            match frame.event.as_str() {
                "changed" | "missed" => signal.try_send(()).unwrap_or_default(),
                "failed" => return Some(frame),
                _ => {}
            }
        }
        None
    });

    catch_up(client, args)?;
    for () in signals {
        catch_up(client, args)?;
    }

    Err(match watcher.join().ok().flatten() {
        Some(frame) => frame.failure(),
        None => Failure::new(Exit::NoNode, "the node stopped")
            .hint("run the same command later, or on another member"),
    })
}

/// Prints and confirms batches until no further entry is known.
fn catch_up(client: &NodeClient, args: &ConsumeArgs) -> Result<(), Failure> {
    let consumer = || args.reach.path("consumers", &args.name);
    loop {
        let path = consumer().with("prefix", prefix_bytes(&args.prefix));
        let batch: UnconfirmedEntries = client.get(path)?;
        if batch.missing > 0 {
            output::note(format_args!(
                "# some entries follow later: no reachable replica has all keys of {} of 4096 partitions",
                batch.missing
            ));
        }

        // A failed output ends the command before the confirmation, so the next run repeats it.
        for entry in &batch.entries {
            print(entry, args)?;
        }
        if !batch.entries.is_empty() {
            let confirmation = json!({ "receipt": batch.receipt });
            client.post::<IgnoredAny>(consumer(), &confirmation)?;
        }

        if !batch.more {
            return Ok(());
        }
    }
}

fn print(entry: &UnconfirmedEntry, args: &ConsumeArgs) -> Result<(), Failure> {
    if args.json {
        return output::json(entry);
    }

    // In JSON, a line end can stand only between two tokens.
    let value = entry.value.get().replace(['\r', '\n'], " ");
    output::line(format_args!(
        "{}  {}  {}  {}",
        output::date(entry.at_ms),
        output::one_line(&entry.log),
        output::one_line(&entry.id),
        output::plain(&value)
    ))
}
