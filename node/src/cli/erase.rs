//! `meshwork erase`.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::erasures::ErasureReport;
use meshwork_sync::{InvalidKey, Prefix};
use serde_json::json;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::confirm::{self, PlannedLoss};
use super::exit::{Exit, Failure};
use super::key_count::KeyCount;
use super::{key, output};

#[derive(Debug, Args)]
#[command(after_help = "\
Values, history, file contents, rows of views, and files in synced folders and their trashes are \
erased, also on machines that return later. Writes are refused until the prefix is reopened. The \
exit code is 9 if a prefix was refused, or a member has not confirmed the erasure yet.

Examples:
  meshwork erase app/ann/ docs/ann/
  meshwork erase --list
  meshwork erase --reopen app/ann/")]
pub(crate) struct EraseArgs {
    /// A path that ends in a slash, such as app/ann/, or a single key
    #[arg(value_name = "PREFIX", value_parser = path, required_unless_present = "list")]
    prefixes: Vec<String>,
    /// List the erased prefixes, and the members that have not confirmed them
    #[arg(long, conflicts_with_all = ["prefixes", "reopen"])]
    list: bool,
    /// Accept writes again; all members must be reachable
    #[arg(long)]
    reopen: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// How long to wait for reachable members: up to 60s
    #[arg(long, default_value = "60s", value_parser = key::timeout, value_name = "TIME", allow_hyphen_values = true)]
    timeout: Duration,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, args: &EraseArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let post = |route: &str| {
        let body = json!({"prefixes": args.prefixes, "timeout_ms": args.timeout.as_millis()});
        door.post(ApiPath::from(route).patient(args.timeout), &body)
    };
    let named = in_words(&args.prefixes);
    let report: ErasureReport = if args.list {
        door.get("erasures")?
    } else if args.reopen {
        if !args.yes {
            confirm::ask(format_args!(
                "Reopen {named}? Backups and offline leaves can then bring erased data back."
            ))?;
        }
        post("erasures/reopen")?
    } else {
        let plan = || Ok(Some(planned_loss(&door, &args.prefixes)));
        confirm::accept_loss(args.yes.into(), plan)?;
        post("erasures")?
    };
    if args.json {
        output::json(&report)?;
    } else if args.list {
        report
            .erased
            .iter()
            .try_for_each(|path| output::line(output::one_line(path)))?;
    } else if args.reopen {
        output::line(format_args!("Reopened {named}."))?;
    } else if !report.erased.is_empty() {
        output::line(format_args!(
            "Erased {}.\nFile contents, views and synced folders follow in the background.\nNot erased:\n  {}",
            in_words(&report.erased),
            report.remains.join("\n  ")
        ))?;
    }
    if !args.list {
        note_keys_below(&door, &report.erased);
    }
    check(&report)
}

/// Names the keys that stay because a path lacks its last slash.
fn note_keys_below(door: &NodeClient, erased: &[String]) {
    let single = erased.iter().filter(|it| !it.ends_with('/'));
    for key in single.take(confirm::ITEMS_SHOWN) {
        let below = format!("{key}/");
        let count = KeyCount::below(door, &below);
        if count.has_any() {
            let below = output::one_line(&below);
            output::note(format_args!(
                "# {below} still has {count}: to erase them, add this slash"
            ));
        }
    }
}

/// A path without keys loses something too: its history, and the edits of offline machines.
fn planned_loss(door: &NodeClient, paths: &[String]) -> PlannedLoss {
    // The other paths are not shown, so they need no listing.
    let describe = |(place, path): (usize, &String)| {
        let named = in_words(std::slice::from_ref(path));
        if path.ends_with('/') && place < confirm::ITEMS_SHOWN {
            format!("{named}: {} now", KeyCount::below(door, path))
        } else {
            named
        }
    };

    PlannedLoss {
        effect: "erase this data with its history on all machines, for good".to_owned(),
        items: paths.iter().enumerate().map(describe).collect(),
    }
}

/// Fails with all parts that are not done.
fn check(report: &ErasureReport) -> Result<(), Failure> {
    let refused = report.refused.iter();
    let mut parts: Vec<String> = refused
        .map(|(path, reason)| format!("{path} stays: {reason}"))
        .collect();
    for (names, state) in [
        (&report.working, "has not finished yet"),
        (&report.away, "is away, and follows when it returns"),
        (
            &report.old_release,
            "runs an earlier release, and follows after its upgrade",
        ),
    ] {
        parts.extend(
            names
                .iter()
                .map(|name| format!("the member {name} {state}")),
        );
    }
    if parts.is_empty() {
        return Ok(());
    }
    let message = format!("not everything is done:\n  {}", parts.join("\n  "));
    Err(Failure::new(Exit::Incomplete, message).hint("`meshwork erase --list` shows the progress"))
}

fn in_words(paths: &[String]) -> String {
    let named = paths.iter().map(|path| match path.ends_with('/') {
        true => format!("all keys below {path}"),
        false => format!("the single key {path}"),
    });
    output::one_line(&Vec::from_iter(named).join(", "))
}

/// Checks a path. A namespace needs its slash, so that a stray word erases nothing.
fn path(text: &str) -> Result<String, InvalidKey> {
    match text.contains('/') {
        true => Prefix::parse(text).map(|_| text.to_owned()),
        false => Err(InvalidKey::NoNamespace(text.to_owned())),
    }
}
