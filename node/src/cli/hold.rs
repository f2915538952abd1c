//! Holds a lock for as long as this program runs.

use std::ffi::OsString;
use std::net::TcpStream;
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use meshwork_sync::Key;

use super::api_path::ApiPath;
use super::child::{Given, Running, spawn};
use super::exit::{Exit, Failure};
use super::lock_stream::LockStream;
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
    /// When the lock counts as lost without a further event, on the clock that counts sleep.
    lost_at: Duration,
    /// Whether the node has stopped, and the stream waits for its return.
    is_interrupted: bool,
    /// The stream's connection.
    line: Option<TcpStream>,
    tell: SyncSender<News>,
    news: Receiver<News>,
}

/// An event during the wait for a lock, or while it is held.
pub(super) enum News {
    Granted {
        token: u64,
        line: Option<TcpStream>,
    },
    Failed(Failure),
    /// The node still holds the lock.
    Alive,
    /// The node stops, and the lock stays held for this time.
    Interrupted(Duration),
    /// The lock is lost, for this reason.
    Lost(&'static str),
    /// The command has ended.
    Ended,
    /// The user asks the program to end: Ctrl-C, SIGTERM, or a closed terminal.
    Asked,
}

impl Held {
    /// Requests a lock, and waits until it is granted.
    pub(crate) fn take(folder: &Path, wanted: &Wanted<'_>) -> Result<Self, Failure> {
        let (tell, news) = sync_channel(NEWS_MAX);
        let asked = tell.clone();
        Signals::each(Signals::listen_to_hangups, move || {
            asked.send(News::Asked).is_ok()
        })?;

        let stream = LockStream {
            folder: folder.to_owned(),
            path: wanted.path(),
            wait: wanted.wait,
            ttl: wanted.ttl,
            tell: tell.clone(),
        };
        spawn("lock", move || stream.run())?;
        let (token, line) = wait(&news, wanted.lock)?;

        // The node renews the lock after each third of the TTL. Its last renewal may therefore be
        // that much older than its last event here.
        let silence_max = wanted.ttl * 2 / 3;
        Ok(Self {
            token,
            silence_max,
            lost_at: uptime() + silence_max,
            is_interrupted: false,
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
                News::Granted { .. }
                | News::Failed(_)
                | News::Alive
                | News::Interrupted(_)
                | News::Ended => {}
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
                News::Ended if asked => return running.end_with_code(GRACE, &[]),
                News::Ended => {
                    let code = running.finish(&[]);
                    self.await_resumption();
                    return code;
                }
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
                News::Granted { .. } | News::Failed(_) | News::Alive | News::Interrupted(_) => {}
            }
        }
    }

    /// Waits for a restarting node, because only a resumed lock is released before its TTL ends.
    fn await_resumption(&mut self) {
        while self.is_interrupted && !matches!(self.next(), News::Lost(_) | News::Asked) {}
    }

    fn next(&mut self) -> News {
        let news = loop {
            let left = self.lost_at.saturating_sub(uptime());
            match self.news.recv_timeout(left.min(WAKE_CHECK)) {
                Err(RecvTimeoutError::Timeout) if left > WAKE_CHECK => {}
                news => break news,
            }
        };
        if matches!(news, Ok(News::Alive)) {
            self.lost_at = uptime() + self.silence_max;
            self.is_interrupted = false;
        }
        if let Ok(News::Interrupted(left)) = news {
            // The command has to be gone before the lock ends, so its grace is set aside.
            self.lost_at = uptime() + left - GRACE.min(left / 3);
            self.is_interrupted = true;
            output::person("the node stops; the lock waits for its return");
        }
        news.unwrap_or(News::Lost("the node does not answer"))
    }
}

impl Wait {
    /// Returns the rest of the wait after some time.
    pub(super) const fn after(self, waited: Duration) -> Self {
        match self {
            Self::For(time) => Self::For(time.saturating_sub(waited)),
            Self::No | Self::Forever => self,
        }
    }

    /// Returns the value of `wait_ms`.
    pub(super) fn parameter(self) -> Option<String> {
        match self {
            Self::No => Some("0".into()),
            // The API does not wait at all if this is 0.
            Self::For(time) => Some(time.as_millis().max(1).to_string()),
            Self::Forever => None,
        }
    }
}

impl Wanted<'_> {
    fn path(&self) -> ApiPath {
        ApiPath::of("strong/locks", self.lock)
            .with("ttl_ms", self.ttl.as_millis().to_string())
            .with_some("shared", self.shared.then_some("1"))
            .with_some("note", Some(self.note).filter(|note| !note.is_empty()))
    }
}

/// Waits until the lock is granted, and returns its fencing token and its connection.
fn wait(news: &Receiver<News>, lock: &Key) -> Result<(u64, Option<TcpStream>), Failure> {
    let mut quiet = Some(QUIET);
    loop {
        let next = match quiet {
            Some(quiet) => news.recv_timeout(quiet),
            None => news.recv().map_err(RecvTimeoutError::from),
        };
        match next {
            Ok(News::Granted { token, line }) => return Ok((token, line)),
            Ok(News::Failed(failure)) => return Err(failure),
            Ok(News::Asked) => {
                let message = "cancelled while waiting for the lock";
                return Err(Failure::new(Exit::Unavailable, message));
            }
            Ok(News::Alive | News::Interrupted(_) | News::Ended) => {}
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
        let base = "strong/locks/jobs/a%20b?ttl_ms=15000";
        assert_eq!(wanted(&lock, Wait::Forever).path().text, base);
        assert_eq!(Wait::Forever.parameter(), None);
        assert_eq!(Wait::No.parameter().unwrap(), "0");
        let over = Wait::For(Duration::from_secs(1)).after(Duration::from_secs(2));
        assert_eq!(over.parameter().unwrap(), "1");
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
    fn a_node_that_says_nothing_has_lost_the_lock() {
        let (tell, news) = sync_channel(NEWS_MAX);
        let mut held = Held {
            token: 7,
            silence_max: Duration::from_millis(20),
            lost_at: uptime() + Duration::from_millis(20),
            is_interrupted: false,
            line: None,
            tell,
            news,
        };
        let said = held.next();
        assert!(matches!(said, News::Lost(why) if why.contains("does not answer")));
    }
}
