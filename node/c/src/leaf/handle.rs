//! `meshwork_leaf`: an open leaf, a view of some of its keys, or the scope of a transaction.

use core::ffi::{c_char, c_int, c_uint, c_void};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meshwork_guest::ParentOnly;
use meshwork_leaf::{Keys, Leaf, LeafError};

use super::lent::Lent;
use crate::answer::{Failure, OK, call, set, text};

pub(super) struct Handle {
    pub(super) running: Arc<Running>,
    pub(super) keys: Keys,
    role: Role,
}

/// The state that the handles, watches and jobs of one leaf share.
pub(super) struct Running {
    pub(super) leaf: Leaf,
    is_closed: AtomicBool,
    lock: ParentOnly,
}

enum Role {
    Owner,
    Scope(Leaf),
    /// `maps` has the names of the maps below the key, or is `None` for a prefix.
    View {
        maps: Option<Vec<String>>,
    },
}

type Writes = unsafe extern "C" fn(*const Lent<Handle>, *mut c_void) -> c_int;

/// Defines functions that take the handle of an open leaf and return a result.
macro_rules! methods {
    ($(fn $name:ident($handle:ident $(, $argument:ident: $of:ty)*) $body:block)+) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name(
            $handle: *const $crate::leaf::lent::Lent<$crate::leaf::handle::Handle>
            $(, $argument: $of)*
        ) -> core::ffi::c_int {
            // SAFETY: the caller's pointers are valid, as the header requires.
            $crate::answer::call(|| unsafe {
                let $handle = $crate::leaf::lent::Lent::borrow("leaf", $handle)?;
                $handle.running.while_open(|| {
                    $body
                    Ok($crate::answer::OK)
                })
            })
        }
    )+};
}

pub(super) use methods;

impl Handle {
    pub(super) fn new(leaf: Leaf, lock: ParentOnly) -> Self {
        let keys = Keys::clone(&leaf);
        let running = Running {
            leaf,
            is_closed: AtomicBool::new(false),
            lock,
        };
        Self {
            running: Arc::new(running),
            keys,
            role: Role::Owner,
        }
    }

    /// Returns the leaf, for calls that have no key.
    pub(super) fn leaf(&self) -> &Leaf {
        &self.running.leaf
    }

    /// Returns the leaf, for calls that would ignore the prefix of a view.
    pub(super) fn whole(&self) -> Result<&Leaf, Failure> {
        match &self.role {
            Role::Owner => Ok(self.leaf()),
            Role::Scope(scope) => Ok(scope),
            Role::View { .. } => Err(Failure::invalid(
                "this call takes whole keys: pass the leaf, and not a view of it",
            )),
        }
    }

    /// Returns the names of the fields that lead from a key to the value with this name.
    pub(super) fn fields_to(&self, name: &str) -> Vec<String> {
        match &self.role {
            Role::View { maps: Some(maps) } => [maps.as_slice(), &[name.into()]].concat(),
            _ => Vec::new(),
        }
    }

    fn derive(&self, keys: Keys, role: Role) -> Self {
        let running = Arc::clone(&self.running);
        Self {
            running,
            keys,
            role,
        }
    }
}

impl Running {
    /// Runs a call, unless the leaf is closed. Closing is also the cause of a failure meanwhile.
    pub(super) fn while_open<T>(
        &self,
        work: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.check_open()?;
        work().or_else(|failure| self.check_open().and(Err(failure)))
    }

    pub(super) fn check_open(&self) -> Result<(), Failure> {
        match self.is_closed.load(Ordering::SeqCst) {
            true => Err(LeafError::Closed.into()),
            false => Ok(()),
        }
    }

    fn close(&self, close: impl FnOnce(&Leaf) -> Result<(), LeafError>) -> Result<c_int, Failure> {
        self.is_closed.store(true, Ordering::SeqCst);
        let delivered = close(&self.leaf);
        self.lock.release();

        delivered?;
        Ok(OK)
    }
}

methods! {
    fn meshwork_leaf_own(handle, view: *mut *const Lent<Handle>) {
        Lent::hand_out(view, || Ok(handle.derive(handle.whole()?.own(), Role::View { maps: None })))?;
    }

    fn meshwork_leaf_map(handle, key: *const c_char, view: *mut *const Lent<Handle>) {
        Lent::hand_out(view, || {
            let name = text("key", key)?;
            let maps = Some(handle.fields_to(name));
            Ok(handle.derive(handle.keys.map(name), Role::View { maps }))
        })?;
    }

    fn meshwork_leaf_transaction(handle, write: Option<Writes>, context: *mut c_void) {
        let write = write.ok_or_else(|| Failure::invalid("there is no function"))?;

        let mut result = OK;
        let committed = handle.whole()?.transaction(|scope| {
            let scope = Lent::new(handle.derive(Keys::clone(scope), Role::Scope(scope.clone())));
            result = write(Arc::as_ptr(&scope), context);
            if result != OK {
                return Err(LeafError::TransactionEnded.into());
            }

            // The function may have forked, and a child must not commit to the files of its parent.
            Lent::borrow("leaf", Arc::as_ptr(&scope)).map(drop)
        });
        if result != OK {
            return Ok(result);
        }
        committed?;
    }

    fn meshwork_leaf_transaction_of(handle, number: u64, transaction: *mut u64) {
        set(transaction, handle.leaf().transaction_of(number).unwrap_or(0))?;
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_shutdown(handle: *const Lent<Handle>) -> c_int {
    // SAFETY: the caller's pointer is valid, as the header requires.
    call(|| match unsafe { Lent::borrow("leaf", handle) } {
        Ok(handle) => handle.running.close(Leaf::close),
        Err(_) => Ok(OK),
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_shutdown_within(
    handle: *const Lent<Handle>,
    timeout_ms: c_uint,
) -> c_int {
    let timeout = Duration::from_millis(timeout_ms.into());
    // SAFETY: the caller's pointer is valid, as the header requires.
    call(|| match unsafe { Lent::borrow("leaf", handle) } {
        Ok(handle) => handle.running.close(|leaf| leaf.close_within(timeout)),
        Err(_) => Ok(OK),
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_close(handle: *const Lent<Handle>) -> c_int {
    // SAFETY: the caller gives the handle back, as the header requires.
    call(|| match unsafe { Lent::take_back(handle) } {
        Some(owner) if matches!(owner.role, Role::Owner) => owner.running.close(Leaf::close),
        _ => Ok(OK),
    })
}
