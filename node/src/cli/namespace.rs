//! `meshwork namespace`: creates strong namespaces, and sets the lifetime and replication of
//! ordinary ones.

use std::path::Path;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::namespaces::{NamespaceAnswer, NamespaceCopies};
use meshwork::internals::doors::answers::node::NodeReport;
use meshwork::internals::doors::answers::strong::NamespaceCreated;
use meshwork::strong::StrongStatus;
use meshwork_sync::Expires;
use serde_json::{Value as Json, json};
use ureq::http::Method;

use super::api_path::percent;
use super::client::{NodeClient, WithJson};
use super::confirm::{self, PlannedLoss};
use super::exit::{Exit, Failure};
use super::history::has_deleted;
use super::key_count::KeyCount;
use super::missing::check_namespace;
use super::{claim, output, span, until};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Ordinary namespaces exist from the first write, and their keys can be read and written at any \
time, even offline. The keys of a strong namespace are agreed on by a majority of the voters: a \
read always finds the last write, and `meshwork cas` and `meshwork txn` change a key only if it is \
as expected. Without that majority, strong keys cannot be read or written.

Examples:
  meshwork namespace create bank --strong
  meshwork namespace list
  meshwork namespace set logs --expires 30d      delete each key 30 days after its last write
  meshwork namespace set logs --history 0        do not keep deleted and overwritten values
  meshwork namespace set logs --together         let some machines store all of it
  meshwork namespace show logs")]
pub(crate) enum NamespaceCommand {
    /// Create a strong namespace, or one for claims
    #[command(visible_aliases = ["add", "make"])]
    Create(CreateArgs),
    /// List the strong namespaces, or those for claims
    #[command(visible_alias = "ls")]
    List(NamespaceListArgs),
    /// Set a namespace's key lifetime, history and replication
    Set(NamespaceSetArgs),
    /// Show the settings of a namespace
    Show(NamespaceShowArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
A strong namespace cannot be turned back into an ordinary one. If the namespace already holds \
ordinary keys, the command is refused, because they could no longer be read: choose another name, \
or copy and delete the keys first. Only members that can be reached are checked for such keys.

Example:
  meshwork namespace create bank --strong")]
pub(crate) struct CreateArgs {
    /// The name of the namespace
    name: String,
    /// Make it strong: a majority of the voters agrees on each write
    #[arg(long)]
    strong: bool,
    /// Reserve it for `meshwork claim`: the first value of each key wins for good
    #[arg(long, conflicts_with = "strong")]
    claims: bool,
    /// Print whether it was created or existed before, as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct NamespaceListArgs {
    /// Also list ordinary namespaces that are stored on additional machines
    #[arg(long, conflicts_with = "json")]
    all: bool,
    /// List the namespaces for claims instead
    #[arg(long, conflicts_with = "all")]
    claims: bool,
    /// Print the names as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The settings apply on all nodes; settings that you do not name stay as they are.

--expires applies to keys written from now on without an --expires of their own. Existing keys do \
not change.

--history is how long deleted and overwritten values can be restored with `meshwork undelete`: 7 \
days by default. 0 keeps no such values, and deletes those that exist. In a namespace with data, \
the command asks before it shortens the history or the lifetime.

--together and --copies add machines that mirror the namespace, as `meshwork keep` does on one \
node. The replicas of each key, and the quorum of a write, stay the same.

--file-copies is the number of machines that store the content of each file of more than 64 KiB. \
Shorter files are part of their keys.

Examples:
  meshwork namespace set logs --expires 30d
  meshwork namespace set logs --expires never
  meshwork namespace set logs --expires 30d --copies 2 --together
  meshwork namespace set logs --copies 5
  meshwork namespace set logs --copies usual --apart
  meshwork namespace set notes --history 30d
  meshwork namespace set photos --file-copies 3")]
#[command(group(ArgGroup::new("said").args(["expires", "together", "apart", "copies", "history", "file_copies"]).required(true).multiple(true)))]
pub(crate) struct NamespaceSetArgs {
    /// The name of the namespace
    name: String,
    /// Delete each key this long after its last write, such as 1h or 30d; `never` (the default) keeps them
    #[arg(long, value_parser = until::lifetime, value_name = "TIME", allow_hyphen_values = true)]
    expires: Option<Expires>,
    /// Mirror the whole namespace on three machines, or as many as --copies says, so that each can list it alone
    #[arg(long)]
    together: bool,
    /// Undo --together
    #[arg(long, conflicts_with = "together")]
    apart: bool,
    /// Store each key on this many machines: 3 to 16, and with --together also 1 or 2; `usual` is the default of 3
    #[arg(long, value_parser = copies, value_name = "NUMBER")]
    copies: Option<Copies>,
    /// How long deleted and overwritten values can be restored, such as 30d; 0 keeps none, `usual` is 7 days
    #[arg(long, value_parser = history, value_name = "TIME", allow_hyphen_values = true)]
    history: Option<HistoryTime>,
    /// Store the content of each file on this many machines, 1 to 8; `usual` is 2, or 3 with three zones
    #[arg(long, value_parser = copies, value_name = "NUMBER")]
    file_copies: Option<Copies>,
    /// Shorten the history or the lifetime without asking for confirmation
    #[arg(long, short)]
    yes: bool,
}

/// How long deleted and overwritten values are kept, in milliseconds. `None` is the default of a
/// week.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HistoryTime(Option<u64>);

const USUAL_HISTORY_MS: u64 = 30 * 24 * 3_600_000;

fn history(text: &str) -> Result<HistoryTime, String> {
    let time = match text {
        "usual" => return Ok(HistoryTime(None)),
        "0" => Duration::ZERO,
        text => span::parse(text).map_err(|error| format!("{error}, or 0 to keep none"))?,
    };
    let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Ok(HistoryTime(Some(ms)))
}

/// The number of machines that store each key or file.
#[derive(Clone, Copy, Debug)]
enum Copies {
    Number(u8),
    Usual,
}

impl Copies {
    /// Returns the number, or `None` for the default.
    const fn number(self) -> Option<u8> {
        match self {
            Self::Number(number) => Some(number),
            Self::Usual => None,
        }
    }
}

fn copies(text: &str) -> Result<Copies, String> {
    match text {
        "usual" => Ok(Copies::Usual),
        text => {
            let number = text.parse().ok().map(Copies::Number);
            number.ok_or_else(|| "write a number or `usual`".to_owned())
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct NamespaceShowArgs {
    /// The name of the namespace
    name: String,
    /// Print the settings as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, command: &NamespaceCommand) -> Result<(), Failure> {
    match command {
        NamespaceCommand::Create(args) => create(folder, args),
        NamespaceCommand::List(args) => list(folder, args),
        NamespaceCommand::Set(args) => set(folder, args),
        NamespaceCommand::Show(args) => show(folder, args),
    }
}

fn create(folder: &Path, args: &CreateArgs) -> Result<(), Failure> {
    if !args.strong && !args.claims {
        let message = "an ordinary namespace needs no command: it exists from its first write";
        return Err(Failure::new(Exit::Usage, message).hint(format!(
            "to create a strong namespace: `meshwork namespace create {} --strong`",
            args.name
        )));
    }
    let (path, kind) = if args.claims {
        ("claims", "claim")
    } else {
        ("strong/namespaces", "strong")
    };
    let body = json!({"name": args.name});
    let answer: WithJson<NamespaceCreated> = NodeClient::open(folder)?.post(path, &body)?;
    if args.json {
        return output::json(&answer);
    }
    let name = output::one_line(&args.name);
    match answer.created {
        true => output::line(format_args!("Created the {kind} namespace {name}.")),
        false => output::line(format_args!("The {kind} namespace {name} exists already.")),
    }
}

fn list(folder: &Path, args: &NamespaceListArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let namespaces = match args.claims {
        true => claim::report(&door)?.namespaces,
        false => door.get::<StrongStatus>("strong/status")?.namespaces,
    };
    if args.json {
        return output::json(&namespaces);
    }
    let mut names = namespaces.iter();
    names.try_for_each(|name| output::line(output::one_line(name)))?;
    if !args.all {
        return Ok(());
    }
    let NodeReport { status, .. } = door.get("status")?;
    status.gathered.into_iter().try_for_each(|of| {
        let name = of.namespace.clone();
        output::line(format_args!("{name} ({})", gathering(&of.into())))
    })
}

/// Explains why some members do not store additional copies.
pub(super) const LEFT_OUT: &str =
    "limited members and members on battery store no additional copies";

/// Describes which machines store a namespace in addition to the replicas of its keys.
pub(super) fn gathering(of: &NamespaceCopies) -> String {
    let (kept_by, least) = (output::one_line(&of.kept_by.join(", ")), of.copies_least);
    let together = of.together.then(|| match kept_by.is_empty() {
        true => {
            format!("the whole namespace should be mirrored, but no member can do that: {LEFT_OUT}")
        }
        false => format!("the whole namespace is on {kept_by}"),
    });
    let copies = of.copies.map(|wanted| match least < usize::from(wanted) {
        true => {
            format!(
                "each key should be on {wanted} machines, but only {least} can store it: {LEFT_OUT}"
            )
        }
        false => format!("each key is on {least} machines"),
    });
    let said: Vec<String> = together.into_iter().chain(copies).collect();
    said.join("; ")
}

/// The API path of a namespace's settings.
pub(super) fn settings_path(name: &str) -> String {
    format!("namespaces/{}", percent(name.as_bytes()))
}

fn set(folder: &Path, args: &NamespaceSetArgs) -> Result<(), Failure> {
    let mut body = serde_json::Map::new();
    if let Some(expires) = args.expires {
        let expires_ms = match expires {
            Expires::After(lifetime) => Some(lifetime.ms()),
            Expires::Never | Expires::AsItsNamespace => None,
        };
        body.insert("expires_ms".into(), expires_ms.into());
    }
    if args.together || args.apart {
        body.insert("together".into(), args.together.into());
    }
    if let Some(copies) = args.copies {
        body.insert("copies".into(), copies.number().into());
    }
    if let Some(copies) = args.file_copies {
        if copies.number() == Some(1) {
            output::note(
                "# with one copy, the files of this namespace do not survive the loss of a machine",
            );
        }
        body.insert("file_copies".into(), copies.number().into());
    }
    if let Some(HistoryTime(ms)) = args.history {
        body.insert("history_ms".into(), ms.into());
    }
    let body = Json::Object(body).to_string();
    let door = NodeClient::open(folder)?;
    confirm::accept_loss(args.yes.into(), || planned_loss(&door, args))?;
    door.send::<Done>(Method::PUT, settings_path(&args.name), body.as_bytes())?;
    if args.expires.is_some() && check_namespace(&door, &args.name).is_ok() {
        output::note(
            "# existing keys and readings keep their deadlines: this lifetime applies to later writes",
        );
    }
    Ok(())
}

/// Returns the effects of a shorter history or lifetime, unless the namespace has no data.
fn planned_loss(
    door: &NodeClient,
    args: &NamespaceSetArgs,
) -> Result<Option<PlannedLoss>, Failure> {
    if args.history.is_none() && args.expires.is_none() {
        return Ok(None);
    }
    let known: NamespaceAnswer = door.get(settings_path(&args.name))?;
    let time = |ms| humantime::format_duration(Duration::from_millis(ms));

    let mut items = Vec::new();
    let present_ms = known.history_ms.unwrap_or(USUAL_HISTORY_MS);
    let history_ms = args.history.map(|it| it.0.unwrap_or(USUAL_HISTORY_MS));
    if let Some(ms) = history_ms.filter(|it| *it < present_ms) {
        let (wanted, present) = (time(ms), time(present_ms));
        items.push(format!("deleted and overwritten values stay for {wanted} instead of {present}, and older ones go now"));
    }
    if let Some(Expires::After(lifetime)) = args.expires
        && known.expires_ms.is_none_or(|it| lifetime.ms() < it)
    {
        let wanted = time(lifetime.ms());
        items.push(format!(
            "each key that is written from now on is deleted {wanted} later"
        ));
    }
    if items.is_empty() || known.strong {
        return Ok(None);
    }

    let prefix = format!("{}/", args.name);
    let keys = KeyCount::below(door, &prefix);
    let has_data = !keys.is_zero() || has_deleted(door, &prefix)?;
    Ok(has_data.then(|| PlannedLoss {
        effect: format!("shorten the time for which {prefix} keeps data. It has {keys}"),
        items,
    }))
}

fn show(folder: &Path, args: &NamespaceShowArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let known: WithJson<NamespaceAnswer> = door.get(settings_path(&args.name))?;
    if args.json {
        return output::json(&known);
    }
    if known.strong {
        return output::line("a strong namespace: a majority of the voters agrees on each write");
    }
    if claim::report(&door)?.namespaces.contains(&args.name) {
        output::line("a namespace for claims: the first value of each key wins for good")?;
    }
    // A namespace can have settings before its first key, so they are shown in any case.
    if let Err(missing) = check_namespace(&door, &args.name) {
        let hint = missing.hint.unwrap_or_default();
        output::note(format_args!("# {}; {hint}", missing.message));
    }
    match known.expires_ms.map(Duration::from_millis) {
        Some(time) => {
            let time = humantime::format_duration(time);
            output::line(format_args!("each key expires {time} after its last write"))?;
        }
        None => output::line("keys do not expire")?,
    }
    match known.history_ms.map(Duration::from_millis) {
        Some(Duration::ZERO) => output::line("deleted and overwritten values are not kept")?,
        Some(time) => {
            let time = humantime::format_duration(time);
            output::line(format_args!(
                "deleted and overwritten values can be restored for {time}"
            ))?;
        }
        None => {}
    }
    if let Some(copies) = known.file_copies {
        let machines = output::counted(copies, "machine");
        output::line(format_args!("the content of each file is on {machines}"))?;
    }
    match &known.gathered {
        Some(copies) => output::line(gathering(copies)),
        None => Ok(()),
    }
}
