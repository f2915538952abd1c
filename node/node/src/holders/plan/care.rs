//! The work on one content: its aim, its facts, its steps and its result.

use super::inquiry::KeepInquiry;
use crate::copies::record::LocationChange;
use crate::copies::verdict::CopyState;
use crate::transfer::DeletedContent;
use crate::transfer::loans::FolderForm;
use crate::transfer::record::{ContentRecord, CopyKind};

/// The purpose of the work on a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderAim {
    /// Let enough members keep the content.
    Repair,
    /// The same, but first delete the stored copy of this node if other copies replace it.
    Free,
    /// Delete a cached copy because its space is needed. Other members first get the copies that they
    /// lack, as far as they have room.
    Evict,
}

/// The result of the work on a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CareResult {
    /// The content is safe, or this node has no copy of it. Nothing is left to do.
    Settled,
    /// The content needs further work.
    Unsettled(CareVerdict),
    /// This node has deleted the content.
    Deleted,
    /// The record could not be read or written, or too few members have promised to keep the content.
    Open,
    /// The work has to be repeated, for example because the content is in use. No copy is missing.
    Postponed,
}

/// The verdict on a content that needs further work. The default stands for an unknown one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CareVerdict {
    pub state: CopyState,
    /// The number of other members that have the content.
    pub others: usize,
    /// The number of those that are fetching it.
    pub taking: usize,
    /// Whether each reachable member has answered, and none has asked for more time.
    pub is_decided: bool,
    /// Whether this node may be lost.
    pub is_delivered: bool,
    /// One bit for each zone of the map that has its copy, or needs none.
    pub served_zones: u64,
}

/// The need for a content, as far as its references tell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContentNeed {
    /// The references cannot be read at present.
    Unknown,
    /// No file refers to the content.
    Unused,
    Needed(NeededContent),
}

/// A content to which files refer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeededContent {
    pub record: ContentRecord,
    pub duty: OwnDuty,
    /// When its last version was replaced, in milliseconds since 1970.
    pub retired_ms: u64,
    /// Whether this node lacks room, and a quorum has shown that only the history needs the content.
    pub may_yield: bool,
}

/// The reason why this node must not delete its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnDuty {
    None,
    /// No quorum has its reference yet, so other members could take their copies for unused ones.
    Undelivered,
    /// A user has asked for all files of a namespace on this node.
    Mirrored,
}

/// The copies of a content on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnCopies {
    pub held: HeldPart,
    pub folder: FolderForm,
}

/// The part of a content that the store has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HeldPart {
    Whole,
    Part,
    #[default]
    Nothing,
}

#[derive(Debug)]
pub(super) struct ContentCare {
    pub(super) aim: HolderAim,
    pub(super) own: OwnCopies,
    pub(super) need: NeededContent,
    pub(super) step: CareStep,
}

#[derive(Debug)]
pub(super) enum CareStep {
    /// The references are being read.
    Reading,
    /// The content may be deleted, and the references are being read again.
    Condemned,
    /// A change of the record is being written.
    Recording(LocationChange, AfterRecord),
    Asking(Box<KeepInquiry>),
    Deleting,
}

/// The step that follows a change of the record.
#[derive(Clone, Copy, Debug)]
pub(super) enum AfterRecord {
    Inquire,
    Delete(DeletedContent),
    End(CareResult),
}

impl CareResult {
    pub const fn is_being_copied(self) -> bool {
        matches!(self, Self::Unsettled(CareVerdict { taking: 1.., .. }))
    }
}

impl ContentNeed {
    /// Adds a reference that this node owes, and that the record lacks.
    pub(crate) fn with_owed_reference(self) -> Self {
        let Self::Needed(mut need) = self else {
            return Self::Unknown;
        };
        if need.duty == OwnDuty::None {
            need.duty = OwnDuty::Undelivered;
        }
        need.may_yield = false;
        Self::Needed(need)
    }
}

impl NeededContent {
    pub const fn of(record: ContentRecord) -> Self {
        Self {
            record,
            duty: OwnDuty::None,
            retired_ms: 0,
            may_yield: false,
        }
    }
}

impl OwnCopies {
    pub const STORED: Self = Self {
        held: HeldPart::Whole,
        folder: FolderForm::Absent,
    };

    pub(crate) fn is_stored(self) -> bool {
        self.held == HeldPart::Whole
    }

    /// Whether this node can send the whole content.
    pub(crate) fn has_content(self) -> bool {
        self.kind().is_some()
    }

    pub(crate) fn kind(self) -> Option<CopyKind> {
        if self.is_stored() {
            return Some(CopyKind::Stored);
        }
        self.folder.has_file().then_some(CopyKind::Folder)
    }
}

impl ContentCare {
    pub(super) fn new(aim: HolderAim) -> Self {
        Self {
            aim,
            own: OwnCopies::default(),
            need: NeededContent::of(ContentRecord::unread()),
            step: CareStep::Reading,
        }
    }

    pub(super) fn inquiry(&self) -> Option<&KeepInquiry> {
        let CareStep::Asking(inquiry) = &self.step else {
            return None;
        };
        Some(inquiry)
    }

    /// Whether this node may be about to delete the content, so that it promises nothing.
    pub(super) fn may_go(&self) -> bool {
        match self.step {
            CareStep::Reading
            | CareStep::Recording(_, AfterRecord::Inquire | AfterRecord::End(_)) => false,
            CareStep::Asking(_) => self.aim != HolderAim::Repair,
            CareStep::Condemned
            | CareStep::Recording(_, AfterRecord::Delete(_))
            | CareStep::Deleting => true,
        }
    }
}
