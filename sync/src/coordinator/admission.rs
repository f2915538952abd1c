//! Applies schemas and quotas to the writes of clients.
//!
//! Every write passes [`check_schema_and_quota`] with its final delta, just before the merge. The
//! changes of a transaction pass [`judge_together`] instead. Deltas from peers skip both.

use meshwork_crdt::Object;

use crate::bundle::is_bundle;
use crate::io::Io;
use crate::key::Key;
use crate::quota::error::OverQuota;
use crate::quota::verdict::Author;
use crate::quota::weight::{Weight, content_bytes, register_bytes, signed};
use crate::request::WriteError;

/// Decides whether a delta may be merged into an object.
pub(super) fn check_schema_and_quota(
    author: &Author,
    key: &Key,
    [object, delta]: [&Object; 2],
    io: &mut Io,
) -> Result<(), WriteError> {
    if let Author::Checked(_, check) = author {
        let before = if io.is_expired(object) {
            &Object::new()
        } else {
            object
        };
        check
            .judge(key, [before, delta])
            .map_err(WriteError::Schema)?;
    }
    if !has_quota(author, key, io) {
        return Ok(());
    }
    let (free, ledger) = (io.store().bytes_free(), &mut io.ledger);
    // Most writes fit even if they replace nothing, which saves the trial merge.
    let mut most = weight_of(key, delta);
    most.keys *= i64::from(!object.has_value() || is_bundle(key));
    if ledger.check(author, key, most, free) == Ok(true) {
        return Ok(());
    }
    // A trial merge would cost as much as the whole collection.
    let is_edit = object.has_value()
        && register_bytes(object).is_none()
        && (delta.has_value() || !object.is_ended_by(delta));
    if is_edit && (!delta.has_value() || ledger.admit(author, key, most, free).is_ok()) {
        return Ok(());
    }
    Ok(ledger.admit(author, key, growth(key, [object, delta]), free)?)
}

/// The effect of one change of a transaction.
#[derive(Clone, Debug)]
pub struct WeighedChange(Key, Weight);

/// Prepares a change for [`judge_together`], unless no setting concerns it.
pub(crate) fn weigh(
    author: &Author,
    key: &Key,
    merge: [&Object; 2],
    io: &Io,
) -> Option<WeighedChange> {
    has_quota(author, key, io).then(|| WeighedChange(key.clone(), growth(key, merge)))
}

/// Decides whether all changes may be merged. The error has the refused key.
pub(crate) fn judge_together(
    author: &Author,
    changes: Vec<WeighedChange>,
    io: &mut Io,
) -> Result<(), (Key, WriteError)> {
    let growths = changes.into_iter().map(|it| (it.0, it.1)).collect();
    let free = io.store().bytes_free();
    io.ledger
        .admit_all(author, growths, free)
        .map_err(|(key, error)| (key, error.into()))
}

/// Whether [`judge_together`] would admit the changes.
pub(crate) fn fit_together(author: &Author, changes: &[WeighedChange], io: &mut Io) -> bool {
    let growths = changes.iter().map(|it| (it.0.clone(), it.1)).collect();
    let free = io.store().bytes_free();
    io.ledger.fits(author, growths, free)
}

fn has_quota(author: &Author, key: &Key, io: &Io) -> bool {
    match author {
        Author::Admitted => false,
        Author::Program => io.ledger.covers(key),
        Author::User(_) => true,
        Author::Checked(author, _) => has_quota(author, key, io),
    }
}

/// Returns the effect of a delta on the accounts of its key.
fn growth(key: &Key, [object, delta]: [&Object; 2]) -> Weight {
    let mut merged = object.clone();
    merged.join(delta);
    let mut growth = weight_of(key, &merged) - weight_of(key, object);
    if !delta.has_value() {
        // A removal may lengthen the version, and is admitted all the same.
        growth.bytes = growth.bytes.min(0);
    }
    // The history keeps the contents that the delta replaces.
    let is_new = merged.version() != object.version();
    let brought = if is_new { content_bytes(delta) } else { 0 };
    let replaced = content_bytes(object)
        .saturating_add(brought)
        .saturating_sub(content_bytes(&merged));
    growth
        + Weight {
            remains: signed(replaced),
            ..Weight::default()
        }
}

fn weight_of(key: &Key, object: &Object) -> Weight {
    Weight::of(key, object, || object.encode().len())
}

impl From<OverQuota> for WriteError {
    fn from(error: OverQuota) -> Self {
        Self::OverQuota(Box::new(error))
    }
}
