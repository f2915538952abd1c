//! The failures that every API server returns.
//!
//! The recipe "Follow a `get`" in `docs/recipes.md` lists the codes for a key that is not found,
//! with their reasons.

use meshwork_crdt::ApplyOp;
use meshwork_leaf_core::json::refusal_code;
use meshwork_net::FailContact;
use meshwork_node::internals::access::AccessDenied;
use meshwork_node::internals::driver::{NoRoom, RefusePermit, WorkFailed};
use meshwork_node::strong::{
    AcquireError, IdError, RecoverStrong, Refusal, ResetStrong, ResumeStrong, StrongError,
    StrongKeyError,
};
use meshwork_node::{FileError, InviteError, LogError, ManageLeaf, RemoveError, RequestError};
use meshwork_protocol::{FindMember, SetRole};
use meshwork_sync::internals::one_line;
use meshwork_sync::{
    InvalidKey, InvalidLifetime, KeepNamespace, LimitMember, ReadError, SchemaViolation,
    StoreFailure, WriteError,
};

/// A failed or refused request: a class, which each API server maps to a status of its own, a code
/// for programs, and a message for people.
#[derive(Debug)]
pub(super) struct DoorFailure {
    pub(super) class: FailureClass,
    pub(super) code: &'static str,
    pub(super) message: String,
    pub(super) violation: Option<Box<SchemaViolation>>,
}

/// The kind of a failure. It tells a client which side caused the failure, and whether to try
/// again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureClass {
    /// The request is malformed.
    Bad,
    /// The client has not proved its access.
    NoToken,
    Forbidden,
    NotFound,
    /// The resource exists, but has no such method.
    WrongWay,
    /// The request conflicts with the present state.
    Conflict,
    /// The present state does not meet the condition of the request.
    Unmet,
    /// The request contradicts an earlier one of the same client.
    Unprocessable,
    TooLarge,
    /// The address and the headers are too long.
    HeadTooLarge,
    /// The client sent its request too slowly.
    Slow,
    /// The node is busy. The client can repeat the request in a moment.
    Busy,
    /// There is no room for the data.
    Full,
    /// The nodes that the request needs cannot be reached.
    Unavailable,
    /// No answer arrived in time.
    Late,
    Internal,
}

pub(super) const STRONG_NAMESPACE: &str = "strong_namespace";

impl DoorFailure {
    pub(super) fn new(class: FailureClass, code: &'static str, message: impl ToString) -> Self {
        Self {
            class,
            code,
            // A message may quote a key or a name, and clients write it into their logs.
            message: one_line(&message.to_string()).to_string(),
            violation: None,
        }
    }

    pub(super) fn bad(code: &'static str, message: impl ToString) -> Self {
        Self::new(FailureClass::Bad, code, message)
    }

    pub(super) fn conflict(code: &'static str, message: impl ToString) -> Self {
        Self::new(FailureClass::Conflict, code, message)
    }

    pub(super) fn forbidden(code: &'static str, message: impl ToString) -> Self {
        Self::new(FailureClass::Forbidden, code, message)
    }

    pub(super) fn busy(message: impl ToString) -> Self {
        Self::new(FailureClass::Busy, "busy", message)
    }

    /// The failure if a pool has no permit. `things` are the contents of the pool.
    pub(super) fn no_permit(refused: RefusePermit, things: &str) -> Self {
        match refused {
            RefusePermit::Share(over) => over.into(),
            RefusePermit::Full => Self::busy(format!(
                "this node has too many {things}: close some, or try again in a second"
            )),
        }
    }

    pub(super) fn too_large(message: impl ToString) -> Self {
        Self::new(FailureClass::TooLarge, "too_large", message)
    }

    pub(super) fn missing(code: &'static str, message: impl ToString) -> Self {
        Self::new(FailureClass::NotFound, code, message)
    }

    pub(super) fn full(code: &'static str, message: impl ToString) -> Self {
        Self::new(FailureClass::Full, code, message)
    }

    pub(super) fn late(code: &'static str, message: impl ToString) -> Self {
        Self::new(FailureClass::Late, code, message)
    }

    pub(super) fn unavailable(code: &'static str, message: impl ToString) -> Self {
        Self::new(FailureClass::Unavailable, code, message)
    }

    /// The failure if this node cannot serve the request because it is a limited member.
    pub(super) fn not_allowed(message: impl ToString) -> Self {
        Self::forbidden("member_limited", message)
    }

    pub(super) fn not_found() -> Self {
        Self::missing("not_found", "the key does not exist")
    }

    /// The failure if no replica answered and this node does not know the key.
    pub(super) fn not_found_stale() -> Self {
        let message = "the key does not exist on this node, but this may be outdated: too few replicas can be reached";
        Self::missing("not_found", message)
    }

    /// The failure for a stale read: the copy, which may be outdated, lacks the key as of this
    /// revision.
    pub(super) fn not_found_at(revision: u64) -> Self {
        let message = format!("the key does not exist, as of revision {revision}");
        Self::missing("not_found", message)
    }

    pub(super) fn internal(message: impl ToString) -> Self {
        Self::new(FailureClass::Internal, "internal", message)
    }

    pub(super) fn stopped() -> Self {
        let message = "the node has stopped: start it with `meshwork up`";
        Self::unavailable("stopped", message)
    }

    pub(super) fn stopping() -> Self {
        Self::unavailable("stopping", "the node is stopping already")
    }

    /// The failure if another client holds the lock and the request no longer waits for it.
    pub(super) fn held() -> Self {
        Self::conflict("held", "another client holds the lock")
    }
}

impl From<AccessDenied> for DoorFailure {
    fn from(denied: AccessDenied) -> Self {
        match denied {
            AccessDenied::NoToken(message) => Self::new(FailureClass::NoToken, "token", message),
            AccessDenied::NotGranted(message) => Self::forbidden("not_granted", message),
            AccessDenied::MemberLimited(message) => Self::not_allowed(message),
            AccessDenied::RightsChanged(message) => Self::unavailable("rights_changed", message),
        }
    }
}

impl From<Box<SchemaViolation>> for DoorFailure {
    fn from(violation: Box<SchemaViolation>) -> Self {
        let failure = Self::bad("schema", &violation);
        Self {
            violation: Some(violation),
            ..failure
        }
    }
}

impl From<NoRoom> for DoorFailure {
    fn from(error: NoRoom) -> Self {
        match error {
            NoRoom::Share(over) => over.into(),
            NoRoom::Full => Self::busy(error),
        }
    }
}

impl From<WorkFailed> for DoorFailure {
    fn from(error: WorkFailed) -> Self {
        Self::internal(error)
    }
}

impl From<KeepNamespace> for DoorFailure {
    fn from(error: KeepNamespace) -> Self {
        match error {
            KeepNamespace::Name(error) => error.into(),
            KeepNamespace::Strong { .. } => Self::conflict(STRONG_NAMESPACE, error),
            KeepNamespace::NotAllowed { .. } => Self::not_allowed(error),
            KeepNamespace::Store(error) => error.into(),
            KeepNamespace::Full | _ => Self::conflict("too_many", error),
        }
    }
}

impl From<InvalidLifetime> for DoorFailure {
    fn from(error: InvalidLifetime) -> Self {
        Self::bad("bad_expiry", error)
    }
}

impl From<InvalidKey> for DoorFailure {
    fn from(error: InvalidKey) -> Self {
        Self::bad("bad_key", error)
    }
}

impl<E: Into<Self>> From<RequestError<E>> for DoorFailure {
    fn from(error: RequestError<E>) -> Self {
        match error {
            RequestError::Stopped => Self::stopped(),
            RequestError::Refused(error) => error.into(),
            RequestError::Group(error) => error.into(),
            _ => unreachable!("the layers have the same version"),
        }
    }
}

impl From<FileError> for DoorFailure {
    fn from(error: FileError) -> Self {
        match error {
            FileError::Key(error) => error.into(),
            FileError::Read(error) => error.into(),
            FileError::Write(error) => error.into(),
            FileError::NotAFile => Self::conflict("not_a_file", error),
            FileError::LaterRelease => Self::conflict("later_release", error),
            FileError::Changed => Self::new(FailureClass::Unmet, "not_as_expected", error),
            FileError::Unreachable | FileError::ColdStorageAway { .. } => {
                Self::unavailable("content_unreachable", error)
            }
            FileError::Full { .. } => Self::full("disk_full", error),
            FileError::TooLarge => Self::too_large(error),
            FileError::OtherOffset { .. } => Self::conflict("other_offset", error),
            FileError::Busy => Self::busy(error),
            FileError::Io { .. } | FileError::Simulated => Self::internal(error),
            _ => Self::internal(error),
        }
    }
}

impl From<LogError> for DoorFailure {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Name(error) => error.into(),
            LogError::Write(error) => error.into(),
            LogError::Read(error) => error.into(),
            LogError::TooLarge { .. } => Self::too_large(error),
            LogError::ForeignReceipt => Self::bad("bad_cursor", error),
            LogError::Incomplete { .. } => Self::unavailable("unavailable", error),
            LogError::Json { .. } | LogError::Snapshot { .. } => Self::internal(error),
            _ => Self::internal(error),
        }
    }
}

impl From<WriteError> for DoorFailure {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Apply(error) => error.into(),
            WriteError::ValueTooLarge { .. }
            | WriteError::ObjectTooLarge { .. }
            | WriteError::VersionTooLarge
            | WriteError::NeedsUpgrade => Self::too_large(error),
            WriteError::Strong { .. } => Self::conflict(STRONG_NAMESPACE, error),
            WriteError::Lasting { .. } => Self::conflict("never_expires", error),
            WriteError::Erased { .. } => Self::conflict("erased", error),
            WriteError::Reserved { .. } => Self::conflict("reserved", error),
            WriteError::WrittenOnce | WriteError::Claims { .. } => {
                Self::conflict("written_once", error)
            }
            WriteError::NotAllowed { .. } => Self::not_allowed(error),
            WriteError::OverQuota(error) => (*error).into(),
            WriteError::Schema(error) => error.into(),
            WriteError::Busy => Self::busy(error),
            WriteError::OutboxFull { .. } => Self::full("outbox_full", error),
            WriteError::Unavailable { .. } => Self::unavailable("unavailable", error),
            WriteError::NotHere => Self::unavailable("not_here", error),
            WriteError::NoClock => Self::unavailable("no_clock", error),
            WriteError::Timeout { .. } => Self::late("timeout", error),
            WriteError::Leaving => Self::unavailable("leaving", error),
            WriteError::Damaged => Self::new(FailureClass::Internal, "damaged", error),
            WriteError::Store(error) => error.into(),
            WriteError::Unknown { .. } => Self::late("store_unknown", error),
            error => Self::internal(error),
        }
    }
}

impl From<ReadError> for DoorFailure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Strong { .. } => Self::conflict(STRONG_NAMESPACE, error),
            ReadError::NotAllowed { .. } => Self::not_allowed(error),
            ReadError::Busy | ReadError::TooLong { .. } => Self::busy(error),
            ReadError::Unavailable { .. } => Self::unavailable("unavailable", error),
            ReadError::NotHere => Self::unavailable("not_here", error),
            ReadError::Behind => Self::unavailable("behind", error),
            ReadError::Timeout { .. } => Self::late("timeout", error),
            ReadError::Damaged => Self::new(FailureClass::Internal, "damaged", error),
            ReadError::Store(error) => error.into(),
            error => Self::internal(error),
        }
    }
}

impl From<ApplyOp> for DoorFailure {
    fn from(error: ApplyOp) -> Self {
        let code = refusal_code(&error);
        let class = match code {
            "not_found" | "no_element" => FailureClass::NotFound,
            "too_large" => FailureClass::TooLarge,
            "payload_refused" => FailureClass::Bad,
            "internal" => FailureClass::Internal,
            _ => FailureClass::Conflict,
        };
        if let ApplyOp::WrongKind { found, .. } = error {
            let advice =
                format!("use another key, an operation for a {found}, or delete this key first");
            return Self::new(class, code, format!("{error}: {advice}"));
        }
        Self::new(class, code, error)
    }
}

impl From<StoreFailure> for DoorFailure {
    fn from(error: StoreFailure) -> Self {
        let (class, code) = match error {
            StoreFailure::Full => (FailureClass::Full, "store_full"),
            StoreFailure::Late => (FailureClass::Late, "store_late"),
            StoreFailure::Stalled => (FailureClass::Unavailable, "store_stalled"),
            StoreFailure::Broken { .. } => (FailureClass::Internal, "store_broken"),
            _ => (FailureClass::Internal, "internal"),
        };
        Self::new(class, code, error)
    }
}

impl From<LimitMember> for DoorFailure {
    fn from(error: LimitMember) -> Self {
        match error {
            LimitMember::Itself => Self::conflict("itself", error),
            LimitMember::NotAllowed { .. } => Self::not_allowed(error),
            LimitMember::TooLong | LimitMember::Wildcard(_) => Self::bad("bad_grants", error),
            LimitMember::Store(error) => error.into(),
            LimitMember::Full | _ => Self::full("too_many", error),
        }
    }
}

impl From<SetRole> for DoorFailure {
    fn from(error: SetRole) -> Self {
        match error {
            SetRole::Record(error) => error.into(),
            SetRole::Unknown | SetRole::Ephemeral | SetRole::NoStorage => {
                Self::conflict("bad_role", error)
            }
            _ => Self::internal(error),
        }
    }
}

impl From<InviteError> for DoorFailure {
    fn from(error: InviteError) -> Self {
        match error {
            InviteError::MayNotAdmit => Self::forbidden("may_not_admit", error),
            InviteError::EarlierRelease => Self::conflict("old_release", error),
            InviteError::Issue(_) => Self::busy(error),
            InviteError::NoAddress => Self::conflict("no_address", error),
            InviteError::Terms(_) | InviteError::Wildcard(_) => Self::bad("bad_ticket", error),
            InviteError::UnknownTicket => Self::missing("no_ticket", error),
            InviteError::Record(error) => meshwork_node::CreateToken::Refused(error).into(),
            InviteError::Entropy => Self::internal(error),
            InviteError::Store(error) => error.into(),
            _ => Self::internal(error),
        }
    }
}

impl From<ManageLeaf> for DoorFailure {
    fn from(error: ManageLeaf) -> Self {
        match error {
            ManageLeaf::Unknown => Self::missing("no_leaf", error),
            ManageLeaf::NoName | ManageLeaf::NameTaken => Self::conflict("leaf_name", error),
            ManageLeaf::Label => Self::bad("bad_label", error),
            ManageLeaf::Unavailable(_) => Self::unavailable("unavailable", error),
            _ => Self::internal(error),
        }
    }
}

impl From<StrongError> for DoorFailure {
    fn from(error: StrongError) -> Self {
        match error {
            StrongError::NoGroup => Self::unavailable("no_strong_group", error),
            StrongError::Unavailable => Self::unavailable("strong_unavailable", error),
            StrongError::NoMajority { .. } => Self::unavailable("no_majority", error),
            StrongError::Unknown => Self::late("unknown_outcome", error),
            StrongError::Schema(error) => error.into(),
            StrongError::DiskFull => Self::full("store_full", error),
            StrongError::Busy => Self::busy(error),
            StrongError::NotAllowed { .. } => Self::not_allowed(error),
            StrongError::Refused(refusal) => refusal.into(),
            error => Self::internal(error),
        }
    }
}

impl From<Refusal> for DoorFailure {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::SessionExpired { .. } => Self::conflict("session_expired", refusal),
            Refusal::NoNamespace { .. } => Self::missing("no_namespace", refusal),
            Refusal::TooLarge { .. } => Self::too_large(refusal),
            Refusal::Full(_) => Self::full("full", refusal),
            Refusal::Held { .. } => Self::conflict("held", refusal),
            Refusal::NotBlank => Self::conflict("not_blank", refusal),
            Refusal::Restoring { .. } => Self::conflict("restoring", refusal),
            Refusal::BadBackup(_) => Self::bad("bad_backup", refusal),
            Refusal::Reserved { .. } | Refusal::Claims { .. } => {
                Self::conflict("reserved", refusal)
            }
            Refusal::Ordinary { .. } => Self::missing("no_namespace", refusal),
            Refusal::Deadlock { .. } => Self::conflict("deadlock", refusal),
            Refusal::Forgotten { .. }
            | Refusal::TooManyAnswers { .. }
            | Refusal::OutOfPlace { .. } => Self::conflict("refused", refusal),
            _ => Self::internal(refusal),
        }
    }
}

impl From<ResetStrong> for DoorFailure {
    fn from(error: ResetStrong) -> Self {
        match error {
            ResetStrong::Asks
            | ResetStrong::NoGroup
            | ResetStrong::Alive
            | ResetStrong::Others
            | ResetStrong::Restart => Self::conflict("not_lost", error),
            ResetStrong::Store(_) | _ => Self::internal(error),
        }
    }
}

impl From<ResumeStrong> for DoorFailure {
    fn from(error: ResumeStrong) -> Self {
        match error {
            ResumeStrong::Nothing | ResumeStrong::Replaced | ResumeStrong::GivenUp => {
                Self::conflict("not_aside", error)
            }
            ResumeStrong::Open(_) | _ => Self::internal(error),
        }
    }
}

impl From<RecoverStrong> for DoorFailure {
    fn from(error: RecoverStrong) -> Self {
        match error {
            RecoverStrong::Asks
            | RecoverStrong::NoCopy
            | RecoverStrong::Majority
            | RecoverStrong::CutOff
            | RecoverStrong::Changed
            | RecoverStrong::Restart => Self::conflict("not_lost", error),
            RecoverStrong::Early { .. } => Self::unavailable("early", error),
            RecoverStrong::Backup { .. } | RecoverStrong::Open(_) | _ => Self::internal(error),
        }
    }
}

impl From<StrongKeyError> for DoorFailure {
    fn from(error: StrongKeyError) -> Self {
        match error {
            StrongKeyError::Key(error) => error.into(),
            StrongKeyError::Request(error) => error.into(),
            _ => Self::internal(error),
        }
    }
}

impl From<IdError> for DoorFailure {
    fn from(error: IdError) -> Self {
        match error {
            IdError::Lost => Self::unavailable("strong_unavailable", error),
            IdError::NoWorker => Self::full("full", error),
            IdError::Over => Self::internal(error),
            IdError::Request(error) => error.into(),
            _ => Self::internal(error),
        }
    }
}

impl From<AcquireError> for DoorFailure {
    fn from(error: AcquireError) -> Self {
        match error {
            AcquireError::Deadlock(cycle) => Refusal::Deadlock { cycle }.into(),
            AcquireError::TimedOut => Self::conflict("held", error),
            AcquireError::Request(error) => error.into(),
            _ => Self::internal(error),
        }
    }
}

impl From<FindMember> for DoorFailure {
    fn from(error: FindMember) -> Self {
        match error {
            FindMember::None { .. } => Self::missing("no_such_member", error),
            FindMember::Several { .. } => Self::conflict("several_members", error),
            _ => Self::internal(error),
        }
    }
}

impl From<RemoveError> for DoorFailure {
    fn from(error: RemoveError) -> Self {
        match error {
            RemoveError::Unknown => Self::missing("no_such_member", error),
            RemoveError::Alive => Self::conflict("alive", error),
            RemoveError::Myself => Self::conflict("myself", error),
            RemoveError::Stays => Self::conflict("stays", error),
            RemoveError::LastCopies { .. } | RemoveError::UnknownCopies => {
                Self::conflict("last_copies", error)
            }
            RemoveError::Going => Self::late("going", error),
            RemoveError::NotAllowed => Self::not_allowed(error),
            RemoveError::Full => Self::full("too_many", error),
            _ => Self::internal(error),
        }
    }
}

impl From<FailContact> for DoorFailure {
    fn from(error: FailContact) -> Self {
        match error {
            FailContact::NoSuchName { .. } => Self::late("no_such_name", error),
            FailContact::Unreachable | FailContact::Broken => Self::late("unreachable", error),
            FailContact::Myself => Self::conflict("myself", error),
            FailContact::NotAMember(_) => Self::conflict("not_a_member", error),
            FailContact::Refused(_) => Self::conflict("refused", error),
            _ => Self::internal(error),
        }
    }
}
