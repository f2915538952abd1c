//! `meshwork_leaf_changes`: the changes under a prefix.

use core::ffi::{c_char, c_int, c_uint, c_void};
use core::ptr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use meshwork_leaf::{Change, Watch};

use super::handle::{Running, methods};
use super::json::values_of;
use super::lent::Lent;
use crate::answer::{NOTHING, OK, call, give_to, give_value, set, text};

struct Changes {
    watch: Mutex<Watch>,
    running: Arc<Running>,
}

impl Changes {
    fn next(&self, timeout_ms: c_uint) -> Option<Change> {
        let mut watch = self.watch.lock().unwrap_or_else(PoisonError::into_inner);
        watch.next_timeout(Duration::from_millis(timeout_ms.into()))
    }
}

methods! {
    fn meshwork_leaf_watch(handle, prefix: *const c_char, watch: *mut *const Lent<Changes>) {
        Lent::hand_out(watch, || {
            let watch = Mutex::new(handle.keys.watch(text("prefix", prefix)?));
            let running = Arc::clone(&handle.running);
            Ok(Changes { watch, running })
        })?;
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_watch_next(
    watch: *const Lent<Changes>,
    timeout_ms: c_uint,
    key: *mut *mut c_void,
) -> c_int {
    // SAFETY: the caller's pointers are valid, as the header requires.
    call(|| unsafe {
        set(key, ptr::null_mut())?;
        match Lent::borrow("watch", watch)?.next(timeout_ms) {
            Some(change) => give_to(key, change.key).map(|()| OK),
            None => Ok(NOTHING),
        }
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_watch_change(
    watch: *const Lent<Changes>,
    timeout_ms: c_uint,
    key: *mut *mut c_void,
    value: *mut *mut c_void,
    size: Option<&mut usize>,
    json: *mut *mut c_void,
) -> c_int {
    // SAFETY: the caller's pointers are valid, as the header requires.
    call(|| unsafe {
        set(key, ptr::null_mut())?;
        for optional in [value, json].into_iter().filter(|it| !it.is_null()) {
            set(optional, ptr::null_mut())?;
        }

        let changes = Lent::borrow("watch", watch)?;
        let next = changes.next(timeout_ms);
        changes.running.check_open()?;
        let Some(change) = next else {
            return Ok(NOTHING);
        };

        if !json.is_null() {
            give_to(
                json,
                values_of(&change.object, changes.running.leaf.replica(), &[])?,
            )?;
        }
        let register = change.object.shown_register().map(Vec::from);
        if let Some(size) = size {
            *size = register.as_ref().map_or(0, Vec::len);
        }
        if !value.is_null() {
            give_value(register, value, ptr::null_mut())?;
        }
        give_to(key, change.key).map(|()| OK)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_watch_end(watch: *const Lent<Changes>) {
    call(|| {
        // SAFETY: the caller gives the watch back, as the header requires.
        drop(unsafe { Lent::take_back(watch) });
        Ok(OK)
    });
}
