//! `meshwork saga`: starts and runs sagas, and shows their state.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::sagas::{SagaBegun, SagaList};
use meshwork::internals::shell_word;
use meshwork::sagas::{SagaDefinition, SagaId, SagaState, SagaStatus};
use serde_json::{Value as Json, json};

use super::api_path::percent;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::input::{self, read_file};
use super::saga_run::{SagaGoal, go_on};
use super::{output, show, status, strong};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A saga is a sequence of steps that survives crashes. Each step is a URL that a node calls, or a \
command, and starts when the step before it is done. A failed step is retried with growing delays. \
If a step fails for good, the steps that were done are undone in reverse order. If the machine \
that runs a step is lost, another one continues. `meshwork saga run --help` describes definitions \
in full.

Sagas need a majority of the voters: see `meshwork strong status`.

Examples:
  meshwork saga run order.json --input '{\"order\": 7}'
  meshwork saga list
  meshwork saga show order/7
  meshwork saga undo order/7

The file order.json:
  {\"name\": \"order\",
   \"steps\": [
     {\"name\": \"pay\",  \"do\": \"https://pay.example/charges\", \"undo\": \"https://pay.example/refunds\"},
     {\"name\": \"pack\", \"do\": [\"./pack.sh\"], \"undo\": [\"./unpack.sh\"]},
     {\"name\": \"ship\", \"do\": \"https://ship.example/parcels\", \"pivot\": true}]}")]
pub(crate) enum SagaCommand {
    /// Start a saga and wait until it ends
    Run(SagaRunArgs),
    /// Run the commands of sagas that were started on other nodes, until Ctrl-C
    Work(SagaWorkArgs),
    /// List open sagas, and the latest ones that ended
    #[command(visible_alias = "ls")]
    List(SagaListArgs),
    /// Show the state of a saga and of each step
    Show(SagaShowArgs),
    /// Answer the question that a saga asks, or retry a failed step now
    Resume(SagaResumeArgs),
    /// Undo all steps of a saga
    Undo(SagaNameArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
A definition has a `name`, `steps`, and optionally `within`: a saga that is not done after this \
time is undone. Each step has a `name`, and these fields:
  do         a URL, such as \"https://pay.example/charges\"; or a request, such as
             {\"url\": \"...\", \"method\": \"PUT\", \"headers\": {\"Authorization\": \"...\"}}; or a command,
             such as [\"./pay.sh\", \"--now\"]
  ask        a question to a person, instead of `do`; `meshwork saga resume` answers it
  undo       how to undo the step, in the same forms as `do`. It also runs if it is unknown
             whether the step was done
  after      the steps that must be done first, such as [\"pay\", \"pack\"]; by default the step
             before. Steps that wait for the same ones run in parallel
  pivot      true: the point of no return. Later steps are not undone but retried; if they still
             fail, the saga waits for a person
  attempts   how often the step is tried; 10 by default
  timeout    how long an attempt may take; 1m by default

URLs are called with POST, and the headers Idempotency-Key, the same at each attempt, and \
Fencing-Token, a number that grows with each machine that takes over. The body is JSON: {\"saga\", \
\"step\", \"undo\", \"key\", \"attempt\", \"input\", \"results\"}. Status 2xx means done. 4xx \
means refused:
nothing was done, and a retry is useless. Commands read the same JSON from standard input, and \
find IDEMPOTENCY_KEY and FENCING_TOKEN in their environment. Exit code 0 means done, 100 means \
refused. The output is the result of the step: up to 4 KiB are kept, and passed to later steps.

Commands run on this machine or, with --detach, where `meshwork saga work` runs. The exit code is \
6 if the saga was undone.

Examples:
  meshwork saga run order.json --input '{\"order\": 7}'
  meshwork saga run order.json --id 7 --detach     starts it once, however often you run this")]
pub(crate) struct SagaRunArgs {
    /// A file with the definition as JSON; `-` reads standard input
    file: PathBuf,
    /// Data for all steps, as JSON
    #[arg(long, default_value = "null", value_name = "JSON")]
    input: String,
    /// An id of your choice: a second start with the same id does nothing
    #[arg(long)]
    id: Option<String>,
    /// Print the saga's name, and do not wait for its end
    #[arg(long)]
    detach: bool,
    /// Print the final state as JSON
    #[arg(long, conflicts_with = "detach")]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Run this on as many machines as you like. It runs only commands that are in these files, and only \
for sagas that were started with the same definition. After you change a definition, name the old \
file too until the sagas that were started with it have ended. Steps that are URLs need no worker: \
the nodes call them.

Ctrl-C waits until running commands end; a second Ctrl-C stops them.

Example:
  meshwork saga work order.json")]
pub(crate) struct SagaWorkArgs {
    /// Files with definitions; all must have the same name
    #[arg(required = true)]
    files: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct SagaListArgs {
    /// Only sagas of this definition
    name: Option<String>,
    /// Print the sagas as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SagaNameArgs {
    /// The saga, such as order/7
    saga: SagaId,
}

#[derive(Debug, Args)]
pub(crate) struct SagaShowArgs {
    /// The saga, such as order/7
    saga: SagaId,
    /// Print the state as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  meshwork saga resume order/7               answer yes to its question, or retry the failed step
  meshwork saga resume order/7 --done pay    you did this step by hand: continue after it")]
pub(crate) struct SagaResumeArgs {
    /// The saga, such as order/7
    saga: SagaId,
    /// Mark this step as done, or as undone if its undo failed
    #[arg(long, value_name = "STEP")]
    done: Option<String>,
}

/// The definition of a saga, as JSON and parsed.
#[derive(Debug)]
pub(super) struct SagaFile {
    pub(super) written: Json,
    pub(super) definition: SagaDefinition,
}

pub(crate) fn run(folder: &Path, command: &SagaCommand) -> Result<ExitCode, Failure> {
    match command {
        SagaCommand::Run(args) => return begin(folder, args),
        SagaCommand::Work(args) => return work(folder, args),
        SagaCommand::List(args) => list(folder, args)?,
        SagaCommand::Show(args) => {
            let door = NodeClient::open(folder)?;
            let status: WithJson<SagaStatus> = door.get(path(&args.saga))?;
            match args.json {
                true => output::json(&status)?,
                false => tell(&door, &status)?,
            }
        }
        SagaCommand::Resume(SagaResumeArgs { saga, done }) => {
            let body = match done {
                Some(step) => json!({ "step": step }),
                None => json!({}),
            };
            say(folder, saga, "resume", &body)?;
        }
        SagaCommand::Undo(args) => say(folder, &args.saga, "undo", &json!({}))?,
    }
    Ok(ExitCode::SUCCESS)
}

impl SagaFile {
    fn read(file: &Path) -> Result<Self, Failure> {
        let bytes = read_file(file)?;
        let hint = "`meshwork saga --help` shows an example";
        let written = read_json(bytes, "the definition", hint)?;
        let definition = SagaDefinition::from_json(written.clone())
            .map_err(|error| Failure::from_error(Exit::Usage, &error).hint(hint))?;
        Ok(Self {
            written,
            definition,
        })
    }
}

/// Parses JSON of the user.
fn read_json(bytes: Vec<u8>, what: &str, hint: &str) -> Result<Json, Failure> {
    let text = input::json(bytes, what).map_err(|failure| failure.hint(hint))?;
    serde_json::from_str(&text).map_err(|error| Failure::from_error(Exit::Usage, &error))
}

/// The API path of a saga.
pub(super) fn path(saga: &SagaId) -> String {
    format!("sagas/{}/runs/{}", saga.saga(), saga.run())
}

fn begin(folder: &Path, args: &SagaRunArgs) -> Result<ExitCode, Failure> {
    let file = SagaFile::read(&args.file)?;
    let hint = "write a text in double quotes: --input '\"seven\"'";
    let told = read_json(args.input.clone().into(), "--input", hint)?;
    let body = json!({ "definition": file.written, "input": told, "run": args.id });
    let door = NodeClient::open(folder)?;
    let place = format!("sagas/{}", file.definition.name());
    let SagaBegun { saga } = door.post(place, &body)?;
    if args.detach {
        output::line(&saga)?;
        if !file.definition.is_calls_alone() {
            output::person(format_args!(
                "# its commands run where `meshwork saga work {}` runs",
                shell_word(&args.file)
            ));
        }
        return Ok(ExitCode::SUCCESS);
    }
    output::person(format_args!("# {saga} started"));
    let end = go_on(folder, &[file], &SagaGoal::End(saga.clone()))?;
    if args.json {
        output::json(&end)?;
    }
    if let Some(end) = end.filter(|end| end.state != SagaState::Done) {
        let why = output::one_line(end.undone_because.as_deref().unwrap_or_default());
        let message = format!("{saga} was undone: {why}");
        return Err(Failure::new(Exit::Refused, message).hint(format!(
            "see each step: `meshwork saga show {}`",
            shell_word(&saga.to_string())
        )));
    }
    if !args.json {
        output::line(format_args!("{saga} is done"))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn work(folder: &Path, args: &SagaWorkArgs) -> Result<ExitCode, Failure> {
    let files = args.files.iter().map(|file| SagaFile::read(file));
    let files: Vec<SagaFile> = files.collect::<Result<_, _>>()?;
    go_on(folder, &files, &SagaGoal::None)?;
    Ok(ExitCode::SUCCESS)
}

fn say(folder: &Path, saga: &SagaId, word: &str, body: &Json) -> Result<(), Failure> {
    let path = format!("{}/{word}", path(saga));
    NodeClient::open(folder)?.post::<Done>(path, body)?;
    Ok(())
}

fn list(folder: &Path, args: &SagaListArgs) -> Result<(), Failure> {
    let path = match &args.name {
        Some(name) => format!("sagas/{}", percent(name.as_bytes())),
        None => "sagas".to_owned(),
    };
    let found: WithJson<SagaList> = NodeClient::open(folder)?.get(path)?;
    if args.json {
        return output::json(&found);
    }
    let mut table = output::table(["SAGA", "STATE", "BEGUN", "WHY"]);
    let mut add = |saga: &SagaId, state: SagaState, begun_ms, why: Option<String>| {
        let (begun, why) = (output::date(begun_ms), why.unwrap_or_default());
        table.add_row([
            saga.to_string(),
            state.to_string(),
            begun,
            output::one_line(&why),
        ]);
    };
    for run in &found.open {
        let waits = run.waits_for.as_ref();
        let waits = waits.map(|event| format!("waiting for {event}"));
        let why = waits.or_else(|| run.undone_because.clone());
        add(&run.saga, run.state, run.begun_ms, why);
    }
    for run in found.ended.iter().rev().take(ENDED_SHOWN) {
        let why = run.undone_because.clone();
        add(&run.saga, run.state, run.begun_ms, why);
    }
    if table.is_empty() {
        output::note("# no sagas; `meshwork saga --help` shows how to start one");
        return Ok(());
    }
    output::line(table.trim_fmt())
}

fn tell(door: &NodeClient, status: &SagaStatus) -> Result<(), Failure> {
    let by = status.by.as_ref();
    let by = by.map(|by| format!(" on {}", strong::name(&status::members(door), by)));
    let by = by.unwrap_or_default();
    output::line(format_args!("{} is {}{by}", status.saga, status.state))?;
    for (what, told) in [
        ("waiting for", &status.waits_for),
        ("undone because of", &status.undone_because),
    ] {
        if let Some(told) = told {
            output::line(format_args!("{what} {}", output::one_line(told)))?;
        }
    }
    let mut table = output::table(["STEP", "STATE", "TRIED", "SINCE", "WHAT"]);
    for step in &status.steps {
        let what = match (&step.result, &*step.problem) {
            (Some(result), "") => show::scalar(result),
            (_, problem) => output::one_line(problem),
        };
        let again = step.again_ms;
        let again = again.map(|ms| format!("; next attempt at {}", output::date(ms)));
        table.add_row([
            step.step.clone(),
            step.state.to_string(),
            step.attempts.to_string(),
            output::date(step.changed_ms),
            format!("{what}{}", again.unwrap_or_default()),
        ]);
    }
    output::line(table.trim_fmt())
}

/// The maximum number of ended sagas in the list.
const ENDED_SHOWN: usize = 20;
