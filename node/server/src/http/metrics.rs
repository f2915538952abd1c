//! `/metrics`: the text format of Prometheus, version 0.0.4.
//!
//! The text is written by hand, because nearly all figures are snapshots of counters that other
//! parts of the node have. A registry would only be refilled for each request.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use meshwork_net::{NetStats, RefuseReason};
use meshwork_node::RoomUsage;
use meshwork_node::internals::fleet::LeafCounts;
use meshwork_node::internals::sagas::{CallCount, CalledServices};
use meshwork_node::strong::StrongStatus;
use meshwork_protocol::internals::ZoneBacklog;
use meshwork_protocol::{FilesStatus, Status};

use super::tally::{AnsweredRequests, RequestTally, reason_name};
use crate::answers::links::MeshLinkStatus;
use crate::answers::node::{ArchiveStatus, HangingPart};

/// The content type of the page.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Writes metrics. The doc comment of an entry is its help text. An entry has one value, or a value
/// for each value of a label.
macro_rules! metrics {
    ($page:ident $(
        $(#[doc = $help:literal])+
        $kind:ident $name:ident $(by $label:ident)?: $value:expr;
    )+) => {$(
        $page.family(stringify!($name), stringify!($kind), concat!($($help),+));
        metrics!(@write $page, $value $(, $label)?);
    )+};
    (@write $page:ident, $value:expr) => {
        $page.sample("", &[], $value);
    };
    (@write $page:ident, $values:expr, $label:ident) => {
        for (of, value) in $values {
            $page.sample("", &[(stringify!($label), of)], value);
        }
    };
}

/// Returns the page. After the node has stopped there is no status, and the page has only the
/// figures of the API server itself.
pub(super) fn page(
    status: Option<&Status>,
    net: &NetStats,
    tally: &RequestTally,
    services: &CalledServices,
    leaves: &LeafCounts,
    started_s: u64,
) -> String {
    let mut page = Page::default();
    metrics! { page
        /// When the API opened, in seconds since 1970.
        gauge process_start_time_seconds: started_s;
        /// The release that runs; always 1.
        gauge meshwork_build_info by version: [(env!("CARGO_PKG_VERSION"), 1)];
        /// Whether the node behind the API runs.
        gauge meshwork_up: u8::from(status.is_some());
    }
    if let Some(status) = status {
        members_and_partitions(&mut page, status);
        holdings(&mut page, status);
        files(&mut page, &status.files);
        strong(&mut page, &status.strong);
        counts(&mut page, status);
    }
    network(&mut page, net);
    requests(&mut page, &tally.snapshot());
    calls(&mut page, services);
    fleet(&mut page, leaves);
    page.text
}

/// Returns the part of the page about continuous backups.
pub(super) fn archives(archives: &[ArchiveStatus]) -> String {
    let mut page = Page::default();
    let lag_ms = archives.iter().map(|it| it.lag_ms).max().unwrap_or(0);
    metrics! { page
        /// Continuous backups that have reported to this node since its start.
        gauge meshwork_archives: archives.len();
        /// Continuous backups that are late, incomplete or failing.
        gauge meshwork_archives_failing: archives.iter().filter(|it| it.problem.is_some()).count();
        /// The longest period of recent writes that an archive may lack; 0 without archives.
        gauge meshwork_archive_lag_seconds: Duration::from_millis(lag_ms).as_secs_f64();
    }
    page.text
}

/// Returns the part of the page about disks, folders and services that do not answer.
pub(super) fn hanging(found: &[HangingPart]) -> String {
    let mut page = Page::default();
    let count = |part: &str| found.iter().filter(|it| it.part == part).count();
    metrics! { page
        /// Parts for which the node waits in vain. `meshwork status` names them.
        gauge meshwork_hanging by part: super::hangs::PARTS.map(|part| (part, count(part)));
    }
    page.text
}

pub(super) fn losses(answers: &[crate::answers::node::LossAnswer]) -> String {
    let mut page = Page::default();
    metrics! { page
        /// Machines that can be lost for good without a loss of data. For `backup`, 0 means that the mesh cannot be restored.
        gauge meshwork_survivable_losses by part: answers.iter().map(|it| (it.part.as_str(), it.survives));
    }
    if let Some(totals) = answers.iter().find_map(|it| it.contents) {
        metrics! { page
            /// Contents of the current files in the whole mesh, by the state of their copies.
            gauge meshwork_mesh_contents by state:
                [("safe", totals.safe), ("short", totals.short), ("lost", totals.lost), ("unknown", totals.unknown)];
        }
    }
    page.text
}

/// Returns the part of the page about zones, which is empty unless several hold replicas.
pub(super) fn zones(zones: &BTreeMap<String, ZoneBacklog>) -> String {
    if zones.is_empty() {
        return String::new();
    }
    let mut page = Page::default();
    let escape = |zone: &String| zone.replace('\\', "\\\\").replace('"', "\\\"");
    let labels = Vec::from_iter(zones.keys().map(escape));
    let zones = || labels.iter().map(String::as_str).zip(zones.values());
    metrics! { page
        /// Age of the oldest change or file content on this node that a zone has not confirmed.
        gauge meshwork_zone_backlog_age_seconds by to_zone:
            zones().map(|(zone, it)| (zone, Duration::from_millis(it.age_ms).as_secs_f64()));
        /// Whether a part of the backlog is from before the start, and thus older than reported.
        gauge meshwork_zone_backlog_predates_start by to_zone:
            zones().map(|(zone, it)| (zone, u8::from(it.predates_start)));
        /// Deltas and hints for the replicas in a zone.
        gauge meshwork_zone_backlog_changes by to_zone: zones().map(|(zone, it)| (zone, it.changes));
        /// File contents on this node without a confirmed copy in a zone.
        gauge meshwork_zone_backlog_contents by to_zone:
            zones().map(|(zone, it)| (zone, it.contents));
    }
    page.text
}

/// Returns the part of the page about the room for contents, and about their use.
pub(super) fn room(usage: &RoomUsage) -> String {
    let mut page = Page::default();
    let cold_reads = usage.reads.saturating_sub(usage.warm_reads);
    metrics! { page
        /// The part of the room that is free for further required copies.
        gauge meshwork_files_room_free_bytes: usage.free_bytes();
        /// Space on this node for further copies of contents.
        gauge meshwork_files_cache_bytes: usage.cache_bytes;
        /// Reads of files: warm found the content on this node, cold fetched it from a member.
        counter meshwork_files_reads_total by tier:
            [("warm", usage.warm_reads), ("cold", cold_reads)];
    }
    page.text
}

/// Returns the part of the page about links from other meshes.
pub(super) fn mesh_links(links: &[MeshLinkStatus]) -> String {
    let mut page = Page::default();
    let lag_ms = links.iter().map(|it| it.lag_ms).max().unwrap_or(0);
    metrics! { page
        /// Links from other meshes.
        gauge meshwork_mesh_links: links.len();
        /// Links from other meshes that are late, incomplete or failing.
        gauge meshwork_mesh_links_failing: links.iter().filter(|it| it.is_failing()).count();
        /// The longest period of a source's recent writes that this mesh may lack; 0 without links.
        gauge meshwork_mesh_link_lag_seconds: Duration::from_millis(lag_ms).as_secs_f64();
    }
    page.text
}

fn fleet(page: &mut Page, leaves: &LeafCounts) {
    let changes = [
        ("merged", &leaves.merged),
        ("refused", &leaves.refused),
        ("throttled", &leaves.throttled),
        ("forked", &leaves.forked),
    ];
    metrics! { page
        /// Leaves that are connected to this node.
        gauge meshwork_leaves: leaves.connected.load(Relaxed);
        /// Connections of leaves that have proved their ids.
        counter meshwork_leaf_sessions_total: leaves.sessions.load(Relaxed);
        /// Connections of leaves that ended with a denial, such as a revoked ticket.
        counter meshwork_leaf_denials_total: leaves.denied.load(Relaxed);
        /// Connections of leaves that were closed at a limit of this node.
        counter meshwork_leaf_overloads_total: leaves.overloaded.load(Relaxed);
        /// Changes of leaves by outcome: throttled ones wait for the rate or the quota, and forked
        /// ones reveal a restored or cloned store.
        counter meshwork_leaf_changes_total by outcome:
            changes.map(|(outcome, count)| (outcome, count.load(Relaxed)));
        /// Readings of leaves that this node has written.
        counter meshwork_leaf_readings_total: leaves.readings.load(Relaxed);
    }
}

fn members_and_partitions(page: &mut Page, status: &Status) {
    let members = || status.members.iter();
    let in_state = |state| (state, members().filter(|it| it.state == state).count());
    let linked = |way| {
        let links = members().filter_map(|member| member.link.as_ref());
        let links = links.filter(|link| match &link.through {
            Some(_) => way == "relayed",
            None => way == link.transport,
        });
        (way, links.count())
    };
    let placed = members()
        .find(|member| member.me)
        .map_or(0, |me| me.partitions);
    let partitions = [
        ("held", placed.saturating_sub(status.partitions_filling)),
        ("filling", status.partitions_filling),
        ("leaving", status.partitions_leaving),
    ];
    metrics! { page
        /// Known members, including this node, by state.
        gauge meshwork_members by state:
            ["alive", "suspect", "down", "left", "removed"].map(in_state);
        /// Whether this node reaches no other member although there are some. Its answers may be
        /// outdated.
        gauge meshwork_isolated: u8::from(status.isolated);
        /// Connected members, by the transport of the link, or relayed by another member.
        gauge meshwork_net_links_by_way by way: ["quic", "tcp", "web", "relayed"].map(linked);
        /// Partitions by state: held are complete, filling are backfilled from other replicas,
        /// leaving are handed over.
        gauge meshwork_partitions by state: partitions;
    }
}

fn holdings(page: &mut Page, status: &Status) {
    let store = &status.store;
    let without_disk = status.members.iter().filter(|member| member.disk.is_some());
    metrics! { page
        /// Keys stored on this node.
        gauge meshwork_objects: status.objects;
        /// Changes that wait for other replicas, and hints for offline replicas.
        gauge meshwork_outbox_deltas: status.outbox_deltas;
        /// Bytes of the changes that wait for other replicas.
        gauge meshwork_outbox_bytes: status.outbox_bytes;
        /// Partitions to sync with replicas that were offline for long.
        gauge meshwork_outbox_partitions: status.outbox_partitions;
        /// Crashes after which other members may still have puts that this node has lost.
        gauge meshwork_open_gaps: status.open_gaps;
        /// Whether the store refuses writes.
        gauge meshwork_store_failed: u8::from(status.store_failure.is_some());
        /// Members that report a store that refuses writes.
        gauge meshwork_members_store_failed: without_disk.count();
        /// Memory of the storage engine, for its cache and for records that are not in a table yet.
        gauge meshwork_store_memory_bytes: store.memory_bytes;
        /// Bytes of the storage engine's journals on the disk.
        gauge meshwork_store_journal_bytes: store.journal_bytes;
        /// How long the oldest records that are due for a table have waited; 0 if none are due.
        gauge meshwork_store_flush_age_seconds:
            Duration::from_millis(store.flush_age_ms).as_secs_f64();
        /// While the disk is full: the bytes that must be free before the node accepts writes again.
        gauge meshwork_store_needed_bytes: store.bytes_needed.unwrap_or(0);
    }
}

/// Writes the figures of the contents of files.
fn files(page: &mut Page, files: &FilesStatus) {
    // Without `..`, the compiler reports a figure that has no metric.
    let FilesStatus {
        contents,
        kept_bytes,
        cached_bytes,
        room_bytes,
        short,
        alone,
        alone_bytes,
        sent_bytes,
        received_bytes,
        freed,
        collected,
    } = files;
    metrics! { page
        /// Contents of files of more than 64 KiB on this node.
        gauge meshwork_files_contents: contents;
        /// Size of these contents: kept are stored here by the mesh, cached were written or read
        /// here.
        gauge meshwork_files_bytes by kind: [("kept", kept_bytes), ("cached", cached_bytes)];
        /// Space on this node for the contents that the mesh stores here.
        gauge meshwork_files_room_bytes: room_bytes;
        /// Contents on this node that too few members keep.
        gauge meshwork_files_short: short;
        /// Contents that only this node has.
        gauge meshwork_files_alone: alone;
        /// Size of the contents that only this node has.
        gauge meshwork_files_alone_bytes: alone_bytes;
        /// Bytes of contents to and from members.
        counter meshwork_files_transferred_bytes_total by direction:
            [("in", received_bytes), ("out", sent_bytes)];
        /// Deleted contents: spare are kept by other members, unused are needed by no file.
        counter meshwork_files_deleted_total by reason: [("spare", freed), ("unused", collected)];
    }
}

/// Writes the figures of the strong group. Most are absent on a node outside the group.
fn strong(page: &mut Page, status: &StrongStatus) {
    metrics! { page
        /// Whether this node should take part in the strong group and does not.
        gauge meshwork_strong_out: u8::from(status.out.is_some());
        /// Whether the strong group waits, because no majority of its voters answers.
        gauge meshwork_strong_no_majority: u8::from(status.majority == Some(false));
    }
    if status.role.is_empty() || status.role == "none" {
        return;
    }
    metrics! { page
        /// The strong group's term: it grows with each election.
        gauge meshwork_strong_term: status.term;
        /// Commands of the strong group applied here.
        gauge meshwork_strong_revision: status.revision;
        /// Bytes of the strong group's log here.
        gauge meshwork_strong_log_bytes: status.log_bytes;
    }
    if let Some(lag) = status.members.iter().filter_map(|member| member.lag).max() {
        metrics! { page
            /// Log entries that the slowest member lacks; on the leader only.
            gauge meshwork_strong_lag_entries: lag;
        }
    }
}

/// Writes the counters of the replication engine and of the member list.
fn counts(page: &mut Page, status: &Status) {
    for (name, help, count) in status.counts.each() {
        let name = match name {
            "damaged" => "damaged_records",
            "expired" => "keys_expired",
            "malformed" => "malformed_messages",
            name => name,
        };
        page.counter(&format!("meshwork_{name}_total"), help, count);
    }
    for (name, help, count) in status.member_counts.each() {
        page.counter(&format!("meshwork_membership_{name}_total"), help, count);
    }
    metrics! { page
        /// Frames from members that were invalid or answered no request.
        counter meshwork_frames_refused_total: status.frames_refused;
    }
}

fn network(page: &mut Page, net: &NetStats) {
    // Without `..`, the compiler reports a counter that has no metric.
    let NetStats {
        links,
        bytes_in,
        bytes_out,
        frames_in,
        frames_out,
        dials,
        dials_failed,
        relaying,
        relayed,
        relays_refused,
        handshakes_dropped,
        refused,
        refused_by_peers,
    } = net;
    metrics! { page
        /// Connected members.
        gauge meshwork_net_links: links;
        /// Bytes of frames to and from members.
        counter meshwork_net_bytes_total by direction: [("in", bytes_in), ("out", bytes_out)];
        /// Frames to and from members.
        counter meshwork_net_frames_total by direction: [("in", frames_in), ("out", frames_out)];
        /// Connections between other members that this node relays.
        gauge meshwork_net_relaying: relaying;
        /// Attempts to connect.
        counter meshwork_net_dials_total: dials;
        /// Attempts to connect that did not reach the intended member.
        counter meshwork_net_dials_failed_total: dials_failed;
        /// Connections between other members that this node has relayed.
        counter meshwork_net_relayed_total: relayed;
        /// Connections between other members that this node declined to relay.
        counter meshwork_net_relays_refused_total: relays_refused;
        /// Unauthenticated connections dropped to make room for newer ones.
        counter meshwork_net_handshakes_dropped_total: handshakes_dropped;
        /// Connections that this node refused, by reason.
        counter meshwork_net_refused_total by reason: by_reason(refused);
        /// Connections that peers refused to this node, by reason.
        counter meshwork_net_refused_by_peers_total by reason: by_reason(refused_by_peers);
    }
}

/// Returns a count for every reason. A series that appears only with its first event would hide
/// that event from `rate()`.
fn by_reason(counted: &[(RefuseReason, u64)]) -> impl Iterator<Item = (&'static str, u64)> {
    RefuseReason::ALL.into_iter().map(|reason| {
        let count = counted.iter().find(|(found, _)| *found == reason);
        (reason_name(reason), count.map_or(0, |(_, count)| *count))
    })
}

fn requests(page: &mut Page, answered: &AnsweredRequests) {
    let help = "Answered HTTP requests, by class of route and status.";
    page.family("meshwork_http_requests_total", "counter", help);
    for ((route, status), count) in &answered.requests {
        let labels = [("route", route.name()), ("status", &status.to_string())];
        page.sample("", &labels, count);
    }
    let help = "Time until HTTP answers began, by class of route.";
    page.family("meshwork_http_request_duration_seconds", "summary", help);
    for (route, (count, sum)) in &answered.took {
        let labels = [("route", route.name())];
        page.sample("_sum", &labels, sum.as_secs_f64());
        page.sample("_count", &labels, count);
    }
}

fn calls(page: &mut Page, services: &CalledServices) {
    let results = [
        ("answered", services.counted(CallCount::Answered)),
        ("failed", services.counted(CallCount::Failed)),
        ("held_back", services.counted(CallCount::HeldBack)),
    ];
    metrics! { page
        /// Services that steps of sagas call and that do not work.
        gauge meshwork_services_failing: services.failing().len();
        /// Calls to services by steps of sagas, by result: held_back if the service had failed
        /// before.
        counter meshwork_service_calls_total by result: results;
    }
}

/// A page during its construction.
#[derive(Default)]
struct Page {
    text: String,
    family: String,
}

impl Page {
    /// Begins a family of samples.
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        name.clone_into(&mut self.family);
        let help = help.trim_start();
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}"));
    }

    /// Writes a family that consists of one counter.
    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "counter", help);
        self.sample("", &[], value);
    }

    /// Writes one sample. The labels come from this program and contain nothing to escape.
    fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<String> = labels
            .iter()
            .map(|(name, label)| format!("{name}=\"{label}\""))
            .collect();
        let labels = match labels.is_empty() {
            true => String::new(),
            false => format!("{{{}}}", labels.join(",")),
        };
        let family = std::mem::take(&mut self.family);
        self.line(format_args!("{family}{suffix}{labels} {value}"));
        self.family = family;
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.text, "{line}").expect("a string takes any text");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::path::Path;

    use axum::http::StatusCode;
    use meshwork_protocol::StoreStatus;
    use meshwork_strong::GroupMember;

    use super::*;
    use crate::http::tally::RouteClass;

    /// Parses the series of a page, and checks the rules of the format and the conventions for
    /// names.
    fn parse(page: &str) -> BTreeMap<String, f64> {
        let mut series = BTreeMap::new();
        let mut families = BTreeSet::new();
        let (mut family, mut kind) = ("", "");
        for line in page.lines() {
            if let Some(help) = line.strip_prefix("# HELP ") {
                family = help.split_once(' ').expect("a help text").0;
                assert!(families.insert(family), "{family} is there twice");
            } else if let Some(typed) = line.strip_prefix("# TYPE ") {
                let (name, found) = typed.split_once(' ').expect("a type");
                assert_eq!(name, family);
                assert!(["counter", "gauge", "summary"].contains(&found));
                assert_eq!(found == "counter", name.ends_with("_total"), "{name}");
                kind = found;
            } else {
                let (name, value) = line.rsplit_once(' ').expect("a value");
                let (base, labels) = name.split_at(name.find('{').unwrap_or(name.len()));
                let suffix = base.strip_prefix(family).expect("a sample of its family");
                assert!(
                    suffix.is_empty() || kind == "summary" && ["_sum", "_count"].contains(&suffix)
                );
                assert!(
                    base.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'),
                    "{base}"
                );
                check_labels(labels);
                let before = series.insert(name.to_owned(), value.parse().expect("a number"));
                assert_eq!(before, None, "{name} is there twice");
            }
        }
        series
    }

    fn check_labels(labels: &str) {
        if labels.is_empty() {
            return;
        }
        let inner = labels
            .strip_prefix('{')
            .and_then(|rest| rest.strip_suffix('}'));
        for label in inner.expect("braces").split(',') {
            let (name, value) = label.split_once('=').expect("a label");
            assert!(name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'));
            let value = value
                .strip_prefix('"')
                .and_then(|rest| rest.strip_suffix('"'));
            assert!(!value.expect("quotes").contains(['"', '\\', '\n']));
        }
    }

    fn status() -> Status {
        Status {
            isolated: false,
            seeks_members: false,
            gathered: Vec::new(),
            members: Vec::new(),
            partitions_filling: 2,
            partitions_leaving: 1,
            objects: 7,
            counting: false,
            outbox_deltas: 4,
            outbox_bytes: 400,
            outbox_partitions: 0,
            open_gaps: 0,
            handed_over: true,
            strong: StrongStatus {
                role: "voter",
                revision: 9,
                members: vec![GroupMember {
                    node: String::new(),
                    role: "voter",
                    lag: Some(2),
                    heard: None,
                    answers: true,
                }],
                ..StrongStatus::default()
            },
            clock_ahead_by_peers: 0,
            clock_is_ahead: false,
            frames_refused: 0,
            store_failure: Some("full".into()),
            store: StoreStatus {
                memory_bytes: 5,
                journal_bytes: 6,
                flush_age_ms: 1500,
                bytes_needed: Some(8),
            },
            files: FilesStatus {
                cached_bytes: 3,
                collected: 4,
                ..FilesStatus::default()
            },
            counts: Default::default(),
            member_counts: Default::default(),
        }
    }

    #[test]
    fn the_page_keeps_to_the_format() {
        let tally = RequestTally::default();
        for (status, ms) in [(StatusCode::OK, 1500), (StatusCode::NOT_FOUND, 500)] {
            tally.note(RouteClass::Keys, status, Duration::from_millis(ms));
        }
        let net = NetStats {
            refused: vec![(RefuseReason::Expired, 3)],
            ..NetStats::default()
        };
        let status = status();
        let services = CalledServices::default();
        let page = |status| {
            page(
                status,
                &net,
                &tally,
                &services,
                &LeafCounts::default(),
                1_700_000_000,
            )
        };
        let series = parse(&page(Some(&status)));
        assert_eq!(series["meshwork_objects"], 7.0);
        assert_eq!(series["meshwork_store_failed"], 1.0);
        assert_eq!(series["meshwork_store_memory_bytes"], 5.0);
        assert_eq!(series["meshwork_store_journal_bytes"], 6.0);
        assert_eq!(series["meshwork_store_flush_age_seconds"], 1.5);
        assert_eq!(series["meshwork_store_needed_bytes"], 8.0);
        assert_eq!(series["meshwork_files_bytes{kind=\"cached\"}"], 3.0);
        let deleted = "meshwork_files_deleted_total{reason=\"unused\"}";
        assert_eq!(series[deleted], 4.0);
        assert_eq!(series["meshwork_strong_revision"], 9.0);
        assert_eq!(series["process_start_time_seconds"], 1.7e9);
        let refused =
            |reason| series[&format!("meshwork_net_refused_total{{reason=\"{reason}\"}}")];
        assert_eq!([refused("expired"), refused("busy")], [3.0, 0.0]);
        let took = "meshwork_http_request_duration_seconds";
        assert_eq!(series[&format!("{took}_sum{{route=\"keys\"}}")], 2.0);
        assert_eq!(series[&format!("{took}_count{{route=\"keys\"}}")], 2.0);
        let stopped = parse(&page(None));
        assert_eq!(stopped["meshwork_up"], 0.0);
        assert!(!stopped.contains_key("meshwork_objects"));
    }

    #[test]
    fn the_reference_lists_every_metric_and_no_other() {
        let (tally, services) = (RequestTally::default(), CalledServices::default());
        let (status, net) = (status(), NetStats::default());
        let page = page(
            Some(&status),
            &net,
            &tally,
            &services,
            &LeafCounts::default(),
            0,
        ) + &archives(&[])
            + &hanging(&[])
            + &losses(&[crate::answers::node::LossAnswer {
                contents: Some(Default::default()),
                ..Default::default()
            }])
            + &room(&RoomUsage::default())
            + &mesh_links(&[])
            + &zones(&[(String::new(), ZoneBacklog::default())].into());
        let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let exported: BTreeSet<&str> = types.filter_map(|it| it.split(' ').next()).collect();
        let reference = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/metrics.md");
        let reference = std::fs::read_to_string(reference).expect("docs/metrics.md");
        let rows = reference
            .lines()
            .filter_map(|line| line.strip_prefix("| `"));
        let listed: BTreeSet<&str> = rows.filter_map(|row| row.split('`').next()).collect();
        let differ: Vec<&&str> = exported.symmetric_difference(&listed).collect();
        assert!(
            differ.is_empty(),
            "this page and docs/metrics.md differ in {differ:?}"
        );
    }
}
