//! Merge functions in C, for custom values.

use core::ffi::{c_int, c_void};

use meshwork_leaf::crdt::{MergeRefused, Merges};

use crate::answer::{Context, Failure, OK, bytes, call};

/// `meshwork_leaf_merge_function` of the header.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct MergeFunction {
    tag: u16,
    join: Option<Join>,
    context: Context,
}

/// `meshwork_leaf_joined` of the header: the result, once the function has set it.
type Joined = Option<Vec<u8>>;
type Join = unsafe extern "C" fn(Context, *const u8, usize, *const u8, usize, *mut Joined) -> c_int;

pub(super) unsafe fn merges_of(functions: &[MergeFunction]) -> Result<Merges, Failure> {
    let mut merges = Merges::default();
    for &MergeFunction { tag, join, context } in functions {
        let missing = || Failure::invalid(format_args!("the tag {tag} has no merge function"));
        let join = join.ok_or_else(missing)?;

        merges.register_fn(tag, move |mine, theirs| {
            let mut joined = None;
            // SAFETY: the caller's function accepts its context, as the header requires.
            let result = unsafe {
                join(
                    context,
                    mine.as_ptr(),
                    mine.len(),
                    theirs.as_ptr(),
                    theirs.len(),
                    &mut joined,
                )
            };
            joined.filter(|_| result == OK).ok_or(MergeRefused)
        });
    }
    Ok(merges)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_joined_set(
    joined: Option<&mut Joined>,
    payload: *const c_void,
    size: usize,
) -> c_int {
    call(|| {
        let joined = joined.ok_or_else(|| Failure::invalid("there is no place for the answer"))?;
        // SAFETY: the caller's pointer is valid, as the header requires.
        *joined = Some(unsafe { bytes(payload, size)? });
        Ok(OK)
    })
}
