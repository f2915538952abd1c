//! Hands the commands of applications to the core, and its answers to their callers.
//!
//! The driver of a machine and the simulator share this code, so that simulations test the code
//! that runs.
#![allow(missing_docs, reason = "internal")]

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_claims::{ClaimDone, ClaimError};
use meshwork_membership::Time;
use meshwork_protocol::{Clock, Node, Output};
use meshwork_strong::{Outcome, Request, SessionId, StrongDone, StrongError, StrongRequest};
use meshwork_sync::{
    ExportPage, Found, HistoryPage, Listed, Located, Output as Replicated, Prefix, Read, ReadError,
    RequestId, WriteError, Written,
};
use tokio::sync::{oneshot, watch};

use super::command::CopyVersions;
use super::followers::Followers;
use super::leaving::Leaving;
use super::removing::Removing;
use super::request_spans::{RequestSpans, RequestTrace, TracedRequest};
use super::schemas::SchemaFeed;
use super::{Command, DriverCommand, NodeRequest, OpenedSession, Running, reply};
use crate::driver::changes::{self, Watcher};
use crate::driver::listeners::Listener;

/// The callers that wait for something from a node.
#[derive(Debug, Default)]
pub struct Dispatcher {
    last_request: RequestId,
    writes: Waiting<Written, WriteError>,
    reads: Waiting<Found, ReadError>,
    lists: Waiting<Listed, ReadError>,
    locates: Waiting<(Located, CopyVersions), ReadError>,
    /// The versions that precede the answers to `locates`.
    versions: BTreeMap<RequestId, CopyVersions>,
    histories: Waiting<HistoryPage, ReadError>,
    exports: Waiting<Box<ExportPage>, ReadError>,
    claims: Waiting<ClaimDone, ClaimError>,
    strong: Waiting<StrongDone, StrongError>,
    opens: Waiting<OpenedSession, StrongError>,
    /// The flags that turn true when a session ends.
    sessions: BTreeMap<SessionId, watch::Sender<bool>>,
    watchers: Vec<(Prefix, Watcher)>,
    listeners: Vec<Listener>,
    followers: Followers,
    /// The latest revision of tokens, grants, mirrors and SQL views. Streams end with their token,
    /// and a mirror may need a view.
    settings: watch::Sender<u64>,
    schemas: SchemaFeed,
    pub leaving: Option<Leaving>,
    removing: Removing,
    pub(super) spans: RequestSpans,
}

/// The callers that wait for the results of requests of one kind.
type Waiting<T, E> = BTreeMap<RequestId, oneshot::Sender<Result<T, E>>>;

/// The timeout for closing a session after its handle was dropped. If that fails, the session
/// expires.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Dispatcher {
    pub fn new(running: &Running) -> Self {
        Self {
            spans: RequestSpans::new(running.spans.clone()),
            schemas: running.schemas.clone(),
            ..Self::default()
        }
    }

    /// Returns the id of the last request that the core received, of any kind.
    pub const fn last_request(&self) -> RequestId {
        self.last_request
    }

    /// Hands a command to the core, or returns it if it is one for the driver.
    pub fn dispatch(
        &mut self,
        node: &mut Node,
        clock: Clock,
        command: Command,
    ) -> Option<DriverCommand> {
        node.look_at_clock(clock);
        match command {
            Command::Call(call) => call.run(node, clock),
            Command::Request(request, RequestTrace { context, span }) => {
                let traced = context.map(|context| (context, TracedRequest::of(&request)));
                let id = span.in_scope(|| self.request(node, clock, *request))?;

                self.last_request = id;
                self.spans.hold(id, span);
                if let Some((context, traced)) = traced {
                    self.spans.begin(id, context, traced);
                }
            }
            Command::CloseSession(session) => self.close_session(node, clock.now, session),
            Command::Watch { prefix, answer } => {
                let (watcher, watch) = changes::pair();
                node.replication_mut().watch(prefix.clone());
                self.watchers.push((prefix, watcher));
                reply(answer, watch);
            }
            Command::Follow(follower) => self.followers.add(node, follower),
            Command::Listen(listener) => self.listeners.push(listener),
            Command::SettingChanges { answer } => reply(answer, self.settings.subscribe()),
            Command::Leave { patience, answer } => {
                self.leaving = Some(Leaving::begin(node, clock.now, patience, answer));
            }
            Command::Stay { answer } => {
                let stays = Leaving::call_off(&mut self.leaving, node, clock.now);
                reply(answer, stays);
            }
            Command::Remove(removal) => self.removing.begin(node, clock, removal),
            Command::OfDriver(command) => return Some(command),
        }
        None
    }

    /// Hands a request to the core, and returns its id. A read of a key that is longer than the
    /// reader accepts is refused, and gets no id.
    #[expect(clippy::too_many_lines, reason = "one arm for each request")]
    fn request(
        &mut self,
        node: &mut Node,
        clock: Clock,
        request: NodeRequest,
    ) -> Option<RequestId> {
        let (Clock { now, wall_ms }, id) = (clock, self.last_request + 1);
        match request {
            NodeRequest::Write {
                change,
                seen,
                author,
                answer,
            } => {
                self.writes.insert(id, answer);
                meshwork_sync::internals::note_author(node.replication_mut(), id, author);
                node.replication_mut()
                    .write_after((now, wall_ms), id, change, seen);
            }
            NodeRequest::Read {
                read,
                seen,
                bytes_max,
                answer,
            } => {
                if let Some(bytes) = excess(node, &read, bytes_max) {
                    reply(answer, Err(ReadError::TooLong { bytes }));
                    return None;
                }
                self.reads.insert(id, answer);
                node.replication_mut().read_after(now, id, read, seen);
            }
            NodeRequest::List { list, answer } => {
                self.lists.insert(id, answer);
                node.replication_mut().list(now, id, list);
            }
            NodeRequest::Locate {
                key,
                timeout,
                answer,
            } => {
                self.locates.insert(id, answer);
                node.replication_mut().locate(now, id, key, timeout);
            }
            NodeRequest::History {
                of,
                timeout,
                answer,
            } => {
                self.histories.insert(id, answer);
                node.replication_mut().history(now, id, of, timeout);
            }
            NodeRequest::Export {
                question,
                timeout,
                answer,
            } => {
                self.exports.insert(id, answer);
                node.replication_mut().export(now, id, question, timeout);
            }
            NodeRequest::Strong {
                request,
                timeout,
                answer,
            } => {
                self.strong.insert(id, answer);
                node.ask_strong(now, id, request, timeout);
            }
            NodeRequest::Claim {
                request,
                timeout,
                answer,
            } => {
                self.claims.insert(id, answer);
                node.ask_claims(now, id, request, timeout);
            }
            NodeRequest::OpenSession {
                request,
                timeout,
                answer,
            } => {
                self.opens.insert(id, answer);
                node.ask_strong(now, id, request, timeout);
            }
        }
        Some(id)
    }

    /// Hands a session to the caller that opened it. If the caller has gone, the next
    /// `prune_sessions` closes the session.
    fn opened(
        &mut self,
        result: Result<StrongDone, StrongError>,
    ) -> Result<OpenedSession, StrongError> {
        let StrongDone::Done(Outcome::Opened { session }) = result? else {
            return Err(StrongError::Unknown);
        };
        let (told, lost) = watch::channel(false);
        self.sessions.insert(session, told);
        Ok((session, lost))
    }

    /// Closes a session, once.
    fn close_session(&mut self, node: &mut Node, now: Time, session: SessionId) {
        if self.sessions.remove(&session).is_some() {
            self.last_request += 1;
            let close = StrongRequest::In(session, Request::Close);
            node.ask_strong(now, self.last_request, close, CLOSE_TIMEOUT);
        }
    }

    /// Closes the sessions with handles that were dropped without a command.
    fn prune_sessions(&mut self, node: &mut Node, now: Time) {
        let dropped = self.sessions.iter().filter(|(_, told)| told.is_closed());
        for session in dropped.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.close_session(node, now, session);
        }
    }

    /// Passes an output of the core to the caller that waits for it. Returns outputs that are not
    /// answers.
    pub fn answer(&mut self, output: Output) -> Option<Output> {
        self.spans.answered(&output);
        match output {
            Output::Replication(output) => return self.finish(output).map(Output::Replication),
            Output::Strong { id, result } => match self.opens.remove(&id) {
                Some(answer) => reply(answer, self.opened(result)),
                None => tell(&mut self.strong, id, result),
            },
            Output::Claim { id, result } => tell(&mut self.claims, id, result),
            Output::SessionLost(session) => {
                if let Some(told) = self.sessions.remove(&session) {
                    told.send_replace(true);
                }
            }
            Output::Send { .. }
            | Output::Store { .. }
            | Output::Want { .. }
            | Output::Unwant { .. }
            | Output::Barred(_)
            | Output::Unadmitted(_)
            | Output::Spare(_)
            | Output::Member(_) => return Some(output),
            _ => unreachable!("the layers have the same version"),
        }
        None
    }

    /// Passes an output of the replication engine to the caller that waits for it.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others are not for callers"
    )]
    fn finish(&mut self, output: Replicated) -> Option<Replicated> {
        match output {
            Replicated::Written { id, result } => tell(&mut self.writes, id, result),
            Replicated::Found { id, result } => tell(&mut self.reads, id, result),
            Replicated::Listed { id, result } => tell(&mut self.lists, id, result),
            Replicated::Versions { id, versions } => drop(self.versions.insert(id, versions)),
            Replicated::Located { id, result } => {
                let versions = self.versions.remove(&id).unwrap_or_default();
                tell(&mut self.locates, id, result.map(|it| (it, versions)));
            }
            Replicated::History { id, result } => tell(&mut self.histories, id, result),
            Replicated::Exported { id, result } => tell(&mut self.exports, id, result),
            Replicated::Changed { key, .. } if meshwork_sync::internals::is_bundle(&key) => {}
            Replicated::Changed { key, .. } => {
                let watchers = self.watchers.iter();
                for (_, watcher) in watchers.filter(|(prefix, _)| prefix.covers(&key)) {
                    watcher.tell(&key);
                }
            }
            Replicated::Published(published) => {
                self.listeners.retain(|listener| listener.tell(&published));
            }
            Replicated::DoubtfulKey { key, is_kept } => {
                tracing::warn!(%key, in_history = is_kept, "after a rollback, or a deletion that a limited member may have forged, a key may count a write twice or lack one: compare it with `meshwork history KEY`");
            }
            Replicated::Differed { key, peer, is_kept } => {
                tracing::warn!(%key, %peer, in_history = is_kept, "two replicas had different contents under the same version, and merge them: compare the result with `meshwork history KEY`");
            }
            Replicated::LateRenewal { key, is_kept } => {
                let advice = match is_kept {
                    true => {
                        "On this node, `meshwork history KEY` shows the whole value, and `meshwork undelete KEY --version N --replace` restores it"
                    }
                    false => {
                        "The history of this node does not have them, so read the key here, or look for them in a backup"
                    }
                };
                tracing::warn!(%key, "a key was renewed too late for another node, so its older parts may have expired. {advice}");
            }
            output => return Some(output),
        }
        None
    }

    /// Answers the callers that wait for changes, as far as these are durable. Call this after the
    /// outputs of the core are drained.
    pub fn tell_followers(&mut self, node: &Node) {
        self.followers.tell(node);
        let replication = node.replication();
        let revision = replication.policies().access_revision() + replication.views_revision();
        if self
            .settings
            .send_if_modified(|known| core::mem::replace(known, revision) != revision)
        {
            self.schemas.refresh(node);
        }
    }

    /// Handles the timeouts that are due. `farewell` is called once, before the node leaves the
    /// mesh for good.
    pub fn handle_timeout(&mut self, node: &mut Node, clock: Clock, farewell: impl FnOnce(&Node)) {
        node.look_at_clock(clock);
        node.handle_timeout(clock.now);
        self.prune_watchers(node);
        self.prune_sessions(node, clock.now);
        self.removing.handle_timeout(node, clock);
        if let Some(leaving) = &mut self.leaving {
            leaving.handle_timeout(node, clock.now, farewell);
        }
    }

    /// Returns when to call [`Self::handle_timeout`] next.
    pub fn poll_timeout(&self, node: &Node) -> Option<Time> {
        let leaving = self.leaving.as_ref().map(Leaving::poll_timeout);
        let times = [node.poll_timeout(), leaving, self.removing.poll_timeout()];
        times.into_iter().flatten().min()
    }

    /// Whether the node has left the mesh, and the message about this has had time to spread.
    pub fn has_left(&self) -> bool {
        self.leaving.as_ref().is_some_and(Leaving::is_over)
    }

    /// Ends watches without a receiver, and those in namespaces that have become strong.
    fn prune_watchers(&mut self, node: &mut Node) {
        let replication = node.replication_mut();
        let is_over = |(prefix, watcher): &mut (Prefix, Watcher)| {
            watcher.is_closed() || replication.policies().policy(&prefix.namespace).is_strong()
        };
        let over: Vec<(Prefix, Watcher)> = self.watchers.extract_if(.., is_over).collect();
        for (prefix, _) in over {
            replication.unwatch(&prefix);
        }
        self.followers.look(node);
    }
}

/// Returns the result of a request to its caller.
fn tell<T, E>(waiting: &mut Waiting<T, E>, id: RequestId, result: Result<T, E>) {
    if let Some(answer) = waiting.remove(&id) {
        reply(answer, result);
    }
}

/// The length of the part of this node's copy of a key that the reader lacks, if it is longer than
/// the reader accepts.
fn excess(node: &mut Node, read: &Read, bytes_max: usize) -> Option<usize> {
    let has_limit = bytes_max < usize::MAX;
    let bytes = has_limit.then(|| node.replication_mut().weigh(&read.key));
    let bytes = bytes.filter(|bytes| *bytes > bytes_max)?;
    if read.since.is_empty() {
        return Some(bytes);
    }
    let missing = node.replication_mut().weigh_since(&read.key, &read.since);
    (missing > bytes_max).then_some(missing)
}
