//! Holds a lock for as long as this program runs.

use std::ffi::OsString;
use std::io::Read;
use std::net::TcpStream;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use meshwork::internals::doors::answers::strong::LockGranted;
use meshwork_sync::Key;

use super::api_path::ApiPath;
use super::child::{Given, Running, spawn};
use super::client::NodeClient;
use super::events::{Frame, forward};
use super::exit::{Exit, Failure};
use super::output;
use super::signals::Signals;
use meshwork::internals::platform::uptime;

/// The request for a lock.
#[derive(Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) lock: &'a Key,
    pub(crate) ttl: Duration,
    pub(crate) wait: Wait,
    pub(crate) shared: bool,
    pub(crate) note: &'a str,
}

/// How long to wait for the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    No,
    For(Duration),
    Forever,
}

/// A lock that the node holds for as long as a stream to this program is open. The stream closes
/// when this program and its command have ended, and the node then releases the lock.
pub(crate) struct Held {
    pub(crate) token: u64,
    /// After this time without an event from the node, the lock counts as lost.
    silence_max: Duration,
    /// The time of that event, on the clock that counts sleep.
    heard: Duration,
    /// The stream's connection.
    line: Option<TcpStream>,
    tell: SyncSender<News>,
    news: Receiver<News>,
}

/// An event during the wait for a lock, or while it is held.
enum News {
    Granted(u64),
    Failed(Failure),
    /// The node still holds the lock, or still waits for it.
    Alive,
    /// The lock is lost, for this reason.
    Lost(&'static str),
    /// The command has ended.
    Ended,
    /// The user asks the program to end: Ctrl-C, SIGTERM, or a closed terminal.
    Asked,
}

impl Held {
    /// Requests a lock, and waits until it is granted.
    pub(crate) fn take(door: &NodeClient, wanted: &Wanted<'_>) -> Result<Self, Failure> {
        let (tell, news) = sync_channel(NEWS_MAX);
        let asked = tell.clone();
        Signals::each(Signals::listen_to_hangups, move || {
            asked.send(News::Asked).is_ok()
        })?;
        let (line, stream) = door.hold(wanted.path(), b"")?;
        let told = tell.clone();
        spawn("lock", move || listen(stream, &told))?;
        let token = wait(&news, wanted.lock)?;
        Ok(Self {
            token,
            // The node renews the lock after each third of the TTL. Its last renewal may therefore
            // be that much older than its last event here.
            silence_max: wanted.ttl * 2 / 3,
            heard: uptime(),
            line,
            tell,
            news,
        })
    }

    /// Holds the lock until this program is asked to end.
    pub(crate) fn until_asked(mut self) -> Result<ExitCode, Failure> {
        loop {
            match self.next() {
                News::Asked => return Ok(ExitCode::SUCCESS),
                News::Lost(why) => return Err(lost(why)),
                News::Granted(_) | News::Failed(_) | News::Alive | News::Ended => {}
            }
        }
    }

    /// Runs a command, and ends it when the lock is lost or this program is asked to end.
    pub(crate) fn run(mut self, command: &[OsString]) -> Result<ExitCode, Failure> {
        let given = Given {
            token: self.token,
            line: self.line.as_ref(),
            ..Given::default()
        };
        let tell = self.tell.clone();
        let running = Running::start(command, given, move |_| drop(tell.send(News::Ended)))?;
        let mut asked = false;
        loop {
            match self.next() {
                News::Ended if asked => return running.end(GRACE, &[]),
                News::Ended => return running.finish(&[]),
                News::Asked if asked => running.kill(),
                News::Asked => {
                    // The command still holds the lock, and may take its time.
                    asked = true;
                    running.terminate();
                    output::person("ending the command; press Ctrl-C again to kill it");
                }
                News::Lost(why) => {
                    running.end(GRACE, &[])?;
                    return Err(lost(&format!("{why}. The command was stopped")));
                }
                News::Granted(_) | News::Failed(_) | News::Alive => {}
            }
        }
    }

    fn next(&mut self) -> News {
        let news = loop {
            let left = self
                .heard
                .saturating_add(self.silence_max)
                .saturating_sub(uptime());
            match self.news.recv_timeout(left.min(WAKE_CHECK)) {
                Err(RecvTimeoutError::Timeout) if left > WAKE_CHECK => {}
                news => break news,
            }
        };
        if matches!(news, Ok(News::Alive)) {
            self.heard = uptime();
        }
        news.unwrap_or(News::Lost("the node does not answer"))
    }
}

impl Wanted<'_> {
    fn path(&self) -> ApiPath {
        let wait_ms = match self.wait {
            Wait::No => Some(0),
            // The API does not wait at all if this is 0.
            Wait::For(time) => Some(time.as_millis().max(1)),
            Wait::Forever => None,
        };
        ApiPath::of("strong/locks", self.lock)
            .with("ttl_ms", self.ttl.as_millis().to_string())
            .with_some("wait_ms", wait_ms.map(|ms| ms.to_string()))
            .with_some("shared", self.shared.then_some("1"))
            .with_some("note", Some(self.note).filter(|note| !note.is_empty()))
    }
}

/// Waits until the lock is granted, and returns its fencing token.
fn wait(news: &Receiver<News>, lock: &Key) -> Result<u64, Failure> {
    let mut quiet = Some(QUIET);
    loop {
        let next = match quiet {
            Some(quiet) => news.recv_timeout(quiet),
            None => news.recv().map_err(RecvTimeoutError::from),
        };
        match next {
            Ok(News::Granted(token)) => return Ok(token),
            Ok(News::Failed(failure)) => return Err(failure),
            Ok(News::Asked) => {
                let message = "cancelled while waiting for the lock";
                return Err(Failure::new(Exit::Unavailable, message));
            }
            Ok(News::Alive | News::Ended) => {}
            Ok(News::Lost(_)) | Err(RecvTimeoutError::Disconnected) => {
                return Err(Failure::new(Exit::NoNode, "the node stopped"));
            }
            Err(RecvTimeoutError::Timeout) => {
                quiet = None;
                output::person(format_args!("waiting for {lock}; Ctrl-C cancels"));
            }
        }
    }
}

/// Forwards the node's events until the stream ends.
fn listen(stream: impl Read, tell: &SyncSender<News>) {
    let end = News::Lost("the node stopped");
    forward(stream, tell, |frame| Some(news(frame)), end);
}

fn news(frame: &Frame) -> News {
    match frame.event.as_str() {
        "granted" => match frame.read() {
            Ok(LockGranted { token }) => News::Granted(token),
            Err(unreadable) => News::Failed(unreadable),
        },
        "failed" => News::Failed(frame.failure()),
        "lost" => News::Lost("too few voters answered, or the node is stopping"),
        _ => News::Alive,
    }
}

fn lost(why: &str) -> Failure {
    Failure::new(Exit::Failed, format!("lock lost: {why}"))
        .hint("see which voters answer: `meshwork strong status`")
}

/// The longest timer. Timers stop while the machine sleeps.
const WAKE_CHECK: Duration = Duration::from_millis(500);
/// The maximum number of unread events.
const NEWS_MAX: usize = 16;
/// After this wait, a message tells the user that the lock is still taken.
const QUIET: Duration = Duration::from_secs(1);
/// The time that a command has to end by itself before it is killed.
pub(super) const GRACE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(lock: &Key, wait: Wait) -> Wanted<'_> {
        Wanted {
            lock,
            ttl: Duration::from_secs(15),
            wait,
            shared: false,
            note: "",
        }
    }

    #[test]
    fn only_no_wait_is_asked_for_with_nothing() {
        let lock = Key::parse("jobs/a b").unwrap();
        let path = |wait| wanted(&lock, wait).path().text;
        let base = "strong/locks/jobs/a%20b?ttl_ms=15000";
        assert_eq!(path(Wait::Forever), base);
        assert_eq!(path(Wait::No), format!("{base}&wait_ms=0"));
        let short = Wait::For(Duration::from_micros(1));
        assert_eq!(path(short), format!("{base}&wait_ms=1"));
        let shared = Wanted {
            shared: true,
            note: "me & you",
            ..wanted(&lock, Wait::Forever)
        };
        assert_eq!(
            shared.path().text,
            format!("{base}&shared=1&note=me%20%26%20you")
        );
    }

    #[test]
    fn a_stream_that_ends_has_lost_the_lock() {
        let (tell, news) = sync_channel(NEWS_MAX);
        listen(&b":\n\nevent: granted\ndata: {\"token\":7}\n\n"[..], &tell);
        assert_eq!(wait(&news, &Key::parse("n/a").unwrap()).unwrap(), 7);
        assert!(matches!(news.recv(), Ok(News::Lost(_))));
    }

    #[test]
    fn who_waited_in_vain_is_told_so() {
        let (tell, news) = sync_channel(NEWS_MAX);
        let failed = "event: failed\ndata: {\"error\":{\"code\":\"held\",\"message\":\"others held it\"}}\n\n";
        listen(failed.as_bytes(), &tell);
        let failure = wait(&news, &Key::parse("n/a").unwrap()).unwrap_err();
        assert_eq!(failure.exit, Exit::Unavailable);
        assert_eq!(failure.message, "others held it");
    }

    #[test]
    fn a_node_that_says_nothing_has_lost_the_lock() {
        let (tell, news) = sync_channel(NEWS_MAX);
        let mut held = Held {
            token: 7,
            silence_max: Duration::from_millis(20),
            heard: uptime(),
            line: None,
            tell,
            news,
        };
        let said = held.next();
        assert!(matches!(said, News::Lost(why) if why.contains("does not answer")));
    }
}
