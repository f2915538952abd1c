//! The parts of the node that the server, the simulator and the program use, by their folders.
//!
//! Applications do not need them, and they may change in any release.

pub mod access {
    pub use crate::access::authority::{Authority, DeadlineClock, SystemClock};
    pub use crate::access::origin::RightOrigin;
    pub use crate::access::rights::{Access, AccessDenied, Need, check_node, with_key};
    pub use crate::access::tokens::{known_token, look_up_token, store_token};
}

pub mod admin {
    pub use crate::admin::erasures::{
        erase, erasures, follow_erasures, pending_erasers, reopen_erased,
    };
    pub use crate::admin::link_rates::link_rates;
    pub use crate::admin::mesh_keys::{certify_mesh_key, confirm_mesh_key, mesh_keys};
    pub use crate::admin::old_members::EnforcedSetting;
    pub use crate::admin::renewals::describe_late_renewals;
    pub use crate::admin::rollback::{audit_progress, begin_audit, describe_rollback};
    pub use crate::admin::room::{is_cold, own_usage};
    pub use crate::admin::zones::{plan_failover, remove_zones, zone_backlogs, zone_risks};
}

pub mod backup {
    pub use crate::backup::archives::{
        ArchiveProgress, ArchiveReports, ArchiveStatus, archive_statuses, report_archive,
    };
    pub use crate::backup::changes::{ChangeCursor, ChangePage, export_changes};
    pub use crate::backup::contents::{begin_content, export_content, finish_content};
    pub use crate::backup::import::{
        ImportError, ImportedKey, RestoreMode, import_seen, import_states,
    };
    pub use crate::backup::losses::{LossAnswer, loss_answers};
    pub use crate::backup::records::{
        ImportedRecords, MeshRecords, export_records, import_records,
    };
    pub use crate::backup::request::{BackupRequest, decode, encode};
    pub use crate::backup::rewrite::{RestoreTurn, SavedSettings, TURN, write_anew};
    pub use crate::backup::scan::{ScanPosition, StatePage, export_states};
    pub use crate::backup::testimony::StorePosition;
    pub use crate::setup::restoring::{begin_restore, finish_restore, is_restoring};
}

pub mod driver {
    pub use crate::driver::admit::{AdmitCommand, Visitor, WantedInvite};
    pub use crate::driver::background::BackgroundWork;
    pub use crate::driver::changes::Changes;
    pub use crate::driver::command::{Command, DriverCommand, NodeCall, NodeRequest};
    pub use crate::driver::copies::Copies;
    pub use crate::driver::dispatcher::Dispatcher;
    pub use crate::driver::extensions::Extensions;
    pub use crate::driver::followers::Follower;
    pub use crate::driver::leaving::Leaving;
    pub use crate::driver::limits::room::{FREE_BYTES, NoRoom, ROOM_BYTES, Room, Taken};
    pub use crate::driver::limits::shares::{PoolPermit, RefusePermit, SharedPool, SharedRate};
    pub use crate::driver::limits::{HOLDS_MAX, Limits, WorkFailed};
    pub use crate::driver::listeners::Listener;
    pub use crate::driver::node_span::NodeSpan;
    pub use crate::driver::removing::Removal;
    pub use crate::driver::request_spans::RequestTrace;
    pub use crate::driver::unsettled::UnsettledReferences;
    pub use crate::driver::{Running, reply};
}

pub mod event_log {
    pub use crate::event_log::consumer::{ConsumerPosition, log_consumer};
    pub use crate::event_log::read::PAGE_MAX;
}

pub mod files {
    pub use crate::copies::uses::DELETED_PLACEHOLDERS;
    pub use crate::files::entry::{FileEntry, FileRule, FoundFile, NewVersion, files_in};
    pub use crate::files::info::time_of;
    pub use crate::files::paths::{content_type_of, is_of_desktop};
    pub use crate::files::permission::may_write_value;
    pub use crate::files::purge_notes::PurgeTimes;
    pub use crate::files::references::{HeldReferences, is_file_cut_off, new_reference};
    pub use crate::files::rewind::{
        FileRewind, RewindFinding, history_period, restore_past, rewind_of,
    };
    pub use crate::files::upload::{
        FileUpload, ReceivedFile, RelayedContent, discard_uploads, unfinished_uploads,
    };
    pub use meshwork_store::internals::UnfinishedUpload;
}

pub mod fleet {
    pub use crate::fleet::feeds::{LeafCounts, LeafHub};
    pub use crate::fleet::gateways::grants_for_leaves;
    pub use crate::fleet::inventory::leaf_writers;
    pub use crate::fleet::projects::deletion::delete_project;
    pub use crate::fleet::projects::follow::{JoinedProjects, ProjectRight};
    pub use crate::fleet::projects::record::ProjectInvitation;
    pub use crate::fleet::projects::requests::{ProjectRequests, ShareProject};
    pub use crate::fleet::projects::user::ProjectUser;
    pub use crate::fleet::quotas::ReplicaQuota;
    pub use crate::fleet::session::LeafSession;
    pub use crate::fleet::tickets::{bind_ticket, store_ticket};
    pub use meshwork_leaf::packing::pack;
}

pub mod holders {
    pub use crate::copies::census::{CopyTotals, copy_totals, loss_without};
    pub use crate::copies::finding::{
        CopyEvidence, FoundCopies, find_copies, withdraw_folder_copy,
    };
    pub use crate::copies::map::{COPIES, HolderMap, HolderSeat, MapChange};
    pub use crate::copies::record::{LocationChange, change_locations};
    pub use crate::copies::verdict::{ContentCopies, CopyState};
    pub use crate::holders::ledger::{CacheNote, RoomLedger};
    pub use crate::holders::need::{ReadReferences, may_need, read_references, retire};
    pub use crate::holders::plan::{
        CareResult, CareVerdict, ContentNeed, HeldPart, HolderAim, HolderOutput, HolderPlan,
        NeededContent, OwnCopies, OwnDuty,
    };
    pub use crate::holders::providers::file_providers;
    pub use crate::holders::space::SpaceLimits;
    pub use crate::mesh::loss::FileLoss;
    pub use crate::transfer::record::{ContentRecord, CopyKind, CopyLocation};
    pub use crate::transfer::{Admission, Newcomer};
}

pub mod keys {
    pub use crate::driver::followers::WatchCoverage;
    pub use crate::keys::receipts::{await_second_copy, locate_versions};
    pub use crate::keys::resume::{is_stale_server, watch_covering};
}

pub mod linked {
    pub use crate::linked::message::{
        LINK_ANSWER_BYTES_MAX, LinkError, LinkLine, LinkResult, seal, unseal,
    };
    pub use crate::linked::progress::{LinkState, MeshLinkStatus, link_statuses};
    pub use crate::linked::runner::run_links;
    pub use crate::linked::setting::{
        MeshLink, add_link, check_linkable, mesh_links, prepare_link, remove_link,
    };
    pub use crate::linked::source::answer_link;
}

pub mod mesh {
    pub use crate::driver::lifetimes::EndedLifetimes;
    pub use crate::mesh::handover::{LastCopies, StaysMember};
    pub use crate::mesh::serving::{
        ClaimsStatus, NodeStalls, UndeliveredKeys, claims_status, client_limits,
        compare_with_servers, copies_least, data_files, derive_key, export_span, exports_spans,
        file_contents, grants_of_member, has_ended_lifetime, has_writes, is_encrypted,
        is_only_member, member_names, mirror_for, node_span, node_stalls, responds, set_user,
        store_failure, undelivered_keys, unsafe_contents, unused_name, user_of,
    };
    pub use crate::mesh::{Departure, depart, placed, recall_documents, remove_dead_member};
}

pub mod planted {
    pub use crate::planted::{NodeBug, crash_after, planted, with};
}

#[cfg(feature = "query")]
pub mod query {
    pub use crate::mesh::session::SeenVersion;
    pub use crate::query::answer::{RowSet, ShownRow};
    pub use crate::query::ask::{LiveRows, run};
    pub use crate::query::cell::{Cell, CellContent};
    pub use crate::query::file::{FailView, RowChange, ViewFile};
    pub use crate::query::follow::{FeedEnd, ViewFeed};
    pub use crate::query::fresh::Awaited;
    pub use crate::query::json_types::compare_digits_too;
    pub use crate::query::live::LiveView;
    pub use crate::query::local::{ChangedNames, LocalView, ViewChanged, ViewStage};
    pub use crate::query::own_rows::RowCopies;
    pub use crate::query::reader::{QueryScope, ReadRows, TIMEOUT, ViewQuery, ViewReader};
    pub use crate::query::restrict::limit_query_memory;
    pub use crate::query::row::ViewRow;
    pub use crate::query::splice::{RowSplice, differences};
}

#[cfg(feature = "queues")]
pub mod queues {
    pub use crate::queues::worker::Turn;
}

pub mod quotas {
    pub use crate::admin::patterns::{PatternMatches, count_matches, with_braces, with_stars};
    pub use crate::fleet::strong_share::{admit_jobs, prune_shares};
    pub use crate::mesh::quotas::{
        admit_item, admit_move, await_usage, largest_accounts, quota_rules, quotas_before,
        set_quota,
    };
}

pub mod schemas {
    pub use crate::driver::schemas::{KnownSchemas, SchemaFeed, compile_schema, rules_of};
    pub use crate::mesh::schemas::{SchemaWriter, WriterIdentity, follow_schemas, set_writer};
}

#[cfg(feature = "sagas")]
pub mod sagas {
    pub use crate::sagas::call::ServiceCaller;
    pub use crate::sagas::changes::KeyWrite;
    pub use crate::sagas::definition::{SagaStep, StepAction, StepCall};
    pub use crate::sagas::handle::NewSaga;
    pub use crate::sagas::held::{HeldSaga, SagaOrders};
    pub use crate::sagas::plan::{StepEnd, StepWay};
    pub use crate::sagas::records::lane_of;
    pub use crate::sagas::run::StepHands;
    pub use crate::sagas::served::CallRunner;
    pub use crate::sagas::services::{CallCount, CalledServices};
    pub use crate::sagas::step::as_result;
    pub use crate::sagas::two_phase::{TransactionParts, TransactionPhases};
    pub use crate::sagas::worker::{SagaChoice, SagaTurn, SagaWorker, TTL};
}

pub mod settings {
    pub use crate::setup::settings::backup::BackupSettings;
    pub use crate::setup::settings::sagas::SagaSettings;
}

pub mod spans {
    pub use crate::spans::OpenSpan;
}

pub mod strong {
    pub use crate::fleet::strong_share::act_within_share;
    pub use crate::strong::plain::{PlainWatch, revision_of};
    pub use crate::strong::records;
    pub use crate::strong::stale::{find_stale, poll_strong_revision};
    pub use crate::strong::suspension::{SuspendedLock, resume_lock, suspend_lock};
    #[cfg(all(feature = "queues", feature = "sagas"))]
    pub use crate::strong_merge::{MergedStrong, StrongMerge, StrongMergeMode};
    pub use meshwork_strong::count_at;
    pub use meshwork_strong::internals::sequences_in;
}

pub mod transfer {
    pub use crate::transfer::SpaceGrant;
    pub use crate::transfer::figures::{DeletedContent, UnsafeContents};
    pub use crate::transfer::loans::{
        ContentArrival, ContentLender, ContentLoans, FolderForm, LENT_BYTES_MAX, OpeningFolder,
    };
    pub use crate::transfer::message::{KeepAnswer, KeepWish, WrittenReference};
    pub use crate::transfer::offers::FolderOffer;
    pub use crate::transfer::traffic::ContentTraffic;
    pub use crate::transfer::{Admission, ContentPlaces, Contents, Newcomer};
}

pub mod values {
    pub use crate::values::json::answers::{KeyAnswer, KeyValue, ListElement, ValueOrigin};
    pub use crate::values::json::size::{JsonSize, update_record};
    pub use crate::values::json::values::{
        ShownValue, ValueReader, is_slow, shown_key, shown_values,
    };
    pub use crate::values::json::{bytes, contents};
    pub use crate::values::late_edits::{
        expect_late_edits, restore_late_edits, risk_of_late_edits,
    };
    pub use crate::values::open_texts::{HeldText, TextState, hold_text};
    pub use crate::values::past::VisiblePast;
    pub use crate::values::questions::{
        Answer, Question, Unanswered, UnansweredReason, answer_all,
    };
}
