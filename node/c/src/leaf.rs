//! The functions of `include/meshwork_leaf.h`.

use core::ffi::{c_char, c_int, c_uint, c_void};
use core::ptr;
use std::time::Duration;

use meshwork_leaf::{Kind, Leaf, LeafError, LeafOptions, Op, Value, Watch, WhenFull};

use crate::answer::{
    Each, Failure, NOTHING, OK, bytes, call, fields, give, give_value, json_value, set, text,
    text_or_none, visitor,
};

impl From<LeafError> for Failure {
    fn from(error: LeafError) -> Self {
        let code = match error {
            LeafError::Ticket
            | LeafError::Key(_)
            | LeafError::TooLarge
            | LeafError::TransactionTooLarge
            | LeafError::ReadingTooLarge => {
                return Self::invalid(error);
            }
            LeafError::QueueFull | LeafError::ReadingsFull => 4,
            LeafError::Denied(_) => 5,
            LeafError::Refused(_) | LeafError::RefusedLog(_) => 6,
            _ => return Self::failed(error),
        };
        Self {
            code,
            why: error.to_string(),
        }
    }
}

type Writes = unsafe extern "C" fn(*const Leaf, *mut c_void) -> c_int;

/// Defines functions that take an open leaf and return a result.
macro_rules! methods {
    ($(fn $name:ident($leaf:ident $(, $argument:ident: $of:ty)*) $body:block)+) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($leaf: *const Leaf $(, $argument: $of)*) -> c_int {
            // SAFETY: the caller's pointers are valid, as the header requires.
            call(|| unsafe {
                let $leaf = $leaf.as_ref().ok_or_else(|| Failure::invalid("there is no leaf"))?;
                $body
                Ok(OK)
            })
        }
    )+};
}

methods! {
    fn meshwork_leaf_id(leaf, id: *mut *mut c_void) {
        give_to(id, leaf.id().to_string().as_bytes())?;
    }

    fn meshwork_leaf_put(leaf, key: *const c_char, value: *const c_void, size: usize) {
        leaf.register(text("key", key)?).put(bytes(value, size)?)?;
    }

    fn meshwork_leaf_update(leaf, key: *const c_char, json: *const c_char) {
        leaf.update(text("key", key)?, fields(json)?)?;
    }

    fn meshwork_leaf_merge(leaf, key: *const c_char, json: *const c_char) {
        leaf.merge(text("key", key)?, fields(json)?)?;
    }

    fn meshwork_leaf_get(leaf, key: *const c_char, value: *mut *mut c_void, size: *mut usize) {
        if give_value(leaf.register(text("key", key)?).latest()?, value, size)? == NOTHING {
            return Ok(NOTHING);
        }
    }

    fn meshwork_leaf_delete(leaf, key: *const c_char) {
        leaf.delete(text("key", key)?)?;
    }

    fn meshwork_leaf_counter_add(leaf, key: *const c_char, amount: i64) {
        leaf.counter(text("key", key)?).add(amount)?;
    }

    fn meshwork_leaf_counter_get(leaf, key: *const c_char, sum: *mut i64) {
        let found = leaf.counter(text("key", key)?).get()?;
        set(sum, found.try_into().map_err(Failure::failed)?)?;
    }

    fn meshwork_leaf_set_add(leaf, key: *const c_char, element: *const c_void, size: usize) {
        leaf.set(text("key", key)?).insert(bytes(element, size)?)?;
    }

    fn meshwork_leaf_set_remove(leaf, key: *const c_char, element: *const c_void, size: usize) {
        leaf.set(text("key", key)?).remove(bytes(element, size)?)?;
    }

    fn meshwork_leaf_list_push(leaf, key: *const c_char, element: *const c_void, size: usize) {
        leaf.list(text("key", key)?).push(bytes(element, size)?)?;
    }

    fn meshwork_leaf_set_each(leaf, key: *const c_char, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        if let Value::Set(found) = leaf.value(text("key", key)?, Kind::Set)? {
            found.iter().for_each(|it| visit(it));
        }
    }

    fn meshwork_leaf_list_each(leaf, key: *const c_char, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        if let Value::Sequence(found) = leaf.value(text("key", key)?, Kind::Sequence)? {
            found.elements().iter().for_each(|(_, it)| visit(it));
        }
    }

    fn meshwork_leaf_keys(leaf, prefix: *const c_char, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        leaf.keys(text("prefix", prefix)?)?.iter().for_each(|it| visit(it.as_bytes()));
    }

    fn meshwork_leaf_transaction(leaf, write: Option<Writes>, context: *mut c_void) {
        let write = write.ok_or_else(|| Failure::invalid("there is no function"))?;
        let mut result = OK;
        let committed = leaf.transaction(|scope| {
            result = write(scope, context);
            (result == OK).then_some(()).ok_or(LeafError::TransactionEnded)
        });
        if result != OK {
            return Ok(result);
        }
        committed?;
    }

    fn meshwork_leaf_transaction_of(leaf, number: u64, transaction: *mut u64) {
        set(transaction, leaf.transaction_of(number).unwrap_or(0))?;
    }

    fn meshwork_leaf_append(leaf, log: *const c_char, json: *const c_char) {
        leaf.log(text("log", log)?).append(json_value(json)?)?;
    }

    fn meshwork_leaf_discard(leaf, log: *const c_char) {
        leaf.log(text("log", log)?).discard()?;
    }

    fn meshwork_leaf_move_log(leaf, from: *const c_char, to: *const c_char) {
        leaf.log(text("from", from)?).move_to(&leaf.log(text("to", to)?))?;
    }

    fn meshwork_leaf_refused_logs(leaf, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        leaf.status().refused_logs.iter().for_each(|it| visit(it.as_bytes()));
    }

    fn meshwork_leaf_download(leaf, key: *const c_char, path: *const c_char, is_new: *mut c_int) {
        set(is_new, 0)?;
        match leaf.download(text("key", key)?, text("path", path)?) {
            Err(LeafError::NoFile(_)) => return Ok(NOTHING),
            downloaded => set(is_new, downloaded?.is_new.into())?,
        }
    }

    fn meshwork_leaf_label(leaf, key: *const c_char, value: *mut *mut c_void) {
        set(value, ptr::null_mut())?;
        let Some(found) = leaf.labels().remove(text("key", key)?) else {
            return Ok(NOTHING);
        };
        give_to(value, found.as_bytes())?;
    }

    fn meshwork_leaf_status(leaf, status: *mut Status) {
        let found = leaf.status();
        set(status, Status {
            waiting: found.waiting as u64,
            readings_waiting: found.readings_waiting,
            readings_held: found.readings_held,
            readings_dropped: found.readings_dropped,
            near_limits: found.near_limits.iter().map(|it| it.bit()).sum(),
        })?;
    }

    fn meshwork_leaf_is_connected(leaf, is_connected: *mut c_int) {
        set(is_connected, leaf.is_connected().into())?;
    }

    fn meshwork_leaf_sync(leaf, timeout_ms: c_uint) {
        leaf.sync(Duration::from_millis(timeout_ms.into()))?;
    }

    fn meshwork_leaf_watch(leaf, prefix: *const c_char, watch: *mut *mut Watch) {
        set(watch, ptr::null_mut())?;
        set(watch, Box::into_raw(leaf.watch(text("prefix", prefix)?).into()))?;
    }

    fn meshwork_leaf_refused(leaf, change: *mut Refused) {
        change.as_ref().ok_or_else(|| Failure::invalid("there is no place for the answer"))?;
        let Some(refused) = leaf.refused().into_iter().next() else {
            return Ok(NOTHING);
        };
        let operation = refused.operations().pop().unwrap_or(Op::Delete);
        let reason = refused.violation.map_or_else(|| refused.reason.to_string(), |it| it.message);
        change.write(Refused {
            number: refused.number,
            key: give(&[refused.key.namespace().as_bytes(), b"/", refused.key.name()].concat()),
            reason: give(reason.as_bytes()),
            value: if let Op::Put(value) = &operation { give(value) } else { ptr::null_mut() },
            size: operation.payload().len(),
            amount: if let Op::Add(amount) = operation { amount } else { 0 },
            is_uncertain: refused.is_uncertain.into(),
        });
    }

    fn meshwork_leaf_dismiss(leaf, number: u64) {
        leaf.dismiss(number)?;
    }
}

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

#[repr(C)]
struct Status {
    waiting: u64,
    readings_waiting: u64,
    readings_held: u64,
    readings_dropped: u64,
    near_limits: u32,
}

#[repr(C)]
struct OpenOptions<'a> {
    device: *const c_char,
    key: Option<&'a [u8; 32]>,
    readings_bytes: u64,
    drops_oldest: c_int,
}

unsafe fn give_to(to: *mut *mut c_void, bytes: &[u8]) -> Result<(), Failure> {
    // SAFETY: the caller's pointer is valid, as the header requires.
    unsafe { set(to, ptr::null_mut()).and_then(|()| set(to, give(bytes))) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_open(
    folder: *const c_char,
    ticket: *const c_char,
    device: *const c_char,
    leaf: *mut *mut Leaf,
) -> c_int {
    // SAFETY: the caller's pointers are valid, as the header requires.
    unsafe { open(folder, Ok(Leaf::options()), ticket, device, leaf) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_open_encrypted(
    folder: *const c_char,
    key: Option<&[u8; 32]>,
    ticket: *const c_char,
    device: *const c_char,
    leaf: *mut *mut Leaf,
) -> c_int {
    let key = key.ok_or_else(|| Failure::invalid("there is no key"));
    let options = key.map(|key| Leaf::options().encryption_key(*key));
    // SAFETY: the caller's pointers are valid, as the header requires.
    unsafe { open(folder, options, ticket, device, leaf) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_open_with(
    folder: *const c_char,
    ticket: *const c_char,
    chosen: Option<&OpenOptions<'_>>,
    leaf: *mut *mut Leaf,
) -> c_int {
    let options = chosen.ok_or_else(|| Failure::invalid("there are no options"));
    let options = options.map(|chosen| {
        let bytes = Some(chosen.readings_bytes).filter(|it| *it > 0);
        let when_full = match chosen.drops_oldest {
            0 => WhenFull::Refuse,
            _ => WhenFull::DropOldest,
        };
        let options =
            Leaf::options().readings(bytes.unwrap_or(LeafOptions::READINGS_BYTES), when_full);
        chosen
            .key
            .into_iter()
            .fold(options, |it, key| it.encryption_key(*key))
    });
    let device = chosen.map_or(ptr::null(), |it| it.device);
    // SAFETY: the caller's pointers are valid, as the header requires.
    unsafe { open(folder, options, ticket, device, leaf) }
}

unsafe fn open(
    folder: *const c_char,
    options: Result<LeafOptions, Failure>,
    ticket: *const c_char,
    device: *const c_char,
    leaf: *mut *mut Leaf,
) -> c_int {
    // SAFETY: the caller's pointers are valid, as the header requires.
    call(|| unsafe {
        set(leaf, ptr::null_mut())?;
        let mut options = options?;
        if let Some(device) = text_or_none("device", device)? {
            options = options.device(device);
        }
        let opened = options.open_or_join(text("folder", folder)?, text("ticket", ticket)?)?;
        set(leaf, Box::into_raw(opened.into())).map(|()| OK)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_watch_next(
    watch: Option<&mut Watch>,
    timeout_ms: c_uint,
    key: *mut *mut c_void,
) -> c_int {
    // SAFETY: the caller's pointers are valid, as the header requires.
    call(|| unsafe {
        set(key, ptr::null_mut())?;
        let watch = watch.ok_or_else(|| Failure::invalid("there is no watch"))?;
        let change = watch.next_timeout(Duration::from_millis(timeout_ms.into()));
        change.map_or(Ok(NOTHING), |it| {
            give_to(key, it.key.as_bytes()).map(|()| OK)
        })
    })
}

#[unsafe(no_mangle)]
extern "C" fn meshwork_leaf_watch_end(_: Option<Box<Watch>>) {}

#[unsafe(no_mangle)]
extern "C" fn meshwork_leaf_close(_: Option<Box<Leaf>>) {}
