//! The core of a leaf for the JavaScript client, which provides the socket, the clock and the log.
//!
//! An instance has one replica or one text, and no imports. A call and its answer each consist of
//! JSON and of bytes. `node/server/js/src/core.js` is the other side, and `.ci/wasm` builds the modules.

mod json;
mod operations;
mod retries;
mod tab;
mod text;
mod values;

use std::cell::RefCell;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static TEXT: RefCell<Option<meshwork_crdt::PlainEditor>> = const { RefCell::new(None) };
    static TAB: RefCell<Option<tab::Tab>> = const { RefCell::new(None) };
}

/// Returns the place for the next call.
#[expect(unsafe_code, reason = "an export")]
#[unsafe(no_mangle)]
pub extern "C" fn meshwork_reserve(length: usize) -> *mut u8 {
    BUFFER.set(vec![0; length]);
    BUFFER.with_borrow_mut(|it| it.as_mut_ptr())
}

/// Makes the call. Returns the place of the answer, which begins with the lengths of its parts.
#[expect(unsafe_code, reason = "an export")]
#[unsafe(no_mangle)]
pub extern "C" fn meshwork_call(json_length: usize) -> *const u8 {
    let (call, mut bytes) = (BUFFER.take(), Vec::new());
    let (json, payload) = call.split_at(json_length);
    let answer = match cfg!(feature = "text") {
        true => TEXT.with_borrow_mut(|editor| text::call(editor, json, payload, &mut bytes)),
        false => TAB.with_borrow_mut(|tab| tab::call(tab, json, payload, &mut bytes)),
    };
    let json = answer.unwrap_or_else(|failure| failure.json());
    let lengths = [json.len(), bytes.len()].map(usize::to_le_bytes);
    drop(call);
    BUFFER.set([lengths.as_flattened(), json.as_bytes(), &bytes].concat());
    BUFFER.with_borrow(|it| it.as_ptr())
}
