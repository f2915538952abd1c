//! `meshwork laws`: explains the laws of merge functions, and common mistakes that break them.

use std::panic;

use clap::Args;
use comfy_table::{ContentArrangement, Table, presets};
use meshwork_crdt::laws::wrong::{Mistake, catalogue};
use meshwork_crdt::laws::{Effort, Law};
use serde_json::json;

use crate::cli::exit::{Exit, Failure};
use crate::cli::output;

#[derive(Debug, Args)]
pub(super) struct MistakesArgs {
    /// The mistake to explain
    mistake: Option<String>,
    /// Print the table of mistakes, as JSON
    #[arg(long, conflicts_with = "mistake")]
    json: bool,
}

/// The effort for each pair of mistake and law. It is enough to find every mistake of the
/// catalogue, and takes a second or two in total.
const EFFORT: Effort = Effort {
    histories: 60,
    steps_max: 24,
    seed: 0,
};

pub(super) fn run(args: &MistakesArgs) -> Result<(), Failure> {
    // Some mistakes panic on purpose.
    panic::set_hook(Box::new(|_| {}));
    match &args.mistake {
        Some(name) => explain(name),
        None if args.json => {
            let rows = catalogue().into_iter().map(|mistake| {
                let laws: Vec<String> = broken(&mistake).map(|law| law.to_string()).collect();
                json!({ "mistake": mistake.name, "what": mistake.what, "instead": mistake.instead, "laws": laws })
            });
            output::json(&rows.collect::<Vec<_>>())
        }
        None => overview(),
    }
}

/// Returns the laws that a mistake breaks.
fn broken(mistake: &Mistake) -> impl Iterator<Item = Law> + '_ {
    let laws = Law::ALL.iter().copied();
    laws.filter(|law| mistake.hunt(&[*law], &EFFORT).is_err())
}

fn overview() -> Result<(), Failure> {
    output::line(
        "Replicas are written independently and merged later. They end up equal, and lose nothing, if the merge keeps these laws:\n",
    )?;
    let mut laws = table(["law", "what it requires"]);
    for law in Law::ALL {
        laws.add_row([law.to_string(), law.asks().to_owned()]);
    }
    output::line(laws)?;
    output::line("\nWrong merges, and the laws they break, tested just now:\n")?;
    let mut mistakes = table(["mistake", "breaks"]);
    for mistake in catalogue() {
        let laws: Vec<String> = broken(&mistake).map(|law| law.to_string()).collect();
        mistakes.add_row([mistake.name.to_owned(), laws.join(", ")]);
    }
    output::line(mistakes)?;
    output::line(
        "\nTo see one in detail: `meshwork laws 'clock tie'`. To test your own merge: `meshwork laws new cart.mjs`.",
    )
}

fn table(header: [&str; 2]) -> Table {
    let mut table = Table::new();
    table
        .load_preset(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(header);
    table
}

fn explain(name: &str) -> Result<(), Failure> {
    let found = catalogue().into_iter().find(|mistake| mistake.name == name);
    let Some(mistake) = found else {
        let message = format!("there is no mistake {name:?}; `meshwork laws` lists them");
        return Err(Failure::new(Exit::NotFound, message));
    };
    output::line(format_args!(
        "{}: {}.\nInstead: {}.\n",
        mistake.name, mistake.what, mistake.instead
    ))?;
    match mistake.hunt(Law::ALL, &EFFORT) {
        Err(broken) => output::line(broken),
        Ok(_) => output::line("This time no law was broken."),
    }
}
