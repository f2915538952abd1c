//! `meshwork log consume`: prints the entries that a consumer has not confirmed, and confirms them.

use std::ffi::OsString;
use std::path::Path;
use std::process;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::logs::{UnconfirmedEntries, UnconfirmedEntry};
use meshwork::internals::platform::keeper;
use meshwork_base::locked::Locked;
use meshwork_sync::{Key, Prefix};
use serde::de::IgnoredAny;
use serde_json::json;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::events::{Events, Frame};
use super::exit::{Exit, Failure, INTERRUPTED};
use super::key::{Reach, prefix_bytes};
use super::signals::Signals;
use super::{loader, output};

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
    /// Let a new consumer skip the entries before this time, such as 2h for two hours ago, or 2026-12-24T18:00:00Z
    #[arg(long, value_parser = super::undelete::past, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<u64>,
    /// The largest number of entries in one batch, up to 200
    #[arg(long, value_name = "COUNT", default_value_t = 200, value_parser = clap::value_parser!(u8).range(1..=200))]
    batch: u8,
    /// End after the first batch
    #[arg(long, conflicts_with = "follow")]
    once: bool,
    /// Print the next batch, and leave it unconfirmed
    #[arg(long, conflicts_with_all = ["follow", "since", "command"])]
    peek: bool,
    #[command(flatten)]
    reach: Reach,
    /// Print one object for each entry
    #[arg(long)]
    json: bool,
    /// A program that gets each batch on its standard input. Only its exit code 0 confirms the batch
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

struct RunningConsumer<'a> {
    folder: &'a Path,
    args: &'a ConsumeArgs,
    client: NodeClient,
    stop: Arc<Locked<CleanStop>>,
    /// The last reported outage, which is not repeated for each attempt.
    outage: Option<String>,
    /// Whether the command has checked that `--since` applies.
    has_start: bool,
    /// Whether the node has reported entries that expired unread.
    has_gap: bool,
    /// Whether the last batch came from a node that reaches too few replicas.
    is_stale: bool,
}

/// Lets a signal end the command only between two batches, so that the next run repeats no entry.
struct CleanStop {
    has_batch: bool,
    is_asked: bool,
    /// The process of the running loader.
    loader: Option<u32>,
    exit_code: i32,
}

/// The pause before a follower asks its node again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

const CLOCKS_DIFFER_MS: u64 = 1_000;

const GAP_ADVICE: &str = "run the consumer more often, or give the entries a longer lifetime";

pub(super) fn run(folder: &Path, args: &ConsumeArgs) -> Result<(), Failure> {
    if !args.peek && args.command.is_empty() {
        loader::refuse_pipe()?;
    }

    let mut consumer = RunningConsumer {
        folder,
        args,
        client: NodeClient::open(folder)?,
        // A signal is the ordinary end of a follower.
        stop: CleanStop::listen(if args.follow { 0 } else { INTERRUPTED })?,
        outage: None,
        has_start: false,
        has_gap: false,
        is_stale: false,
    };

    if !args.follow {
        consumer.catch_up()?;
        if consumer.has_gap {
            let message = format!("{} may have missed entries", args.name);
            return Err(Failure::new(Exit::Incomplete, message).hint(GAP_ADVICE));
        }
        return Ok(());
    }

    loop {
        consumer.follow()?;
        consumer.await_node(Failure::new(Exit::NoNode, "the node stopped"))?;
    }
}

impl CleanStop {
    fn listen(exit_code: i32) -> Result<Arc<Locked<Self>>, Failure> {
        let stop = Arc::new(Locked::new(Self {
            has_batch: false,
            is_asked: false,
            loader: None,
            exit_code,
        }));

        let shared = Arc::clone(&stop);
        Signals::each(Signals::listen_to_hangups, move || {
            shared.lock().handle_signal();
            true
        })?;
        Ok(stop)
    }

    fn handle_signal(&mut self) {
        if !self.has_batch {
            process::exit(self.exit_code);
        }
        if std::mem::replace(&mut self.is_asked, true) {
            // The signal of a terminal has not reached the loader.
            self.loader.into_iter().for_each(keeper::terminate_group);
            process::exit(INTERRUPTED);
        }
        output::note("# stopping after this batch; press Ctrl-C again to stop at once");
    }

    fn end_batch(&mut self) {
        self.has_batch = false;
        if self.is_asked {
            process::exit(self.exit_code);
        }
    }
}

impl RunningConsumer<'_> {
    /// Pauses a follower after an outage of its node. Returns any other failure.
    fn await_node(&mut self, failure: Failure) -> Result<(), Failure> {
        let outages = [Exit::NoNode, Exit::Unavailable, Exit::Failed, Exit::Unknown];
        if !self.args.follow || !outages.contains(&failure.exit) {
            return Err(failure);
        }

        if self.outage.as_ref() != Some(&failure.message) {
            output::note(format_args!("# waiting for the node: {}", failure.message));
            self.outage = Some(failure.message);
        }

        // A node that has restarted may have another address and another token.
        thread::sleep(RETRY_AFTER);
        if let Ok(client) = NodeClient::open(self.folder) {
            self.client = client;
        }
        Ok(())
    }

    /// Repeats a request of a follower until its node answers.
    fn persist<T>(
        &mut self,
        request: impl Fn(&NodeClient) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        loop {
            match request(&self.client) {
                Ok(answer) => {
                    self.outage = None;
                    return Ok(answer);
                }
                Err(failure) => self.await_node(failure)?,
            }
        }
    }

    /// Delivers the entries as they arrive, until the node ends its watch.
    fn follow(&mut self) -> Result<(), Failure> {
        // The watch begins first, so that it reports each entry that a read does not have.
        let prefix = prefix_bytes(&self.args.prefix);
        let watch = || ApiPath::from("watch").with("prefix", &prefix);
        let changes = Events::new(self.persist(|client| client.stream(watch()))?);

        // One read answers all changes so far, so the channel keeps a single signal.
        let (signal, signals) = sync_channel(1);
        thread::spawn(move || {
            let is_news =
                |frame: &Frame| matches!(frame.event.as_str(), "changed" | "missed" | "stale");
            for _ in changes.filter(is_news) {
                signal.try_send(()).unwrap_or_default();
            }
        });

        self.catch_up()?;
        signals.iter().try_for_each(|()| self.catch_up())
    }

    /// Delivers and confirms batches until no further entry is known.
    fn catch_up(&mut self) -> Result<(), Failure> {
        let args = self.args;
        let path = || {
            let consumer = args.reach.path("consumers", &args.name);
            let logs = consumer.with("prefix", prefix_bytes(&args.prefix));
            let batch = logs.with("limit", args.batch.to_string());
            match args.since {
                Some(at_ms) => batch.with("since_ms", at_ms.to_string()),
                None => batch,
            }
        };

        loop {
            let batch: UnconfirmedEntries = self.persist(|client| client.get(path()))?;
            self.report(&batch);

            let has_entries = !batch.entries.is_empty();
            if has_entries || batch.expired_since_ms.is_some() {
                self.process(&batch)?;
            }
            if !batch.more || has_entries && (args.once || args.peek) {
                return Ok(());
            }
        }
    }

    /// Names the entries that the consumer does not get.
    fn report(&mut self, batch: &UnconfirmedEntries) {
        let name = &self.args.name;
        if batch.missing > 0 {
            output::note(format_args!(
                "# some entries follow later: no reachable replica has all keys of {} of 4096 partitions",
                batch.missing
            ));
        }

        if batch.stale && !self.is_stale {
            output::note(
                "# entries of other nodes follow later: too few replicas can be reached, or the disk of the node is full",
            );
        }
        self.is_stale = batch.stale;

        if let Some(at_ms) = batch.expired_since_ms {
            self.has_gap = true;
            output::note(format_args!(
                "# entries that arrived after {} may have expired or been deleted before {name} read them",
                output::date(at_ms)
            ));
        }

        // The node limits the start to its own time, which can differ a little.
        let is_first = !std::mem::replace(&mut self.has_start, true);
        let start_ms = batch.since_ms.unwrap_or(0);
        if is_first && self.args.since > Some(start_ms + CLOCKS_DIFFER_MS) {
            output::note(format_args!(
                "# {name} has run before, so it continues at its position, and --since skips nothing further"
            ));
        }
    }

    /// Delivers a batch, and confirms it together with its report of a gap.
    fn process(&mut self, batch: &UnconfirmedEntries) -> Result<(), Failure> {
        let args = self.args;
        self.stop.lock().has_batch = true;

        if !batch.entries.is_empty() {
            self.deliver(&batch.entries)?;
        }

        if !args.peek {
            let confirmation = json!({ "receipt": batch.receipt });
            let path = || args.reach.path("consumers", &args.name);
            self.persist(|client| client.post::<IgnoredAny>(path(), &confirmation))?;
        }

        self.stop.lock().end_batch();
        Ok(())
    }

    /// Passes a batch to the user's program, or else prints it.
    fn deliver(&self, entries: &[UnconfirmedEntry]) -> Result<(), Failure> {
        let lines = entries.iter().map(|entry| line_of(entry, self.args));
        let lines = lines.collect::<Result<Vec<_>, _>>()?;
        let Some((program, arguments)) = self.args.command.split_first() else {
            return loader::print(&lines);
        };

        let started = |process| self.stop.lock().loader = Some(process);
        let loaded = loader::load(&lines, program, arguments, started);
        self.stop.lock().loader = None;
        loaded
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
