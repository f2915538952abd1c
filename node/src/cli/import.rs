//! `meshwork doc import`: writes a recorded editing history as a document.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use meshwork::internals::doors::answers::keys::Acknowledged;
use meshwork::internals::shell_word;
use meshwork::internals::traces::Trace;
use meshwork_sync::Key;
use serde_json::json;
use ureq::http::Method;

use super::client::NodeClient;
use super::document::read_present;
use super::exit::{Exit, Failure};
use super::key::Reach;
use super::{input, output};

#[derive(Debug, Args)]
#[command(after_help = "\
Reads the formats of https://github.com/josephg/editing-traces, plain or compressed with gzip:
sequential histories of one author, and concurrent histories in which each edit applies to the \
text that its author saw. The document must not exist yet. After the import the text is compared \
with the final text of the history.

Example:
  meshwork doc import notes/paper friendsforever.json.gz")]
pub(crate) struct ImportArgs {
    /// The new document: namespace/name
    key: Key,
    /// The history: .json or .json.gz, up to 64 MiB uncompressed; `-` reads standard input
    file: PathBuf,
    #[command(flatten)]
    reach: Reach,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(door: &NodeClient, args: &ImportArgs) -> Result<(), Failure> {
    let key = &args.key;
    if read_present(door, key, &args.reach)?.is_some() {
        return Err(
            Failure::new(Exit::Refused, format!("the document {key} already exists")).hint(
                format!(
                    "choose another name, or delete the document: `meshwork del {}`",
                    shell_word(key)
                ),
            ),
        );
    }
    let (trace, unknown) =
        Trace::read_whole(input::open(&args.file)?).map_err(input::in_file(&args.file))?;
    note_unknown(&unknown);
    let progress = output::progress(
        Some(trace.transactions.len() as u64),
        "{bar:30} {pos} of {len} transactions, {eta} left",
    );
    let (mut chunks, mut bytes) = (0_u64, 0);
    let failed = |error| Failure::from_error(Exit::Refused, &error);
    let path = args.reach.path_below(key, "chunks");
    for chunk in trace.replay(origin()?).map_err(failed)? {
        let chunk = chunk.map_err(|error| failed(error).hint(half_way(key)))?;
        door.send::<Acknowledged>(Method::POST, path.clone(), &chunk.bytes)
            .map_err(|failure| failure.hint(half_way(key)))?;
        chunks += 1;
        bytes += chunk.bytes.len();
        progress.set_position(chunk.transactions as u64);
    }
    progress.finish_and_clear();
    verify(door, args, &trace)?;
    let (edits, characters) = (trace.patches_len(), trace.end.chars().count());
    if args.json {
        return output::json(&json!({
            "key": key.to_string(), "authors": trace.agents, "edits": edits,
            "characters": characters, "chunks": chunks, "bytes": bytes,
        }));
    }
    output::line(format_args!(
        "Imported {edits} edits by {} as {key}: {characters} characters, as recorded.",
        output::counted(trace.agents, "author")
    ))
}

/// Warns about the fields of a history that the program ignores.
pub(crate) fn note_unknown(names: &BTreeSet<String>) {
    if !names.is_empty() {
        let names: Vec<String> = names.iter().map(|name| output::one_line(name)).collect();
        output::note(format_args!(
            "# these fields of the history are ignored: {}",
            names.join(", ")
        ));
    }
}

/// Checks that the document in the mesh has the final text of the history.
fn verify(door: &NodeClient, args: &ImportArgs, trace: &Trace) -> Result<(), Failure> {
    let text = read_present(door, &args.key, &args.reach)?
        .unwrap_or_default()
        .text;
    // If a history ends with an empty text, there may be no document.
    if text == trace.end {
        return Ok(());
    }
    let message = format!(
        "the text of {} differs from the final text of the history",
        args.key
    );
    Err(Failure::new(Exit::Failed, message)
        .hint("the document may have been edited during the import"))
}

fn half_way(key: &Key) -> String {
    format!(
        "part of the history is already written. Delete it before you try again: `meshwork del {}`",
        shell_word(key)
    )
}

/// Returns a random origin for the imported changes. Two imports of the same history are two
/// documents, and must not share changes.
fn origin() -> Result<[u8; 4], Failure> {
    let mut origin = [0; 4];
    getrandom::fill(&mut origin)?;
    Ok(origin)
}
