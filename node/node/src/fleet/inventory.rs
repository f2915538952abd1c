//! The list of leaves, for operators.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_base::admission::TicketId;
use meshwork_crdt::ReplicaId;
use meshwork_leaf_core::{LeafId, printable};
use meshwork_sync::ReadError;
use serde::{Deserialize, Serialize};

use super::device::DeviceRecord;
use super::records::{DEVICE, LEAF, LeafRecord, NAMESPACE, REVOKED, WITH_LEAVES, key_of};
use super::roster::{RosterEntry, roster_key};
use super::tickets::TicketRecord;
use crate::keys::names::Names;
use crate::mesh::{Mesh, Options, RequestError};

/// A leaf, as the mesh knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LeafInfo {
    /// The id of the leaf.
    pub id: String,
    /// The name that its application has chosen, or an empty text.
    pub name: String,
    /// The id of its ticket.
    pub ticket: String,
    /// The release of its library.
    pub release: String,
    /// The name of the member to which it is connected.
    pub member: Option<String>,
    /// Its last contact, in milliseconds since 1970. For a connected leaf, this is the present time.
    pub contact_ms: u64,
    /// The number of changes that it had yet to send at its last contact.
    pub waiting: u64,
    /// Whether it was revoked.
    pub revoked: bool,
    /// The last recorded message from it, in milliseconds since 1970. An idle leaf sends one every
    /// six hours.
    #[serde(default)]
    pub heard_ms: u64,
    /// Whether the name belongs to this leaf, and to no other.
    #[serde(default)]
    pub holds_name: bool,
    /// Whether the name belongs to another leaf.
    #[serde(default)]
    pub name_taken: bool,
    /// The labels of its name.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The number of readings that it had yet to send at its last contact.
    #[serde(default)]
    pub readings_waiting: u64,
    /// The number of readings that it has dropped or lost.
    #[serde(default)]
    pub readings_dropped: u64,
    /// The limits that it was near: `keys`, `queue`, `readings`, `disk`, `quota` or `rights`.
    #[serde(default)]
    pub near_limits: Vec<String>,
    /// The number of copies of its store that were found running beside it.
    #[serde(default)]
    pub clones: u64,
}

type Listed<T> = Result<T, RequestError<ReadError>>;

impl Mesh {
    /// Returns up to `count` leaves in the order of their ids: those that begin with `begin`, and
    /// follow the id `after`. Both texts may be empty.
    ///
    /// # Errors
    /// [`ReadError`] if the records cannot be read in time.
    pub async fn leaves(
        &self,
        begin: &str,
        after: &str,
        count: usize,
    ) -> Result<Vec<LeafInfo>, RequestError<ReadError>> {
        self.chosen_leaves([begin, after], count, |_| true).await
    }

    /// Lists up to `count` ids, and reads the records of the chosen leaves.
    async fn chosen_leaves(
        &self,
        [begin, after]: [&str; 2],
        count: usize,
        is_chosen: impl Fn(&str) -> bool,
    ) -> Listed<Vec<LeafInfo>> {
        let mesh = &self.without_session();
        let sites = mesh.call(|node, _| {
            let tickets = TicketRecord::all(node, "").into_iter();
            Vec::from_iter(tickets.filter(|it| it.is_site).map(Some))
        });
        let sites = sites.await.ok_or(RequestError::Stopped)?;
        let mut areas: BTreeMap<String, Vec<Option<&TicketRecord>>> = BTreeMap::new();
        for site in sites.iter().map(Option::as_ref).chain([None]) {
            let area = site.map(TicketRecord::area).unwrap_or_default();
            for id in mesh.leaf_ids(&area, [begin, after], count).await? {
                areas.entry(id).or_default().push(site);
            }
        }
        let mut leaves = Vec::new();
        for (id, sites) in areas.into_iter().take(count) {
            if is_chosen(&id) {
                leaves.push(mesh.leaf_info(id, sites));
            }
        }
        stream::iter(leaves).buffered(64).try_collect().await
    }

    async fn leaf_ids(
        &self,
        area: &str,
        [begin, after]: [&str; 2],
        count: usize,
    ) -> Listed<Vec<String>> {
        let kind = format!("{area}{LEAF}");
        let names = Names::new(
            self.clone(),
            NAMESPACE,
            format!("{kind}{begin}"),
            Options::default(),
        );
        let (mut names, mut ids) = (names.after(&format!("{kind}{after}")), Vec::new());
        while ids.len() < count
            && let Some(key) = names.next().await?
        {
            // A gateway can write any name into its area.
            let id = String::from_utf8_lossy(key.name()).replacen(&kind, "", 1);
            ids.extend(id.parse::<LeafId>().is_ok().then_some(id));
        }
        Ok(ids)
    }

    /// Describes a leaf by its latest record. It has several if it has moved between sites.
    async fn leaf_info(&self, id: String, sites: Vec<Option<&TicketRecord>>) -> Listed<LeafInfo> {
        let (mut record, mut area) = (LeafRecord::default(), String::new());
        for site in sites {
            let place = site.map(TicketRecord::area).unwrap_or_default();
            let found = self
                .read_best(&key_of(&format!("{place}{LEAF}"), &id))
                .await?;
            if let Some(found) =
                LeafRecord::of(&found).filter(|it| it.contact_ms >= record.contact_ms)
            {
                let ticket = site.map_or(found.ticket, |it| *it.id.as_bytes());
                (record, area) = (LeafRecord { ticket, ..found }, place);
            }
        }
        let device = self
            .read_best(&key_of(&format!("{area}{DEVICE}"), &id))
            .await?;
        let (device, name) = (DeviceRecord::of(&device), printable(&record.name));
        let is_revoked = !self.read_best(&key_of(REVOKED, &id)).await?.is_empty();
        let entry = match name.is_empty() {
            true => None,
            false => Some(RosterEntry::of(&self.read_best(&roster_key(&name)).await?)),
        };
        let has_holder = entry.as_ref().is_some_and(|it| it.holder.is_some());
        let held = entry.filter(|it| it.holder.is_some_and(|it| it.to_string() == id));
        let (me, ticket) = (self.id(), TicketId::from_bytes(record.ticket).to_string());
        let info = self.call(move |node, clock| {
            let others = node
                .members()
                .filter(|it| it.state.is_live())
                .map(|it| (it.id, &it.meta));
            let mut members = others.chain([(me, node.meta())]);
            let member = record.link.and_then(|(id, instance, _)| {
                members.find(|it| it.0 == id && it.1.instance == instance)
            });
            let tickets = node.replication().policies().tickets(&ticket);
            let (heard_ms, report) = (record.contact_ms.max(device.contact_ms), device.report);
            LeafInfo {
                id,
                name,
                ticket,
                release: record.release,
                contact_ms: member.map_or(heard_ms, |_| clock.wall_ms),
                member: member.map(|(_, meta)| meta.name.clone()),
                waiting: record.waiting,
                revoked: is_revoked || tickets.iter().any(|it| it.revocation >= WITH_LEAVES),
                heard_ms,
                holds_name: held.is_some(),
                clones: record.ledger.clones(),
                name_taken: has_holder && held.is_none(),
                labels: held.map(|it| it.labels).unwrap_or_default(),
                readings_waiting: report.readings_waiting,
                readings_dropped: report.readings_dropped,
                near_limits: report.near_limits().map(|it| it.to_string()).collect(),
            }
        });
        info.await.ok_or(RequestError::Stopped)
    }
}

/// The number of leaves among which writers are sought. A replica id is a hash of the leaf's id.
const SOUGHT_MAX: usize = 10_000;

/// Returns the names of the leaves among some writers, or the ids of leaves without a name.
pub async fn leaf_writers(mesh: &Mesh, writers: &BTreeSet<ReplicaId>) -> Vec<(ReplicaId, String)> {
    let replica = |id: &str| Some(id.parse::<LeafId>().ok()?.replica(0));
    let has_written = |id: &str| replica(id).is_some_and(|it| writers.contains(&it));
    let leaves = mesh.chosen_leaves(["", ""], SOUGHT_MAX, has_written).await;
    let named =
        |LeafInfo { id, name, .. }| Some((replica(&id)?, if name.is_empty() { id } else { name }));
    leaves.into_iter().flatten().filter_map(named).collect()
}
