//! Data that crosses the language boundary: texts, bytes that the caller frees, and errors.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::fmt::Display;
use core::{ptr, slice};
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::cell::RefCell;
use std::ffi::CString;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::value::RawValue;

pub(crate) const OK: c_int = 0;
pub(crate) const NOTHING: c_int = 1;
const INVALID: c_int = 2;
const FAILED: c_int = 3;

/// The reason why a call failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: c_int,
    pub(crate) why: String,
}

thread_local! {
    static LATEST: RefCell<CString> = RefCell::default();
}

impl Failure {
    /// A mistake of the caller.
    pub(crate) fn invalid(why: impl Display) -> Self {
        let why = why.to_string();
        Self { code: INVALID, why }
    }

    pub(crate) fn failed(why: impl Display) -> Self {
        let why = why.to_string();
        Self { code: FAILED, why }
    }
}

/// Runs the work of a call, and stores the reason of a failure for this thread. A panic does not
/// unwind into C.
pub(crate) fn call(work: impl FnOnce() -> Result<c_int, Failure>) -> c_int {
    let done = catch_unwind(AssertUnwindSafe(work));
    let done = done.unwrap_or_else(|_| Err(Failure::failed("a fault in Meshwork itself")));
    let Failure { code, why } = match done {
        Ok(code) => return code,
        Err(failure) => failure,
    };
    let why = CString::new(why.replace('\0', " ")).unwrap_or_default();
    LATEST.with_borrow_mut(|latest| *latest = why);
    code
}

/// See the header.
#[unsafe(no_mangle)]
pub extern "C" fn meshwork_error() -> *const c_char {
    LATEST.with_borrow(|latest| latest.as_ptr())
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
    match (from.is_null(), size) {
        (_, 0) => Ok(Vec::new()),
        (true, _) => Err(Failure::invalid("there is no value")),
        // SAFETY: the caller has passed this many bytes, as the header requires.
        (false, _) => Ok(unsafe { slice::from_raw_parts(from.cast(), size) }.to_vec()),
    }
}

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
