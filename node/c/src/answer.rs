//! Data that crosses the language boundary: texts, bytes that the caller frees, and errors.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::fmt::Display;
use core::{ptr, slice};
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::cell::{Cell, RefCell};
use std::ffi::CString;

use meshwork_guest::catch_panic;
use serde_json::value::RawValue;

pub(crate) const OK: c_int = 0;
pub(crate) const NOTHING: c_int = 1;
pub(crate) const INVALID: c_int = 2;
pub(crate) const FAILED: c_int = 3;

const ERROR_OTHER: c_int = 1;
const ERROR_ARGUMENT: c_int = 2;
const ERROR_FORKED: c_int = 3;
const ERROR_PANIC: c_int = 4;

/// The reason why a call failed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    /// The result of the call.
    pub(crate) code: c_int,
    /// The result of `meshwork_error_kind`.
    pub(crate) kind: c_int,
    pub(crate) why: String,
}

thread_local! {
    static LATEST: RefCell<CString> = RefCell::default();
    static LATEST_KIND: Cell<c_int> = const { Cell::new(0) };
}

impl Failure {
    pub(crate) fn new(code: c_int, kind: c_int, why: impl Display) -> Self {
        let why = why.to_string();
        Self { code, kind, why }
    }

    /// A mistake of the caller.
    pub(crate) fn invalid(why: impl Display) -> Self {
        Self::new(INVALID, ERROR_ARGUMENT, why)
    }

    pub(crate) fn failed(why: impl Display) -> Self {
        Self::new(FAILED, ERROR_OTHER, why)
    }

    pub(crate) fn forked(why: impl Display) -> Self {
        Self::new(FAILED, ERROR_FORKED, why)
    }
}

/// Runs a function, and turns its panic into a failure.
pub(crate) fn without_panic<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    catch_panic(work).unwrap_or_else(|message| {
        let why = format!("a fault in Meshwork itself: {message}");
        Err(Failure::new(FAILED, ERROR_PANIC, why))
    })
}

/// Runs the work of a call, and stores the reason of a failure for this thread. A panic does not
/// unwind into C.
pub(crate) fn call(work: impl FnOnce() -> Result<c_int, Failure>) -> c_int {
    // The code that has logged may hold a lock that the call needs.
    let done = match meshwork_guest::log::is_receiving() {
        true => Err(Failure::invalid(
            "the function for the log cannot call the library: pass its message to another thread",
        )),
        false => without_panic(work),
    };
    let Failure { code, kind, why } = match done {
        Ok(code) => return code,
        Err(failure) => failure,
    };

    let why = CString::new(why.replace('\0', " ")).unwrap_or_default();
    LATEST_KIND.set(kind);
    // Handlers of `atexit` run after the text of their thread was destroyed.
    drop(LATEST.try_with(|latest| latest.replace(why)));
    code
}

/// See the header.
#[unsafe(no_mangle)]
pub extern "C" fn meshwork_error() -> *const c_char {
    let latest = LATEST.try_with(|latest| latest.borrow().as_ptr());
    latest.unwrap_or(c"the thread is ending, and keeps no text: see meshwork_error_kind()".as_ptr())
}

/// See the header.
#[unsafe(no_mangle)]
pub extern "C" fn meshwork_error_kind() -> c_int {
    LATEST_KIND.get()
}

/// Reads a text that must not be missing. `what` is its name in messages.
pub(crate) unsafe fn text<'a>(what: &str, text: *const c_char) -> Result<&'a str, Failure> {
    // SAFETY: the caller's texts end with a zero, as the header requires.
    let text = unsafe { text_or_none(what, text)? };
    text.ok_or_else(|| Failure::invalid(format_args!("{what} is missing")))
}

/// Reads the fields of an update.
pub(crate) unsafe fn fields<'a>(json: *const c_char) -> Result<&'a RawValue, Failure> {
    // SAFETY: the caller's texts end with a zero, as the header requires.
    let fields = Some(unsafe { json_value(json)? }).filter(|it| it.get().starts_with('{'));
    fields.ok_or_else(|| Failure::invalid("the fields must be a JSON object"))
}

pub(crate) unsafe fn json_value<'a>(json: *const c_char) -> Result<&'a RawValue, Failure> {
    // SAFETY: the caller's texts end with a zero, as the header requires.
    let json = unsafe { text("json", json)? }.trim_start_matches('\u{feff}');
    serde_json::from_str(json)
        .map_err(|error| Failure::invalid(format_args!("the text is not valid JSON: {error}")))
}

pub(crate) unsafe fn text_or_none<'a>(
    what: &str,
    text: *const c_char,
) -> Result<Option<&'a str>, Failure> {
    if text.is_null() {
        return Ok(None);
    }
    // SAFETY: the caller's texts end with a zero, as the header requires.
    let text = unsafe { CStr::from_ptr(text) }.to_str();
    text.map(Some)
        .map_err(|_| Failure::invalid(format_args!("{what} is not UTF-8")))
}

pub(crate) unsafe fn set<T>(to: *mut T, value: T) -> Result<(), Failure> {
    if to.is_null() {
        return Err(Failure::invalid("there is no place for the answer"));
    }
    // SAFETY: the caller's pointer is valid, as the header requires.
    unsafe { to.write(value) };
    Ok(())
}

/// Copies the caller's bytes.
pub(crate) unsafe fn bytes(from: *const c_void, size: usize) -> Result<Vec<u8>, Failure> {
    // SAFETY: the caller has passed this many bytes, as the header requires.
    unsafe { borrowed(from, size) }.map(Vec::from)
}

/// Borrows the caller's bytes, for contents that are too large to copy.
pub(crate) unsafe fn borrowed<'a>(from: *const c_void, size: usize) -> Result<&'a [u8], Failure> {
    match (from.is_null(), size) {
        (_, 0) => Ok(&[]),
        (true, _) => Err(Failure::invalid("there is no value")),
        // SAFETY: the caller has passed this many bytes, as the header requires.
        (false, _) => Ok(unsafe { slice::from_raw_parts(from.cast(), size) }),
    }
}

/// The caller's pointer for a function that runs on the threads of the library.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(crate) struct Context(*mut c_void);

// SAFETY: the library only passes the pointer back, and the header says that any thread does so.
unsafe impl Send for Context {}
// SAFETY: the same as for `Send`.
unsafe impl Sync for Context {}

/// The caller's function for each element or key.
pub(crate) type Each =
    unsafe extern "C" fn(context: *mut c_void, element: *const c_void, size: usize);

/// Wraps the caller's function. A zero follows the bytes, so that a key is a valid C string.
pub(crate) unsafe fn visitor(
    each: Option<Each>,
    context: *mut c_void,
) -> Result<impl Fn(&[u8]), Failure> {
    let each = each.ok_or_else(|| Failure::invalid("there is no function to call"))?;
    Ok(move |bytes: &[u8]| {
        let terminated = [bytes, b"\0"].concat();
        // SAFETY: the caller's function accepts its context, as the header requires.
        unsafe { each(context, terminated.as_ptr().cast(), bytes.len()) }
    })
}

/// The distance between the start of an allocation and the bytes in it. Their number is stored
/// there, and the distance satisfies the alignment of any type.
const BEFORE: usize = 16;

fn layout(size: usize) -> Layout {
    // One more byte is for the final zero.
    let layout = Layout::from_size_align(BEFORE + size + 1, BEFORE);
    layout.expect("what is in memory already fits there")
}

/// Copies bytes for the caller, which frees them with [`meshwork_free`]. A zero follows them, so
/// that a text is a valid C string.
pub(crate) fn give(bytes: &[u8]) -> *mut c_void {
    let layout = layout(bytes.len());
    // SAFETY: the allocation is not empty, and has room for the number, the bytes and the zero.
    unsafe {
        let start = alloc(layout);
        if start.is_null() {
            handle_alloc_error(layout);
        }
        start.cast::<usize>().write(bytes.len());
        let given = start.add(BEFORE);
        ptr::copy_nonoverlapping(bytes.as_ptr(), given, bytes.len());
        given.add(bytes.len()).write(0);
        given.cast()
    }
}

/// Hands a text or bytes to the caller.
pub(crate) unsafe fn give_to(to: *mut *mut c_void, bytes: impl AsRef<[u8]>) -> Result<(), Failure> {
    // SAFETY: the caller's pointer is valid, as the header requires.
    unsafe {
        // A missing pointer must fail before the allocation.
        set(to, ptr::null_mut())?;
        set(to, give(bytes.as_ref()))
    }
}

/// Hands an optional value to the caller. `size` may be null.
pub(crate) unsafe fn give_value(
    found: Option<Vec<u8>>,
    value: *mut *mut c_void,
    size: *mut usize,
) -> Result<c_int, Failure> {
    let Some(found) = found else {
        return Ok(NOTHING);
    };
    // SAFETY: the caller's pointers are valid, as the header requires.
    unsafe {
        set(value, ptr::null_mut())?;
        if !size.is_null() {
            set(size, found.len())?;
        }
        set(value, give(&found)).map(|()| OK)
    }
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_free(given: *mut c_void) {
    if !given.is_null() {
        // SAFETY: the pointer comes from `give`, as the header requires.
        unsafe {
            let start = given.cast::<u8>().sub(BEFORE);
            let size = start.cast::<usize>().read();
            dealloc(start, layout(size));
        }
    }
}
