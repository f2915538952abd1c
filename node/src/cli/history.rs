//! `meshwork history`: lists deleted and overwritten values that can be restored.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use comfy_table::{Table, presets};
use indicatif::HumanBytes;
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::history::{
    DeletedKey, DeletedPage, KeyVersion, PurgedVersions, VersionsPage,
};
use meshwork::internals::doors::answers::keys::KeyValue;
use meshwork::internals::doors::answers::members::NamedMember;
use meshwork_store::file_value::FileValue;
use meshwork_sync::{Key, Prefix};
use serde::Deserialize;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::confirm::{self, PlannedLoss};
use super::exit::{Exit, Failure};
use super::key::{self, prefix_bytes};
use super::selection::{self, Selection};
use super::{output, show};

#[derive(Debug, Args)]
#[command(after_help = "\
Deleted and overwritten values are kept for 30 days by the replicas of their key; to change that, \
use `meshwork namespace set notes --history 30d`. The last ten versions of a file stay, and the \
state before the latest overwrite of any other value. Older ones are thinned out. A set, list, map, counter or document that is edited is \
kept once an hour. `meshwork undelete` restores them.

Examples:
  meshwork history notes/paper              earlier values of one key, the latest first
  meshwork history notes/                   deleted keys that can be restored
  meshwork history notes/paper --purge      erase the earlier values, such as a password")]
pub(crate) struct HistoryArgs {
    /// A key, or the first part of keys up to a `/`, such as notes/ or notes/2026/
    #[arg(value_parser = selection::parse, value_name = "KEY")]
    target: Selection,
    /// Erase the earlier values of the key on every replica that answers
    #[arg(long)]
    purge: bool,
    /// Erase without asking for confirmation
    #[arg(long, requires = "purge")]
    yes: bool,
    /// Show at most this many entries
    #[arg(long, default_value_t = 100, value_name = "COUNT")]
    limit: usize,
    /// How long to wait for replicas: up to 60s
    #[arg(long, default_value = "auto", value_parser = key::timeout, value_name = "TIME", allow_hyphen_values = true)]
    timeout: Duration,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, args: &HistoryArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    match (&args.target, args.purge) {
        (Selection::Key(key), true) => purge(&door, key, args),
        (Selection::Key(key), false) => print_versions(&door, key, args),
        (Selection::Prefix(prefix), false) => print_deleted(&door, prefix, args),
        (Selection::Prefix(_), true) => {
            let message = "--purge needs a single key";
            Err(Failure::new(Exit::Usage, message))
        }
    }
}

/// Returns the earlier values of a key, the latest first, and the replicas that did not answer.
pub(super) fn versions(
    door: &NodeClient,
    key: &Key,
    count_max: usize,
    timeout: Duration,
) -> Result<(Vec<WithJson<KeyVersion>>, Silent), Failure> {
    let (mut versions, mut silent, mut before) = (Vec::new(), Silent::default(), None);
    loop {
        let path = ApiPath::of("versions", key).within(timeout);
        let path = path.with_some("before_ms", before);
        let page: VersionsPage<WithJson<KeyVersion>> = door.get(path)?;
        silent.note(&page.silent);
        versions.extend(page.versions);
        before = page.before_ms.map(|before_ms| before_ms.to_string());
        if before.is_none() || versions.len() >= count_max {
            break;
        }
    }
    versions.truncate(count_max);
    Ok((versions, silent))
}

/// Calls `each` with the deleted keys under a prefix, page by page, until it returns `false`.
pub(super) fn each_deleted(
    door: &NodeClient,
    prefix: &Prefix,
    timeout: Duration,
    mut each: impl FnMut(&[WithJson<DeletedKey>]) -> Result<bool, Failure>,
) -> Result<ListingGaps, Failure> {
    let mut gaps = ListingGaps::default();
    let mut after = None;
    loop {
        let path = ApiPath::from("deleted").with("prefix", prefix_bytes(prefix));
        let path = path.within(timeout).with_some("after", after);
        let page: DeletedPage<WithJson<DeletedKey>> = door.get(path)?;
        gaps.silent.note(&page.silent);
        gaps.lost_until_ms = gaps.lost_until_ms.max(page.lost_until_ms);

        let goes_on = each(&page.deleted)?;
        after = page.next.map(|Bytes(next)| next);
        if after.is_none() || !goes_on {
            return Ok(gaps);
        }
    }
}

/// Whether deleted keys under a prefix can be restored. A replica that does not answer may have some.
pub(super) fn has_deleted(door: &NodeClient, prefix: &str) -> Result<bool, Failure> {
    let page: DeletedPage<DeletedKey> =
        door.get(ApiPath::from("deleted").with("prefix", prefix))?;
    Ok(!page.deleted.is_empty() || page.next.is_some() || !page.silent.is_empty())
}

/// The reasons why a listing of deleted keys may lack some.
#[derive(Debug, Default)]
pub(super) struct ListingGaps {
    pub(super) silent: Silent,
    lost_until_ms: Option<u64>,
}

impl ListingGaps {
    /// Fails if the listing lacks keys that may have been deleted after `since_ms`.
    pub(super) fn check(&self, since_ms: u64) -> Result<(), Failure> {
        if let Some(until_ms) = self.lost_until_ms.filter(|it| *it > since_ms) {
            let until = moment(until_ms);
            let message = format!(
                "keys that were deleted until {until} may be missing: the history had no room for them"
            );
            return Err(Failure::new(Exit::Incomplete, message)
                .hint("restore these keys from a backup: `meshwork restore --help`"));
        }
        Ok(())
    }

    /// Warns on standard error that the listing may lack keys.
    pub(super) fn tell(&self) {
        self.silent.tell(", and may have more deleted keys");
        if let Err(gap) = self.check(0) {
            output::note(format_args!("# {}", gap.message));
        }
    }
}

/// The names of the replicas that did not answer.
#[derive(Debug, Default)]
pub(super) struct Silent(Vec<String>);

impl Silent {
    fn note(&mut self, silent: &[NamedMember]) {
        for member in silent {
            let name = output::one_line(&member.name);
            if !self.0.contains(&name) {
                self.0.push(name);
            }
        }
    }

    /// Warns on standard error that an answer may be incomplete.
    pub(super) fn tell(&self, what: &str) {
        if !self.0.is_empty() {
            output::note(format_args!("# {} did not answer{what}", self.0.join(", ")));
        }
    }
}

fn print_versions(door: &NodeClient, key: &Key, args: &HistoryArgs) -> Result<(), Failure> {
    let (versions, silent) = versions(door, key, args.limit, args.timeout)?;
    silent.tell(", and may have more values");
    if versions.is_empty() {
        let message = format!("{key} has no earlier values");
        return Err(Failure::new(Exit::NotFound, message).hint(
            "see its old name if it was renamed, or the history in `meshwork namespace show`",
        ));
    }
    if args.json {
        return versions.iter().try_for_each(output::json);
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    for (number, version) in (1..).zip(&versions) {
        table.add_row([
            format!("{number}"),
            fate(version),
            HumanBytes(version.bytes).to_string(),
            preview(key, version),
        ]);
    }
    output::line(table.trim_fmt())
}

/// Says how and when an earlier value has ended.
fn fate(version: &KeyVersion) -> String {
    let verb = if version.deleted {
        "deleted"
    } else {
        "replaced"
    };
    format!("{verb} {}", moment(version.until_ms))
}

/// The beginning of an earlier value on one line.
fn preview(key: &Key, version: &KeyVersion) -> String {
    const CHARS_MAX: usize = 60;
    let Some(values) = &version.values else {
        return "(too long to show)".to_owned();
    };
    let describe = |it| describe_file(key, it).unwrap_or_else(|| show::brief(it));
    let values: Vec<String> = values.iter().map(describe).collect();
    let shown = values.join(" | ");
    match shown.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", shown.get(..end).unwrap_or_default()),
        None => shown,
    }
}

/// Returns the size and the date of a file, or `None` for any other value.
fn describe_file(key: &Key, value: &KeyValue<'_>) -> Option<String> {
    let bytes = Bytes::deserialize(value.value.as_ref()?).ok()?;
    let file = FileValue::decode(key, &bytes.0)?;
    let saved = moment(file.modified_ms);
    Some(format!(
        "a file of {}, saved {saved}",
        HumanBytes(file.bytes)
    ))
}

fn print_deleted(door: &NodeClient, prefix: &Prefix, args: &HistoryArgs) -> Result<(), Failure> {
    let mut listed = 0;
    let gaps = each_deleted(door, prefix, args.timeout, |keys| {
        for deleted in keys.iter().take(args.limit - listed) {
            listed += 1;
            if args.json {
                output::json(deleted)?;
                continue;
            }
            let (at, key) = (moment(deleted.at_ms), show::text(&deleted.key));
            output::line(format_args!("{at}  {key}"))?;
        }
        Ok(listed < args.limit)
    })?;
    gaps.tell();
    if listed >= args.limit {
        output::person(format_args!(
            "# only the first {listed} are shown; --limit shows more"
        ));
    }
    if listed == 0 {
        return Err(none_deleted(prefix));
    }
    Ok(())
}

pub(super) fn none_deleted(prefix: &Prefix) -> Failure {
    let message = format!("no deleted key that begins with {prefix} can be restored");
    Failure::new(Exit::NotFound, message)
}

/// Lists the earlier values without their contents, which are often secrets.
fn planned_purge(
    door: &NodeClient,
    key: &Key,
    timeout: Duration,
) -> Result<Option<PlannedLoss>, Failure> {
    let (versions, Silent(silent)) = versions(door, key, usize::MAX, timeout)?;
    let count = output::counted(versions.len(), "earlier value");

    let known = versions
        .iter()
        .map(|it| format!("{}, {}", fate(it), HumanBytes(it.bytes)));
    let unknown = silent
        .iter()
        .map(|name| format!("any values on {name}, which did not answer"));
    let items = Vec::from_iter(known.chain(unknown));
    Ok((!items.is_empty()).then(|| PlannedLoss {
        effect: format!("erase {count} of {key} for good"),
        items,
    }))
}

fn purge(door: &NodeClient, key: &Key, args: &HistoryArgs) -> Result<(), Failure> {
    confirm::accept_loss(args.yes.into(), || planned_purge(door, key, args.timeout))?;

    let path = ApiPath::of("versions", key).within(args.timeout);
    let answer: WithJson<PurgedVersions> = door.send(Method::DELETE, path, b"")?;
    let mut silent = Silent::default();
    silent.note(&answer.silent);
    if args.json {
        output::json(&answer)?;
    } else {
        output::line(format_args!(
            "Erased {} earlier values of {key}.",
            answer.purged
        ))?;
    }
    output::note(format_args!(
        "# synced folders delete them from their trashes within an hour, or at `meshwork folder status --wait 1m`. If a member is limited, use `meshwork erase`"
    ));
    if silent.0.is_empty() {
        return Ok(());
    }
    let silent = silent.0.join(", ");
    let message = format!("{silent} did not answer and may still have them");
    let hint = "run the same command again when they are online";
    Err(Failure::new(Exit::Unavailable, message).hint(hint))
}

/// Formats a time in milliseconds since 1970.
pub(super) fn moment(at_ms: impl TryInto<i64>) -> String {
    output::date(at_ms).replace('T', " ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_preview_is_short() {
        let key = Key::new("notes", b"paper").unwrap();
        let value = json!({"kind": "register", "value": "é".repeat(100)});
        let mut version = KeyVersion {
            version: String::new(),
            until_ms: 0,
            deleted: false,
            bytes: 0,
            values: Some(vec![serde_json::from_value(value).unwrap()]),
        };
        assert_eq!(preview(&key, &version).chars().count(), 61);
        version.values = None;
        assert_eq!(preview(&key, &version), "(too long to show)");
    }
}
