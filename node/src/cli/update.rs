//! The command that writes some fields of a record.

use std::path::{Path, PathBuf};

use clap::Args;
use meshwork_sync::Key;
use ureq::http::Method;

use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::input;
use super::key::Reach;
use super::until::StaysUntil;
use super::values::WriteOutput;

#[derive(Debug, Args)]
#[command(after_help = "\
A record is a JSON object under a key. Fields that an update does not name stay as they are, also \
if other nodes write them at the same time. Each named field is replaced as a whole, unless you add \
--merge. After concurrent writes of one field, `meshwork get --siblings` shows all of its values.

Examples:
  meshwork update tasks/roof '{\"done\": true}'
  meshwork update tasks/roof '{\"checks\": {\"tiles\": true}, \"draft\": null}' --merge
  meshwork update tasks/roof --file fields.json --no-create")]
pub(crate) struct UpdateArgs {
    /// The record: namespace/name
    key: Key,
    /// The fields to write, as a JSON object; `-` reads standard input
    #[arg(required_unless_present = "file", value_name = "JSON")]
    fields: Option<String>,
    /// Read the fields from a file
    #[arg(long, conflicts_with = "fields", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Write only the named fields of inner objects, and remove fields that are null (RFC 7396)
    #[arg(long)]
    merge: bool,
    /// Fail if the record does not exist
    #[arg(long)]
    no_create: bool,
    #[command(flatten)]
    until: StaysUntil,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    answer: WriteOutput,
}

pub(crate) fn run(folder: &Path, args: &UpdateArgs) -> Result<(), Failure> {
    let fields = input::argument_or_file(args.fields.as_deref(), args.file.as_deref())?;
    let fields = input::json(fields, "the JSON of the fields")?;
    if !fields.trim_start().starts_with('{') {
        let failure = Failure::new(
            Exit::Usage,
            "the fields must be a JSON object, such as {\"done\": true}",
        );
        return Err(failure.hint("to write any other value, use `meshwork put`"));
    }
    let mut path = args.until.on(args.reach.path("keys", &args.key));
    if args.merge {
        path = path.with("merge", "1");
    }
    if args.no_create {
        path = path.with("create", "0");
    }
    let door = NodeClient::open(folder)?;
    let answer = door.send(Method::PATCH, path, fields.as_bytes())?;
    args.answer.print(&door, &args.key, &args.reach, &answer)
}
