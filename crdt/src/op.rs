//! Operations of applications on objects.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::{
    Bound, CausalContext, Dot, EditSequence, FencedOff, Hlc, Kind, Limits, MergeRefused, NoRights,
    ReplicaId,
};

/// The identity and the time of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The dot of the write.
    pub dot: Dot,
    /// The last dot of the replica before those that the delta claims.
    ///
    /// With `Some(p)`, the writer knows that none of its dots `p + 1 ..= dot.counter - 1` belongs
    /// to this object. The delta then claims the whole run, which keeps contexts compact although
    /// counters are store-wide. With `None`, the delta claims only its own dot.
    pub claim_after: Option<u64>,
    /// The time of the write, which decides which of several values is shown first.
    pub hlc: Hlc,
}

impl Stamp {
    /// Returns the stamp for `Value::edit`, where `claim_after` has a wider meaning: the writer has
    /// seen everything that its replica wrote to this object after that counter. The counter
    /// therefore moves back to the start of the run of seen dots.
    pub(crate) fn with_seen(&self, version: &CausalContext) -> Self {
        let Dot { replica, counter } = self.dot;
        let after = self.claim_after.unwrap_or(counter.saturating_sub(1));
        let run = version.run_of(Dot::new(replica, after));
        let claim_after = Some(run.map_or(after, |run| run.start().saturating_sub(1)));
        Self {
            claim_after,
            ..*self
        }
    }
}

/// The table of operations that clients can send as JSON. It passes its rows to a macro of this
/// crate or of `meshwork`.
///
/// A row is a variant of [`Op`](crate::Op) with the names of its values, and the kind to which it
/// applies. The module that calls the macro defines the types `OpBytes`, `OpElement`, `OpKind` and
/// `OpReplica`.
#[doc(hidden)]
#[macro_export]
macro_rules! operations {
    ($made:ident) => {
        $made! {
            /// Turns a flag on.
            Enable => Flag;
            /// Turns a flag off.
            Disable => Flag;
            /// Adds to a counter. Sums saturate at the ends of the `i64` range.
            Add(/** The amount, which may be negative. */ amount: i64) => Counter;
            /// Writes a register.
            Put(/** The value. */ value: OpBytes) => Register;
            /// Inserts an element into a set.
            Insert(/** The element. */ element: OpBytes) => Set;
            /// Removes an element from a set.
            Remove(/** The element. */ element: OpBytes) => Set;
            /// Removes a field of a map.
            RemoveField {
                /// Name of the field.
                name: OpBytes,
                /// Kind of its value.
                kind: OpKind,
            } => Map;
            /// Joins a payload into a value of one of the application's own kinds.
            Merge {
                /// Tag of the kind.
                tag: u16,
                /// The encoded value to join in.
                payload: OpBytes,
            };
            /// Turns a disable-wins flag on or off.
            Switch(/** Whether the flag is to be on. */ on: bool) => DwFlag;
            /// Adds to a grow-only counter. The sum of a replica saturates at `u64::MAX`.
            Increase(/** The amount. */ amount: u64) => GCounter;
            /// Writes a number to a value that shows the greatest one.
            Max(/** The number. */ number: i64) => Max;
            /// Writes a number to a value that shows the least one.
            Min(/** The number. */ number: i64) => Min;
            /// Inserts an element into a grow-only set.
            Gather(/** The element. */ element: OpBytes) => GSet;
            /// Inserts an element into a remove-wins set.
            Admit(/** The element. */ element: OpBytes) => RwSet;
            /// Removes an element from a remove-wins set.
            Ban(/** The element. */ element: OpBytes) => RwSet;
            /// Writes a value under a fencing token.
            PutFenced {
                /// The token.
                token: u64,
                /// The value.
                value: OpBytes,
            } => Fenced;
            /// Adds to a bounded counter, and gives the writer's replica as many rights.
            Deposit(/** The amount. */ amount: u64) => BoundedCounter;
            /// Subtracts from a bounded counter, and uses up rights of the writer's replica.
            Withdraw(/** The amount. */ amount: u64) => BoundedCounter;
            /// Transfers rights on a bounded counter to another replica.
            GiveRights {
                /// The replica that receives the rights.
                to: OpReplica,
                /// The number of rights.
                amount: u64,
            } => BoundedCounter;
            /// Inserts an element into a sequence. The dot of this write becomes the id of the
            /// element.
            InsertAfter {
                /// The element in front of the new one, which is otherwise the first.
                after: Option<OpElement>,
                /// The value.
                value: OpBytes,
            } => Sequence;
            /// Moves an element of a sequence.
            MoveAfter {
                /// The element.
                element: OpElement,
                /// The element in front of the new place, which is otherwise the first.
                after: Option<OpElement>,
            } => Sequence;
            /// Writes the value of an element of a sequence.
            WriteElement {
                /// The element.
                element: OpElement,
                /// The value.
                value: OpBytes,
            } => Sequence;
            /// Removes an element of a sequence.
            RemoveElement(/** The element. */ element: OpElement) => Sequence;
            /// Deletes all values, of any kind.
            Delete;
        }
    };
}

type OpBytes = Vec<u8>;
type OpElement = Dot;
type OpKind = Kind;
type OpReplica = ReplicaId;

/// Defines the operations, and the kind to which each applies.
macro_rules! ops {
    ($(
        $(#[$about:meta])+
        $op:ident
            $(($(#[$_about:meta])+ $_name:ident: $of:ty))?
            $({$($(#[$about_field:meta])+ $field:ident: $of_field:ty,)+})?
            $(=> $kind:ident)?;
    )+) => {
        /// One operation on an object, or on a field of it.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Op {
            $(
                $(#[$about])+
                $op $(($of))? $({$($(#[$about_field])+ $field: $of_field,)+})?,
            )+
            /// Applies an operation to a field of a map.
            Field {
                /// Name of the field.
                name: Vec<u8>,
                /// Kind of its value. Kind and name together identify the field.
                kind: Kind,
                /// The operation on the value.
                op: Box<Op>,
            },
            /// Adds the changes of one commit to a document.
            Chunk(Vec<u8>),
            /// Adds a chunk to a document in place of other chunks of the same store, whose changes
            /// it contains.
            Pack {
                /// The chunk.
                chunk: Vec<u8>,
                /// The dots of the replaced chunks. Dots of other stores and unknown dots are
                /// ignored.
                replaces: CausalContext,
            },
            /// Sets a deadline for the object. Every other operation removes the deadlines that it
            /// has seen.
            Expire {
                /// The deadline, in milliseconds since 1970.
                at_ms: u64,
                /// The writes that the deadline covers, which are those that its writer had seen.
                /// An object with any other live write stays.
                covers: CausalContext,
            },
        }

        impl Op {
            /// Returns the kind to which the operation applies, or `None` for [`Op::Delete`], which
            /// applies to all kinds.
            #[must_use]
            pub const fn kind(&self) -> Option<Kind> {
                Some(match self {
                    $($(Self::$op { .. } => Kind::$kind,)?)+
                    Self::Field { .. } => Kind::Map,
                    Self::Chunk(_) | Self::Pack { .. } => Kind::Document,
                    Self::Merge { tag, .. } => Kind::Custom(*tag),
                    Self::Expire { .. } => Kind::Expiry,
                    Self::Delete => return None,
                })
            }
        }
    };
}

operations!(ops);

impl Op {
    /// Returns the bytes that the operation contains: a value, an element or the name of a field.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        self.brings().1
    }

    /// Returns the number of bytes in the operation, including the names of all fields on the path
    /// to the value.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let (mut op, mut bytes) = (self, self.payload().len());
        while let Self::Field { op: inner, .. } = op {
            op = inner;
            bytes += op.payload().len();
        }
        bytes
    }

    /// Checks that the result of the operation can be decoded again within `limits`.
    ///
    /// # Errors
    /// [`ApplyOp::TooLarge`] if fields are nested too deeply, a name or element is too long, or a
    /// payload is too large.
    pub fn check(&self, limits: &Limits) -> Result<(), ApplyOp> {
        let mut op = self;
        let max = limits.depth_max.min(Limits::DEPTH_MAX);
        for _ in 0..max {
            let Self::Field {
                name, op: inner, ..
            } = op
            else {
                return op.check_payload(limits);
            };
            within(Bound::KeyBytes, name.len(), limits.key_bytes_max)?;
            op = inner;
        }
        Err(ApplyOp::TooLarge {
            bound: Bound::Depth,
            found: max + 1,
            max,
        })
    }
}

impl Op {
    /// Returns the bytes in the operation and their limit. Names and elements have a lower limit
    /// than payloads.
    fn brings(&self) -> (Bound, &[u8]) {
        match self {
            Self::Field { name, .. } | Self::RemoveField { name, .. } => (Bound::KeyBytes, name),
            Self::Insert(bytes) | Self::Remove(bytes) => (Bound::KeyBytes, bytes),
            Self::Gather(bytes) | Self::Admit(bytes) | Self::Ban(bytes) => (Bound::KeyBytes, bytes),
            Self::Put(bytes) | Self::Chunk(bytes) => (Bound::Bytes, bytes),
            Self::Pack { chunk, .. } => (Bound::Bytes, chunk),
            Self::Merge { payload, .. } => (Bound::Bytes, payload),
            Self::PutFenced { value, .. } => (Bound::Bytes, value),
            Self::InsertAfter { value, .. } | Self::WriteElement { value, .. } => {
                (Bound::Bytes, value)
            }
            Self::Enable | Self::Disable | Self::Add(_) | Self::Delete => (Bound::Bytes, &[]),
            Self::Switch(_) | Self::Increase(_) | Self::Max(_) | Self::Min(_) => {
                (Bound::Bytes, &[])
            }
            Self::Deposit(_) | Self::Withdraw(_) | Self::GiveRights { .. } => (Bound::Bytes, &[]),
            Self::MoveAfter { .. } | Self::RemoveElement(_) => (Bound::Bytes, &[]),
            Self::Expire { .. } => (Bound::Bytes, &[]),
        }
    }

    fn check_payload(&self, limits: &Limits) -> Result<(), ApplyOp> {
        let (bound, payload) = self.brings();
        let max = match bound == Bound::KeyBytes {
            true => limits.key_bytes_max,
            false => limits.bytes_max,
        };
        within(bound, payload.len(), max)
    }
}

/// The operation was refused.
///
/// The object is unchanged, and the caller is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyOp {
    /// The object has a value of another kind.
    #[error("this is a {found}, and the operation is for a {wanted}")]
    WrongKind {
        /// The kind of the object's value.
        found: Kind,
        /// The kind to which the operation applies.
        wanted: Kind,
    },
    /// The result could not be decoded again.
    #[error("the value would have {found} {bound}, and the limit is {max}")]
    TooLarge {
        /// The limit that was exceeded.
        bound: Bound,
        /// The size that was found. For the depth, it is a lower bound.
        found: usize,
        /// The greatest allowed size.
        max: usize,
    },
    /// The [`Draft`](crate::Draft) has the maximum number of operations.
    #[error("one change of this value can have at most {max} operations: make several changes")]
    TooMany {
        /// The maximum number of operations.
        max: usize,
    },
    /// The object has already seen the dot, or a dot that it claims. A dot is never reused.
    #[error("dot {0}, or one that it claims, was already used")]
    DotUsed(Dot),
    /// The dot has counter 0, or `claim_after` is not lower than its counter.
    #[error("dot {0} is not valid: its counter is 0, or it claims later dots")]
    BadStamp(Dot),
    /// The merge function of the custom kind refuses the payload.
    #[error(transparent)]
    MergeRefused(#[from] MergeRefused),
    /// A write with a greater fencing token has been here.
    #[error(transparent)]
    FencedOff(#[from] FencedOff),
    /// The writer's replica has too few rights on a bounded counter.
    #[error(transparent)]
    NoRights(#[from] NoRights),
    /// The sequence lacks an element of the operation, or has no room for it.
    #[error(transparent)]
    Sequence(#[from] EditSequence),
    /// Fields can be updated only if the value and the update are JSON objects.
    #[error("only JSON objects have fields to update: write the whole value")]
    NoRecord,
    /// The update may not create its record, and the key has none.
    #[error("the key has no record to update: write the whole record first")]
    MissingRecord,
    /// The sum of the writer's amounts in a counter would not fit into 64 bits. The caller is at fault.
    #[error("the amounts of this node in the counter would exceed 64 bits: count in a larger unit")]
    Overflow,
}

impl ApplyOp {
    pub(crate) fn wrong_kind(found: Kind, op: &Op) -> Self {
        let wanted = op.kind().unwrap_or(found);
        Self::WrongKind { found, wanted }
    }
}

pub(crate) const fn within(bound: Bound, found: usize, max: usize) -> Result<(), ApplyOp> {
    match found > max {
        true => Err(ApplyOp::TooLarge { bound, found, max }),
        false => Ok(()),
    }
}
