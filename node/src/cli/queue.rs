//! `meshwork queue`: adds jobs, runs them, and shows their state.

use std::ffi::OsString;
use std::io::{self, BufRead};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::queues::{JobAdded, JobsAdded, QueueAnswer, QueueNames};
use serde_json::json;
use ureq::http::Method;

use super::api_path::{ApiPath, percent};
use super::client::{NodeClient, WithJson};
use super::confirm::{self, PlannedLoss};
use super::exit::Failure;
use super::input::read_stdin;
use super::nearest::NearestName;
use super::work::{Jobs, work};
use super::{output, show, span, status, strong};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Each job is handed to one worker at a time, on any node. It is done when the worker's command ends \
with exit code 0. If the command fails, the job is retried with growing delays; after 10 attempts \
it is set aside with the reason. If a worker is killed or cut off, another one gets its job. So a \
job can run twice: to detect that, use JOB and FENCING_TOKEN, see `meshwork queue work --help`.

Queues need a majority of the voters: see `meshwork strong status`.

Examples:
  meshwork queue push mail '{\"to\": \"ann\"}'
  meshwork queue work mail -- ./send.sh         runs the command for one job after the other
  meshwork queue show mail
  meshwork queue set mail --max 1000            at most 1,000 jobs may wait
  meshwork queue retry mail 12                  tries the failed job 12 again
  meshwork queue drop mail 12                   deletes the failed job 12")]
pub(crate) enum QueueCommand {
    /// Add a job and print its number
    Push(PushArgs),
    /// Run a command for each job, one after the other, until Ctrl-C
    Work(WorkArgs),
    /// Show waiting, running and failed jobs
    Show {
        /// The name of the queue
        #[arg(value_parser = queue)]
        queue: String,
        /// Print the state of the queue as JSON
        #[arg(long)]
        json: bool,
    },
    /// Set how many jobs may wait; further jobs are refused
    Set {
        /// The name of the queue
        #[arg(value_parser = queue)]
        queue: String,
        /// The limit; a million by default
        #[arg(long, value_name = "JOBS")]
        max: u64,
    },
    /// Retry a failed job
    Retry(FailedArgs),
    /// Delete a failed job
    Drop {
        #[command(flatten)]
        failed: FailedArgs,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  meshwork queue push mail 'to ann'
  meshwork queue push mail - < letter.txt
  meshwork queue push mail 'remind ann' --after 10m
  meshwork queue push stock '-1 tea' --key tea
  meshwork queue push mail --lines < letters    adds a job for each line, and prints how many")]
pub(crate) struct PushArgs {
    /// The name of the queue; the first job creates it
    #[arg(value_parser = queue)]
    queue: String,
    /// The job, a text of up to 64 KiB; `-` reads standard input
    #[arg(allow_hyphen_values = true, required_unless_present = "lines")]
    job: Option<String>,
    /// Add each line of standard input as a job: a million take minutes
    #[arg(long, conflicts_with = "job")]
    lines: bool,
    /// Start the job after this delay, such as 10m
    #[arg(long, value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    after: Option<Duration>,
    /// Jobs with the same key run one after the other, in the order in which they were added
    #[arg(long)]
    key: Option<String>,
    /// Priority: 0 runs first, 9 last
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(0..=9))]
    priority: u8,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The command reads the job from standard input, and finds these variables:
  JOB             the number of the job; the same at each attempt
  JOB_ATTEMPT     the number of this attempt, from 1
  FENCING_TOKEN   a number that is greater for each later worker of the job

If the worker is cut off, its command is stopped before another worker gets the job. If the node \
restarts, the worker continues by itself. Ctrl-C waits until the command ends; a second Ctrl-C \
stops it.

Example:
  meshwork queue work mail -- ./send.sh")]
pub(crate) struct WorkArgs {
    /// The name of the queue
    #[arg(value_parser = queue)]
    queue: String,
    /// How often a job is tried before it is set aside as failed
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    attempts: u32,
    /// The command to run for each job
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct FailedArgs {
    /// The name of the queue
    #[arg(value_parser = queue)]
    queue: String,
    /// The number of the job, see `meshwork queue show`
    job: u64,
}

pub(super) fn queue(text: &str) -> Result<String, String> {
    if text.is_empty() || text.contains('/') {
        return Err("the name of a queue must not be empty, and must not contain a slash".into());
    }
    Ok(text.to_owned())
}

pub(crate) fn run(folder: &Path, command: &QueueCommand) -> Result<ExitCode, Failure> {
    match command {
        QueueCommand::Push(args) => push(folder, args)?,
        QueueCommand::Work(args) => {
            let jobs = Jobs::new(&args.queue, args.attempts);
            return work(folder, &jobs, &args.command);
        }
        QueueCommand::Show { queue, json } => {
            let door = NodeClient::open(folder)?;
            let status: WithJson<QueueAnswer> = door.get(path(queue))?;
            if status.exists == Some(false) {
                return Err(unknown(&door, queue)?);
            }
            match json {
                true => output::json(&status)?,
                false => tell(&door, &status)?,
            }
        }
        QueueCommand::Set { queue, max } => {
            let bound = json!({ "max": max }).to_string();
            let door = NodeClient::open(folder)?;
            door.send::<Done>(Method::PUT, path(queue), bound.as_bytes())?;
        }
        QueueCommand::Retry(args) => {
            let path = format!("{}/retry", args.path());
            NodeClient::open(folder)?.send::<Done>(Method::POST, path, b"")?;
        }
        QueueCommand::Drop { failed, yes } => {
            let door = NodeClient::open(folder)?;
            confirm::accept_loss((*yes).into(), || failed.planned_loss(&door).map(Some))?;
            door.send::<Done>(Method::DELETE, failed.path(), b"")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the failure for a queue that does not exist, with the nearest name.
fn unknown(door: &NodeClient, queue: &str) -> Result<Failure, Failure> {
    let QueueNames { queues } = door.get("queues")?;
    let mut nearest = NearestName::new(queue);
    queues.iter().for_each(|name| nearest.look_at(name));
    Ok(nearest.not_found(format!("there is no queue {queue}")))
}

/// The API path of a queue.
fn path(queue: &str) -> String {
    format!("queues/{}", percent(queue.as_bytes()))
}

impl FailedArgs {
    fn path(&self) -> String {
        format!("{}/jobs/{}", path(&self.queue), self.job)
    }

    fn planned_loss(&self, door: &NodeClient) -> Result<PlannedLoss, Failure> {
        let Self { queue, job } = self;
        let status: QueueAnswer = door.get(path(queue))?;
        let listed = status.failed.iter().filter(|it| it.job == *job);

        Ok(PlannedLoss {
            effect: format!("delete the failed job {job} of the queue {queue} for good"),
            items: listed.map(|it| show::text(&it.payload)).collect(),
        })
    }
}

fn push(folder: &Path, args: &PushArgs) -> Result<(), Failure> {
    let after_ms = args.after.map(|after| after.as_millis().to_string());
    let to = |path: String| {
        ApiPath::from(path)
            .with("priority", args.priority.to_string())
            .with_some("after_ms", after_ms)
            .with_some("group", args.key.as_ref())
    };
    let (door, queue) = (NodeClient::open(folder)?, path(&args.queue));
    let job = match args.job.as_deref() {
        None => return push_lines(&door, &to(format!("{queue}/lines"))),
        Some("-") => read_stdin()?,
        Some(job) => job.as_bytes().to_vec(),
    };
    let JobAdded { job } = door.send(Method::POST, to(queue), &job)?;
    output::line(job)
}

/// Adds each line of standard input as a job, many of them in one request. Prints their number,
/// also if a request fails.
fn push_lines(door: &NodeClient, path: &ApiPath) -> Result<(), Failure> {
    let mut input = io::stdin().lock();
    let mut pushed = 0;
    loop {
        let (mut lines, mut count) = (Vec::new(), 0);
        while count < LINES_AT_ONCE && lines.len() < BYTES_AT_ONCE {
            if input.read_until(b'\n', &mut lines)? == 0 {
                break;
            }
            count += 1;
        }
        if lines.is_empty() {
            return output::line(pushed);
        }
        let added = door.send(Method::POST, path.clone().patient(BULK_PATIENCE), &lines);
        let JobsAdded { jobs, .. } = added.map_err(|mut failure| {
            let message = failure.message;
            failure.message = format!("{message} ({pushed} jobs were added before that)");
            failure
        })?;
        pushed += jobs;
    }
}

fn tell(door: &NodeClient, status: &QueueAnswer) -> Result<(), Failure> {
    output::line(format_args!(
        "{} waiting, {} delayed, {} running, {} failed",
        status.waiting,
        status.later,
        status.running.len(),
        status.failed.len(),
    ))?;
    let mut table = output::table(["JOB", "STATE", "WHAT"]);
    let members = status::members(door);
    for job in &status.running {
        let by = strong::name(&members, &job.by);
        let what = format!("on {by} since {}", output::date(job.since_ms));
        table.add_row([job.job.to_string(), "running".into(), what]);
    }
    for job in &status.failed {
        let (problem, payload) = (output::one_line(&job.problem), show::text(&job.payload));
        let what = format!("{problem} ({payload})");
        table.add_row([job.job.to_string(), "failed".into(), what]);
    }
    match table.is_empty() {
        true => Ok(()),
        false => output::line(table.trim_fmt()),
    }
}
/// The timeout of a request with many jobs. The next two constants limit its size.
const BULK_PATIENCE: Duration = Duration::from_secs(60);
const LINES_AT_ONCE: usize = 10_000;
const BYTES_AT_ONCE: usize = 4 << 20;
