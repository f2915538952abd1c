//! The records of queues, sagas and ids that a limited member may use.
//!
//! A node writes these records on behalf of a token. A limited member writes them itself, so the
//! voters derive the right from each key, and refuse the values that no token could cause.

use core::ops::Range;

use meshwork_sync::{Key, Prefix};
use serde::{Deserialize, Serialize};

use crate::command::{Condition, KeyOp, Owner, Transaction};

pub(crate) const QUEUES: &str = "meshwork.queues";
pub(crate) const SAGAS: &str = "meshwork.sagas";
pub(crate) const IDS: &str = "meshwork.ids";
/// The first byte in the record of a pack, which counts jobs and has no payload.
const PACKED: u8 = 2;
/// The lane of the sagas that voters run.
const CALLS: &str = "=calls";

/// The worker numbers for the ids of limited members, which thus cannot use up the others.
pub const GUEST_WORKERS: Range<u64> = 512..1_024;

/// The stored form of a saga's definition: version, name, time limit and steps.
type GuestSaga<'a> = (u8, &'a str, Option<u64>, Vec<GuestStep<'a>>);
type GuestStep<'a> = (
    &'a str,
    GuestAction,
    Option<GuestAction>,
    Vec<usize>,
    bool,
    u32,
    u64,
);

/// The stored actions. The last two change keys with the rights of their runner.
#[derive(Serialize, Deserialize)]
enum GuestAction {
    Call(String, String, Vec<(String, String)>),
    Run(Vec<String>),
    Code,
    Ask(String),
    Decide(Transaction),
    Write(Vec<(Key, GuestWrite)>),
}

#[derive(Serialize, Deserialize)]
enum GuestWrite {
    Put(Vec<u8>),
    Add(i64),
    Insert(Vec<u8>),
    Remove(Vec<u8>),
    Delete,
}

fn parts(name: &[u8]) -> Vec<&str> {
    str::from_utf8(name)
        .unwrap_or_default()
        .split('/')
        .collect()
}

/// Returns the name under which grants cover records, such as `queues/mail`.
pub(crate) fn granted_name(records: &Prefix) -> Option<Prefix> {
    let (namespace, name) = match (records.namespace.as_str(), parts(&records.name).as_slice()) {
        (QUEUES, &[queue, ..]) => ("queues", queue),
        (
            SAGAS,
            &(["begun" | "open" | "ended", saga, _]
            | ["over", _, saga, _]
            | ["lane", CALLS, "due", _, saga, _]
            | ["lane", CALLS, "busy", saga, _]),
        ) => ("sagas", saga),
        (SAGAS, &(["lane", lane, "due", _, saga, _] | ["lane", lane, "busy", saga, _]))
            if lane == saga =>
        {
            ("sagas", saga)
        }
        (SAGAS, &(["lane", lane, ""] | ["lane", lane, _, ""])) => ("sagas", lane),
        _ => return None,
    };
    Some(Prefix {
        namespace: namespace.into(),
        name: name.into(),
    })
}

/// Whether records may include jobs or actions, which a token sees only as a worker.
pub(crate) fn covers_work(records: &Prefix) -> bool {
    !matches!(
        (records.namespace.as_str(), parts(&records.name).as_slice()),
        (QUEUES, [_, "max"])
            | (
                SAGAS,
                ["open" | "ended" | "over", ..] | ["lane", _, "busy", ..]
            )
    )
}

/// Whether a status needs this listing. Other bounds would allow a search for the names of groups.
pub(crate) fn lists_status(records: &Prefix, after: Option<&Key>) -> bool {
    match (records.namespace.as_str(), parts(&records.name).as_slice()) {
        (QUEUES, [_, "wait" | "later" | "failed", ""]) | (SAGAS, ["begun", ..]) => true,
        (QUEUES, [_, ""] | [_, "busy", ""]) => after.is_none(),
        _ => false,
    }
}

/// Returns the part of a record that a status shows. A value of an unknown form becomes empty.
pub(crate) fn redacted(key: &Key, value: &[u8]) -> Option<(Key, Vec<u8>)> {
    let shown = match (key.namespace(), parts(key.name()).as_slice()) {
        (QUEUES, [queue, "busy", ..]) => {
            let key = Key::new(QUEUES, format!("{queue}/busy/").as_bytes()).ok()?;
            return Some((key, value.to_vec()));
        }
        (QUEUES, _) if value.first() == Some(&PACKED) => Some(value.to_vec()),
        (QUEUES, [_, "failed", _]) => without_group(value),
        (SAGAS, ["begun", ..]) => without_actions(value),
        _ => None,
    };
    Some((key.clone(), shown.unwrap_or_default()))
}

fn without_group(job: &[u8]) -> Option<Vec<u8>> {
    let (mut head, rest) = postcard::take_from_bytes::<(u8, u64, u8, Option<&str>)>(job).ok()?;
    head.3 = None;
    Some([postcard::to_vec(&head).ok()?.as_slice(), rest].concat())
}

fn without_actions(begun: &[u8]) -> Option<Vec<u8>> {
    let (mut saga, input) = postcard::from_bytes::<(GuestSaga<'_>, &str)>(begun).ok()?;
    saga.2 = None;
    for step in &mut saga.3 {
        *step = (step.0, GuestAction::Code, None, Vec::new(), false, 0, 0);
    }
    postcard::to_vec(&(saga, input)).ok()
}

fn changes_keys(step: &GuestStep<'_>) -> bool {
    let mut actions = step.2.iter().chain([&step.1]);
    actions.any(|it| matches!(it, GuestAction::Decide(_) | GuestAction::Write(_)))
}

/// Whether a value stays within its saga: it changes no keys, and enters no foreign lane.
pub(crate) fn is_confined(key: &Key, value: &[u8]) -> bool {
    match (key.namespace(), parts(key.name()).as_slice()) {
        (SAGAS, &["begun", saga, _]) => postcard::from_bytes::<GuestSaga<'_>>(value)
            .is_ok_and(|it| (it.0, it.1) == (1, saga) && !it.3.iter().any(changes_keys)),
        (SAGAS, &["open", saga, _]) => {
            postcard::from_bytes::<(u8, &str)>(value).is_ok_and(|it| [saga, CALLS].contains(&it.1))
        }
        _ => true,
    }
}

/// Whether a transaction only takes a worker number or raises its mark, so that no id can repeat.
pub(crate) fn reserves_ids(transaction: &Transaction) -> bool {
    let number = |text: &[u8]| str::from_utf8(text).ok()?.parse::<u64>().ok();
    let is_allowed = |op: &KeyOp| {
        let KeyOp::Put { key, value, owner } = op else {
            return None;
        };
        let (kind, worker) = str::from_utf8(key.name()).ok()?.split_once('/')?;
        // Another spelling of the number would give it a second mark.
        number(worker.as_bytes())
            .filter(|it| GUEST_WORKERS.contains(it) && it.to_string() == worker)?;
        let before = transaction.conditions.iter().find_map(|it| match it {
            Condition::Value { key: tested, value } if tested == key => Some(value.as_deref()),
            Condition::Value { .. } | Condition::Unchanged { .. } | Condition::Held { .. } => None,
        })?;
        Some(match kind {
            "owner" => *owner == Owner::Session && before.is_none(),
            "mark" => *owner == Owner::Nobody && before.map_or(Some(0), number)? <= number(value)?,
            _ => false,
        })
    };
    transaction.all_keys().all(|it| it.namespace() == IDS)
        && transaction
            .then
            .iter()
            .all(|it| is_allowed(it) == Some(true))
        && transaction
            .otherwise
            .iter()
            .all(|it| matches!(it, KeyOp::Get { .. }))
}
