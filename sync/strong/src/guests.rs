//! The rights of limited members in the strong group.
//!
//! Each node checks the requests that it receives from limited members. The keys, prefixes and
//! locks in a request determine the required right. A request in a session also requires that the
//! same member has opened the session, which the state of the group does not record. The leader
//! therefore remembers the sessions of limited members, and treats sessions that it does not
//! remember as ended. As a result, a change of the leader ends the leases and locks of limited
//! members.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;
use meshwork_sync::{Grant, Key, Prefix, Right};

use super::command::{Command, KeyOp, Outcome, Refusal, Request, SessionId, Transaction};
use super::guest_records::{
    IDS, QUEUES, SAGAS, covers_work, granted_name, is_confined, lists_status, redacted,
    reserves_ids,
};
use super::message::{Ask, Finding, Query, Reply, Turn};
use super::request::StrongRequest;

/// The limited members that have sent requests, and their sessions.
#[derive(Debug, Default)]
pub(crate) struct Guests {
    members: BTreeSet<NodeId>,
    /// The grants of each member at its latest listing, until it sends a frame without limits.
    pub(crate) listers: BTreeMap<NodeId, Vec<Grant>>,
    sessions: BTreeMap<SessionId, NodeId>,
    /// Sessions of other clients that a limited member has listed in a keep-alive, by request. The
    /// reply reports them as ended.
    strange: BTreeMap<(NodeId, u64), Vec<SessionId>>,
}

/// The decision about a request.
#[derive(Debug, PartialEq)]
pub(crate) enum GuestQuestion {
    /// Pass the request on.
    Ask(Ask),
    /// Send this reply.
    Answered(Reply),
}

/// Maximum number of remembered sessions. When there are more, the oldest ones count as ended.
const SESSIONS_MAX: usize = 4_096;

/// Maximum number of keep-alives in progress that list sessions of other clients.
const STRANGE_MAX: usize = 1_024;

impl Guests {
    /// Decides about a request from a limited member. `leads` returns whether this node is the
    /// leader.
    pub(crate) fn question(
        &mut self,
        (from, id): (NodeId, u64),
        ask: Ask,
        leads: impl FnOnce() -> bool,
    ) -> GuestQuestion {
        self.members.insert(from);
        let is_own = |session: &SessionId| self.sessions.get(session) == Some(&from);
        let reply = match &ask {
            Ask::Command(Command::Request { session, .. }) if !is_own(session) => {
                Reply::Command(Err(Refusal::SessionExpired { session: *session }))
            }
            Ask::Turn { session, .. } if !is_own(session) => Reply::Turn(Turn::Gone),
            Ask::KeepAlive(sessions) if !sessions.iter().all(is_own) => {
                let (own, strange): (Vec<_>, Vec<_>) = sessions.iter().partition(|one| is_own(one));
                if !own.is_empty() && leads() {
                    if self.strange.len() >= STRANGE_MAX {
                        self.strange.pop_first();
                    }
                    self.strange.insert((from, id), strange);
                    return GuestQuestion::Ask(Ask::KeepAlive(own));
                }
                return match own.is_empty() {
                    true => GuestQuestion::Answered(Reply::Ended(strange)),
                    false => GuestQuestion::Ask(ask),
                };
            }
            Ask::Command(_)
            | Ask::Read(_)
            | Ask::KeepAlive(_)
            | Ask::Turn { .. }
            | Ask::Changes { .. }
            | Ask::Stale(_)
            | Ask::Confirm(_)
            | Ask::Holder { .. } => return GuestQuestion::Ask(ask),
        };
        // A node that is not the leader knows no sessions. It passes the request on, and the reply
        // then names the leader.
        match leads() {
            true => GuestQuestion::Answered(reply),
            false => GuestQuestion::Ask(ask),
        }
    }

    /// Records the owner of a session, and redacts unreadable records, before a reply is sent.
    pub(crate) fn answered(&mut self, (to, id): (NodeId, u64), reply: &mut Reply) {
        if !self.members.contains(&to) {
            return;
        }
        if let Reply::Command(Ok(Outcome::Opened { session })) = reply {
            if self.sessions.len() >= SESSIONS_MAX {
                self.sessions.pop_first();
            }
            self.sessions.insert(*session, to);
        }
        if let Reply::Finding(Finding::Listed { keys, .. }) = reply
            && let Some(grants) = self.listers.get(&to)
        {
            keys.retain_mut(|(key, found)| {
                if ![QUEUES, SAGAS].contains(&key.namespace()) || allow(grants, Right::Read, key) {
                    return true;
                }
                let Some(shown) = redacted(key, &found.value) else {
                    return false;
                };
                (*key, found.value) = shown;
                true
            });
        }
        let strange = self.strange.remove(&(to, id));
        if let Reply::Ended(ended) = reply {
            ended.extend(strange.into_iter().flatten());
            self.sessions.retain(|session, _| !ended.contains(session));
        }
    }
}

/// Returns whether the grants allow an action on a key. Locks and sequences have names like keys.
fn allow(grants: &[Grant], right: Right, key: &Key) -> bool {
    let exactly = Prefix {
        namespace: key.namespace().to_owned(),
        name: key.name().to_vec(),
    };
    allow_all(grants, right, Some(&exactly))
}

fn allow_all(grants: &[Grant], right: Right, keys: Option<&Prefix>) -> bool {
    let by_name = match keys.is_some_and(covers_work) {
        true => Right::Write,
        false => right,
    };
    is_granted(grants, right, keys)
        || keys.is_some_and(|it| is_granted_by_name(grants, by_name, it))
        || right == Right::Read && keys.is_some_and(|it| it.namespace == IDS)
}

fn is_granted_by_name(grants: &[Grant], right: Right, records: &Prefix) -> bool {
    granted_name(records).is_some_and(|it| is_granted(grants, right, Some(&it)))
}

/// Whether a query lists granted records, which [`Guests::answered`] redacts.
fn may_count(query: &Query, grants: &[Grant]) -> bool {
    matches!(query, Query::List { prefix, after, .. }
        if lists_status(prefix, after.as_ref()) && is_granted_by_name(grants, Right::Read, prefix))
}

fn is_granted(grants: &[Grant], right: Right, keys: Option<&Prefix>) -> bool {
    grants.iter().any(|grant| grant.allows(right, keys))
}

fn may_read(query: &Query, grants: &[Grant]) -> bool {
    match query {
        Query::Get(keys) => keys.iter().all(|key| allow(grants, Right::Read, key)),
        Query::List { prefix, .. } => allow_all(grants, Right::Read, Some(prefix)),
        Query::Lock(lock) => allow(grants, Right::Read, lock),
        Query::Backup | Query::BackupPart { .. } => false,
    }
}

/// Returns whether a member may open a session, which requires a right to write anything.
fn may_open(grants: &[Grant]) -> bool {
    let writes = |grant: &Grant| grant.allows(Right::Write, grant.within.as_ref());
    grants.iter().any(writes)
}

fn may_do(request: &Request, grants: &[Grant]) -> bool {
    match request {
        Request::Transact(transaction) => {
            may_transact(transaction, grants) || reserves_ids(transaction)
        }
        Request::Acquire { lock: key, .. }
        | Request::Release { lock: key }
        | Request::Draw { sequence: key, .. } => allow(grants, Right::Write, key),
        Request::Close => true,
        // The first use of ids, queues or sagas creates their namespace, as it does for a token.
        Request::Create { namespace } => {
            [IDS, QUEUES, SAGAS].contains(&namespace.as_str()) && may_open(grants)
        }
        Request::Stage { .. }
        | Request::Restore
        | Request::Advance { .. }
        | Request::Jump { .. }
        | Request::Continue { .. } => false,
    }
}

fn may_transact(transaction: &Transaction, grants: &[Grant]) -> bool {
    let mut ops = transaction.then.iter().chain(&transaction.otherwise);
    let may_write = |op: &KeyOp| match op {
        KeyOp::Get { .. } => true,
        KeyOp::Put { key, value, .. } if !is_confined(key, value) => {
            is_granted(grants, Right::Write, Some(&key.into()))
        }
        KeyOp::Put { key, .. } | KeyOp::Delete { key } => allow(grants, Right::Write, key),
    };
    let mut named = transaction.all_keys();
    ops.all(may_write) && named.all(|key| allow(grants, Right::Read, key))
}

impl Ask {
    /// Returns whether a member with these grants may send the request.
    pub(crate) fn is_within(&self, grants: &[Grant]) -> bool {
        match self {
            Self::Command(Command::Open { .. }) => may_open(grants),
            Self::Command(Command::Request { request, .. }) => may_do(request, grants),
            Self::Command(
                Command::Expire { .. } | Command::GiveUp { .. } | Command::Skip { .. },
            ) => false,
            Self::Read(query) => may_read(query, grants) || may_count(query, grants),
            Self::Stale(query) => may_read(query, grants),
            Self::KeepAlive(_) | Self::Confirm(_) => true,
            Self::Turn { lock, .. } => allow(grants, Right::Write, lock),
            Self::Changes { prefix, .. } => allow_all(grants, Right::Read, Some(prefix)),
            Self::Holder { lock, .. } => allow(grants, Right::Read, lock),
        }
    }
}

impl StrongRequest {
    /// Returns whether a member with these grants may make the request.
    ///
    /// The members of the group enforce the same rule.
    #[must_use]
    pub fn is_within(&self, grants: &[Grant]) -> bool {
        match self {
            Self::Read(query) => may_read(query, grants) || may_count(query, grants),
            Self::Stale(query) => may_read(query, grants),
            Self::Do(request) | Self::In(_, request) => may_do(request, grants),
            Self::Open { .. } | Self::Resume { .. } | Self::Abandon(_) => may_open(grants),
            Self::Turn(_, lock) => allow(grants, Right::Write, lock),
            Self::Changes(prefix, _) => allow_all(grants, Right::Read, Some(prefix)),
            Self::Holder(lock, _) => allow(grants, Right::Read, lock),
            Self::Ordinary(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUEST: NodeId = NodeId::from_bytes([1; 32]);
    const OTHER: NodeId = NodeId::from_bytes([2; 32]);

    fn key(text: &str) -> Key {
        Key::parse(text).unwrap()
    }

    fn request(session: u64, request: Request) -> Ask {
        Ask::Command(Command::Request {
            session: SessionId(session),
            sequence: 1,
            answered: 0,
            request,
        })
    }

    fn put(name: &str) -> Request {
        let put = KeyOp::Put {
            key: key(name),
            value: b"1".to_vec(),
            owner: crate::command::Owner::Nobody,
        };
        Request::Transact(Transaction {
            then: vec![
                put,
                KeyOp::Get {
                    key: key("stats/a"),
                },
            ],
            ..Transaction::default()
        })
    }

    #[test]
    fn each_question_takes_the_rights_of_what_it_names() {
        let grant = |right, prefix| Grant {
            right,
            within: Some(Prefix::parse(prefix).unwrap()),
        };
        let grants = [grant(Right::Write, "notes/"), grant(Right::Read, "stats/")];
        let acquire = |lock| Request::Release { lock: key(lock) };
        let get = |name| Ask::Read(Query::Get(vec![key("notes/a"), key(name)]));
        for (ask, may) in [
            (get("stats/a"), true),
            (get("bank/a"), false),
            (Ask::Stale(Query::Backup), false),
            (request(1, put("notes/a")), true),
            (request(1, put("stats/a")), false),
            (request(1, acquire("notes/lock")), true),
            (request(1, acquire("stats/lock")), false),
            (request(1, Request::Close), true),
            (request(1, Request::Restore), false),
            (Ask::Command(Command::Open { ttl_ms: 1 }), true),
            (Ask::Command(Command::Skip { count: 1 }), false),
        ] {
            assert_eq!(ask.is_within(&grants), may, "{ask:?}");
        }
        assert!(!Ask::Command(Command::Open { ttl_ms: 1 }).is_within(&grants[1..]));
    }

    #[test]
    fn records_allow_no_more_than_a_token_can_cause() {
        let grants = ["queues/mail", "sagas/o"].map(|it| Grant {
            right: Right::Write,
            within: Prefix::parse(it).ok(),
        });
        for (name, value, may) in [
            ("queues/mail/max", "", true),
            ("queues/post/max", "", false),
            ("sagas/begun/o/1", "\x01\x01o\0\x01\0\x02\0\0\0\0\0", true),
            (
                "sagas/begun/o/1",
                "\x01\x01o\0\x01\0\x05\0\0\0\0\0\0",
                false,
            ),
            ("sagas/changes/o/1", "", false),
            ("sagas/open/o/1", "\x01\x01p", false),
            ("sagas/lane/p/due/0/o/1", "", false),
            ("sagas/lane/o/due/0/p/1", "", false),
            ("ids/mark/600", "6", true),
            ("ids/mark/600", "4", false),
            ("ids/mark/0600", "6", false),
            ("ids/mark/7", "6", false),
        ] {
            let (key, owner) = (
                key(&format!("meshwork.{name}")),
                crate::command::Owner::Nobody,
            );
            let transaction = Transaction {
                conditions: vec![crate::command::Condition::Value {
                    key: key.clone(),
                    value: Some("5".into()),
                }],
                then: vec![KeyOp::Put {
                    key,
                    value: value.into(),
                    owner,
                }],
                otherwise: Vec::new(),
            };
            assert_eq!(
                may_do(&Request::Transact(transaction), &grants),
                may,
                "{name} {value:?}"
            );
        }
    }

    #[test]
    fn a_reader_gets_only_the_status_of_queues_and_sagas() {
        let saga = |action| format!("\x01\x01o\0\x01\x01s{action}\0\0\0\0\0\x02{{}}");
        let [call, decide, code] = ["\0\x03GET\x01u\x01\x01h\x01v", "\x04\0\0\0", "\x02"].map(saga);
        let (max, revision) = (9, crate::Revision(1));
        let listed = |name: &str, value: &str| {
            let value = value.into();
            let keys = vec![(key(name), crate::command::Found { value, revision })];
            Reply::Finding(Finding::Listed { revision, keys })
        };
        for (part, name, value, shown) in [
            ("queues/o/wait/", "1", "\x01", ""),
            ("queues/o/later/", "1/1", "\x01", ""),
            ("queues/o/wait/", "1", "\x02", "\x02"),
            ("queues/o/busy/", "=g", "\x01", "\x01"),
            ("queues/o/failed/", "1", "\x01\0\0\x01\x01gp", "\x01\0\0\0p"),
            ("sagas/begun/o/", "1", call.as_str(), code.as_str()),
            ("sagas/begun/o/", "1", decide.as_str(), code.as_str()),
        ] {
            for right in [Right::Read, Right::Write] {
                let names = ["queues/o", "sagas/o"].map(|it| Prefix::parse(it).ok());
                let grants = names.map(|within| Grant { right, within });
                let (name, may) = (format!("meshwork.{part}{name}"), right == Right::Write);
                assert_eq!(may_read(&Query::Get(vec![key(&name)]), &grants), may);
                let list = |part: &str| {
                    let (prefix, after) = (format!("meshwork.{part}").parse().unwrap(), None);
                    Query::List { prefix, after, max }
                };
                assert!(Ask::Read(list(part)).is_within(&grants));
                assert_eq!(Ask::Stale(list(part)).is_within(&grants), may);
                for hidden in ["queues/o/busy/=g", "sagas/lane/o/due/"] {
                    assert_eq!(Ask::Read(list(hidden)).is_within(&grants), may);
                }
                let (mut guests, mut reply) = (Guests::default(), listed(&name, value));
                guests.members.insert(GUEST);
                guests.listers.insert(GUEST, grants.into());
                guests.answered((GUEST, 1), &mut reply);
                let expected = match may {
                    true => listed(&name, value),
                    false => listed(name.trim_end_matches("=g"), shown),
                };
                assert_eq!(reply, expected, "{name}");
            }
        }
    }

    #[test]
    fn a_session_is_for_who_opened_it() {
        let mut guests = Guests::default();
        let mut ask = |from, ask: Ask| guests.question((from, 7), ask, || true);
        let close = || request(5, Request::Close);
        let session = SessionId(5);
        let over = Reply::Command(Err(Refusal::SessionExpired { session }));
        assert_eq!(ask(GUEST, close()), GuestQuestion::Answered(over));
        assert_eq!(
            ask(OTHER, Ask::Read(Query::Backup)),
            GuestQuestion::Ask(Ask::Read(Query::Backup))
        );
        let mut opened = Reply::Command(Ok(Outcome::Opened { session }));
        guests.answered((GUEST, 7), &mut opened);
        assert_eq!(
            guests.question((GUEST, 8), close(), || true),
            GuestQuestion::Ask(close())
        );
        assert_ne!(
            guests.question((OTHER, 8), close(), || true),
            GuestQuestion::Ask(close())
        );
        assert_eq!(
            guests.question((OTHER, 8), close(), || false),
            GuestQuestion::Ask(close())
        );
        // The reply reports the sessions of other clients as ended.
        let both = Ask::KeepAlive(vec![SessionId(4), session]);
        let own = GuestQuestion::Ask(Ask::KeepAlive(vec![session]));
        assert_eq!(guests.question((GUEST, 9), both, || true), own);
        let mut ended = Reply::Ended(Vec::new());
        guests.answered((GUEST, 9), &mut ended);
        assert_eq!(ended, Reply::Ended(vec![SessionId(4)]));
    }
}
