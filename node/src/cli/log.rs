//! `meshwork log`: event logs.

use std::path::Path;

use clap::{Args, Subcommand};
use meshwork::LogCursor;
use meshwork::internals::doors::answers::logs::{AppendedEntry, EntriesPage, ListedEntry};
use meshwork_sync::{EntryId, Key};
use serde_json::json;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::events::Events;
use super::exit::Failure;
use super::key::{Reach, prefix_bytes};
use super::until::StaysUntil;
use super::{input, output};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A stream is a list of entries in JSON, each of which is written once. Any node appends, without a \
network too, and all nodes order the entries alike: by the time of their append. An entry from a \
node that was offline is therefore late, and --from shows it as such. In a strong namespace, no \
entry is late.

Examples:
  meshwork log append orders/7 '{\"paid\": 12}' --expires 90d
  meshwork log read orders/7
  meshwork log read orders/7 --from CURSOR --follow --json
  meshwork log consume readings/ --as collectors/billing --follow --json -- ./load.sh")]
pub(crate) enum LogCommand {
    /// Append an entry to a stream, and print its id
    Append(AppendArgs),
    /// Print the entries of a stream
    Read(EntriesArgs),
    /// Print the new entries of all streams under a prefix, and remember them in the mesh
    ///
    /// Entries in a terminal or a file count as processed. A pipe is refused, because its reader may
    /// fail: name the reader after `--`. The exit code 9 reports entries that expired unread.
    Consume(super::consume::ConsumeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AppendArgs {
    /// The stream: namespace/name
    stream: Key,
    /// The entry in JSON, up to 64 KiB; `-` reads standard input
    #[arg(allow_hyphen_values = true)]
    value: String,
    #[command(flatten)]
    until: StaysUntil,
    #[command(flatten)]
    reach: Reach,
    /// Print the id, and how many replicas have stored the entry, as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct EntriesArgs {
    /// The stream: namespace/name
    stream: Key,
    /// Continue from the cursor of an earlier read, or after the entry with this id
    #[arg(long, value_name = "CURSOR", default_value = "start")]
    from: LogCursor,
    /// Print at most this many entries
    #[arg(long, value_name = "COUNT", conflicts_with = "follow", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Wait for further entries, until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    reach: Reach,
    /// Print one object for each entry, and one with the cursor after them
    #[arg(long)]
    json: bool,
}

/// Prints the entries of a stream, page by page.
struct EntryPrinter<'a> {
    door: NodeClient,
    args: &'a EntriesArgs,
    cursor: String,
    left: u64,
    /// The last warning, which is not repeated for each page.
    warned: Option<String>,
    /// Whether the last printed entry had an estimated time.
    is_estimated: bool,
}

pub(crate) fn run(folder: &Path, command: &LogCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    match command {
        LogCommand::Append(args) => append(&door, args),
        LogCommand::Consume(args) => super::consume::run(folder, args),
        LogCommand::Read(args) => {
            let printer = EntryPrinter {
                door,
                args,
                cursor: args.from.to_string(),
                left: args.limit.unwrap_or(u64::MAX),
                warned: None,
                is_estimated: false,
            };
            printer.run()
        }
    }
}

fn append(door: &NodeClient, args: &AppendArgs) -> Result<(), Failure> {
    let value = match args.value.as_str() {
        "-" => input::read_stdin()?,
        value => value.into(),
    };
    let value = input::json(value, "the JSON of the entry").map_err(|failure| {
        failure.hint("an entry looks like '{\"paid\": 12}', and a text needs quotes: '\"paid\"'")
    })?;
    let path = args.until.on(args.reach.path("logs", &args.stream));
    let answer: WithJson<AppendedEntry> = door.send(Method::POST, path, value.as_bytes())?;
    args.reach.tell(door, None, Some(answer.acknowledged));
    match args.json {
        true => output::json(&answer),
        false => output::line(&answer.id),
    }
}

impl EntryPrinter<'_> {
    fn run(mut self) -> Result<(), Failure> {
        if !self.args.follow {
            return self.catch_up(Reported::Always);
        }
        // The watch begins first, so that it reports each entry that the read does not have.
        let entries = prefix_bytes(&EntryId::prefix_of(&self.args.stream));
        let path = ApiPath::from("watch").with("prefix", entries);
        let mut changes = Events::new(self.door.stream(path)?);
        self.catch_up(Reported::Always)?;
        for frame in &mut changes {
            match frame.event.as_str() {
                "changed" | "missed" => self.catch_up(Reported::AfterEntries)?,
                "stale" => super::watch::note_stale(&frame.read()?),
                "failed" => return Err(frame.failure()),
                _ => {}
            }
        }
        Err(changes
            .end()
            .hint(format!("continue later: --from {}", self.cursor)))
    }

    /// Prints the entries after the cursor, and then the new cursor.
    fn catch_up(&mut self, reported: Reported) -> Result<(), Failure> {
        let before = self.left;
        while self.left > 0 {
            let path = self.args.reach.path("logs", &self.args.stream);
            let path = path.with("from", &self.cursor);
            let page: EntriesPage<ListedEntry> =
                self.door.get(path.with("limit", self.left.to_string()))?;
            self.warn(&page)?;
            for entry in &page.entries {
                self.print(entry)?;
                self.left = self.left.saturating_sub(1);
            }
            self.cursor = page.cursor;
            if !page.more {
                break;
            }
        }
        let cursor = &self.cursor;
        match (reported, self.args.json) {
            (Reported::AfterEntries, true) if self.left == before => {}
            (_, true) => output::json(&json!({ "cursor": cursor }))?,
            (Reported::AfterEntries, false) => {}
            (Reported::Always, false) if cursor == "start" => {
                output::note(format_args!("# {} has no entries", self.args.stream));
            }
            (Reported::Always, false) => {
                output::note(format_args!("# to continue from here: --from {cursor}"));
            }
        }
        Ok(())
    }

    fn print(&mut self, entry: &ListedEntry) -> Result<(), Failure> {
        if self.args.json {
            return output::json(entry);
        }
        // In JSON, a line end can stand only between two tokens.
        let value = entry.value.get().replace(['\r', '\n'], " ");
        let at = output::date(entry.at_ms);
        let (id, value) = (output::one_line(&entry.id), output::plain(&value));
        let late = if entry.late { "  (late)" } else { "" };
        // The note goes to standard error, because scripts read the value up to the end of its line.
        match (
            std::mem::replace(&mut self.is_estimated, entry.estimated),
            entry.estimated,
        ) {
            (false, true) => output::note(format_args!("# the following times are estimated")),
            (true, false) => output::note(format_args!("# end of the estimated times")),
            _ => {}
        }
        output::line(format_args!("{at}  {id}  {value}{late}"))
    }

    /// Reports that a page may lack entries.
    fn warn(&mut self, page: &EntriesPage<ListedEntry>) -> Result<(), Failure> {
        let warning = match (&page.late_unknown, page.missing) {
            (Some(reason), _) => Some(format!(
                "late entries before the cursor may be left out, and `meshwork log consume` misses none: {reason}"
            )),
            (None, 0) => page.stale.then(|| {
                "entries of other nodes may be missing: too few replicas can be reached".to_owned()
            }),
            (None, missing) => Some(format!(
                "entries may be missing: no reachable replica has all keys of {missing} of 4096 partitions"
            )),
        };
        if let Some(warning) = warning.filter(|it| self.warned.as_ref() != Some(it)) {
            output::note(format_args!("# {}", output::one_line(&warning)));
            if self.args.json {
                let (missing, stale) = (page.missing, page.stale);
                let late = &page.late_unknown;
                output::json(&json!({"late_unknown": late, "missing": missing, "stale": stale}))?;
            }
            self.warned = Some(warning);
        }
        Ok(())
    }
}

/// When the cursor is printed.
#[derive(Clone, Copy)]
enum Reported {
    Always,
    /// Only in JSON, and only if there were entries.
    AfterEntries,
}
