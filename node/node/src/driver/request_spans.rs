//! Follows traced requests through the node, to the replicas and back.
//!
//! The cores know nothing of traces, so the messages of a request are recognized by its key. The
//! first message of each kind to each member carries the trace after its own bytes, where releases
//! without traces ignore it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_protocol::Output;
use meshwork_sync::{Exchange, Key, Message, Output as Replicated, RequestId};

use super::node_span::{OpenRequests, RequestSpan};
use super::{NodeRequest, Running};
use crate::spans::{self, OpenSpan, SpanContext, SpanSide, SpanSink};

/// The requests that are being followed.
#[derive(Debug, Default)]
pub(super) struct RequestSpans {
    /// `None` if no traces are exported.
    followed: Option<Box<Followed>>,
    open: OpenRequests,
}

/// The exported trace and the `tracing` span to which a request belongs.
#[derive(Debug)]
pub struct RequestTrace {
    pub(super) context: Option<SpanContext>,
    pub(super) span: RequestSpan,
}

impl RequestTrace {
    /// Reads the trace and the span of the calling task.
    pub(crate) fn of_caller(running: &Running, request: &NodeRequest) -> Self {
        let (name, key) = describe(request);
        Self {
            context: running.spans.as_ref().and_then(|_| spans::current()),
            span: RequestSpan::begin(running.id, name, key),
        }
    }
}

#[derive(Debug)]
struct Followed {
    sink: SpanSink,
    requests: BTreeMap<RequestId, OpenSpan>,
    keys: BTreeMap<Key, TracedKey>,
    /// The requests that this node has sent to members for its traces.
    asked: BTreeMap<(NodeId, Exchange), OpenSpan>,
    /// The requests that members have sent to this node for their traces.
    served: BTreeMap<(NodeId, Exchange), OpenSpan>,
}

/// A request with messages that are still being sent. It may have been answered already.
#[derive(Debug)]
struct TracedKey {
    by: OpenSpan,
    told: BTreeSet<(NodeId, bool)>,
}

/// The name of a request, and its key.
pub(super) struct TracedRequest {
    name: &'static str,
    key: Option<Key>,
}

impl TracedRequest {
    pub(super) fn of(request: &NodeRequest) -> Self {
        let (name, key) = describe(request);
        let key = key.cloned();
        Self { name, key }
    }
}

/// Returns the name of a request, and its key.
fn describe(request: &NodeRequest) -> (&'static str, Option<&Key>) {
    match request {
        NodeRequest::Write { change, .. } => ("write", Some(&change.key)),
        NodeRequest::Read { read, .. } => ("read", Some(&read.key)),
        NodeRequest::Locate { key, .. } => ("locate", Some(key)),
        NodeRequest::History { .. } => ("history", None),
        NodeRequest::Export { .. } => ("export", None),
        NodeRequest::Claim { .. } => ("claim", None),
        NodeRequest::List { .. } => ("list", None),
        NodeRequest::Strong { .. } => ("ask the strong group", None),
        NodeRequest::OpenSession { .. } => ("open a session", None),
    }
}

impl RequestSpans {
    pub(super) fn new(sink: Option<SpanSink>) -> Self {
        let followed = sink.map(|sink| {
            Box::new(Followed {
                sink,
                requests: BTreeMap::new(),
                keys: BTreeMap::new(),
                asked: BTreeMap::new(),
                served: BTreeMap::new(),
            })
        });
        let open = OpenRequests::default();
        Self { followed, open }
    }

    /// Keeps the `tracing` span of a request open until its answer.
    pub(super) fn hold(&mut self, id: RequestId, span: RequestSpan) {
        self.open.insert(id, span);
    }

    /// Begins to follow a request that the core has received.
    pub(super) fn begin(&mut self, id: RequestId, parent: SpanContext, request: TracedRequest) {
        let Some(followed) = &mut self.followed else {
            return;
        };
        let TracedRequest { name, key } = request;
        let mut open = OpenSpan::within(parent, name, SpanSide::Within);
        if let Some(key) = key {
            open.say("meshwork.key", &key);
            let (by, told) = (open.clone(), BTreeSet::new());
            if make_room(&mut followed.keys, |carried| &carried.by) {
                followed.keys.insert(key, TracedKey { by, told });
            }
        }
        if make_room(&mut followed.requests, |open| open) {
            followed.requests.insert(id, open);
        }
    }

    /// Ends the span of a request that the core has answered.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few of many are answers")]
    pub(super) fn answered(&mut self, output: &Output) {
        if self.followed.is_none() && self.open.is_empty() {
            return;
        }

        let (id, failure) = match output {
            Output::Replication(Replicated::Written { id, result }) => (id, failure(result)),
            Output::Replication(Replicated::Found { id, result }) => (id, failure(result)),
            Output::Replication(Replicated::Listed { id, result }) => (id, failure(result)),
            Output::Replication(Replicated::Located { id, result }) => (id, failure(result)),
            Output::Replication(Replicated::History { id, result }) => (id, failure(result)),
            Output::Replication(Replicated::Exported { id, result }) => (id, failure(result)),
            Output::Claim { id, result } => (id, failure(result)),
            Output::Strong { id, result } => (id, failure(result)),
            _ => return,
        };

        self.open.end(*id, failure.as_ref());
        if let Some(followed) = &mut self.followed
            && let Some(open) = followed.requests.remove(id)
        {
            followed.sink.take(open.end(failure));
        }
    }

    /// Adds the trace to a frame that belongs to one, before it is sent.
    pub(super) fn sends(&mut self, to: NodeId, frame: &mut Vec<u8>) {
        let Some(followed) = &mut self.followed else {
            return;
        };
        match Message::exchange(frame) {
            Some(Exchange::PushAck(id)) => followed.serve(to, Exchange::Push(id)),
            Some(Exchange::Got(id)) => followed.serve(to, Exchange::Get(id)),
            Some(question) if !followed.keys.is_empty() && frame.len() < MARKED_BYTES_MAX => {
                if let Some(context) = followed.ask(to, question, frame) {
                    frame.extend(context.to_bytes());
                    frame.extend(MARK);
                }
            }
            Some(_) | None => {}
        }
    }

    /// Looks for a trace in a received frame.
    pub(super) fn receives(&mut self, from: NodeId, frame: &[u8]) {
        let Some(followed) = &mut self.followed else {
            return;
        };
        let (question, name) = match Message::exchange(frame) {
            Some(Exchange::PushAck(id)) => return followed.hear(from, Exchange::Push(id)),
            Some(Exchange::Got(id)) => return followed.hear(from, Exchange::Get(id)),
            Some(question @ Exchange::Push(_)) => (question, "store"),
            Some(question @ Exchange::Get(_)) => (question, "look up"),
            None => return,
        };
        if let Some(parent) = carried(frame)
            && make_room(&mut followed.served, |open| open)
        {
            let mut open = OpenSpan::within(parent, name, SpanSide::Answers);
            open.say("meshwork.member", from);
            followed.served.insert((from, question), open);
        }
    }
}

impl Followed {
    /// Records a request to a member. Returns the context with which the member continues the
    /// trace, if the request belongs to one.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "two of many are questions about keys"
    )]
    fn ask(&mut self, to: NodeId, question: Exchange, frame: &[u8]) -> Option<SpanContext> {
        let (keys, name) = match Message::decode(frame).ok()? {
            Message::Push { items, .. } => {
                let keys = items.into_iter().map(|item| item.key);
                (keys.collect(), "push")
            }
            Message::Get { key, .. } => (vec![key], "get"),
            _ => return None,
        };
        let kind = (to, name == "push");
        let carried = keys.iter().find_map(|key| {
            let carried = self.keys.get_mut(key)?;
            let is_new = carried.by.age() < LASTS && carried.told.insert(kind);
            is_new.then_some(carried.by.context())
        });
        let mut open = OpenSpan::within(carried?, name, SpanSide::Asks);
        open.say("meshwork.member", to);
        let context = open.context();
        let has_room = make_room(&mut self.asked, |open| open);
        has_room.then(|| self.asked.insert((to, question), open));
        has_room.then_some(context)
    }

    /// Records the answer of a member.
    fn hear(&mut self, from: NodeId, question: Exchange) {
        if let Some(open) = self.asked.remove(&(from, question)) {
            self.sink.take(open.end(None));
        }
    }

    /// Records the answer to a member.
    fn serve(&mut self, to: NodeId, question: Exchange) {
        if let Some(open) = self.served.remove(&(to, question)) {
            self.sink.take(open.end(None));
        }
    }
}

fn failure<T, E: ToString>(result: &Result<T, E>) -> Option<String> {
    result.as_ref().err().map(E::to_string)
}

/// Returns the trace that follows a message's own bytes.
fn carried(frame: &[u8]) -> Option<SpanContext> {
    let context = frame.strip_suffix(&MARK)?;
    // The bytes of a value can have the same end.
    let (_, rest) = Message::decode_first(context).ok()?;
    SpanContext::from_bytes(rest)
}

/// Returns whether another span can be followed. If there is no room, old spans without a result
/// are dropped first.
fn make_room<K: Ord, V>(of: &mut BTreeMap<K, V>, open: impl Fn(&V) -> &OpenSpan) -> bool {
    if of.len() >= FOLLOWED_MAX {
        of.retain(|_, value| open(value).age() < LASTS);
    }
    of.len() < FOLLOWED_MAX
}

/// The end of a message that carries a trace.
const MARK: [u8; 4] = *b"span";
/// The longest message to which a trace is added. A longer one could exceed the limit of the
/// receiver.
const MARKED_BYTES_MAX: usize = 512 << 10;
const FOLLOWED_MAX: usize = 1_024;
/// The time after which a message no longer belongs to an earlier request for the same key.
const LASTS: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spans;

    fn id(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    #[test]
    fn a_question_is_followed_to_the_member_and_back() {
        let (sink, spans) = spans::queue(10);
        let [mut here, mut there] = [(); 2].map(|()| RequestSpans::new(Some(sink.clone())));
        let root = SpanContext::new();
        let key = Key::parse("notes/today").unwrap();
        let request = |key: &Key| TracedRequest {
            name: "read",
            key: Some(key.clone()),
        };
        here.begin(1, root, request(&key));
        let have = Vec::new();
        let question = Message::Get { id: 7, key, have }.encode();
        let mut frame = question.clone();
        here.sends(id(2), &mut frame);
        assert_eq!(Message::decode(&frame), Message::decode(&question));
        there.receives(id(1), &frame);
        let answer = Message::Got {
            id: 7,
            complete: true,
            last: true,
            object: Vec::new(),
            version: Vec::new(),
        };
        let mut answer = answer.encode();
        there.sends(id(1), &mut answer);
        here.receives(id(2), &answer);
        let [served, asked] = [(); 2].map(|()| spans.try_recv().unwrap());
        assert_eq!(
            (served.name.as_str(), asked.name.as_str()),
            ("look up", "get")
        );
        assert_eq!(served.parent, Some(asked.context.span));
        assert_eq!(served.context.trace, root.trace);

        // A second message to the same member belongs to another request, or is a repetition.
        let mut again = question.clone();
        here.sends(id(2), &mut again);
        assert_eq!(again, question);
        let other = Key::parse("notes/yesterday").unwrap();
        let mut other = Message::Get {
            id: 8,
            key: other,
            have: Vec::new(),
        }
        .encode();
        let before = other.clone();
        here.sends(id(3), &mut other);
        assert_eq!(other, before);
    }

    #[test]
    fn a_value_that_ends_like_a_trace_is_a_value() {
        let object = [&SpanContext::new().to_bytes()[..], &MARK].concat();
        let key = Key::parse("notes/today").unwrap();
        let items = vec![meshwork_sync::Item { key, object }];
        assert_eq!(carried(&Message::Push { id: 1, items }.encode()), None);
    }
}
