//! Objects, which are stored under the keys of the mesh.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::wire::{StoreReader, StoreWriter, Writer};
use crate::{
    ApplyOp, Causal, CausalContext, Custom, DecodeObject, DotMap, DotStore, Edit, Hlc, Kind,
    Limits, Merges, MvRegister, Op, Receipts, ReplicaId, Stamp, Value,
};

/// The content of a key: its values by kind, and their context.
///
/// A full state and a delta have the same type.
///
/// If two replicas create a key concurrently with different kinds, both values stay. The
/// application sees both, and may delete the key.
///
/// # Examples
/// ```
/// use meshwork_crdt::{Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp};
/// let dot = Dot::new(ReplicaId::from_bytes(*b"replicaA"), 1);
/// let stamp = Stamp { dot, claim_after: None, hlc: Hlc::default() };
/// let mut mine = Object::new();
/// let delta = mine.apply(&stamp, &Op::Add(5), &Merges::default())?;
/// mine.join(&delta);
/// assert_eq!(mine.as_counter().map(|counter| counter.value()), Some(5));
/// assert!(mine.delta_since(delta.version()).is_none());
/// # Ok::<(), meshwork_crdt::ApplyOp>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Object(pub(crate) Causal<DotMap<Kind, Value>>);

/// Number of replicas up to which a deadline covers everything that its writer has seen.
const FEW_REPLICAS: usize = 16;

impl Object {
    /// Creates an object that was never written.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates the tombstone of a deleted object, which has seen these dots and has no values.
    #[must_use]
    pub fn deleted(seen: CausalContext) -> Self {
        Self(Causal::new(
            DotMap::default(),
            seen,
            CausalContext::default(),
        ))
    }

    /// Records that dots have been seen.
    ///
    /// Values with these dots count as deleted, unless the object has them.
    pub fn has_seen(&mut self, seen: &CausalContext) {
        let mut gone = seen.clone();
        gone.subtract(self.version());
        if !gone.is_empty() {
            self.join(&Self::deleted(gone));
        }
    }

    /// Returns the data that keeps old copies of a deleted object from bringing it back.
    ///
    /// These are the dots that the object has seen or removed, and the replicas with removed sums.
    /// A replica that has seen the removal of its sum starts a new one.
    #[must_use]
    pub fn remains(&self) -> (CausalContext, BTreeSet<ReplicaId>) {
        let mut dots = self.version().clone();
        dots.join(self.removed());
        let sums = Receipts::replicas(&dots);
        Receipts::take(&mut dots);
        (dots, sums)
    }

    /// Returns whether the object was never written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.version().is_empty() && self.0.removed().is_empty()
    }

    /// Returns whether the object was written, and all of it has been deleted.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.0.store().is_empty() && !self.is_empty()
    }

    /// Returns whether the object has a value.
    ///
    /// A deadline alone does not count as one.
    #[must_use]
    pub fn has_value(&self) -> bool {
        self.values().next().is_some()
    }

    /// Returns the time at which the object expires, in milliseconds since 1970.
    ///
    /// This is its latest deadline. The result is `None` if the object stays. This is the case if
    /// it contains any live write that no deadline covers, because its writer neither set a
    /// deadline nor had seen one.
    #[must_use]
    pub fn expires_ms(&self) -> Option<u64> {
        let deadlines = self.as_expiry()?;
        let stays = !deadlines.covers_all(self.version())
            && self.values().any(|value| !deadlines.covers(value));
        deadlines.latest_ms().filter(|_| !stays)
    }

    /// Returns the seen dots that a new deadline has to cover.
    ///
    /// If many replicas have written the object, these are only the replicas with a live write. The
    /// deadline of a register then does not list all replicas that ever wrote it.
    pub(crate) fn seen_to_cover(&self) -> CausalContext {
        if self.version().replicas().len() <= FEW_REPLICAS {
            return self.version().clone();
        }
        let mut writers = BTreeSet::new();
        self.0.store().visit(&mut |dot| {
            writers.insert(dot.replica);
        });
        let mut covers = CausalContext::new();
        for replica in writers {
            let runs = self.version().runs_of(replica);
            runs.for_each(|run| covers.insert_run(replica, run));
        }
        covers
    }

    /// Returns the dots that the object has seen.
    ///
    /// Objects with equal versions are equal unless a replaced write is still on its way
    /// ([`Object::removed`] is then not empty). Objects with equal digests are always equal.
    #[must_use]
    pub const fn version(&self) -> &CausalContext {
        self.0.context()
    }

    /// Returns the dots that seen writes have replaced, but that have not arrived themselves (see
    /// [`Causal`]).
    #[must_use]
    pub const fn removed(&self) -> &CausalContext {
        self.0.removed()
    }

    /// Returns the BLAKE3 hash of the encoded [`Object::version`] and [`Object::removed`].
    ///
    /// It is equal only for equal objects.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        let mut writer = Writer::with_version();
        self.version().write(&mut writer);
        writer.version();
        self.removed().write(&mut writer);
        blake3::hash(&writer.into_bytes()).into()
    }

    /// Returns the value to which an operation applies, which may be a field of a map, and the
    /// operation on this value.
    #[must_use]
    pub fn target<'a, 'b>(&'a self, mut op: &'b Op) -> (Option<&'a Value>, &'b Op) {
        let mut value = match op.kind() {
            Some(kind) => self.value(kind),
            None => self.values().next(),
        };
        while let Op::Field {
            name,
            kind,
            op: inner,
        } = op
        {
            value = match value {
                Some(Value::Map(map)) => map.get(*kind, name),
                Some(_) | None => None,
            };
            op = inner;
        }
        (value, op)
    }

    /// Computes the delta of an operation, which is to be joined here and on all replicas.
    ///
    /// The object itself is unchanged.
    ///
    /// # Errors
    /// See [`ApplyOp`]. For example, the object has a value of another kind and none of the wanted
    /// kind, the operation exceeds [`Limits::DEFAULT`], or the dot has been used.
    pub fn apply(&self, stamp: &Stamp, op: &Op, merges: &Merges) -> Result<Self, ApplyOp> {
        op.check(&Limits::DEFAULT)?;
        self.check_stamp(stamp)?;
        let store = self.0.store();
        let Some(wanted) = op.kind() else {
            let mut removal = Edit::over(DotMap::default(), store);
            // In a map, a replica may have started a new sum for one counter and not for another.
            if self.as_map().is_none() {
                Receipts::outdate(&mut removal.replaces, self.version());
            }
            #[cfg(feature = "records")]
            removal.replaces.join(&self.missed_updates());
            return Ok(Self(removal.at(stamp)));
        };
        let seen = stamp.with_seen(self.version());
        let mut edit = match (
            store.get(&wanted),
            self.shown_values().next().map(Value::kind),
        ) {
            (Some(value), _) => value.edit(&seen, op, merges)?,
            (None, Some(found)) if wanted != Kind::Expiry && !self.is_update(op, stamp.dot) => {
                return Err(ApplyOp::WrongKind { found, wanted });
            }
            (None, _) => Value::new(wanted).edit(&seen, op, merges)?,
        };
        // A write of a whole record replaces its hidden map, as does the first write after a deletion.
        if let Some(edits) = self
            .record_edits()
            .filter(|_| !self.is_update(op, stamp.dot))
        {
            if wanted == Kind::Register || !self.shows_value() {
                edits.visit(&mut |dot| edit.replaces.insert(dot));
                #[cfg(feature = "records")]
                edit.replaces.join(&self.missed_updates());
            } else if wanted == Kind::Map {
                return Err(ApplyOp::wrong_kind(Kind::Register, op));
            }
        }
        if let Some(deadlines) = self.as_expiry() {
            deadlines
                .deadline_dots()
                .for_each(|dot| edit.replaces.insert(dot));
        }
        Ok(Self(edit.map(|value| DotMap::of(wanted, value)).at(stamp)))
    }

    /// Computes the delta of an operation by a writer that has not seen the present values.
    ///
    /// The present values stay, as concurrent ones. A register keeps its values as siblings of the
    /// new one, also in a field of a map. A value of another kind stays beside the new value. Every
    /// other value is edited as by [`Object::apply`], because its kind merges concurrent
    /// operations. This method thus restores the values of concurrent writers.
    ///
    /// # Errors
    /// The errors of [`Object::apply`], except that a value of another kind is no error.
    pub fn apply_beside(&self, stamp: &Stamp, op: &Op, merges: &Merges) -> Result<Self, ApplyOp> {
        match op.kind() {
            Some(kind) => Ok(Self(self.edit_beside(stamp, op, kind, merges)?.at(stamp))),
            None => self.apply(stamp, op, merges),
        }
    }

    /// Computes the delta of an operation by a writer that has seen only some values of a register.
    ///
    /// [`Op::Put`] replaces the values with dots in `seen`, and [`Op::Delete`] deletes them. All
    /// other values stay, as by [`Object::apply_beside`], which also says how the remaining
    /// operations work.
    ///
    /// # Errors
    /// The errors of [`Object::apply_beside`].
    pub fn apply_over(
        &self,
        stamp: &Stamp,
        op: &Op,
        seen: &CausalContext,
        merges: &Merges,
    ) -> Result<Self, ApplyOp> {
        let mut edit = match op.kind() {
            Some(kind) => self.edit_beside(stamp, op, kind, merges)?,
            None => {
                self.check_stamp(stamp)?;
                Edit::nothing(DotMap::default())
            }
        };
        if matches!(op, Op::Put(_) | Op::Delete) {
            let values = self.as_register().into_iter();
            let values = values.flat_map(MvRegister::siblings);
            let dots = values.map(|(dot, ..)| dot);
            let replaced = dots.filter(|dot| seen.contains(*dot));
            edit.replaces.join(&CausalContext::from_dots(replaced));
        }
        Ok(Self(edit.at(stamp)))
    }

    /// Returns the delta that deletes the values of all other kinds.
    pub(crate) fn delete_except(&self, stamp: &Stamp, kept: Kind) -> Result<Self, ApplyOp> {
        self.check_stamp(stamp)?;
        let others = self.0.store().iter().filter(|(kind, _)| **kind != kept);
        let others = others.map(|(kind, value)| (*kind, value.clone()));
        let others = DotMap::from_entries(others);
        Ok(Self(Edit::over(DotMap::default(), &others).at(stamp)))
    }

    fn edit_beside(
        &self,
        stamp: &Stamp,
        op: &Op,
        kind: Kind,
        merges: &Merges,
    ) -> Result<Edit<DotMap<Kind, Value>>, ApplyOp> {
        op.check(&Limits::DEFAULT)?;
        self.check_stamp(stamp)?;
        let there = self.value(kind).filter(|_| !writes_register(op));
        let seen = stamp.with_seen(self.version());
        let edit = match there {
            Some(value) => value.edit(&seen, op, merges)?,
            None => Value::new(kind).edit(&seen, op, merges)?,
        };
        Ok(edit.map(|value| DotMap::of(kind, value)))
    }

    /// Joins `other` into this object.
    ///
    /// Repeated, late and reordered joins have the same result.
    pub fn join(&mut self, other: &Self) {
        self.0.join(&other.0);
    }

    /// Joins a delta that this replica has written.
    ///
    /// The result is the same as that of [`Object::join`], but the object also prepares for the next
    /// write: a long list indexes its places, so that the next insertion need not visit all
    /// elements.
    pub fn join_own(&mut self, delta: &Self) {
        self.0.join_own(&delta.0);
    }

    /// Returns the part of the object that a replica with the version `seen` lacks, or `None` if it
    /// lacks nothing.
    #[must_use]
    pub fn delta_since(&self, seen: &CausalContext) -> Option<Self> {
        self.0.delta_since(seen).map(Self)
    }

    /// Returns this version with its deadlines, and with those of its values that `later` has.
    ///
    /// The result equals the state of this version unless `later` has removed some of its values.
    #[doc(hidden)]
    #[must_use]
    pub fn with_values_of(&self, later: &Self) -> Self {
        let values = later
            .values()
            .map(|it| it.kept(&mut |dot| self.version().contains(dot)));
        let values = values.chain(self.value(Kind::Expiry).cloned());
        let store = DotMap::from_entries(values.map(|it| (it.kind(), it)));
        Self(Causal::new(
            store,
            self.version().clone(),
            self.removed().clone(),
        ))
    }

    /// Returns the writes of one replica that `other` has lost, as one delta for each run of dots.
    ///
    /// A state does not tell which write has replaced a value. If `other` also lacks writes of
    /// further replicas, the deltas therefore replace only values of `replica`.
    #[doc(hidden)]
    #[must_use]
    pub fn writes_lost_by(&self, other: &Self, replica: ReplicaId) -> Vec<Self> {
        let mut lost = self.version().clone();
        Receipts::take(&mut lost);
        lost.subtract(other.version());
        let (mut live, mut dead) = (CausalContext::new(), self.version().clone());
        self.0.store().visit(&mut |dot| live.insert(dot));
        dead.subtract(&live);
        let deltas = lost.runs_of(replica).map(|run| {
            let (mut context, mut removed) = (CausalContext::new(), CausalContext::new());
            other.0.store().visit(&mut |dot| {
                let may_replace = if dot.replica == replica {
                    dot.counter < *run.start()
                } else {
                    lost.replicas().len() == 1
                };
                if may_replace && dead.contains(dot) {
                    removed.insert(dot);
                }
            });
            context.insert_run(replica, run);
            let store = self.0.store().kept(&mut |dot| context.contains(dot));
            Self(Causal::new(store, context, removed))
        });
        // Without a value, the writes may themselves be replaced by the lost ones of others.
        deltas
            .filter(|it| it.has_value() || lost.replicas().len() == 1)
            .collect()
    }

    /// Drops the dead dots of a replica that writes no more.
    ///
    /// See [`Causal::fold`] for the conditions.
    #[deprecated(
        since = "0.2.0",
        note = "Meshwork keeps the dead dots of retired replicas"
    )]
    #[expect(
        deprecated,
        reason = "both methods are kept for programs that use them"
    )]
    pub fn fold(&mut self, retired: ReplicaId) {
        self.0.fold(retired);
    }

    /// Splits the object into parts of at most about `bytes_max` encoded bytes.
    ///
    /// Joined in any order, the parts give the whole object. A single live dot with its content is
    /// never split. If the context alone takes more than half of `bytes_max`, parts may exceed the
    /// limit by up to the size of the context, because smaller parts would only repeat the context
    /// more often.
    #[must_use]
    pub fn split(&self, bytes_max: usize) -> Vec<Self> {
        let parts = self.0.split(&mut |part| {
            let context_bytes = part.context().encode().len() + part.removed().encode().len();
            let store_bytes = encode(part).len().saturating_sub(context_bytes);
            store_bytes <= bytes_max.saturating_sub(context_bytes).max(bytes_max / 2)
        });
        parts.into_iter().map(Self).collect()
    }

    /// Returns the kinds of the values, without deadlines.
    ///
    /// There are several after a concurrent creation.
    pub fn kinds(&self) -> impl Iterator<Item = Kind> + '_ {
        self.values().map(Value::kind)
    }

    /// Returns the values, at most one of each kind, without deadlines.
    pub fn values(&self) -> impl Iterator<Item = &Value> + '_ {
        let values = self.0.store().iter();
        let values = values.filter(|(kind, _)| **kind != Kind::Expiry);
        values.map(|(_, value)| value)
    }

    /// Returns the value of a kind.
    #[must_use]
    pub fn value(&self, kind: Kind) -> Option<&Value> {
        self.0.store().get(&kind)
    }

    /// Returns the latest timestamp in the object, with which a node detects writers with clocks
    /// that are ahead.
    #[must_use]
    pub fn hlc_max(&self) -> Option<Hlc> {
        self.values().filter_map(Value::hlc_max).max()
    }

    /// Returns the canonical encoding: format version, context, removed dots, values.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(&self.0)
    }

    /// Decodes the result of [`Object::encode`].
    ///
    /// Bytes from a peer must be decoded with [`Limits::DEFAULT`] or less.
    ///
    /// # Errors
    /// The bytes are not a canonical encoding, or exceed `limits`. Their sender is at fault.
    pub fn decode(bytes: &[u8], limits: &Limits) -> Result<Self, DecodeObject> {
        let mut reader = StoreReader::new(bytes, limits)?;
        let values = reader.entries(|reader| {
            let kind = Kind::read(&mut reader.reader)?;
            Ok((kind, Value::read(reader, kind, 1)?))
        })?;
        let (context, removed) = reader.finish()?;
        Ok(Self(Causal::new(
            DotMap::from_entries(values),
            context,
            removed,
        )))
    }

    pub(crate) fn check_stamp(&self, stamp: &Stamp) -> Result<(), ApplyOp> {
        let dot = stamp.dot;
        let after = stamp.claim_after.unwrap_or(dot.counter.saturating_sub(1));
        if dot.counter == 0 || after >= dot.counter {
            return Err(ApplyOp::BadStamp(dot));
        }
        match self
            .version()
            .overlaps(dot.replica, &(after + 1..=dot.counter))
        {
            true => Err(ApplyOp::DotUsed(dot)),
            false => Ok(()),
        }
    }
}

/// Defines a getter for the value of each kind.
macro_rules! getters {
    ($($kind:ident($of:ty), $get:ident, $what:literal => $tag:literal, $name:literal, $shape:expr;)+) => {
        impl Object {
            $(
                #[doc = concat!("The ", $what, ", if there is one.")]
                #[must_use]
                pub fn $get(&self) -> Option<&$of> {
                    match self.value(Kind::$kind) {
                        Some(Value::$kind(value)) => Some(value),
                        Some(_) | None => None,
                    }
                }
            )+
        }
    };
}

crate::kinds!(getters);

impl Object {
    /// Returns the value of the application's own kind `tag`.
    #[must_use]
    pub fn custom(&self, tag: u16) -> Option<&Custom> {
        match self.value(Kind::Custom(tag)) {
            Some(Value::Custom(_, value)) => Some(value),
            Some(_) | None => None,
        }
    }
}

/// Returns whether the operation writes a register, in the object itself or in a field of a map.
fn writes_register(mut op: &Op) -> bool {
    while let Op::Field { op: inner, .. } = op {
        op = inner;
    }
    matches!(op, Op::Put(_))
}

fn encode(state: &Causal<DotMap<Kind, Value>>) -> Vec<u8> {
    let mut writer = StoreWriter::new(state.context(), state.removed());
    writer.writer.length(state.store().len());
    for (kind, value) in state.store().iter() {
        kind.write(&mut writer.writer);
        value.write(&mut writer);
    }
    writer.writer.into_bytes()
}

/// Returns the dots of the values and deadlines of an object.
#[must_use]
pub fn live_dots(object: &Object) -> CausalContext {
    let mut dots = Vec::new();
    object.0.store().visit(&mut |dot| dots.push(dot));
    CausalContext::from_dots(dots)
}

/// Returns a delta with some live dots of an object, and with its deadlines. It removes nothing.
#[must_use]
pub fn with_only(object: &Object, mut dots: Vec<crate::Dot>) -> Object {
    if let Some(deadlines) = object.value(Kind::Expiry) {
        deadlines.visit(&mut |dot| dots.push(dot));
    }
    let dots = CausalContext::from_dots(dots);
    let store = object.0.store().kept(&mut |dot| dots.contains(dot));
    Object(Causal::new(store, dots, CausalContext::new()))
}
