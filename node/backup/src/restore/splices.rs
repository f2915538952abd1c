//! The edits between two texts.

use std::time::{Duration, Instant};

use serde::Serialize;
use similar::{Algorithm, DiffOp, capture_diff_slices_deadline};

/// One edit of a text. Positions count code points.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[allow(missing_docs, reason = "internal")]
pub struct Splice {
    pub at: usize,
    pub delete: usize,
    pub insert: String,
}

/// Returns the edits that turn one text into another. The last one in the text comes first, so that
/// no edit shifts the position of the next.
pub fn splices(old: &str, new: &str) -> Vec<Splice> {
    // Most edits change a line of a long text. The characters around it are not compared one by one.
    let (before, old, new) = differing(old, new);
    let first = before.chars().count();
    let (old, new): (Vec<char>, Vec<char>) = (old.chars().collect(), new.chars().collect());
    let deadline = Instant::now() + DIFF_TIME_MAX;
    let ops = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(deadline));
    let (mut old_at, mut new_at) = (0, 0);
    let mut splices = Vec::new();
    for op in ops {
        // Only the lengths are reliable. The crate simplifies the differences afterwards, and may
        // then report wrong positions for insertions.
        let (delete, insert) = (op.old_range().len(), op.new_range().len());
        if !matches!(op, DiffOp::Equal { .. }) {
            let insert = new.get(new_at..new_at + insert).unwrap_or_default();
            splices.push(Splice {
                at: first + old_at,
                delete,
                insert: insert.iter().collect(),
            });
        }
        (old_at, new_at) = (old_at + delete, new_at + insert);
    }
    splices.reverse();
    if splices.len() > SPLICES_MAX {
        return vec![whole(first, &old, &new)];
    }
    splices
}

/// Returns the common beginning of two texts, and the parts of both that follow it, without their
/// common end.
fn differing<'a>(old: &'a str, new: &'a str) -> (&'a str, &'a str, &'a str) {
    let same =
        |pairs: &mut dyn Iterator<Item = (u8, u8)>| pairs.take_while(|(a, b)| a == b).count();
    let before = old.floor_char_boundary(same(&mut old.bytes().zip(new.bytes())));
    let (common, old) = old.split_at(before);
    let (_, new) = new.split_at(before);
    let after = same(&mut old.bytes().rev().zip(new.bytes().rev()));
    let end = old.ceil_char_boundary(old.len() - after);
    let after = old.len() - end;
    let (old, _) = old.split_at(end);
    let (new, _) = new.split_at(new.len() - after);
    (common, old, new)
}

/// Returns a single edit that reaches from the first difference to the last.
fn whole(first: usize, old: &[char], new: &[char]) -> Splice {
    let same =
        |pairs: &mut dyn Iterator<Item = (&char, &char)>| pairs.take_while(|(a, b)| a == b).count();
    let before = same(&mut old.iter().zip(new));
    let most = old.len().min(new.len()) - before;
    let after = same(&mut old.iter().rev().zip(new.iter().rev())).min(most);
    let insert = new.get(before..new.len() - after).unwrap_or_default();
    Splice {
        at: first + before,
        delete: old.len() - after - before,
        insert: insert.iter().collect(),
    }
}

/// The maximum number of edits in a request. If there are more, a single large edit is shorter.
pub const SPLICES_MAX: usize = 5_000;
/// After this time, the differences become coarser instead of finer.
const DIFF_TIME_MAX: Duration = Duration::from_secs(2);
