//! Values that C holds by a pointer, and that belong to the process that created them.

use core::ops::Deref;
use core::ptr;
use std::sync::Arc;

use meshwork_guest::Process;

use crate::answer::{Failure, set};

/// The target of a pointer in C. Each call holds a count of its `Arc`, so that the value outlives a
/// thread that waits while another one frees the pointer.
pub(super) struct Lent<T> {
    process: Process,
    value: T,
}

impl<T> Lent<T> {
    pub(super) fn new(value: T) -> Arc<Self> {
        let process = Process::current();
        Arc::new(Self { process, value })
    }

    /// Creates a value, and hands its pointer to the caller. After a failure, the pointer is null.
    pub(super) unsafe fn hand_out(
        to: *mut *const Self,
        create: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<(), Failure> {
        // SAFETY: the caller's pointer is valid, as the header requires.
        unsafe {
            set(to, ptr::null())?;
            set(to, Arc::into_raw(Self::new(create()?)))
        }
    }

    /// Returns the value for one call. `what` is its name in messages.
    pub(super) unsafe fn borrow(what: &str, pointer: *const Self) -> Result<Arc<Self>, Failure> {
        // SAFETY: the pointer comes from an `Arc` that the caller has not freed yet.
        let lent = unsafe { pointer.as_ref() };
        let lent = lent.ok_or_else(|| Failure::invalid(format_args!("there is no {what}")))?;

        if !lent.process.is_current() {
            let opener = lent.process.id();
            return Err(Failure::forked(format_args!(
                "this leaf runs in process {opener}, and this process was forked from it: pass the data to that process, or open a leaf here, in a folder of its own"
            )));
        }

        // SAFETY: the same as above.
        unsafe {
            Arc::increment_strong_count(pointer);
            Ok(Arc::from_raw(pointer))
        }
    }

    /// Takes the pointer back. A forked child leaks the value, because dropping it would write to
    /// the files of the parent, and release their lock.
    pub(super) unsafe fn take_back(pointer: *const Self) -> Option<Arc<Self>> {
        // SAFETY: the caller gives up a pointer that comes from an `Arc`.
        unsafe {
            let is_ours = pointer.as_ref()?.process.is_current();
            is_ours.then(|| Arc::from_raw(pointer))
        }
    }
}

impl<T> Deref for Lent<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
