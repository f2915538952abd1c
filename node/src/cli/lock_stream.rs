//! The stream of a lock. It reconnects when its node restarts.

use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::mpsc::SyncSender;
use std::thread::sleep;
use std::time::Duration;

use meshwork::internals::doors::answers::strong::{LockGranted, LockInterrupted};
use meshwork::internals::platform::uptime;
use ureq::BodyReader;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::events::Events;
use super::exit::{Exit, Failure};
use super::hold::{News, Wait};

/// The request for a lock, and the receiver of its events.
pub(super) struct LockStream {
    pub(super) folder: PathBuf,
    /// The route of the lock with its options, except for the wait.
    pub(super) path: ApiPath,
    pub(super) wait: Wait,
    pub(super) ttl: Duration,
    pub(super) tell: SyncSender<News>,
}

type LockEvents = Events<BodyReader<'static>>;

/// The pause between two attempts to reach a restarting node.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);

impl LockStream {
    /// Reports the events of the lock until it is refused or lost.
    pub(super) fn run(self) {
        let last = match self.acquire() {
            Ok(events) => News::Lost(self.keep(events)),
            Err(failure) => News::Failed(failure),
        };
        drop(self.tell.send(last));
    }

    /// Waits for the lock. If the node stops meanwhile, it has the TTL to return.
    fn acquire(&self) -> Result<LockEvents, Failure> {
        let began = uptime();
        let mut retries_until = Duration::ZERO;
        loop {
            let wait = self.wait.after(uptime().saturating_sub(began));
            match self.request(wait) {
                Ok(Some(events)) => return Ok(events),
                Ok(None) => retries_until = uptime() + self.ttl,
                Err(failure) if may_pass(&failure) && uptime() < retries_until => {}
                Err(failure) => return Err(failure),
            }
            sleep(RETRY_AFTER);
        }
    }

    /// Returns the stream after the grant, or `None` if it has ended before.
    fn request(&self, wait: Wait) -> Result<Option<LockEvents>, Failure> {
        let path = self.path.clone().with_some("wait_ms", wait.parameter());
        let opened = match self.open(path.clone().with("resumable", "1")) {
            // A node before release 0.4.0 does not know the parameter.
            Err(failure) if failure.code.as_deref() == Some("bad_query") => self.open(path),
            opened => opened,
        };
        let (line, mut events) = opened?;

        while let Some(frame) = events.next() {
            match frame.event.as_str() {
                "failed" => return Err(frame.failure()),
                "granted" => {
                    let LockGranted { token } = frame.read()?;
                    drop(self.tell.send(News::Granted { token, line }));
                    return Ok(Some(events));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// Follows a granted lock through restarts, and returns the reason for its loss.
    fn keep(&self, mut events: LockEvents) -> &'static str {
        while let Some(frame) = events.next() {
            match frame.event.as_str() {
                "lost" | "failed" => return "too few voters answered, or the node is stopping",
                "interrupted" => match frame.read().and_then(|it| self.resume(&it)) {
                    Ok(resumed) => events = resumed,
                    Err(_) => return "the node did not return in time",
                },
                _ => drop(self.tell.send(News::Alive)),
            }
        }
        "the node stopped"
    }

    fn resume(&self, interrupted: &LockInterrupted) -> Result<LockEvents, Failure> {
        let left = Duration::from_millis(interrupted.left_ms);
        let ends = uptime() + left;
        drop(self.tell.send(News::Interrupted(left)));

        let path = self.path.clone().with("resume", &interrupted.resume);
        loop {
            sleep(RETRY_AFTER);
            match self.open(path.clone()) {
                Err(failure) if may_pass(&failure) && uptime() < ends => {}
                opened => return opened.map(|(_, events)| events),
            }
        }
    }

    /// Reads the address and the token of the node anew, because a restart may change them.
    fn open(&self, path: ApiPath) -> Result<(Option<TcpStream>, LockEvents), Failure> {
        let (line, stream) = NodeClient::open(&self.folder)?.hold(path, b"", Some(self.ttl))?;
        Ok((line, Events::new(stream)))
    }
}

/// Whether a failure is usual for a node that stops or starts.
pub(super) fn may_pass(failure: &Failure) -> bool {
    let is_held = failure.code.as_deref() == Some("held");
    !is_held && [Exit::NoNode, Exit::Unavailable, Exit::Failed].contains(&failure.exit)
}
