//! The commands for registers and counters, and functions for keys of any kind.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::keys::{ChangeAnswer, KeyAnswer, KeyValue};
use meshwork::internals::doors::answers::strong::StaleStrongValue;
use meshwork::internals::is_file;
use meshwork::internals::shell_word;
use meshwork_sync::Key;
use serde_json::{Value as Json, json};
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::collections::KeyArgs;
use super::confirm::Consent;
use super::csv_rows::Quotes;
use super::exit::{Exit, Failure};
use super::input::argument_or_file;
use super::key::{self, Reach};
use super::key_file::{KeyFile, KeySource};
use super::many_keys::ChangeSender;
use super::missing::with_nearest;
use super::selection::{self, Selection};
use super::until::StaysUntil;
use super::vectors::print_siblings;
use super::{output, show};

#[derive(Debug, Args)]
#[command(after_help = "\
A value can be up to 16 MiB long, and 256 KiB in a strong namespace. For larger data, use \
`meshwork files put`. Writes to strong keys always need a majority of the voters, whatever --level \
says.

A key with --expires is hidden at that time, by clocks that may differ by a minute, and deleted on \
all nodes a few minutes later. The next write without --expires removes the limit. Strong keys \
cannot expire.

--from reads JSON lines, a JSON array, or CSV with the names of the columns in its first row. With \
--key, each record is written as an object in JSON. Without it, a record looks like {\"key\": \
\"notes/a\", \"value\": {\"owner\": \"ann\"}}; a string is written as its text, and any other value as \
JSON. If a record has a mistake, nothing is written.

Examples:
  meshwork put notes/today 'buy tea'
  date | meshwork put notes/today -
  meshwork put photos/cat --file cat.jpg --level quorum
  meshwork put sessions/ab12 ann --expires 1h
  meshwork put --from notes.jsonl
  meshwork put people/ --from people.csv --key id")]
pub(crate) struct PutArgs {
    /// The key to write: namespace/name. With --from, the beginning of all keys, such as people/
    #[arg(required_unless_present = "from")]
    key: Option<String>,
    /// The value; `-` reads standard input
    #[arg(required_unless_present_any = ["file", "from"], allow_hyphen_values = true)]
    value: Option<String>,
    /// Read the value from a file
    #[arg(long, conflicts_with = "value", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Write all keys in a file of JSON or CSV; `-` reads standard input
    #[arg(long, conflicts_with_all = ["value", "file"], value_name = "FILE")]
    from: Option<PathBuf>,
    /// The column or field that contains the key of each record
    #[arg(long = "key", requires = "from", conflicts_with_all = ["value", "file"], value_name = "COLUMN")]
    column: Option<String>,
    /// Read quotes in CSV as text, for files that never quote their cells
    #[arg(long, requires = "from", conflicts_with_all = ["value", "file"])]
    no_quotes: bool,
    #[command(flatten)]
    until: StaysUntil,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    answer: WriteOutput,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Sets, lists and maps are printed with one entry per line, flags as `on` or `off`, and custom types \
as bytes if this node can merge them. --json also shows the token of a fenced value, and this \
node's rights on a bounded counter. Strong keys are always read from a majority of the voters, \
whatever --level says, unless you add --stale.

Examples:
  meshwork get notes/today
  meshwork get notes/today --siblings     all values that were written at the same time
  meshwork get photos/cat > cat.jpg --level quorum
  meshwork get bank/alice --stale         a strong key without a majority; may be outdated")]
pub(crate) struct GetArgs {
    /// The key to read: namespace/name
    key: Key,
    /// Show all concurrent values, and their writers on standard error; --json also shows their times
    #[arg(long)]
    siblings: bool,
    #[command(flatten)]
    reach: Reach,
    /// Read a strong key from any one voter, and print how old the value may be
    #[arg(long, conflicts_with = "siblings")]
    stale: bool,
    /// Print all details as JSON
    #[arg(long, conflicts_with = "siblings")]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
If another node writes the key at the same time, and this node has not seen that write, the new \
value stays. This cannot happen in strong namespaces. `meshwork undelete` restores a deleted key.

Examples:
  meshwork del notes/today
  meshwork del notes/ --all
  meshwork del notes/2025/ --all --yes")]
pub(crate) struct DelArgs {
    /// The key to delete: namespace/name. With --all, a namespace or a path that ends in a slash
    key: String,
    /// Delete all keys below the path, after a question
    #[arg(long)]
    all: bool,
    /// Do not ask
    #[arg(long, short, requires = "all")]
    yes: bool,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    answer: WriteOutput,
}

#[derive(Debug, Args)]
#[command(after_help = "\
All nodes can add at the same time; the value is the sum. This command prints nothing: `meshwork \
get stats/visits` shows the value.

Examples:
  meshwork incr stats/visits
  meshwork incr stats/visits 3
  meshwork incr stats/stock -2")]
pub(crate) struct IncrArgs {
    /// The counter: namespace/name
    key: Key,
    /// The number to add; can be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    amount: i64,
    #[command(flatten)]
    until: StaysUntil,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    answer: WriteOutput,
}

pub(crate) fn put(folder: &Path, args: &PutArgs) -> Result<(), Failure> {
    let typed = args.key.as_deref().unwrap_or_default();
    if let Some(from) = &args.from {
        let door = NodeClient::open(folder)?;
        let slash = if typed.is_empty() || typed.contains('/') {
            ""
        } else {
            "/"
        };
        let (prefix, column) = (&format!("{typed}{slash}"), args.column.as_deref());
        let path = args.until.on(args.reach.on("changes"));
        let sender = ChangeSender::new(&door, path, args.reach, args.answer);
        let quotes = match args.no_quotes {
            true => Quotes::AreText,
            false => Quotes::EncloseCells,
        };
        let keys = KeySource {
            prefix,
            column,
            quotes,
        };
        return sender.put_file(KeyFile::open(from, keys)?);
    }
    let key = &Key::parse(typed).map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    let door = NodeClient::open(folder)?;
    let value = argument_or_file(args.value.as_deref(), args.file.as_deref())?;
    let path = args.until.on(args.reach.path("keys", key));
    args.answer.print(
        &door,
        key,
        &args.reach,
        &door.send(Method::PUT, path, &value)?,
    )
}

pub(crate) fn get(folder: &Path, args: &GetArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    if args.stale {
        return get_stale(&door, args);
    }
    let answer = read(&door, &args.key, &args.reach)
        .map_err(|failure| with_nearest(&door, &args.key, failure))?;
    if args.json {
        return output::json(&answer);
    }
    for value in &answer.values {
        if answer.values.len() > 1 {
            output::note(format_args!(
                "# as a {}, because nodes wrote different types to this key:",
                value.kind
            ));
        }
        let siblings = &value.siblings;
        if siblings
            .iter()
            .any(|Bytes(value)| is_file(&args.key, value))
        {
            let message = format!("{} is a file", args.key);
            let hint = format!(
                "copy it with `meshwork files get {}`",
                shell_word(&args.key)
            );
            return Err(Failure::new(Exit::Refused, message).hint(hint));
        }
        if args.siblings && siblings.len() > 1 {
            print_siblings(&door, &args.key, siblings, &value.written)?;
            continue;
        }
        match &*answer.values {
            [one] => show::print(one)?,
            _ => show::print_entry(value)?,
        }
        if siblings.len() > 1 {
            output::note(format_args!(
                "# the latest of {} concurrent values. To see all: --siblings. The next put replaces them all",
                siblings.len()
            ));
        }
    }
    Ok(())
}

fn get_stale(door: &NodeClient, args: &GetArgs) -> Result<(), Failure> {
    let path = ApiPath::of("strong/keys", &args.key).within(args.reach.timeout);
    let answer: WithJson<StaleStrongValue<'_>> = door.get(path.with("stale", "1"))?;
    if args.json {
        return output::json(&answer);
    }
    output::note(format_args!("# {}", age(&answer)));
    output::value(&answer.value.0)
}

/// Describes the age of a stale read.
fn age(answer: &StaleStrongValue<'_>) -> String {
    let revision = answer.state_revision;
    match answer.age_ms {
        Some(age) => {
            let age = humantime::format_duration(Duration::from_millis(age));
            format!("as of revision {revision}, which was current {age} ago")
        }
        None => format!(
            "as of revision {revision}, of unknown age: the voter that answered knows no leader yet"
        ),
    }
}

pub(crate) fn delete(folder: &Path, args: &DelArgs) -> Result<(), Failure> {
    let text = &args.key;
    if args.all {
        return delete_all(folder, args);
    }
    let key = Key::parse(text).map_err(|error| {
        let failure = Failure::from_error(Exit::Usage, &error);
        match selection::parse(text) {
            Ok(all) => failure.hint(format!(
                "to delete all its keys: `meshwork del {} --all`",
                shell_word(&all)
            )),
            Err(_) => failure,
        }
    })?;
    let (door, path) = (NodeClient::open(folder)?, args.reach.path("keys", &key));
    args.answer.print(
        &door,
        &key,
        &args.reach,
        &door.send(Method::DELETE, path, b"")?,
    )
}

fn delete_all(folder: &Path, args: &DelArgs) -> Result<(), Failure> {
    let selection = selection::parse(&args.key);
    let prefix = match selection.map_err(|error| Failure::from_error(Exit::Usage, &error))? {
        Selection::Prefix(prefix) => prefix,
        Selection::Key(key) => {
            let failure = Failure::new(Exit::Usage, "--all needs a path that ends in a slash");
            return Err(failure.hint(format!(
                "for the keys below it: `meshwork del {}/ --all`",
                shell_word(&key)
            )));
        }
    };
    let consent = Consent::from(args.yes);
    let (door, path) = (NodeClient::open(folder)?, args.reach.on("changes"));
    ChangeSender::new(&door, path, args.reach, args.answer).delete_all(&prefix, consent)
}

pub(crate) fn increment(folder: &Path, args: &IncrArgs) -> Result<(), Failure> {
    let op = json!({"op": "add", "amount": args.amount});
    let path = args.until.on(args.reach.path("keys", &args.key));
    let door = NodeClient::open(folder)?;
    args.answer
        .print(&door, &args.key, &args.reach, &door.post(path, &op)?)
}

/// Reads a key. Fails with [`Exit::NotFound`] if the key does not exist.
pub(crate) fn read(
    door: &NodeClient,
    key: &Key,
    reach: &Reach,
) -> Result<WithJson<KeyAnswer<'static>>, Failure> {
    let answer: WithJson<KeyAnswer<'_>> = door.get(reach.path("keys", key))?;
    if answer.stale {
        key::note_stale(door);
    }
    Ok(answer)
}

/// Whether this node has no copy of a key, and can reach no replica.
pub(crate) fn is_not_here(failure: &Failure) -> bool {
    failure.code.as_deref() == Some("not_here")
}

/// Applies an operation to a key.
pub(crate) fn apply(
    door: &NodeClient,
    key: &Key,
    reach: &Reach,
    until: StaysUntil,
    op: &Json,
) -> Result<ChangeAnswer, Failure> {
    let answer: ChangeAnswer = door.post(until.on(reach.path("keys", key)), op)?;
    reach.tell(door, Some(key), answer.acknowledged());
    Ok(answer)
}

/// Removes an element from a set or a list, and prints it.
pub(crate) fn take(door: &NodeClient, args: &KeyArgs) -> Result<(), Failure> {
    let element = match apply(
        door,
        &args.key,
        &args.reach,
        args.until,
        &json!({"op": "take"}),
    )? {
        ChangeAnswer::List(list) => list.answers.into_iter().next(),
        ChangeAnswer::One(_) => None,
    };
    let Some(element) = element.filter(|element| !element.is_null()) else {
        let message = format!("{} has no elements", args.key);
        return Err(Failure::new(Exit::NotFound, message));
    };
    output::entry(&show::bytes(&element)?)
}

/// Reads the value of one kind from a key.
pub(crate) fn read_kind(
    door: &NodeClient,
    key: &Key,
    reach: &Reach,
    kind: &str,
) -> Result<WithJson<KeyValue<'static>>, Failure> {
    let answer: KeyAnswer<'_, WithJson<KeyValue<'_>>> = door.get(reach.path("keys", key))?;
    if answer.stale {
        key::note_stale(door);
    }
    let found = answer.values.first().map(|value| value.kind.clone());
    let mut values = answer.values.into_iter();
    values.find(|value| value.kind == kind).ok_or_else(|| {
        let found = found.as_deref().unwrap_or("nothing");
        let message = format!("{key} holds a {found}, not a {kind}");
        Failure::new(Exit::Refused, message).hint(format!(
            "to see its value: `meshwork get {}`",
            shell_word(key)
        ))
    })
}

/// The output of a write: the results of its operations, or with `--json` the whole answer.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct WriteOutput {
    /// Print how many replicas have stored the write, as JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl WriteOutput {
    pub(crate) fn print(
        self,
        door: &NodeClient,
        key: &Key,
        reach: &Reach,
        answer: &WithJson<ChangeAnswer>,
    ) -> Result<(), Failure> {
        reach.tell(door, Some(key), answer.acknowledged());
        match &answer.parsed {
            _ if self.json => output::json(answer),
            ChangeAnswer::List(list) => list.answers.iter().try_for_each(output::json),
            ChangeAnswer::One(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[derive(clap::Parser)]
    struct Put {
        #[command(flatten)]
        args: PutArgs,
    }

    #[test]
    fn help_tells_how_long_a_value_may_be() {
        let bytes_max = meshwork_sync::Config::default().value_bytes_max;
        let limits = format!(
            "up to {} MiB long, and {} KiB in a strong namespace",
            bytes_max >> 20,
            meshwork::strong::VALUE_BYTES_MAX >> 10
        );
        let help = Put::command().render_long_help().to_string();
        assert!(help.contains(&limits), "{help}");
    }
}
