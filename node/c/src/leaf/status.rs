//! The identity of a leaf, the state of its sync, and its refused changes.

use core::ffi::{c_char, c_int, c_uint, c_void};
use core::ptr;
use std::time::Duration;

use meshwork_leaf::{Leaf, LeafStatus, Op, RefusedChange};
use serde_json::{Value, json};

use super::handle::methods;
use super::json::{code_of, operations_to_json};
use crate::answer::{Each, Failure, NOTHING, give, give_to, set, text, visitor};

/// `meshwork_leaf_refusal` of the header.
#[repr(C)]
struct Refused {
    number: u64,
    key: *mut c_void,
    reason: *mut c_void,
    value: *mut c_void,
    size: usize,
    amount: i64,
    is_uncertain: c_int,
}

/// `meshwork_leaf_state` of the header.
#[repr(C)]
struct Status {
    waiting: u64,
    readings_waiting: u64,
    readings_held: u64,
    readings_dropped: u64,
    near_limits: u32,
}

methods! {
    fn meshwork_leaf_id(handle, id: *mut *mut c_void) {
        give_to(id, handle.leaf().id().to_string())?;
    }

    fn meshwork_leaf_replica(handle, replica: *mut *mut c_void) {
        give_to(replica, handle.leaf().replica().to_string())?;
    }

    fn meshwork_leaf_label(handle, key: *const c_char, value: *mut *mut c_void) {
        set(value, ptr::null_mut())?;
        let Some(found) = handle.leaf().labels().remove(text("key", key)?) else {
            return Ok(NOTHING);
        };
        give_to(value, found)?;
    }

    fn meshwork_leaf_labels(handle, json: *mut *mut c_void) {
        give_to(json, Value::from_iter(handle.leaf().labels()).to_string())?;
    }

    fn meshwork_leaf_status(handle, status: *mut Status) {
        let found = handle.leaf().status();
        set(status, Status {
            waiting: found.waiting as u64,
            readings_waiting: found.readings_waiting,
            readings_held: found.readings_held,
            readings_dropped: found.readings_dropped,
            near_limits: found.near_limits.iter().map(|it| it.bit()).sum(),
        })?;
    }

    fn meshwork_leaf_status_json(handle, json: *mut *mut c_void) {
        give_to(json, status_to_json(&handle.leaf().status()).to_string())?;
    }

    fn meshwork_leaf_refused_logs(handle, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        handle.leaf().status().refused_logs.iter().for_each(|it| visit(it.as_bytes()));
    }

    fn meshwork_leaf_is_connected(handle, is_connected: *mut c_int) {
        set(is_connected, handle.leaf().is_connected().into())?;
    }

    fn meshwork_leaf_sync(handle, timeout_ms: c_uint) {
        handle.leaf().sync(Duration::from_millis(timeout_ms.into()))?;
    }

    fn meshwork_leaf_refused(handle, change: *mut Refused) {
        if change.is_null() {
            return Err(Failure::invalid("there is no place for the answer"));
        }
        let Some(oldest) = handle.leaf().refused().into_iter().next() else {
            return Ok(NOTHING);
        };
        change.write(Refused::of(&oldest));
    }

    fn meshwork_leaf_refusals(handle, json: *mut *mut c_void) {
        let refused = handle.leaf().refused();
        let all = Value::from_iter(refused.iter().map(|it| refusal_to_json(handle.leaf(), it)));
        give_to(json, all.to_string())?;
    }

    fn meshwork_leaf_dismiss(handle, number: u64) {
        handle.leaf().dismiss(number)?;
    }
}

impl Refused {
    fn of(change: &RefusedChange) -> Self {
        let operation = change.operations().pop().unwrap_or(Op::Delete);
        Self {
            number: change.number,
            key: give(&key_of(change)),
            reason: give(reason_of(change).as_bytes()),
            value: match &operation {
                Op::Put(value) => give(value),
                _ => ptr::null_mut(),
            },
            size: operation.payload().len(),
            amount: match operation {
                Op::Add(amount) => amount,
                _ => 0,
            },
            is_uncertain: change.is_uncertain.into(),
        }
    }
}

fn key_of(change: &RefusedChange) -> Vec<u8> {
    [change.key.namespace().as_bytes(), b"/", change.key.name()].concat()
}

fn reason_of(change: &RefusedChange) -> String {
    match &change.violation {
        Some(violation) => violation.message.clone(),
        None => change.reason.to_string(),
    }
}

fn refusal_to_json(leaf: &Leaf, change: &RefusedChange) -> Value {
    let violation = change.violation.as_ref();
    let violation =
        violation.map(|it| json!({"field": it.field, "rule": it.rule, "message": it.message}));
    json!({
        "number": change.number,
        "key": String::from_utf8_lossy(&key_of(change)),
        "reason": reason_of(change),
        "code": code_of(change.reason),
        "is_uncertain": change.is_uncertain,
        "transaction": leaf.transaction_of(change.number),
        "operations": operations_to_json(&change.operations()),
        "violation": violation,
    })
}

fn status_to_json(status: &LeafStatus) -> Value {
    json!({
        "member": status.member,
        "is_current": status.is_current,
        "waiting": status.waiting,
        "held": status.held,
        "refused": status.refused,
        "oversized": status.oversized,
        "problem": status.problem,
        "damaged": status.damaged.as_ref().map(|it| it.to_string_lossy()),
        "readings_waiting": status.readings_waiting,
        "readings_held": status.readings_held,
        "readings_dropped": status.readings_dropped,
        "refused_logs": status.refused_logs,
        "uploads_waiting": status.uploads_waiting,
        "near_limits": Vec::from_iter(status.near_limits.iter().map(code_of)),
        "cloned_from": status.cloned_from.map(|it| it.to_string()),
        "blocked": status.blocked.map(|it| it.to_string()),
    })
}
