//! Answers the questions of other members about a content.

use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};
use meshwork_store::content::ContentId;
use meshwork_sync::internals::HouseholdBug;

use super::care::ContentCare;
use super::{HolderOutput, HolderPlan, OwnCopies};
use crate::copies::map::HolderDuty;
use crate::holders::ledger::Standing;
use crate::transfer::loans::FolderForm;
use crate::transfer::{Admission, KeepAnswer, KeepWish};

/// Maximum number of contents that this node fetches for others, or is about to fetch.
const TAKEN_MAX: usize = 1_024;

impl HolderPlan {
    /// Answers the question of another member about a content of which this node has these copies.
    pub fn answer(
        &mut self,
        from: NodeId,
        (id, own): (ContentId, OwnCopies),
        wish: KeepWish,
    ) -> KeepAnswer {
        match wish {
            KeepWish::Read => self.ledger.note_read(id),
            KeepWish::Written => self.ledger.note_write(id),
            KeepWish::Tell
            | KeepWish::Verify
            | KeepWish::Take
            | KeepWish::Hold
            | KeepWish::Spare => {}
        }

        let may_go = self.is_leaving || self.cares.get(&id).is_some_and(ContentCare::may_go);
        // Planted bugs: a node promises to keep a content that it is about to delete.
        let is_ignored = planted(Bug::PromiseWhileFreeing) || HouseholdBug::BothEvict.is_planted();
        let may_go = may_go && !is_ignored;
        if own.is_stored() && !may_go {
            if matches!(wish, KeepWish::Take | KeepWish::Hold) && own.folder != FolderForm::Freed {
                self.ledger.promote(id);
            }
            if self.ledger.is_cached(id) {
                return KeepAnswer::Caches;
            }
            return KeepAnswer::Keeps;
        }

        let folder_suffices = matches!(wish, KeepWish::Tell | KeepWish::Hold);
        if own.folder == FolderForm::Whole && folder_suffices && !self.is_leaving {
            return KeepAnswer::Lends;
        }
        // The asking member would remove the location of a copy that may stay.
        if own.is_stored() || own.folder == FolderForm::Unknown && folder_suffices {
            return KeepAnswer::Later;
        }
        if may_go && wish != KeepWish::Tell {
            return KeepAnswer::Later;
        }

        // Without a safe place, one of two members that free a file at once has to store it.
        let stands_in = wish == KeepWish::Take && self.map.safe_members().is_empty();
        let is_freed =
            own.folder == FolderForm::Freed || own.folder == FolderForm::Leaving && !stands_in;
        if is_freed && !self.is_safe_place() {
            return KeepAnswer::Lacks;
        }
        self.take(from, id, wish)
    }

    /// Begins to fetch a content that this node lacks, if the wish demands this and there is room.
    fn take(&mut self, from: NodeId, id: ContentId, wish: KeepWish) -> KeepAnswer {
        let standing = match wish {
            KeepWish::Spare
                if !self.ledger.has_free_room(id.bytes) && !self.ledger.is_taking(id) =>
            {
                return KeepAnswer::Lacks;
            }
            KeepWish::Take | KeepWish::Hold | KeepWish::Spare => Standing::Kept,
            KeepWish::Read | KeepWish::Written if self.ledger.duty == HolderDuty::Warm => {
                Standing::Cached
            }
            KeepWish::Tell | KeepWish::Verify | KeepWish::Read | KeepWish::Written => {
                return KeepAnswer::Lacks;
            }
        };
        if self.ledger.is_taking(id) {
            return KeepAnswer::Takes;
        }
        if self.ledger.taking() >= TAKEN_MAX {
            return KeepAnswer::Later;
        }

        match self.ledger.reserve(id, standing) {
            Admission::Now => {
                self.outputs
                    .push_back(HolderOutput::Take { id, from, wish });
                KeepAnswer::Takes
            }
            Admission::Soon => KeepAnswer::Later,
            Admission::Never => KeepAnswer::Lacks,
        }
    }

    /// Reserves free room until [`Self::handle_taken`], unless the content has room already.
    pub fn reserve(&mut self, id: ContentId) -> bool {
        self.ledger.has_free_room(id.bytes)
            && self.ledger.reserve(id, Standing::Kept) == Admission::Now
    }

    /// Notes the end of a fetch for others, and the number of bytes that were stored.
    pub fn handle_taken(&mut self, id: ContentId, stored_bytes: u64) {
        self.ledger.end_taking(id, stored_bytes);
    }
}
