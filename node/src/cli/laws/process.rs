//! The process of an adapter, and the JSON lines to and from it.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use meshwork::internals::platform::keeper;
use meshwork_base::locked::Locked;
use meshwork_laws::AdapterFault;
use meshwork_laws::internals::{Answer, Endpoint, Request, Verb};

use crate::cli::exit::Exit;
use crate::cli::output;

/// An adapter that starts with its first request. Without a command, it is the test that has
/// started this program, and is reached by standard input and output.
pub(super) struct AdapterProcess {
    command: Vec<OsString>,
    timeout: Duration,
    errors: ErrorOutput,
    link: Option<AdapterLink>,
}

/// The use of an adapter's standard error.
#[derive(Clone, Copy)]
pub(super) enum ErrorOutput {
    Shown,
    /// Only its end is shown, and only after a fault, because a search repeats each warning.
    Tail,
}

struct AdapterLink {
    requests: Box<dyn Write>,
    answers: Box<dyn BufRead>,
    /// The keeper ends all processes of the adapter, also if this program is killed.
    keeper: Option<Child>,
    tail: Option<JoinHandle<VecDeque<u8>>>,
    /// The end of the wait for the open request, with the fault that follows.
    deadline: Arc<Locked<Option<(Instant, Verb, Duration)>>>,
    watchdog: Option<(SyncSender<()>, JoinHandle<Option<AdapterFault>>)>,
}

const LINE_BYTES_MAX: u64 = 16 << 20;
const TAIL_BYTES: usize = 1_500;
/// The first answer may take this many timeouts, because the adapter has to load.
const START_TIMEOUTS: u32 = 3;

impl AdapterProcess {
    pub(super) const fn new(
        command: Vec<OsString>,
        timeout: Duration,
        errors: ErrorOutput,
    ) -> Self {
        Self {
            command,
            timeout,
            errors,
            link: None,
        }
    }

    fn start(&self) -> io::Result<AdapterLink> {
        let mut link = AdapterLink {
            requests: Box::new(io::stdout()),
            answers: Box::new(BufReader::new(io::stdin())),
            keeper: None,
            tail: None,
            deadline: Arc::default(),
            watchdog: None,
        };
        if !self.command.is_empty() {
            let ((input, requests), (answers, output)) = (io::pipe()?, io::pipe()?);
            let mut command = keeper::command(None)?;
            command.args([
                "--dir",
                ".",
                "keeper",
                "--parent",
                &std::process::id().to_string(),
                "--",
            ]);
            // Python would order its sets differently in each process.
            command
                .args(&self.command)
                .env("PYTHONHASHSEED", "0")
                .stdin(input)
                .stdout(output);
            if matches!(self.errors, ErrorOutput::Tail) {
                command.stderr(Stdio::piped());
            }
            let errors = link.keeper.insert(command.spawn()?).stderr.take();
            link.tail = errors.map(|it| thread::spawn(|| tail_of(it)));
            (link.requests, link.answers) = (Box::new(requests), Box::new(BufReader::new(answers)));
        }
        let (keeper, deadline) = (
            link.keeper.as_ref().map(Child::id),
            Arc::clone(&link.deadline),
        );
        let (stop, stopped) = sync_channel(0);
        link.watchdog = Some((
            stop,
            thread::spawn(move || watch(keeper, &deadline, &stopped)),
        ));
        Ok(link)
    }
}

impl Endpoint for AdapterProcess {
    fn ask(&mut self, request: Request) -> Result<Answer, AdapterFault> {
        if let Some(link) = &mut self.link {
            return link.ask(&request, self.timeout);
        }
        let link = self
            .start()
            .map_err(|error| AdapterFault::Ended(format!("it does not start: {error}")))?;
        let hello = self.link.insert(link).ask(
            &Request::default(),
            self.timeout.saturating_mul(START_TIMEOUTS),
        )?;
        if request.verb == Verb::Hello {
            Ok(hello)
        } else {
            self.ask(request)
        }
    }

    fn replace_process(&mut self) {
        self.link.take_if(|_| !self.command.is_empty());
    }
}

impl AdapterLink {
    fn ask(&mut self, request: &Request, timeout: Duration) -> Result<Answer, AdapterFault> {
        let (verb, mut line) = (request.verb, Vec::new());
        *self.deadline.lock() = Instant::now()
            .checked_add(timeout)
            .map(|it| (it, verb, timeout));
        let json = serde_json::to_string(request).expect("a request is JSON") + "\n";
        // If the adapter has ended, its last output explains more than the error of the pipe.
        drop(
            self.requests
                .write_all(json.as_bytes())
                .and_then(|()| self.requests.flush()),
        );
        drop(
            self.answers
                .by_ref()
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut line),
        );
        *self.deadline.lock() = None;
        if line.len() as u64 == LINE_BYTES_MAX {
            return Err(AdapterFault::InvalidAnswer(format!(
                "its answer to {verb} exceeds 16 MiB"
            )));
        } else if !line.ends_with(b"\n") {
            let (hang, status) = self.end();
            let tail = self
                .tail
                .take()
                .and_then(|it| it.join().ok())
                .unwrap_or_default();
            let tail = String::from_utf8_lossy(&Vec::from(tail)).into_owned();
            let status = status.map_or_else(|| "closed output".into(), |it| it.to_string());
            return Err(hang.unwrap_or_else(|| {
                AdapterFault::Ended(format!("{status}, during {verb}\n{}", tail.trim()))
            }));
        }
        let line = String::from_utf8_lossy(&line);
        let line = line.trim_start_matches('\u{feff}').trim();
        let parsed = line.starts_with('{').then(|| serde_json::from_str(line));
        let reason = match parsed {
            Some(Ok(answer)) => return Ok(answer),
            Some(Err(error)) => error.to_string(),
            None => "this is no JSON object".into(),
        };
        Err(AdapterFault::InvalidAnswer(format!(
            "during {verb}, it printed to standard output:\n  {line:.200}\n{reason:.300}"
        )))
    }

    /// Ends all processes. Returns the fault of the watchdog, and the exit status.
    fn end(&mut self) -> (Option<AdapterFault>, Option<ExitStatus>) {
        // The watchdog ends first, because the id of a reaped process can be used again.
        let watchdog = self.watchdog.take().map(|it| it.1);
        let hang = watchdog.and_then(|it| it.join().ok()).flatten();
        let status = self.keeper.take().and_then(|mut it| {
            keeper::kill(it.id());
            it.wait().ok()
        });
        (hang, status)
    }
}

impl Drop for AdapterLink {
    fn drop(&mut self) {
        self.end();
    }
}

/// Kills an adapter that misses its deadline, which ends a blocked read or write.
fn watch(
    keeper: Option<u32>,
    deadline: &Locked<Option<(Instant, Verb, Duration)>>,
    stopped: &Receiver<()>,
) -> Option<AdapterFault> {
    // The second look gives the adapter a moment after Ctrl-Z has paused this program.
    let mut missed = None;
    while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
        let before = std::mem::replace(
            &mut missed,
            deadline.lock().filter(|it| it.0 < Instant::now()),
        );
        if let Some((_, verb, timeout)) = missed.filter(|_| missed == before) {
            let fault = AdapterFault::Hangs(format!("it did not answer {verb} within {timeout:?}"));
            let Some(keeper) = keeper else {
                output::note(fault);
                std::process::exit(Exit::BadAdapter as i32);
            };
            keeper::kill(keeper);
            return Some(fault);
        }
    }
    None
}

fn tail_of(mut output: impl Read) -> VecDeque<u8> {
    let mut tail = VecDeque::new();
    while io::copy(&mut output.by_ref().take(1 << 16), &mut tail).is_ok_and(|it| it > 0) {
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
    }
    tail
}
