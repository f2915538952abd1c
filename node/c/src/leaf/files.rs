//! Downloads and uploads of files.

use core::ffi::{c_char, c_int, c_void};

use meshwork_leaf::{LeafError, Upload};
use meshwork_leaf_core::{ID_PLACEHOLDER, fill};
use serde_json::{Value, json};

use super::handle::methods;
use super::json::code_of;
use crate::answer::{NOTHING, borrowed, give_to, set, text};

methods! {
    fn meshwork_leaf_download(handle, key: *const c_char, path: *const c_char, is_new: *mut c_int) {
        set(is_new, 0)?;
        match handle.whole()?.download(text("key", key)?, text("path", path)?) {
            Err(LeafError::NoFile(_)) => return Ok(NOTHING),
            downloaded => set(is_new, downloaded?.is_new.into())?,
        }
    }

    fn meshwork_leaf_upload(handle, key: *const c_char, path: *const c_char) {
        handle.whole()?.upload(text("key", key)?, text("path", path)?)?;
    }

    fn meshwork_leaf_upload_bytes(handle, key: *const c_char, content: *const c_void, size: usize) {
        handle.whole()?.upload_bytes(text("key", key)?, borrowed(content, size)?)?;
    }

    fn meshwork_leaf_uploads(handle, json: *mut *mut c_void) {
        let uploads = handle.whole()?.uploads();
        give_to(json, Value::from_iter(uploads.iter().map(upload_to_json)).to_string())?;
    }

    fn meshwork_leaf_upload_progress(handle, key: *const c_char, sent_bytes: *mut u64, bytes: *mut u64) {
        let leaf = handle.whole()?;
        // The list has no placeholders, but the caller passes the key of its call.
        let key = fill(text("key", key)?, &leaf.labels()).replace(ID_PLACEHOLDER, &leaf.id().to_string());

        let Some(upload) = leaf.uploads().into_iter().rfind(|it| it.key == key) else {
            return Ok(NOTHING);
        };
        set(sent_bytes, upload.sent)?;
        set(bytes, upload.bytes)?;
    }

    fn meshwork_leaf_cancel_upload(handle, key: *const c_char) {
        if !handle.whole()?.cancel_upload(text("key", key)?)? {
            return Ok(NOTHING);
        }
    }
}

fn upload_to_json(upload: &Upload) -> Value {
    json!({
        "key": upload.key,
        "bytes": upload.bytes,
        "sent_bytes": upload.sent,
        "is_held": upload.is_held,
        "refusal": upload.refusal.map(|it| it.to_string()),
        "refusal_code": upload.refusal.map(code_of),
    })
}
