//! `meshwork watch`: prints changes as they arrive.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::keys::{KeyAnswer, KeyValue, ListedKey};
use meshwork::internals::doors::answers::watch::{
    ChangedKey, SnapshotBegins, StaleWatch, UpToDate,
};
use meshwork_sync::Key;
use serde_json::{Map, Value as Json, json};

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::events::{Events, Frame};
use super::exit::{Exit, Failure};
use super::key::{self, Reach, prefix_bytes};
use super::missing::check_present;
use super::selection::{self, Selection};
use super::values::read;
use super::{output, show};

#[derive(Debug, Args)]
#[command(after_help = "\
Prints the key and its new value for each change. Changes that come faster than they can be read \
are combined; if some are left out, a line says so. Changes of strong keys come in the order in \
which they were made.

With --from a cursor is printed after the existing keys, and in each line of --json. Use it to \
continue later, even after a restart of the node. If the changes since then are no longer known, \
all keys are printed again, and a line says so.

Examples:
  meshwork watch notes/                   all keys of a namespace
  meshwork watch stats/visits --json | while read -r line; do ...; done
  meshwork watch notes/2026               all keys that begin with notes/2026
  meshwork watch notes/ --from start      existing keys first, then changes
  meshwork watch notes/ --from CURSOR     changes since the cursor")]
pub(crate) struct WatchArgs {
    /// The first letters of the keys, such as notes/ or notes/2026
    #[arg(value_parser = selection::prefix, value_name = "PREFIX")]
    prefix: Selection,
    /// Where to start: `start`, `now`, or a cursor that an earlier watch printed; `now` by default
    #[arg(long, value_name = "CURSOR")]
    from: Option<String>,
    #[command(flatten)]
    reach: Reach,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// An event of a watch without a cursor.
#[derive(Debug, PartialEq, Eq)]
enum Event {
    Changed(Key),
    Missed,
    Stale(bool),
}

pub(crate) fn run(folder: &Path, args: &WatchArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let only = &args.prefix;
    let path = ApiPath::from("watch")
        .with("prefix", prefix_bytes(&only.listed()))
        .with_some("values", args.from.as_ref().map(|_| "1"))
        .with_some("from", args.from.as_ref());
    let mut stream = Events::new(door.stream(path.clone())?);
    output::note(format_args!(
        "watching {}; Ctrl-C ends",
        output::one_line(&only.to_string())
    ));
    note_missing(&door, only, args);
    if args.from.is_some() {
        follow(&door, &mut stream, only, args)?;
        stream.check_frozen()?;

        // The stream also ends when its namespace becomes strong. The node then refuses a new one.
        let refusal = door
            .stream(path)
            .err()
            .filter(|it| it.exit == Exit::Refused);
        return Err(refusal.unwrap_or_else(|| stream.end()));
    }
    let (sender, events) = mpsc::sync_channel(READS_AT_ONCE);
    let reader = thread::spawn(move || {
        let mut events = stream.by_ref().filter_map(|frame| event(&frame));
        drop(events.try_for_each(|it| sender.send(it)));
        stream.end()
    });
    for first in &events {
        let mut keys = Vec::new();
        for event in [first]
            .into_iter()
            .chain(events.try_iter())
            .take(READS_AT_ONCE)
        {
            match event {
                Event::Changed(key) if only.covers(&key) && !keys.contains(&key) => keys.push(key),
                Event::Changed(_) => {}
                Event::Stale(stale) => tell_stale(&StaleWatch { stale }, args)?,
                Event::Missed if args.json => output::json(&json!({"missed": true}))?,
                Event::Missed => output::line("(some changes were left out: read the keys again)")?,
            }
        }
        changed(&door, &keys, None, args)?;
    }
    Err(reader.join().unwrap_or_else(|panic| resume_unwind(panic)))
}

/// The number of changed keys that share a round trip to their replicas.
const READS_AT_ONCE: usize = 32;
/// The timeout of each request for missing keys. Changes that arrive meanwhile have to wait.
const LOOK: Duration = Duration::from_secs(1);

/// Prints a note if no watched key exists yet, because the name may be mistyped.
fn note_missing(door: &NodeClient, only: &Selection, args: &WatchArgs) {
    let reach = Reach {
        timeout: args.reach.timeout.min(LOOK),
        ..args.reach
    };
    let missing = check_present(door, &reach, only).err();
    if let Some(failure) = missing.filter(|failure| failure.exit == Exit::NotFound) {
        let hint = failure.hint.unwrap_or_default();
        output::note(format_args!("# {} yet; {hint}", failure.message));
    }
}

/// Prints the events of a watch with a cursor. They contain the values, unless these are too long.
fn follow(
    door: &NodeClient,
    events: impl Iterator<Item = Frame>,
    only: &Selection,
    args: &WatchArgs,
) -> Result<(), Failure> {
    for frame in events {
        match frame.event.as_str() {
            "changed" => {
                let told: WithJson<ListedKey<'_>> = frame.read()?;
                let is_short = told.bytes.is_none() && told.error.is_none();
                match key::of_bytes(&told.key) {
                    Some(key) if !only.covers(&key) => {}
                    Some(key) if is_short && !args.json => {
                        line(&key, told.values.as_deref().unwrap_or_default())?;
                    }
                    Some(key) if !is_short => changed(door, &[key], told.cursor.as_deref(), args)?,
                    Some(_) | None => output::json(&told)?,
                }
            }
            "snapshot" | "up_to_date" if args.json => {
                let mut told: Map<String, Json> = frame.read()?;
                told.insert(frame.event, true.into());
                output::json(&told)?;
            }
            "snapshot" => match frame.read()? {
                SnapshotBegins { why: None } => output::line("(all existing keys)")?,
                SnapshotBegins { why: Some(why) } => {
                    output::line(format_args!("(all existing keys: {why})"))?;
                }
            },
            "stale" => tell_stale(&frame.read()?, args)?,
            "up_to_date" => {
                let UpToDate { cursor, .. } = frame.read()?;
                output::note(format_args!(
                    "up to date; to continue from here later: --from {cursor}"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

fn tell_stale(report: &StaleWatch, args: &WatchArgs) -> Result<(), Failure> {
    note_stale(report);
    if args.json {
        output::json(report)?;
    }
    Ok(())
}

pub(super) fn note_stale(report: &StaleWatch) {
    output::note(if report.stale {
        "# this server reaches too few replicas, or its disk is full: the changes at other servers follow later"
    } else {
        "# this server receives all changes again"
    });
}

/// Reads keys concurrently, and prints them in their order.
fn changed(
    door: &NodeClient,
    keys: &[Key],
    cursor: Option<&str>,
    args: &WatchArgs,
) -> Result<(), Failure> {
    let answers = meshwork_backup::internals::map_all(keys, |key| read(door, key, &args.reach));
    keys.iter()
        .zip(answers)
        .try_for_each(|(key, answer)| match answer {
            Err(failure) if failure.exit == Exit::NotFound => print(key, None, cursor, args),
            answer => print(key, Some(answer?), cursor, args),
        })
}

fn print(
    key: &Key,
    answer: Option<WithJson<KeyAnswer<'_>>>,
    cursor: Option<&str>,
    args: &WatchArgs,
) -> Result<(), Failure> {
    if !args.json {
        let values = answer.as_ref().map(|answer| answer.values.as_slice());
        return line(key, values.unwrap_or_default());
    }
    let mut shown = match answer {
        Some(answer) => answer.json,
        None => json!({"key": key.to_string(), "deleted": true}),
    };
    if let (Some(fields), Some(cursor)) = (shown.as_object_mut(), cursor) {
        fields.insert("cursor".into(), cursor.into());
    }
    output::json(&shown)
}

fn line(key: &Key, values: &[KeyValue<'_>]) -> Result<(), Failure> {
    let values: Vec<String> = values.iter().map(show::line).collect();
    if values.is_empty() {
        return output::line(format_args!("{key} (deleted)"));
    }
    output::line(format_args!("{key} = {}", values.join(" | ")))
}

fn event(frame: &Frame) -> Option<Event> {
    match frame.event.as_str() {
        "missed" => Some(Event::Missed),
        "stale" => Some(Event::Stale(frame.read::<StaleWatch>().ok()?.stale)),
        "changed" => {
            let ChangedKey { key } = frame.read().ok()?;
            key::of_bytes(&key).map(Event::Changed)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_and_comments_skipped() {
        let stream = b": keep-alive\n\nevent: changed\ndata: {\"key\":\"notes/a\"}\n\nevent: other\ndata: x\n\n\
            event: missed\ndata: {}\n\nevent: changed\ndata: {\"key\":\"not";
        let events: Vec<Event> = Events::new(&stream[..])
            .filter_map(|frame| event(&frame))
            .collect();
        assert_eq!(
            events,
            [
                Event::Changed(Key::parse("notes/a").unwrap()),
                Event::Missed
            ]
        );
    }
}
