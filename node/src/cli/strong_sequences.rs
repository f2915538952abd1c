//! `meshwork strong sequences` and `meshwork strong continue`: short numbers after a jump.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::strong::{ListedSequence, SequenceList};
use meshwork_sync::Key;
use serde_json::json;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::Failure;
use super::output;

#[derive(Debug, Args)]
#[command(after_help = "\
A recovery or restore makes all sequences jump to 13 digits or more. The last known number is the \
last one before that jump, or since `meshwork strong continue`.

Example:
  meshwork strong sequences")]
pub(crate) struct SequencesArgs {
    /// Print the sequences as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The number must be above the last known one, which `meshwork strong sequences` shows. The lost \
machines may have issued later numbers: check your own records, and restart programs that hold \
numbers in reserve. All lower numbers count as issued from then on.

Example, if the last invoice has the number 5:
  meshwork strong continue billing/invoices 6")]
pub(crate) struct ContinueArgs {
    /// The sequence: namespace/name
    name: Key,
    /// The next number to issue, at most 10^12
    number: u64,
}

pub(super) fn list(folder: &Path, args: &SequencesArgs) -> Result<(), Failure> {
    let list = fetch(&NodeClient::open(folder)?)?;
    match args.json {
        true => output::json(&list),
        false => print(&list.sequences),
    }
}

pub(super) fn continue_at(folder: &Path, args: &ContinueArgs) -> Result<(), Failure> {
    let path = ApiPath::of("strong/sequences", &args.name).patient(PATIENCE);
    let body = json!({"next": args.number}).to_string();
    let done: ListedSequence =
        NodeClient::open(folder)?.send(Method::PUT, path, body.as_bytes())?;
    if done.last_known == 0 {
        output::note(
            "# this sequence has no known numbers: check its name with `meshwork strong sequences`",
        );
    }
    output::line(format_args!(
        "{} continues at {}.",
        output::one_line(&done.name),
        done.next
    ))
}

/// Prints the sequences after a recovery, which has succeeded even if they cannot be listed.
pub(super) fn print_recovered(door: &NodeClient) -> Result<(), Failure> {
    match fetch(door) {
        Ok(list) if list.sequences.is_empty() => Ok(()),
        Ok(list) => print(&list.sequences),
        Err(_) => output::line("Sequences have jumped ahead: see `meshwork strong sequences`"),
    }
}

fn fetch(door: &NodeClient) -> Result<WithJson<SequenceList>, Failure> {
    door.get(ApiPath::from("strong/sequences").patient(PATIENCE))
}

fn print(sequences: &[ListedSequence]) -> Result<(), Failure> {
    let mut table = output::table(["sequence", "last known", "next"]);
    for it in sequences {
        table.add_row([
            output::one_line(&it.name),
            it.last_known.to_string(),
            it.next.to_string(),
        ]);
    }
    output::align_right(&mut table, [1, 2]);
    output::line(output::spaced(table))?;
    if sequences
        .iter()
        .any(|it| it.next.abs_diff(it.last_known) > 1)
    {
        output::line(
            "Sequences have jumped, because lost machines may have issued more numbers. To go on after the last number in your own records: `meshwork strong continue NAME NUMBER`",
        )?;
    }
    Ok(())
}

/// The time in which a node fetches a large state from the leader.
const PATIENCE: Duration = Duration::from_secs(60);
