//! The one verdict on a writer, for members, leaves and readings.
//!
//! **Invariant:** work under an identity is accepted only if it continues the history that the mesh
//! has seen from this identity. A restored or cloned store would otherwise use dots twice.
//!
//! | writer | its evidence | compared with | by |
//! | --- | --- | --- | --- |
//! | member | its ticks and runs | the position that a peer has witnessed | `Timeline::judge` |
//! | leaf | the run, the counters and the tag of a change | the dot ledger of the leaf | `DotLedger::judge` |
//! | log of a device | the run, the numbers and the tag of readings | the confirmed positions and tags | `ReadingTags::judge` |

/// The relation of a writer to its recorded history.
///
/// `Fork` and `Doubt` are the details that the writer needs for its next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterVerdict<Fork = (), Doubt = ()> {
    /// The writer is at the end of its recorded history, or beyond it. Its work is new.
    Continues,
    /// The work is in the recorded history, and may be applied again without an effect.
    Retries,
    /// Another store has continued the history. The writer must do its work again under a new id.
    Forked(Fork),
    /// The evidence decides nothing. The caller chooses between a refusal and the risk.
    Unknown(Doubt),
}
