//! `meshwork log consume`: prints the entries that a consumer has not confirmed, and confirms them.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{TrySendError, sync_channel};
use std::thread;
use std::time::Duration;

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
    /// Wait for further entries until Ctrl-C, also while the node restarts
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    reach: Reach,
    /// Print one object for each entry
    #[arg(long)]
    json: bool,
    /// A program that gets each batch on its standard input. Only its exit code 0 confirms the batch
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// The side that has ended the command.
enum Interruption {
    Node(Failure),
    /// The receiver of the entries has failed, so their batch stays unconfirmed.
    Receiver(Failure),
}

/// The pause before a follower asks its node again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) fn run(folder: &Path, args: &ConsumeArgs) -> Result<(), Failure> {
    let mut client = NodeClient::open(folder)?;
    if !args.follow {
        let ended = catch_up(&client, args);
        return ended.map_err(|(Interruption::Node(it) | Interruption::Receiver(it))| it);
    }

    let mut reported = None;
    loop {
        let failure = match follow(&client, args) {
            Ok(()) => Failure::new(Exit::NoNode, "the node stopped"),
            Err(Interruption::Node(failure)) if is_transient(&failure) => failure,
            Err(Interruption::Node(failure) | Interruption::Receiver(failure)) => {
                return Err(failure);
            }
        };

        if reported.as_ref() != Some(&failure.message) {
            output::note(format_args!("# waiting for the node: {}", failure.message));
            reported = Some(failure.message);
        }

        // A node that has restarted may have another address and another token.
        thread::sleep(RETRY_AFTER);
        client = NodeClient::open(folder).unwrap_or(client);
    }
}

fn is_transient(failure: &Failure) -> bool {
    let is_outage = [Exit::NoNode, Exit::Unavailable, Exit::Failed, Exit::Unknown];
    is_outage.contains(&failure.exit)
}

/// Delivers the entries as they arrive, until the node ends its watch.
fn follow(client: &NodeClient, args: &ConsumeArgs) -> Result<(), Interruption> {
    // The watch begins first, so that it reports each entry that a read does not have.
    let watch = ApiPath::from("watch").with("prefix", prefix_bytes(&args.prefix));
    let changes = Events::new(client.stream(watch).map_err(Interruption::Node)?);

    // One read answers all changes so far, so the channel keeps a single signal.
    let (signal, signals) = sync_channel(1);
    thread::spawn(move || {
        for frame in changes {
            let is_news = matches!(frame.event.as_str(), "changed" | "missed");
            if is_news && signal.try_send(()) == Err(TrySendError::Disconnected(())) {
                return;
            }
        }
    });

    loop {
        // A failed read is repeated under the same watch, so that an outage costs no further streams.
        match catch_up(client, args) {
            Err(Interruption::Node(failure)) if failure.exit == Exit::Unavailable => {
                output::note(format_args!("# trying again: {}", failure.message));
                thread::sleep(5 * RETRY_AFTER);
                continue;
            }
            ended => ended?,
        }

        if signals.recv().is_err() {
            return Ok(());
        }
    }
}

/// Delivers and confirms batches until no further entry is known.
fn catch_up(client: &NodeClient, args: &ConsumeArgs) -> Result<(), Interruption> {
    let consumer = || args.reach.path("consumers", &args.name);
    loop {
        let path = consumer().with("prefix", prefix_bytes(&args.prefix));
        let batch: UnconfirmedEntries = client.get(path).map_err(Interruption::Node)?;
        if batch.missing > 0 {
            output::note(format_args!(
                "# some entries follow later: no reachable replica has all keys of {} of 4096 partitions",
                batch.missing
            ));
        }

        if !batch.entries.is_empty() {
            deliver(&batch.entries, args).map_err(Interruption::Receiver)?;

            let confirmation = json!({ "receipt": batch.receipt });
            let confirmed = client.post::<IgnoredAny>(consumer(), &confirmation);
            confirmed.map_err(Interruption::Node)?;
        }

        if !batch.more {
            return Ok(());
        }
    }
}

/// Passes a batch to the user's program, or else prints it.
fn deliver(entries: &[UnconfirmedEntry], args: &ConsumeArgs) -> Result<(), Failure> {
    let lines = entries.iter().map(|entry| line_of(entry, args));
    let lines = lines.collect::<Result<Vec<_>, _>>()?;
    let Some((program, arguments)) = args.command.split_first() else {
        return lines.iter().try_for_each(output::line);
    };

    let name = program.display();
    let mut command = Command::new(program);
    let started = command.args(arguments).stdin(Stdio::piped()).spawn();
    let mut child = started
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot start {name}: {error}")))?;

    // A program may end without reading its input, and its exit code then decides alone.
    if let Some(mut input) = child.stdin.take() {
        drop(input.write_all((lines.join("\n") + "\n").as_bytes()));
    }

    let status = child.wait()?;
    match status.success() {
        true => Ok(()),
        false => Err(
            Failure::new(Exit::Failed, format!("{name} has failed ({status})"))
                .hint("its batch is not confirmed, so the next run passes it again"),
        ),
    }
}

fn line_of(entry: &UnconfirmedEntry, args: &ConsumeArgs) -> Result<String, serde_json::Error> {
    // In JSON, a line end can stand only between two tokens.
    let on_one_line = |json: &str| json.replace(['\r', '\n'], " ");
    if args.json {
        return Ok(on_one_line(&serde_json::to_string(entry)?));
    }

    Ok(format!(
        "{}  {}  {}  {}",
        output::date(entry.at_ms),
        output::one_line(&entry.log),
        output::one_line(&entry.id),
        output::plain(&on_one_line(entry.value.get()))
    ))
}
