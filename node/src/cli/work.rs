//! Runs a command for one job after the other.

use std::ffi::OsString;
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use meshwork::internals::doors::answers::queues::{JobEnd, JobEvent};
use serde_json::json;
use ureq::BodyReader;

use super::api_path::{ApiPath, percent};
use super::child::{CommandOutput, Given, Running, spawn};
use super::client::NodeClient;
use super::events::{Frame, forward};
use super::exit::{Exit, Failure};
use super::hold::GRACE;
use super::output;
use super::signals::Signals;

/// The jobs that a worker requests.
#[derive(Clone, Debug)]
pub(super) struct Jobs {
    /// The API path of the queue.
    queue: String,
    /// The API path of the stream of jobs.
    pub(super) work: ApiPath,
}

impl Jobs {
    /// Jobs of a queue, each of which is tried this often.
    pub(super) fn new(queue: &str, attempts: u32) -> Self {
        let queue = format!("queues/{}", percent(queue.as_bytes()));
        let work = ApiPath::from(format!("{queue}/work"));
        let work = work.with("attempts", attempts.to_string());
        Self { queue, work }
    }
}

/// An event while jobs run.
enum WorkNews {
    Job(JobEvent<'static>),
    /// The node has stopped, or can no longer hold the job.
    Gone,
    Failed(Failure),
    Ended,
    /// The user asks the program to end: Ctrl-C, SIGTERM, or a closed terminal.
    Asked,
}

/// How to continue after a job.
enum AfterJob {
    GoOn,
    /// Open a new stream, because this one has ended.
    Reconnect,
    Stop,
}

/// Runs jobs until the program is asked to end.
pub(super) fn work(folder: &Path, jobs: &Jobs, command: &[OsString]) -> Result<ExitCode, Failure> {
    let (tell, news) = sync_channel(NEWS_MAX);
    let asked = tell.clone();
    Signals::each(Signals::listen_to_hangups, move || {
        asked.send(WorkNews::Asked).is_ok()
    })?;
    let is_asked = |news: &WorkNews| matches!(news, WorkNews::Asked);
    let mut lines = WorkLines::default();
    loop {
        let told = tell.clone();
        let listen = move |stream| forward(stream, &told, news_of, WorkNews::Gone);
        let Some(line) = lines.open(folder, jobs.work.clone(), b"", listen)? else {
            if news.recv_timeout(AGAIN).is_ok_and(|news| is_asked(&news)) {
                return Ok(ExitCode::SUCCESS);
            }
            continue;
        };
        let turn = Work {
            line: &line,
            jobs,
            command,
            news: &news,
            tell: &tell,
        };
        let ended = turn.until_gone();
        let was_asked = line.close(&news, is_asked);
        if matches!(ended?, AfterJob::Stop) || was_asked {
            return Ok(ExitCode::SUCCESS);
        }
    }
}

/// A stream over which the node hands out work.
pub(super) struct WorkLine {
    pub(super) door: NodeClient,
    pub(super) line: Option<TcpStream>,
    listens: JoinHandle<()>,
}

/// Opens these streams, again after the node was stopped.
#[derive(Default)]
pub(super) struct WorkLines {
    has_worked: bool,
    /// Whether the user knows that the node is not reachable.
    was_told: bool,
}

impl WorkLines {
    /// Opens a stream, which another thread reads with `listen`. Returns `None` if the node was
    /// stopped and will return.
    pub(super) fn open(
        &mut self,
        folder: &Path,
        path: ApiPath,
        body: &[u8],
        listen: impl FnOnce(BodyReader<'static>) + Send + 'static,
    ) -> Result<Option<WorkLine>, Failure> {
        let opened =
            NodeClient::open(folder).and_then(|door| Ok((door.hold(path, body, None)?, door)));
        let ((line, stream), door) = match opened {
            Ok(opened) => opened,
            // At the first attempt, the user may have made a mistake.
            Err(failure) if !self.has_worked || !is_passing(&failure) => return Err(failure),
            Err(Failure { message, .. }) => {
                if !std::mem::replace(&mut self.was_told, true) {
                    output::note(format_args!("{message}; retrying, Ctrl-C cancels"));
                }
                return Ok(None);
            }
        };
        (self.has_worked, self.was_told) = (true, false);
        let listens = spawn("work", move || listen(stream))?;
        Ok(Some(WorkLine {
            door,
            line,
            listens,
        }))
    }
}

impl WorkLine {
    /// Closes the stream, and skips its remaining events, which are about work that is already lost.
    /// Returns whether the user has asked the program to end meanwhile.
    pub(super) fn close<N>(self, news: &Receiver<N>, is_asked: impl Fn(&N) -> bool) -> bool {
        if let Some(line) = &self.line {
            drop(line.shutdown(Shutdown::Both));
        }
        let mut was_asked = false;
        while !self.listens.is_finished() {
            let late = news.recv_timeout(Duration::from_millis(10));
            was_asked |= late.is_ok_and(|late| is_asked(&late));
        }
        was_asked | (news.try_iter().filter(is_asked).count() > 0)
    }
}

/// Whether the failure may be temporary.
pub(super) fn is_passing(failure: &Failure) -> bool {
    matches!(failure.exit, Exit::NoNode | Exit::Unavailable)
}

/// The jobs of one stream.
struct Work<'a> {
    line: &'a WorkLine,
    jobs: &'a Jobs,
    command: &'a [OsString],
    news: &'a Receiver<WorkNews>,
    tell: &'a SyncSender<WorkNews>,
}

impl Work<'_> {
    fn until_gone(&self) -> Result<AfterJob, Failure> {
        loop {
            match self.news.recv() {
                Ok(WorkNews::Job(job)) => match self.carry_out(&job)? {
                    AfterJob::GoOn => {}
                    ended @ (AfterJob::Reconnect | AfterJob::Stop) => return Ok(ended),
                },
                Ok(WorkNews::Failed(failure)) if !is_passing(&failure) => return Err(failure),
                Ok(WorkNews::Gone | WorkNews::Failed(_)) => return Ok(AfterJob::Reconnect),
                Ok(WorkNews::Asked) | Err(_) => return Ok(AfterJob::Stop),
                Ok(WorkNews::Ended) => {}
            }
        }
    }

    fn carry_out(&self, job: &JobEvent<'_>) -> Result<AfterJob, Failure> {
        let given = Given {
            token: job.token,
            line: self.line.line.as_ref(),
            input: Some(job.payload.0.to_vec()),
            output: CommandOutput::Shown,
            variables: vec![
                ("JOB", job.job.to_string()),
                ("JOB_ATTEMPT", job.attempt.to_string()),
            ],
        };
        let tell = self.tell.clone();
        let ended = move |_| drop(tell.send(WorkNews::Ended));
        let running = Running::start(self.command, given, ended)?;
        let mut after = AfterJob::GoOn;
        loop {
            match self.news.recv() {
                Ok(WorkNews::Ended) => break,
                Ok(WorkNews::Asked) if matches!(after, AfterJob::Stop) => running.kill(),
                Ok(WorkNews::Asked) => {
                    after = AfterJob::Stop;
                    output::person(
                        "waiting for this job to end; press Ctrl-C again to stop it now",
                    );
                }
                Ok(WorkNews::Gone | WorkNews::Failed(_)) | Err(_) => {
                    running.end(GRACE, &[])?;
                    let job = job.job;
                    output::person(format_args!("job {job} was lost; another worker gets it"));
                    return Ok(match after {
                        AfterJob::Stop => AfterJob::Stop,
                        AfterJob::GoOn | AfterJob::Reconnect => AfterJob::Reconnect,
                    });
                }
                Ok(WorkNews::Job(_)) => {}
            }
        }
        let code = running.finish(&[])?;
        self.settle(job, code, &after)?;
        Ok(after)
    }

    /// Reports the result of a job to the node.
    fn settle(&self, job: &JobEvent<'_>, code: ExitCode, after: &AfterJob) -> Result<(), Failure> {
        let (number, token) = (job.job, job.token);
        let well = code == ExitCode::SUCCESS;
        let problem = format!("the command ended with {}", shown(code));
        let (word, verdict) = match well {
            true => {
                let last = matches!(after, AfterJob::Stop);
                ("done", json!({ "token": token, "last": last }))
            }
            false => ("failed", json!({ "token": token, "problem": problem })),
        };
        let path = format!("{}/jobs/{number}/{word}", self.jobs.queue);
        let end: JobEnd = match self.line.door.post(path, &verdict) {
            Ok(end) => end,
            Err(failure) if failure.code.as_deref() == Some("lost") || is_passing(&failure) => {
                output::person(format_args!("job {number}: {}", failure.message));
                return Ok(());
            }
            Err(failure) => return Err(failure),
        };
        if !well {
            let next = match end.again_after_ms {
                Some(ms) => format!(
                    "next attempt in {}",
                    humantime::format_duration(Duration::from_millis(ms))
                ),
                None => "set aside as failed".to_owned(),
            };
            output::person(format_args!("job {number}: {problem}; {next}"));
        }
        Ok(())
    }
}

/// Describes an exit code. `ExitCode` does not reveal its number in any other way.
pub(super) fn shown(code: ExitCode) -> String {
    let known = (0..=u8::MAX).find(|known| ExitCode::from(*known) == code);
    known.map_or_else(
        || "an unknown code".into(),
        |code| format!("exit code {code}"),
    )
}

fn news_of(frame: &Frame) -> Option<WorkNews> {
    match frame.event.as_str() {
        "job" => Some(frame.read().map_or_else(WorkNews::Failed, WorkNews::Job)),
        "failed" => Some(WorkNews::Failed(frame.failure())),
        "lost" => Some(WorkNews::Gone),
        _ => None,
    }
}

/// The maximum number of unread events.
const NEWS_MAX: usize = 16;
/// The interval at which an unreachable node is tried again.
const AGAIN: Duration = Duration::from_secs(1);
