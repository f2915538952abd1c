//! Collects the [totals](crate::holders::account) of the replicas, and judges all contents of the mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use meshwork_dht::Partitions;
use meshwork_membership::NodeId;
use meshwork_protocol::Node;
use meshwork_sync::Key;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::finding::survey_members;
use super::map::HolderMap;
use super::verdict::{ContentCopies, CopyState, LiveAnswers, copies};
use crate::mesh::Mesh;
use crate::mesh::loss::FileLoss;
use crate::transfer::message::{AccountPage, AccountQuery, NAMED_MAX};
use crate::transfer::record::ContentRecord;

/// The contents of the current files in a mesh, by the state of their copies. Files of up to 64 KiB are
/// part of their keys, and files with equal contents count once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct CopyTotals {
    /// Those with all required copies.
    pub safe: u64,
    /// Those that have a copy, and lack another.
    pub short: u64,
    /// Those of which no member has a copy.
    pub lost: u64,
    /// Those with too few known copies, while some member may have one without a record.
    pub unknown: u64,
    /// Those with exactly one known copy.
    pub single: u64,
    /// Those that no server or cold storage has, in a mesh with servers.
    pub undelivered: u64,
    /// The least number of copies of any content. Absent in a mesh without contents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies_least: Option<usize>,
    /// The number of partitions, of 4,096, whose records no up-to-date replica has totalled in time.
    pub uncounted_partitions: usize,
}

/// The totals of all replicas that have answered.
#[derive(Debug)]
struct Census {
    members: HolderMap,
    classes: BTreeMap<ContentRecord, u64>,
    /// The members that have answered, each with its partitions.
    sources: Vec<(NodeId, Partitions)>,
    uncounted: Partitions,
}

/// The time for which a silent member can delay a report, and the same for the preview of a loss.
const REPORTED_WITHIN: Duration = Duration::from_secs(1);
const PREVIEWED_WITHIN: Duration = Duration::from_secs(15);

/// Judges the contents of all current files. A limited member may not read their records.
pub async fn copy_totals(mesh: &Mesh) -> Option<CopyTotals> {
    let census = Box::pin(Census::take(mesh, &BTreeSet::new(), REPORTED_WITHIN)).await?;
    let mut totals = CopyTotals {
        uncounted_partitions: census.uncounted.len(),
        ..CopyTotals::default()
    };

    for (record, count) in census.classes.iter().filter(|it| it.0.is_current) {
        let found = census.judge(record, &BTreeSet::new());
        *match found.state {
            CopyState::Safe => &mut totals.safe,
            CopyState::Short => &mut totals.short,
            CopyState::Lost => &mut totals.lost,
            CopyState::Unknown => &mut totals.unknown,
        } += count;

        let holders = found.holders.len();
        totals.single += count * u64::from(holders == 1);
        totals.copies_least = Some(totals.copies_least.map_or(holders, |it| it.min(holders)));
        if !census.members.safe_members().is_empty()
            && found.state != CopyState::Unknown
            && !found.is_delivered(mesh.id(), &census.members)
        {
            totals.undelivered += count;
        }
    }
    Some(totals)
}

/// Returns the files that the mesh would lose with some members, or `None` if it would lose none.
/// A limited member and a stopped node also return `None`, because they can remove no member.
pub async fn loss_without(mesh: &Mesh, gone: BTreeSet<NodeId>) -> Option<FileLoss> {
    let census = Box::pin(Census::take(mesh, &gone, PREVIEWED_WITHIN)).await?;
    let mut loss = FileLoss {
        uncounted_partitions: census.uncounted.len(),
        ..FileLoss::default()
    };

    // A current file without any location may be on its way from the member that goes.
    let ends = |record: &&ContentRecord| {
        let before = census.judge(record, &BTreeSet::new());
        let may_exist =
            !before.holders.is_empty() || record.is_current && before.state != CopyState::Lost;
        may_exist && census.judge(record, &gone).holders.is_empty()
    };
    let (current, past): (Vec<&ContentRecord>, Vec<&ContentRecord>) = census
        .classes
        .keys()
        .filter(ends)
        .partition(|it| it.is_current);

    let count =
        |records: &[&ContentRecord]| records.iter().filter_map(|it| census.classes.get(it)).sum();
    loss.files = count(&current);
    loss.versions = count(&past);
    let marked = [(current, ""), (past, " (earlier version)")];
    for (records, mark) in marked.into_iter().filter(|it| !it.0.is_empty()) {
        let named = Box::pin(census.name_files(mesh, records)).await;
        loss.names
            .extend(named.iter().map(|it| format!("{it}{mark}")));
    }
    loss.names.truncate(NAMED_MAX);

    (loss != FileLoss::default()).then_some(loss)
}

impl Census {
    async fn take(mesh: &Mesh, gone: &BTreeSet<NodeId>, patience: Duration) -> Option<Self> {
        let contents = mesh.running.contents.as_ref()?;
        let me = mesh.id();
        let is_preview = !gone.is_empty();
        let connected = BTreeSet::from_iter(contents.connected());
        let replicas = mesh.call(move |node, clock| {
            // A report keeps no link awake that saves a battery.
            let mut replicas = up_to_date_replicas(node, me);
            let is_on_battery = node.survey_room(clock.now).is_on_battery;
            replicas.retain(|(id, _)| {
                *id == me || connected.contains(id) && (is_preview || !is_on_battery)
            });
            (!node.is_limited()).then_some(replicas)
        });

        let mut replicas = replicas.await??;
        let mut census = Self {
            members: survey_members(mesh).await?,
            classes: BTreeMap::new(),
            sources: Vec::new(),
            uncounted: Partitions::all(),
        };

        // A second round replaces the replicas that are silent, or still catching up.
        for _ in 0..2 {
            let asked = assign(&mut replicas, census.uncounted.clone());
            let pages = asked
                .iter()
                .map(|(id, partitions)| ask(mesh, *id, partitions, Vec::new(), patience));
            for ((id, _), page) in asked.iter().zip(join_all(pages).await) {
                let counted = census.add(*id, page);
                census.uncounted -= &counted;
            }
        }

        // The outdated records of a laptop still name files.
        if !census.uncounted.is_empty() && !census.members.takes_deliveries(&me) {
            let page = ask(mesh, me, &census.uncounted, Vec::new(), patience).await;
            census.add(me, page);
        }
        Some(census)
    }

    /// Adds the answer of a member, and returns the partitions that it covers.
    fn add(&mut self, member: NodeId, page: Option<AccountPage>) -> Partitions {
        let Some(page) = page else {
            return Partitions::new();
        };
        for (record, count) in page.classes {
            let total = self.classes.entry(record).or_default();
            *total = total.saturating_add(count.min(u32::MAX.into()));
        }

        let counted = Partitions::from_bits(&page.counted);
        self.sources.push((member, counted.clone()));
        counted
    }

    fn judge(&self, record: &ContentRecord, gone: &BTreeSet<NodeId>) -> ContentCopies {
        copies(record, &LiveAnswers::new(), &self.members, |it| {
            gone.contains(&it)
        })
    }

    async fn name_files(&self, mesh: &Mesh, records: Vec<&ContentRecord>) -> BTreeSet<Key> {
        let named = Vec::from_iter(records.into_iter().take(NAMED_MAX).cloned());
        let sources = self.sources.iter();
        let pages = sources
            .map(|(id, partitions)| ask(mesh, *id, partitions, named.clone(), PREVIEWED_WITHIN));
        join_all(pages)
            .await
            .into_iter()
            .flatten()
            .flat_map(|it| it.files)
            .collect()
    }
}

/// Returns the replicas with their partitions, this node first. Beside servers, a laptop may be days behind.
fn up_to_date_replicas(node: &Node, me: NodeId) -> Vec<(NodeId, Partitions)> {
    let placement = node.placement();
    let servers = placement.servers();
    let current = placement
        .nodes()
        .filter(|it| servers.is_empty() || servers.contains(it));

    let mut replicas = Vec::from_iter(current.map(|it| (it, placement.held_by(it).clone())));
    replicas.sort_by_key(|it| it.0 != me);
    replicas
}

/// Takes the first replicas that cover some partitions out of a list, each with its part of these.
fn assign(
    replicas: &mut Vec<(NodeId, Partitions)>,
    mut open: Partitions,
) -> Vec<(NodeId, Partitions)> {
    let mut asked = Vec::new();
    replicas.retain(|(id, held)| {
        let part = held & &open;
        open -= &part;
        let is_needed = !part.is_empty();
        asked.extend(is_needed.then_some((*id, part)));
        !is_needed
    });
    asked
}

async fn ask(
    mesh: &Mesh,
    member: NodeId,
    partitions: &Partitions,
    named: Vec<ContentRecord>,
    patience: Duration,
) -> Option<AccountPage> {
    let contents = mesh.running.contents.as_ref()?;
    let query = AccountQuery {
        partitions: partitions.to_bits(),
        named,
    };

    if member == mesh.id() {
        return timeout(patience, contents.own_account(member, query))
            .await
            .ok()?;
    }
    let page = contents.ask_for_account(member, query);
    timeout(contents.patience(member, patience), page)
        .await
        .ok()?
}
