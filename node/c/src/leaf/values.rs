//! Reads and writes of values, and the readings of logs.

use core::ffi::{c_char, c_int, c_void};
use std::cell::Cell;

use meshwork_leaf::{Kind, Value};

use super::handle::methods;
use super::json::{operations_of, values_of};
use crate::answer::{
    Each, Failure, NOTHING, bytes, fields, give_to, give_value, json_value, set, text, visitor,
};

thread_local! {
    /// The number of the last write of this thread.
    static NUMBER: Cell<u64> = const { Cell::new(0) };
}

#[unsafe(no_mangle)]
extern "C" fn meshwork_leaf_change_number() -> u64 {
    NUMBER.get()
}

methods! {
    fn meshwork_leaf_put(handle, key: *const c_char, value: *const c_void, size: usize) {
        NUMBER.set(handle.keys.register(text("key", key)?).put(bytes(value, size)?)?);
    }

    fn meshwork_leaf_update(handle, key: *const c_char, json: *const c_char) {
        NUMBER.set(handle.keys.update(text("key", key)?, fields(json)?)?);
    }

    fn meshwork_leaf_merge(handle, key: *const c_char, json: *const c_char) {
        NUMBER.set(handle.keys.merge(text("key", key)?, fields(json)?)?);
    }

    fn meshwork_leaf_get(handle, key: *const c_char, value: *mut *mut c_void, size: *mut usize) {
        let found = handle.keys.register(text("key", key)?).latest()?;
        if give_value(found, value, size)? == NOTHING {
            return Ok(NOTHING);
        }
    }

    fn meshwork_leaf_siblings(handle, key: *const c_char, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        let siblings = handle.keys.register(text("key", key)?).siblings()?;
        siblings.iter().for_each(|it| visit(it));
    }

    fn meshwork_leaf_delete(handle, key: *const c_char) {
        NUMBER.set(handle.keys.delete(text("key", key)?)?);
    }

    fn meshwork_leaf_counter_add(handle, key: *const c_char, amount: i64) {
        NUMBER.set(handle.keys.counter(text("key", key)?).add(amount)?);
    }

    fn meshwork_leaf_counter_get(handle, key: *const c_char, sum: *mut i64) {
        let found = handle.keys.counter(text("key", key)?).get()?;
        set(sum, found.try_into().map_err(Failure::failed)?)?;
    }

    fn meshwork_leaf_set_add(handle, key: *const c_char, element: *const c_void, size: usize) {
        NUMBER.set(handle.keys.set(text("key", key)?).insert(bytes(element, size)?)?);
    }

    fn meshwork_leaf_set_remove(handle, key: *const c_char, element: *const c_void, size: usize) {
        NUMBER.set(handle.keys.set(text("key", key)?).remove(bytes(element, size)?)?);
    }

    fn meshwork_leaf_set_each(handle, key: *const c_char, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        if let Value::Set(found) = handle.keys.value(text("key", key)?, Kind::Set)? {
            found.iter().for_each(|it| visit(it));
        }
    }

    fn meshwork_leaf_list_push(handle, key: *const c_char, element: *const c_void, size: usize) {
        NUMBER.set(handle.keys.list(text("key", key)?).push(bytes(element, size)?)?);
    }

    fn meshwork_leaf_list_each(handle, key: *const c_char, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        if let Value::Sequence(found) = handle.keys.value(text("key", key)?, Kind::Sequence)? {
            found.elements().iter().for_each(|(_, it)| visit(it));
        }
    }

    fn meshwork_leaf_list_length(handle, key: *const c_char, length: *mut usize) {
        set(length, handle.keys.list(text("key", key)?).len()?)?;
    }

    fn meshwork_leaf_flag_set(handle, key: *const c_char, is_on: c_int) {
        NUMBER.set(handle.keys.flag(text("key", key)?).set(is_on != 0)?);
    }

    fn meshwork_leaf_flag_get(handle, key: *const c_char, is_on: *mut c_int) {
        set(is_on, handle.keys.flag(text("key", key)?).get()?.into())?;
    }

    fn meshwork_leaf_keys(handle, prefix: *const c_char, each: Option<Each>, context: *mut c_void) {
        let visit = visitor(each, context)?;
        let keys = handle.keys.keys(text("prefix", prefix)?)?;
        keys.iter().for_each(|it| visit(it.as_bytes()));
    }

    fn meshwork_leaf_custom_merge(handle, key: *const c_char, tag: u16, payload: *const c_void, size: usize) {
        NUMBER.set(handle.keys.custom(text("key", key)?, tag).merge(bytes(payload, size)?)?);
    }

    fn meshwork_leaf_custom_get(handle, key: *const c_char, tag: u16, value: *mut *mut c_void, size: *mut usize) {
        let found = handle.keys.custom(text("key", key)?, tag).get()?;
        if give_value(found, value, size)? == NOTHING {
            return Ok(NOTHING);
        }
    }

    fn meshwork_leaf_apply(handle, key: *const c_char, json: *const c_char) {
        let operations = operations_of(json_value(json)?)?;
        NUMBER.set(handle.keys.apply(text("key", key)?, operations)?);
    }

    fn meshwork_leaf_values(handle, key: *const c_char, json: *mut *mut c_void) {
        let name = text("key", key)?;
        let object = handle.keys.object(name)?;
        give_to(json, values_of(&object, handle.leaf().replica(), &handle.fields_to(name))?)?;
    }

    fn meshwork_leaf_append(handle, log: *const c_char, json: *const c_char) {
        handle.keys.log(text("log", log)?).append(json_value(json)?)?;
    }

    fn meshwork_leaf_log_waiting(handle, log: *const c_char, readings: *mut u64) {
        set(readings, handle.keys.log(text("log", log)?).waiting()?)?;
    }

    fn meshwork_leaf_discard(handle, log: *const c_char) {
        handle.keys.log(text("log", log)?).discard()?;
    }

    fn meshwork_leaf_move_log(handle, from: *const c_char, to: *const c_char) {
        let from = handle.keys.log(text("from", from)?);
        from.move_to(&handle.keys.log(text("to", to)?))?;
    }
}
