//! The change that a write makes to the value of its key.

use core::fmt;
use std::sync::Arc;

use meshwork_crdt::{ApplyOp, Draft, Hlc, Object, Op};

/// The change that a write makes.
#[derive(Clone, Debug)]
pub enum Work {
    /// One operation, independent of the present value.
    Operation(Op),
    /// A function that reads the present value and changes it.
    Function(WorkFunction),
    /// Merges an object that was created earlier, possibly on another node.
    ///
    /// Merging it again, on any node, changes nothing. A dot of a store that draws dots itself
    /// must belong to a durable write of this store, as in a backup.
    Merge(Object),
}

/// A function that reads an object and performs operations on it.
///
/// All of them become one delta, or none if the function fails.
///
/// While the function runs, the engine does nothing else, so that no other write on this node
/// changes the object. The engine may call the function again if it has found more of the key on
/// other nodes. Only the last call counts.
#[derive(Clone)]
pub struct WorkFunction {
    function: Arc<CarryOut>,
    is_decision: bool,
    /// The original timestamp of a decision that is written again.
    pub(crate) decided_at: Option<Hlc>,
}

type CarryOut = dyn Fn(&mut Draft<'_>) -> Result<(), ApplyOp> + Send + Sync;

impl WorkFunction {
    /// Creates a function that must depend only on its argument.
    pub fn new(
        function: impl Fn(&mut Draft<'_>) -> Result<(), ApplyOp> + Send + Sync + 'static,
    ) -> Self {
        Self {
            function: Arc::new(function),
            is_decision: false,
            decided_at: None,
        }
    }

    /// Returns the only change that a namespace for claims accepts: that to a decided value.
    #[doc(hidden)]
    #[must_use]
    pub fn decision(value: Vec<u8>) -> Self {
        Self {
            is_decision: true,
            ..Self::new(move |draft| crate::decided::publish(draft, &value))
        }
    }
}

impl fmt::Debug for WorkFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WorkFunction")
    }
}

impl From<Op> for Work {
    fn from(op: Op) -> Self {
        Self::Operation(op)
    }
}

impl From<WorkFunction> for Work {
    fn from(function: WorkFunction) -> Self {
        Self::Function(function)
    }
}

impl Work {
    pub(crate) fn carry_out(&self, draft: &mut Draft<'_>) -> Result<(), ApplyOp> {
        match self {
            Self::Operation(op) => draft.apply(op).map(drop),
            Self::Function(WorkFunction { function, .. }) => function(draft),
            Self::Merge(_) => Ok(()),
        }
    }

    /// Returns the timestamp for the values of this change.
    pub(crate) fn stamp(&self, now: Hlc) -> Hlc {
        match self {
            Self::Function(it) if it.is_decision => {
                it.decided_at.unwrap_or(crate::decided::decided_stamp(now))
            }
            Self::Function(_) | Self::Operation(_) | Self::Merge(_) => now,
        }
    }

    /// Whether this write stores the decided value of a claim.
    pub(crate) const fn is_decision(&self) -> bool {
        matches!(
            self,
            Self::Function(WorkFunction {
                is_decision: true,
                ..
            })
        )
    }

    /// Whether the change only deletes the key.
    pub(crate) const fn is_deletion(&self) -> bool {
        matches!(self, Self::Operation(Op::Delete))
    }

    /// Whether the change only replaces the value of a register.
    pub(crate) const fn is_put(&self) -> bool {
        matches!(self, Self::Operation(Op::Put(_)))
    }

    /// Whether the change is right even if it has not seen the latest writes. For a put, this holds
    /// only with the [report of a conflict](crate::coordinator::auto_level).
    pub(crate) const fn needs_no_state(&self) -> bool {
        matches!(
            self,
            Self::Merge(_)
                | Self::Operation(
                    Op::Put(_) | Op::Add(_) | Op::Increase(_) | Op::Insert(_) | Op::Chunk(_)
                )
        )
    }

    /// Whether the change depends on the present value.
    pub(crate) const fn reads_value(&self) -> bool {
        matches!(self, Self::Function(_))
    }

    /// The size of the new data in bytes, as far as it is known in advance.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Operation(op) => op.bytes(),
            Self::Function(_) | Self::Merge(_) => 0,
        }
    }
}
