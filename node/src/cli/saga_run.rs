//! Runs the commands of sagas, and follows a saga until it ends.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::sagas::StepEvent;
use meshwork::sagas::{SagaId, SagaStatus, StepState};
use serde_json::{Value as Json, json};

use super::api_path::ApiPath;
use super::child::{CommandOutput, Given, Running, spawn};
use super::client::{NodeClient, WithJson};
use super::events::{Frame, forward};
use super::exit::{Exit, Failure};
use super::hold::GRACE;
use super::output;
use super::saga::{SagaFile, path};
use super::signals::Signals;
use super::work::{WorkLine, WorkLines, is_passing, shown};

/// When to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SagaGoal {
    /// At the end of this saga. Steps of other sagas are not run.
    End(SagaId),
    /// At Ctrl-C.
    None,
}

/// An event while sagas run.
enum SagaNews {
    /// The node hands out a step with a command.
    Step(StepEvent),
    /// The node has stopped, or can no longer hold the steps that it handed out.
    Gone,
    Failed(Failure),
    /// A command has ended, with this output.
    Ended(String, Vec<u8>),
    /// The followed saga has a new state.
    Status(WithJson<SagaStatus>),
    /// The user asks the program to end: Ctrl-C, SIGTERM, or a closed terminal.
    Asked,
}

/// The final state of the followed saga, if there is one.
type SagaEnd = Option<WithJson<SagaStatus>>;

/// A running command.
struct SagaCommandRun {
    running: Running,
    step: StepEvent,
    ends_at: Instant,
}

/// The state of this program while it runs sagas.
struct SagaRunner<'a> {
    folder: &'a Path,
    files: &'a [SagaFile],
    goal: &'a SagaGoal,
    tell: SyncSender<SagaNews>,
    news: Receiver<SagaNews>,
    /// The stream over which the node hands out steps.
    steps: Option<WorkLine>,
    lines: WorkLines,
    commands: BTreeMap<String, SagaCommandRun>,
    /// Whether the program was asked to end. It then starts no more commands.
    is_asked: bool,
}

/// Runs commands until the goal is reached, and returns the final state of the saga.
pub(super) fn go_on(
    folder: &Path,
    files: &[SagaFile],
    goal: &SagaGoal,
) -> Result<SagaEnd, Failure> {
    let (tell, news) = sync_channel(NEWS_MAX);
    let asked = tell.clone();
    Signals::each(Signals::listen_to_hangups, move || {
        asked.send(SagaNews::Asked).is_ok()
    })?;
    if let SagaGoal::End(saga) = goal {
        let (folder, saga, tell) = (folder.to_owned(), saga.clone(), tell.clone());
        spawn("saga", move || follow(&folder, &saga, &tell))?;
    }
    let mut runner = SagaRunner {
        folder,
        files,
        goal,
        tell,
        news,
        steps: None,
        lines: WorkLines::default(),
        commands: BTreeMap::new(),
        is_asked: false,
    };
    let ended = runner.run();
    runner.end_all()?;
    ended
}

impl SagaRunner<'_> {
    fn run(&mut self) -> Result<SagaEnd, Failure> {
        // Nodes call URLs without the help of a worker. `meshwork saga work` requests steps in any
        // case.
        let has_commands = self
            .files
            .iter()
            .any(|file| !file.definition.is_calls_alone());
        let wants_steps = has_commands || *self.goal == SagaGoal::None;
        let mut known = None;
        loop {
            if self.is_asked && self.commands.is_empty() {
                return self.left();
            }
            if wants_steps && self.steps.is_none() && !self.is_asked {
                self.open()?;
            }
            match self.news.recv_timeout(self.patience()) {
                Ok(SagaNews::Step(step)) => self.begin(step)?,
                Ok(SagaNews::Ended(name, printed)) => self.end(&name, &printed)?,
                Ok(SagaNews::Status(status)) => {
                    tell_news(known.as_deref(), &status);
                    let has_ended = status.has_ended();
                    known = Some(status);
                    if has_ended {
                        return Ok(known);
                    }
                }
                Ok(SagaNews::Failed(failure)) if !is_passing(&failure) => return Err(failure),
                // All commands from the last stream end before the next stream is opened.
                Ok(SagaNews::Gone | SagaNews::Failed(_)) => self.end_all()?,
                Ok(SagaNews::Asked) if self.is_asked || self.commands.is_empty() => {
                    return self.left();
                }
                Ok(SagaNews::Asked) => {
                    self.is_asked = true;
                    output::person(
                        "waiting for running commands; press Ctrl-C again to stop them now",
                    );
                }
                Err(RecvTimeoutError::Timeout) => self.end_late()?,
                Err(RecvTimeoutError::Disconnected) => return self.left(),
            }
        }
    }

    /// Returns the result if the user stops the program before the goal. This is a failure only if
    /// the program was waiting for the end of a saga.
    fn left(&self) -> Result<SagaEnd, Failure> {
        let SagaGoal::End(saga) = self.goal else {
            return Ok(None);
        };
        let message = format!("stopped waiting for {saga}; it continues on other nodes");
        Err(Failure::new(Exit::Unavailable, message)
            .hint(format!("see its state: `meshwork saga show {saga}`")))
    }

    /// Requests steps from the node.
    fn open(&mut self) -> Result<(), Failure> {
        let definitions: Vec<&Json> = self.files.iter().map(|file| &file.written).collect();
        let name = self.files.first().map_or("", |file| file.definition.name());
        let run = match self.goal {
            SagaGoal::End(saga) => Some(saga.run()),
            SagaGoal::None => None,
        };
        let body = json!({ "definitions": definitions, "run": run }).to_string();
        let path = ApiPath::from(format!("sagas/{name}/work"));
        let tell = self.tell.clone();
        let listen = move |stream| forward(stream, &tell, news_of, SagaNews::Gone);
        self.steps = self
            .lines
            .open(self.folder, path, body.as_bytes(), listen)?;
        Ok(())
    }

    fn patience(&self) -> Duration {
        let first = self.commands.values().map(|command| command.ends_at).min();
        let left = first.map(|at| at.saturating_duration_since(Instant::now()));
        left.unwrap_or(AGAIN).min(AGAIN)
    }

    fn begin(&mut self, step: StepEvent) -> Result<(), Failure> {
        if self.is_asked {
            return self.report(&step, "not_done", "its worker is stopping");
        }
        let name = format!("{}{}", step.key, step.attempt);
        let command: Vec<OsString> = step.run.iter().map(OsString::from).collect();
        let Some(steps) = &self.steps else {
            return Ok(());
        };
        let given = Given {
            token: step.token,
            line: steps.line.as_ref(),
            input: Some(step.input.to_string().into()),
            output: CommandOutput::Taken,
            variables: vec![
                ("IDEMPOTENCY_KEY", step.key.clone()),
                ("SAGA", step.saga.to_string()),
                ("STEP", step.step.clone()),
                ("STEP_ATTEMPT", step.attempt.to_string()),
            ],
        };
        let (tell, ended_name) = (self.tell.clone(), name.clone());
        let ended = move |printed| drop(tell.send(SagaNews::Ended(ended_name, printed)));
        let running = match Running::start(&command, given, ended) {
            Ok(running) => running,
            Err(failure) => return self.report(&step, "not_done", &failure.message),
        };
        let command = SagaCommandRun {
            ends_at: Instant::now() + Duration::from_millis(step.timeout_ms),
            running,
            step,
        };
        self.commands.insert(name, command);
        Ok(())
    }

    fn end(&mut self, name: &str, printed: &[u8]) -> Result<(), Failure> {
        // A command that took too long was already ended and reported.
        let Some(SagaCommandRun { running, step, .. }) = self.commands.remove(name) else {
            return Ok(());
        };
        let code = running.finish(&self.keepers())?;
        if code == ExitCode::SUCCESS {
            let printed = String::from_utf8_lossy(printed);
            return self.report(&step, "done", &printed);
        }
        let (end, problem) = match code == ExitCode::from(REFUSED) {
            true => ("refused", "the command refused the step".to_owned()),
            false => ("unclear", format!("the command ended with {}", shown(code))),
        };
        let printed = String::from_utf8_lossy(printed);
        match printed.trim().lines().next_back() {
            Some(last) => self.report(&step, end, &format!("{problem}: {last}")),
            None => self.report(&step, end, &problem),
        }
    }

    /// Ends commands that have exceeded their time.
    fn end_late(&mut self) -> Result<(), Failure> {
        let now = Instant::now();
        let late = self.commands.iter().filter(|(_, it)| it.ends_at <= now);
        let late: Vec<String> = late.map(|(name, _)| name.clone()).collect();
        for name in late {
            if let Some(SagaCommandRun { running, step, .. }) = self.commands.remove(&name) {
                running.end(GRACE, &self.keepers())?;
                let problem = "the command took too long and was stopped";
                self.report(&step, "unclear", problem)?;
            }
        }
        Ok(())
    }

    /// Reports the result of a step to the node.
    fn report(&self, step: &StepEvent, end: &str, said: &str) -> Result<(), Failure> {
        let Some(steps) = &self.steps else {
            return Ok(());
        };
        let name = format!("{}: {}", step.saga, step.step);
        if end != "done" {
            output::person(format_args!("{name}: {}", output::one_line(said)));
        }
        let verdict = json!({
            "step": step.step,
            "attempt": step.attempt,
            "token": step.token,
            "end": end,
            "said": said,
        });
        let place = format!("{}/ended", path(&step.saga));
        match steps.door.post(place, &verdict) {
            Ok(Done {}) => Ok(()),
            Err(failure) if failure.code.as_deref() == Some("lost") || is_passing(&failure) => {
                output::person(format_args!("{name}: {}", failure.message));
                Ok(())
            }
            Err(failure) => Err(failure),
        }
    }

    /// The process ids of all keepers.
    fn keepers(&self) -> Vec<u32> {
        let commands = self.commands.values();
        commands.map(|command| command.running.keeper()).collect()
    }

    /// Ends all commands, and only then closes the stream, because the node then hands the steps to
    /// other workers.
    fn end_all(&mut self) -> Result<(), Failure> {
        for command in self.commands.values() {
            command.running.terminate();
        }
        while let Some((_, command)) = self.commands.pop_first() {
            command.running.end(GRACE, &self.keepers())?;
        }
        if let Some(steps) = self.steps.take() {
            self.is_asked |= steps.close(&self.news, |late| matches!(late, SagaNews::Asked));
        }
        Ok(())
    }
}

/// Reports each change of a saga, until the receiver is gone.
fn follow(folder: &Path, saga: &SagaId, tell: &SyncSender<SagaNews>) {
    let mut seen = 0;
    loop {
        let place = ApiPath::from(path(saga)).with("after", seen.to_string());
        // The node waits for the next change.
        let place = place.patient(Duration::from_secs(10));
        let status: Result<WithJson<SagaStatus>, _> =
            NodeClient::open(folder).and_then(|door| door.get(place));
        let news = match status {
            Ok(status) => {
                seen = status.revision;
                SagaNews::Status(status)
            }
            Err(failure) if is_passing(&failure) => {
                thread::sleep(AGAIN);
                continue;
            }
            Err(failure) => SagaNews::Failed(failure),
        };
        if tell.send(news).is_err() {
            return;
        }
    }
}

/// Tells the user which steps have a new state.
fn tell_news(known: Option<&SagaStatus>, status: &SagaStatus) {
    let known_steps = known.map_or(&[][..], |known| known.steps.as_slice());
    for (place, step) in status.steps.iter().enumerate() {
        let before = known_steps.get(place).map(|step| step.state);
        if step.state == StepState::Ahead || before == Some(step.state) {
            continue;
        }
        let problem = match output::one_line(&step.problem) {
            problem if problem.is_empty() => problem,
            problem => format!(" ({problem})"),
        };
        output::person(format_args!("{}: {}{problem}", step.step, step.state));
    }
    let waits_for = status.waits_for.as_deref().unwrap_or_default();
    let known = known.and_then(|known| known.waits_for.as_deref());
    if known != Some(waits_for) && waits_for.starts_with("a person") {
        let (saga, waits_for) = (&status.saga, output::one_line(waits_for));
        output::person(format_args!(
            "waiting for {waits_for}. To continue: `meshwork saga resume {saga}`. To undo it: `meshwork saga undo {saga}`"
        ));
    }
}

fn news_of(frame: &Frame) -> Option<SagaNews> {
    match frame.event.as_str() {
        "step" => Some(frame.read().map_or_else(SagaNews::Failed, SagaNews::Step)),
        "failed" => Some(SagaNews::Failed(frame.failure())),
        "lost" => Some(SagaNews::Gone),
        _ => None,
    }
}

/// The exit code of a command that refuses the step: it has done nothing, and a retry is useless.
const REFUSED: u8 = 100;
/// The maximum number of unread events.
const NEWS_MAX: usize = 64;
/// The interval at which an unreachable node is tried again.
const AGAIN: Duration = Duration::from_secs(1);
