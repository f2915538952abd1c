//! `meshwork undelete`: restores deleted and overwritten values.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use meshwork::internals::doors::answers::history::RestoredVersion;
use meshwork::internals::shell_word;
use meshwork_sync::{Key, Prefix};
use serde_json::json;
use ureq::http::Method;

use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::history::{each_deleted, moment, none_deleted, versions};
use super::key::{self, Reach};

use super::selection::{self, Selection};
use super::until::date;
use super::{confirm, output};

#[derive(Debug, Args)]
#[command(after_help = "\
Writes the old value again, on all replicas; concurrent values are restored as such. A key that \
has a value now is left alone, unless you add --replace. What --replace overwrites can be restored \
in turn.

Examples:
  meshwork undelete notes/paper                       the value that was deleted
  meshwork undelete notes/                            all deleted keys of a namespace
  meshwork undelete notes/paper --version 3           number 3 of `meshwork history notes/paper`
  meshwork undelete notes/paper --at 2h --replace     go back to the value of two hours ago")]
pub(crate) struct UndeleteArgs {
    /// A key, or the first part of keys up to a `/`, such as notes/ or notes/2026/
    #[arg(value_parser = selection::parse, value_name = "KEY")]
    target: Selection,
    /// Restore the value at a time such as 2026-12-24T18:00:00Z, or this long ago, such as 2h
    #[arg(long, value_parser = past, value_name = "TIME", conflicts_with = "version", allow_hyphen_values = true)]
    at: Option<u64>,
    /// Restore the value with this number in `meshwork history`
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), value_name = "NUMBER")]
    version: Option<u32>,
    /// Overwrite the present value of the key
    #[arg(long)]
    replace: bool,
    /// Restore many keys without asking for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    reach: Reach,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, args: &UndeleteArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    match &args.target {
        Selection::Key(key) => undelete_one(&door, key, args),
        Selection::Prefix(prefix) if args.version.is_none() && !args.replace => {
            undelete_all(&door, prefix, args)
        }
        Selection::Prefix(_) => {
            let message = "--version and --replace need a single key";
            Err(Failure::new(Exit::Usage, message)
                .hint("to return a synced folder to an earlier time: `meshwork folder rewind`"))
        }
    }
}

fn undelete_one(door: &NodeClient, key: &Key, args: &UndeleteArgs) -> Result<(), Failure> {
    let version = match args.version {
        Some(number) => Some(numbered(door, key, number, args)?),
        None => None,
    };
    let answer = undelete(door, key, args, version.as_deref())?;
    args.reach.tell(door, Some(key), Some(answer.acknowledged));
    if args.json {
        return output::json(&answer);
    }
    let until = moment(answer.until_ms);
    output::line(format_args!("Restored {key} as it was until {until}."))
}

/// Returns the version with this number in `meshwork history`.
fn numbered(
    door: &NodeClient,
    key: &Key,
    number: u32,
    args: &UndeleteArgs,
) -> Result<String, Failure> {
    let count = usize::try_from(number).unwrap_or(usize::MAX);
    let (versions, _) = versions(door, key, count, args.reach.timeout)?;
    match versions.get(count - 1) {
        Some(version) => Ok(version.version.clone()),
        None => {
            let message = format!("{key} has {} earlier values", versions.len());
            let hint = format!("list them: `meshwork history {}`", shell_word(key));
            Err(Failure::new(Exit::NotFound, message).hint(hint))
        }
    }
}

fn undelete(
    door: &NodeClient,
    key: &Key,
    args: &UndeleteArgs,
    version: Option<&str>,
) -> Result<WithJson<RestoredVersion>, Failure> {
    let path = args.reach.path("undelete", key);
    let path = path.with_some("version", version);
    let path = path.with_some("at_ms", args.at.map(|at_ms| at_ms.to_string()));
    let path = path.with_some("replace", args.replace.then_some("1"));
    let answer = door.send(Method::POST, path, b"");
    answer.map_err(|failure| match failure.code.as_deref() {
        Some("has_value") => failure.hint(format!(
            "to see the present value: `meshwork get {}`. To overwrite it, add --replace",
            shell_word(key)
        )),
        Some("no_version") => failure.hint(format!(
            "list the earlier values: `meshwork history {}`",
            shell_word(key)
        )),
        Some(_) | None => failure,
    })
}

fn undelete_all(door: &NodeClient, prefix: &Prefix, args: &UndeleteArgs) -> Result<(), Failure> {
    let mut keys = Vec::new();
    let gaps = each_deleted(door, prefix, args.reach.timeout, |deleted| {
        let deleted = deleted.iter();
        keys.extend(deleted.filter_map(|deleted| key::of_bytes(&deleted.key)));
        Ok(true)
    })?;
    gaps.tell();
    if keys.is_empty() {
        return Err(none_deleted(prefix));
    }
    if !args.yes {
        let (count, shown) = (keys.len(), output::one_line(&prefix.to_string()));
        confirm::ask_first(
            format_args!("Restore {count} deleted keys that begin with {shown}?"),
            &format!("{count} keys that begin with {shown} can be restored"),
        )?;
    }
    let template = "{bar:30} {pos} of {len} keys, {eta} left";
    let bar = output::progress(Some(keys.len() as u64), template);
    let mut all = meshwork_backup::RestoredKeys::default();
    let ended = meshwork_backup::internals::restore_each(
        &mut all,
        &keys,
        |key| key,
        |key| {
            let restored = undelete(door, key, args, None);
            bar.inc(1);
            Ok(restored.map(|_| true)?)
        },
    );
    bar.finish_and_clear();
    if args.json {
        output::json(&json!({"restored": all.restored, "left_out": all.left_out}))?;
    } else {
        super::backup::restore::tell_left_out(&all);
        let restored = output::counted(all.restored, "key");
        output::line(format_args!("Restored {restored}."))?;
    }
    ended?;
    gaps.silent
        .tell(": run the same command again when they are online");
    all.check()?;
    gaps.check(args.at.unwrap_or(0))
}

/// Parses a past time, and returns it in milliseconds since 1970.
pub(super) fn past(text: &str) -> Result<u64, String> {
    let now = SystemTime::now();
    let moment = match date(text) {
        Some(moment) => moment,
        None => {
            let ago = humantime::parse_duration(text);
            let ago = ago.map_err(|_error| {
                "this is not a time; write 2h for two hours ago, or 2026-12-24T18:00:00Z".to_owned()
            })?;
            now.checked_sub(ago).unwrap_or(UNIX_EPOCH)
        }
    };
    if moment > now {
        return Err("this time is in the future, by this machine's clock".to_owned());
    }
    let since = moment.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    Ok(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_past_time_is_a_moment_or_a_span() {
        assert_eq!(past("2026-01-01"), Ok(1_767_225_600_000));
        for text in [
            "2026-01-01T01:00:00+01:00",
            "2025-12-31 19:00:00-0500",
            "2026-01-01T00:00:00,000+00:00",
        ] {
            assert_eq!(past(text), past("2026-01-01"));
        }
        assert_eq!(past("2026-01-01 00:00:01"), Ok(1_767_225_601_000));
        let hour = past("1h").unwrap();
        assert!(hour > 1_767_225_600_000 && hour < past("1s").unwrap());
        for wrong in ["9999-01-01", "yesterday", ""] {
            assert!(past(wrong).is_err(), "{wrong}");
        }
    }
}
