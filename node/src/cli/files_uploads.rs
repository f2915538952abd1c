//! `meshwork files uploads`: lists and discards unfinished uploads.

use std::path::Path;

use clap::Args;
use indicatif::HumanBytes;
use meshwork::internals::doors::answers::files::UploadList;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::Failure;
use super::{ls, output};

#[derive(Debug, Args)]
#[command(after_help = "\
A line shows the received bytes, the time at which the last of them arrived, and the file. An \
interrupted upload expires after a week, or after ten minutes on a nearly full disk.

Examples:
  meshwork files uploads
  meshwork files uploads photos/ --discard")]
pub(crate) struct FilesUploadsArgs {
    /// Only the uploads of files under this prefix, such as photos/
    #[arg(value_parser = ls::prefix, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Delete the uploads; their clients have to begin again
    #[arg(long)]
    discard: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

pub(super) fn run(folder: &Path, args: &FilesUploadsArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let path = ApiPath::from("uploads").with_some("prefix", args.prefix.as_ref());
    let list: UploadList = match args.discard {
        true => door.send(Method::DELETE, path, &[])?,
        false => door.get(path)?,
    };
    list.uploads.iter().try_for_each(|upload| {
        if args.json {
            return output::json(upload);
        }
        let state = match (args.discard, upload.running) {
            (true, _) => "discarded",
            (false, true) => "running",
            (false, false) => "interrupted",
        };
        let (size, time) = (
            HumanBytes(upload.bytes).to_string(),
            output::date(upload.changed_ms),
        );
        let name = output::one_line(upload.key.as_deref().unwrap_or("(unknown file)"));
        output::line(format_args!("{size:>10}  {time}  {state:<11}  {name}"))
    })
}

/// Prints the line of `meshwork status`. A node of an earlier release lists no uploads.
pub(super) fn print_summary(folder: &Path) -> Result<(), Failure> {
    let list: UploadList = NodeClient::open(folder)?.get("uploads").unwrap_or_default();
    let bytes = HumanBytes(list.uploads.iter().map(|it| it.bytes).sum());
    match list.uploads.len() {
        0 => Ok(()),
        count => output::line(format_args!(
            "unfinished uploads, listed by `meshwork files uploads`: {count}, with {bytes}"
        )),
    }
}
