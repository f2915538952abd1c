//! Requests to a strong group through the handle that applications have, and the meaning of the
//! answers.

use std::time::Duration;

use meshwork_node::strong::{
    Branch, Condition, Finding, Found, KeyOp, Outcome, Owner, Query, Refusal, Request, StrongDone,
    StrongError, StrongFailure, StrongKeyError, StrongRequest, Transaction,
};
use meshwork_node::{Mesh, RequestError};
use meshwork_sync::Key;

use super::Failure;
use super::linear::{Op, Saw};

/// The outcome of a write that only the holder of a lock may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnderLock {
    Wrote(Saw),
    NotHeld,
}

impl UnderLock {
    /// The answer to the write, if it was made.
    pub(super) fn wrote(self) -> Result<Saw, Failure> {
        match self {
            Self::Wrote(saw) => Ok(saw),
            Self::NotHeld => Err(Failure::Refused("the lock is not held".into())),
        }
    }
}

/// Makes a namespace strong. Returns whether it certainly is.
pub(crate) async fn create(mesh: &Mesh, namespace: &str, timeout: Duration) -> bool {
    match mesh.strong(namespace) {
        Ok(keys) => keys.within(timeout).create().await.is_ok(),
        Err(_) => false,
    }
}

pub(super) async fn ask(mesh: &Mesh, key: &Key, op: Op, timeout: Duration) -> Result<Saw, Failure> {
    let keys = mesh.strong(key.namespace()).map_err(impossible)?;
    let keys = keys.within(timeout);
    let name = str::from_utf8(key.name()).map_err(impossible)?;
    match op {
        Op::Read => {
            let found = keys.get(name).await.map_err(key_failed)?;
            Ok(Saw::Value(number(found.as_ref())))
        }
        Op::Write(new) => {
            keys.put(name, bytes(new)).await.map_err(key_failed)?;
            Ok(Saw::Written)
        }
        Op::Delete => {
            keys.delete(name).await.map_err(key_failed)?;
            Ok(Saw::Written)
        }
        Op::Cas { expect, new } => {
            let expect = expect.map(bytes);
            let changed = keys.compare_and_set(name, expect.as_deref(), bytes(new));
            let changed = changed.await.map_err(key_failed)?;
            Ok(if changed { Saw::Changed } else { Saw::Kept })
        }
        Op::Swap(new) => {
            let swap = swap(vec![], key, new);
            let done = keys.transact(swap).await.map_err(failed)?;
            found_before(&done)
        }
    }
}

/// Writes a key if a lock is `held` under its fencing token.
pub(super) async fn swap_under(
    mesh: &Mesh,
    held: Condition,
    key: &Key,
    new: u64,
    timeout: Duration,
) -> Result<UnderLock, Failure> {
    let keys = mesh.strong(key.namespace()).map_err(impossible)?;
    let swap = swap(vec![held], key, new);
    let done = keys.within(timeout).transact(swap).await.map_err(failed)?;
    if let Outcome::Done {
        branch: Branch::Otherwise,
        ..
    } = done
    {
        return Ok(UnderLock::NotHeld);
    }
    found_before(&done).map(UnderLock::Wrote)
}

/// Draws numbers from a sequence, and returns the first one.
pub(super) async fn draw(
    mesh: &Mesh,
    sequence: &Key,
    count: u32,
    timeout: Duration,
) -> Result<u64, Failure> {
    let sequence = sequence.clone();
    let draw = StrongRequest::Do(Request::Draw { sequence, count });
    let done = mesh.ask_strong(draw, timeout).await.map_err(failed)?;
    let StrongDone::Done(Outcome::Drawn { first }) = done else {
        return Err(another(&done));
    };
    Ok(first)
}

/// Reads several keys as of one moment.
pub(super) async fn read_all(
    mesh: &Mesh,
    keys: Vec<Key>,
    timeout: Duration,
) -> Result<Vec<Saw>, Failure> {
    let read = StrongRequest::Read(Query::Get(keys));
    let done = mesh.ask_strong(read, timeout).await.map_err(failed)?;
    let StrongDone::Found(Finding::Got { found, .. }) = done else {
        return Err(another(&done));
    };
    let found = found.iter().map(Option::as_ref);
    Ok(found.map(|found| Saw::Value(number(found))).collect())
}

fn swap(conditions: Vec<Condition>, key: &Key, new: u64) -> Transaction {
    Transaction {
        conditions,
        then: vec![KeyOp::Put {
            key: key.clone(),
            value: bytes(new),
            owner: Owner::Nobody,
        }],
        otherwise: vec![],
    }
}

fn found_before(done: &Outcome) -> Result<Saw, Failure> {
    let Outcome::Done { found, .. } = done else {
        return Err(another(done));
    };
    let before = found.first().and_then(Option::as_ref);
    Ok(Saw::Value(number(before)))
}

/// The stored form of a value. It is long, so that the log of the group grows.
fn bytes(value: u64) -> Vec<u8> {
    format!("{value:0100}").into_bytes()
}

fn number(found: Option<&Found>) -> Option<u64> {
    let text = str::from_utf8(&found?.value).ok();
    Some(text.and_then(|text| text.parse().ok()).unwrap_or(NOBODYS))
}

/// Stands for a value that no client wrote.
const NOBODYS: u64 = u64::MAX;

fn key_failed(error: StrongKeyError) -> Failure {
    match error {
        StrongKeyError::Key(error) => impossible(error),
        StrongKeyError::Request(error) => failed(error),
        _ => impossible(error),
    }
}

/// Translates an error. Only a request that certainly did not happen counts as refused.
fn failed(error: StrongFailure) -> Failure {
    let text = error.to_string();
    let RequestError::Refused(error) = error else {
        return Failure::Unknown(text);
    };
    match error {
        // These errors say that an earlier attempt may have been applied.
        StrongError::Unknown
        | StrongError::Refused(Refusal::SessionExpired { .. } | Refusal::Forgotten { .. }) => {
            Failure::Unknown(text)
        }
        StrongError::NoGroup
        | StrongError::Unavailable
        | StrongError::Busy
        | StrongError::DiskFull
        | StrongError::NotAllowed { .. }
        | StrongError::Schema(_)
        | StrongError::NoMajority { .. }
        | StrongError::Refused(_) => Failure::Refused(text),
        _ => Failure::Unknown(text),
    }
}

fn impossible(error: impl std::fmt::Display) -> Failure {
    Failure::Refused(error.to_string())
}

/// The failure for the answer to another request.
fn another(answer: &impl std::fmt::Debug) -> Failure {
    Failure::Unknown(format!("answered by {answer:?}"))
}
