//! `meshwork quota` and `meshwork usage`.

use std::path::Path;

use clap::{ArgGroup, Args, Subcommand};
use indicatif::HumanBytes;
use meshwork::ByteSize;
use meshwork::internals::doors::answers::quotas::{MatchCount, PrefixUsageList, QuotaList};
use serde_json::{Value, json};
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::Failure;
use super::output;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  meshwork quota set 'users/{sub}/' --bytes 1G
  meshwork quota list
  meshwork quota remove 'users/{sub}/'")]
pub(crate) enum QuotaCommand {
    /// Limit the data below each matching prefix, on all nodes
    Set(SetQuotaArgs),
    /// List the quotas
    #[command(visible_alias = "ls")]
    List {
        /// Print the quotas as JSON
        #[arg(long)]
        json: bool,
    },
    /// Remove a quota; the defaults for signed-in users stay
    #[command(visible_alias = "rm")]
    Remove {
        /// The prefix, as `meshwork quota list` shows it
        prefix: String,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true), after_help = "\
The limits replace all earlier limits for the same prefix.

Examples:
  meshwork quota set 'users/{sub}/' --bytes 1G
  meshwork quota set users/ann/ --bytes 20G
  meshwork quota set 'projects/@{sub}/' --bytes 5G --projects 20
  meshwork quota set 'projects/@{sub}/{project}/' --keys 100000")]
pub(crate) struct SetQuotaArgs {
    /// A prefix, in which * or a name in braces stands for any text up to the next slash
    prefix: String,
    /// The size of values and files, such as 1G
    #[arg(long, group = "limits", value_name = "SIZE")]
    bytes: Option<ByteSize>,
    /// The number of keys
    #[arg(long, group = "limits", value_name = "N")]
    keys: Option<u64>,
    /// The number of projects of an owner
    #[arg(long, group = "limits", value_name = "N")]
    projects: Option<u64>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  meshwork usage
  meshwork usage projects/@ann/")]
pub(crate) struct UsageArgs {
    /// Show only the prefixes that begin with this text
    prefix: Option<String>,
    /// The number of prefixes: up to 1000
    #[arg(long, default_value_t = 20, value_name = "N")]
    limit: usize,
    /// Print the usage as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, command: &QuotaCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let put = |body: Value| door.send(Method::PUT, "quotas", body.to_string().as_bytes());
    let list: QuotaList = match command {
        QuotaCommand::Set(args) => put(json!({
            "prefix": args.prefix,
            "bytes": args.bytes.map(|it| it.0),
            "keys": args.keys,
            "projects": args.projects,
            "brief": true,
        }))?,
        QuotaCommand::Remove { prefix } => put(json!({"prefix": prefix, "brief": true}))?,
        QuotaCommand::List { .. } => door.get("quotas")?,
    };
    if matches!(command, QuotaCommand::List { json: true }) {
        return output::json(&list);
    }
    for warning in &list.warnings {
        output::note(format_args!("warning: {}", output::one_line(warning)));
    }
    report_matches(list.matches);
    if list.quotas.is_empty() {
        output::note(match command {
            QuotaCommand::Remove { .. } => "This prefix has no limits of its own now.",
            QuotaCommand::Set(_) | QuotaCommand::List { .. } => "The mesh has no quotas.",
        });
        return Ok(());
    }
    let mut table = output::table(["PREFIX", "SIZE", "KEYS", "PROJECTS"]);
    for quota in list.quotas {
        let unset = if quota.granted { "default" } else { "-" };
        let limits = [
            quota.bytes.map(size),
            quota.keys.map(number),
            quota.projects.map(number),
        ];
        let [bytes, keys, projects] = limits.map(|it| it.unwrap_or_else(|| unset.into()));
        table.add_row([output::one_line(&quota.prefix), bytes, keys, projects]);
    }
    output::line(output::spaced(table))
}

/// Prints the number of prefixes that a pattern matches, which reveals a mistyped pattern.
pub(super) fn report_matches(matches: Option<MatchCount>) {
    let Some(MatchCount { count, partial, .. }) = matches else {
        return;
    };

    let least = if partial { "at least " } else { "" };
    let prefixes = if count == 1 { "prefix" } else { "prefixes" };
    output::note(format_args!(
        "The pattern matches {least}{count} {prefixes} with data."
    ));
}

pub(crate) fn usage(folder: &Path, args: &UsageArgs) -> Result<(), Failure> {
    let path = ApiPath::from("usage").with("limit", args.limit.to_string());
    let list: PrefixUsageList =
        NodeClient::open(folder)?.get(path.with_some("prefix", args.prefix.as_ref()))?;
    if args.json {
        return output::json(&list);
    }
    if list.counting {
        output::note("A node is still counting, so the figures may be too low.");
    }
    if list.usage.is_empty() {
        output::note("No prefix with a quota holds data. `meshwork quota list` shows the quotas.");
        return Ok(());
    }
    let mut table = output::table(["PREFIX", "SIZE", "HISTORY", "KEYS", "PROJECTS"]);
    for it in list.usage {
        table.add_row([
            output::one_line(&it.prefix),
            share(it.bytes, it.bytes_max, size),
            size(it.history_bytes),
            share(it.keys, it.keys_max, number),
            it.projects
                .map_or("-".into(), |used| share(used, it.projects_max, number)),
        ]);
    }
    output::line(output::spaced(table))
}

fn share(used: u64, max: Option<u64>, show: fn(u64) -> String) -> String {
    max.map_or_else(
        || show(used),
        |max| format!("{} of {}", show(used), show(max)),
    )
}

fn size(bytes: u64) -> String {
    HumanBytes(bytes).to_string()
}

fn number(count: u64) -> String {
    count.to_string()
}
