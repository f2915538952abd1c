//! The work of a node on its contents that waits for the disk, for keys or for members.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;
use meshwork_protocol::internals::{TierSurvey, survey_tiers};
use meshwork_protocol::{MemberRoom, RoomSurvey};
use meshwork_store::content::{ContentId, ContentStore, ListedContent};
use meshwork_store::file_value::{FileReference, FileValue};
use meshwork_sync::{Key, MemberTier, Right};
use tokio::sync::oneshot;

use super::need::{copies_of, files_of, may_need, read_references, retire};
use super::plan::{CareResult, ContentNeed, HeldPart};
use super::readers::check_reader;
use super::service::room::CountedFolders;
use crate::driver::reply;
use crate::mesh::serving::member_may;
use crate::mesh::{Mesh, WeakMesh};
use crate::transfer::{
    ContentClaim, Contents, DeletedContent, FetchContent, KeepAnswer, KeepWish, WrittenReference,
};

/// The result of some work.
#[derive(Debug)]
pub(super) enum ServiceEvent {
    /// The survey is missing if the node stops.
    Surveyed(Option<HolderSurvey>),
    Counted(CountedFolders),
    /// The note of the cached contents was stored, which ends a count.
    Noted,
    Listed(Vec<ListedContent>),
    Needed(ContentId, ContentNeed),
    /// The answers of a member, or nothing if it has not answered.
    Asked(AskedMember, Option<Vec<KeepAnswer>>),
    /// The disk was read for the questions of a member.
    Looked(KeepRequest),
    /// A fetch for another member has ended: the contents with reserved room, and their stored bytes.
    Taken(Vec<(ContentId, u64)>),
    Deleted(ContentId, CareResult),
    /// An errand is done.
    Served,
}

/// The facts about members that decide where contents are stored.
#[derive(Debug)]
pub(super) struct HolderSurvey {
    pub(super) room: RoomSurvey,
    pub(super) tiers: TierSurvey,
    pub(super) zones: BTreeSet<String>,
}

/// A question of the plan to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeepQuestion {
    pub(super) inquiry: u64,
    pub(super) id: ContentId,
    pub(super) wish: KeepWish,
}

/// The questions that are sent to a member together.
#[derive(Debug)]
pub(super) struct AskedMember {
    pub(super) member: NodeId,
    pub(super) questions: Vec<KeepQuestion>,
}

/// The questions of another member.
#[derive(Debug)]
pub(super) struct KeepRequest {
    pub(super) from: NodeId,
    pub(super) wishes: Vec<(ContentId, KeepWish)>,
    /// The parts of these contents that the disk had when there had been this number of deletions.
    pub(super) held: Vec<HeldPart>,
    pub(super) deletions: u64,
    pub(super) answer: oneshot::Sender<Vec<KeepAnswer>>,
}

/// The node and its contents, for tasks that do not keep the node running.
#[derive(Clone, Debug)]
pub(super) struct HolderTools {
    pub(super) mesh: WeakMesh,
    pub(super) contents: Contents,
}

impl KeepRequest {
    /// Reads from the disk which of the contents this node has.
    pub(super) fn look(mut self, store: &ContentStore) -> ServiceEvent {
        let wishes = self.wishes.iter();
        let held = wishes.map(|(id, _)| match store.has_whole(*id) {
            true => HeldPart::Whole,
            false => HeldPart::Less,
        });
        self.held = held.collect();
        ServiceEvent::Looked(self)
    }
}

impl HolderTools {
    /// Publishes the room of this node, and returns that of all members.
    pub(super) async fn survey(self, offered: MemberRoom) -> ServiceEvent {
        let Some(mesh) = self.mesh.upgrade() else {
            return ServiceEvent::Surveyed(None);
        };
        let survey = mesh.call(move |node, clock| {
            node.offer_room(clock.now, offered);
            HolderSurvey {
                room: node.survey_room(clock.now),
                tiers: survey_tiers(node),
                zones: node.content_zones(),
            }
        });
        ServiceEvent::Surveyed(survey.await)
    }

    /// Returns the tier that this node publishes.
    pub(super) async fn own_tier(&self, me: NodeId) -> MemberTier {
        let Some(mesh) = self.mesh.upgrade() else {
            return MemberTier::Ordinary;
        };
        let is_cold = mesh.call(move |node, _| survey_tiers(node).cold.contains_key(&me));
        match is_cold.await {
            Some(true) => MemberTier::Cold,
            Some(false) | None => MemberTier::Ordinary,
        }
    }

    /// Reads the references of a content.
    pub(super) async fn read_need(self, id: ContentId) -> ServiceEvent {
        // The read may miss a reference that is added meanwhile.
        let was_owed = self.contents.owed().covers(&id.root);
        let need = self.need(id).await;
        let is_owed = was_owed || self.contents.owed().covers(&id.root);
        let need = match need {
            Some(ContentNeed::Unused) if is_owed => ContentNeed::Unknown,
            Some(ContentNeed::Copies(copies)) if is_owed => ContentNeed::CopiesAndHere(copies),
            Some(need) => need,
            None => ContentNeed::Unknown,
        };
        ServiceEvent::Needed(id, need)
    }

    async fn need(&self, id: ContentId) -> Option<ContentNeed> {
        let mesh = self.mesh.upgrade()?;
        if mesh.call(|node, _| node.is_limited()).await? {
            drop(mesh);
            return self.ask_for_need(id).await;
        }
        let kept: BTreeSet<String> = self.contents.kept().names();
        let found = read_references(&mesh, &id.root, &kept).await;
        // The members are asked without a handle of this node, which may be about to stop.
        drop(mesh);
        let mut doubtful: BTreeMap<NodeId, Vec<WrittenReference>> = BTreeMap::new();
        for (writer, written) in found.doubtful {
            doubtful.entry(writer).or_default().push(written);
        }
        for (writer, references) in doubtful {
            let needed = self.contents.ask_if_needed(writer, &references).await;
            let answers = references.into_iter().zip(needed.unwrap_or_default());
            let unneeded = answers.filter(|(_, is_needed)| !is_needed);
            let unneeded = unneeded.map(|(written, _)| written).collect();
            retire(&self.mesh.upgrade()?, unneeded).await;
        }
        Some(found.need)
    }

    /// Asks a connected member for the need, because this one may not read references.
    async fn ask_for_need(&self, id: ContentId) -> Option<ContentNeed> {
        let copies = self.contents.ask_for_copies(id).await?;
        Some(match copies {
            0 => ContentNeed::Unused,
            copies if self.contents.kept().names().is_empty() => ContentNeed::Copies(copies.into()),
            // The answer names no namespace, so the content may belong to a mirrored one.
            copies => ContentNeed::Mirrored(copies.into()),
        })
    }

    /// Tells the core, and thus the other members, whether the network is metered.
    pub(super) async fn publish_cost(&self, cost: crate::NetworkCost) {
        if let Some(mesh) = self.mesh.upgrade() {
            let set = mesh.call(move |node, clock| node.set_network_cost(clock.now, cost));
            set.await.unwrap_or_default();
        }
    }

    /// Asks a member about contents, and wakes its link before if it rests.
    pub(super) async fn ask(self, asked: AskedMember) -> ServiceEvent {
        let member = asked.member;
        if let Some(mesh) = self.mesh.upgrade() {
            let wake = mesh.call(move |node, clock| node.wake(clock.now, member));
            wake.await.unwrap_or_default();
        }
        let questions = asked.questions.iter();
        let wishes: Vec<(ContentId, KeepWish)> = questions.map(|it| (it.id, it.wish)).collect();
        let answers = self.contents.ask_to_keep(member, &wishes).await;
        ServiceEvent::Asked(asked, answers)
    }

    /// Fetches a content for another member if files refer to it.
    pub(super) async fn take(self, id: ContentId, from: NodeId) -> ServiceEvent {
        self.contents.loans().yield_to_burst().await;
        let mut taken = Vec::new();
        let fetched = match self.need(id).await {
            Some(
                ContentNeed::Copies(_) | ContentNeed::CopiesAndHere(_) | ContentNeed::Mirrored(_),
            ) => {
                self.fetch(id, vec![from], self.earlier(id, from, &mut taken).await)
                    .await
            }
            Some(ContentNeed::Unknown | ContentNeed::Unused) | None => Ok(0),
        };
        let stored_bytes = fetched.unwrap_or_else(|error| {
            tracing::debug!(content = %id, %error, "a content was not copied to this node");
            0
        });
        taken.push((id, stored_bytes));
        ServiceEvent::Taken(taken)
    }

    /// Returns an earlier version of a content. Versions are placed independently, so this node may
    /// first have to fetch it from a member that is nearer than the writer.
    async fn earlier(
        &self,
        id: ContentId,
        from: NodeId,
        taken: &mut Vec<(ContentId, u64)>,
    ) -> Option<ContentId> {
        let mesh = self.mesh.upgrade().filter(|_| self.contents.may_reuse())?;
        let file = files_of(&mesh, &id.root).await.into_iter().next()?;
        let earlier = mesh
            .earlier_content(&file, id, Some(crate::mesh::Options::default()))
            .await?;
        drop(mesh);
        if earlier.bytes / 2 <= id.bytes
            && self.contents.first_here(vec![earlier]).await.is_none()
            && !self.contents.is_nearer(id, from).await
            && self.contents.is_nearer(earlier, from).await
            && self.contents.reserve(earlier).await
        {
            let stored_bytes = self.fetch(earlier, Vec::new(), None).await;
            taken.push((earlier, stored_bytes.unwrap_or_default()));
        }
        Some(earlier)
    }

    /// Fetches the missing parts of a content, unless the network is metered. Returns the number of
    /// bytes of a complete content, or 0.
    pub(super) async fn fetch(
        &self,
        id: ContentId,
        from: Vec<NodeId>,
        earlier: Option<ContentId>,
    ) -> Result<u64, FetchContent> {
        let fetch = async {
            self.contents.loans().hold(id).await;
            let reader = self.contents.open(id).await?.expected_at(from);
            reader.after(earlier).fetch_all(|_| ()).await?;
            Ok(id.bytes)
        };
        let fetched = self.contents.traffic().unless_metered(fetch).await;
        fetched.unwrap_or(Ok(0))
    }

    /// Looks after a stored content as after a new one, until it is safe or deleted. This blocks.
    pub(super) fn review(self, id: ContentId) -> ServiceEvent {
        if self.contents.store().has_whole(id) {
            self.contents.protect(id);
        }
        ServiceEvent::Served
    }

    /// Deletes a content. This blocks.
    pub(super) fn delete(self, id: ContentId, reason: DeletedContent) -> ServiceEvent {
        let result = match self.contents.store().remove(id) {
            Ok(true) => {
                self.contents.figures().note_deleted(reason);
                CareResult::Deleted
            }
            Ok(false) => CareResult::InUse,
            Err(error) => {
                tracing::warn!(content = %id, %error, "a content was not deleted");
                CareResult::Open
            }
        };
        ServiceEvent::Deleted(id, result)
    }

    /// Answers which references of this node its files may still need.
    pub(super) async fn find_needed(
        self,
        references: Vec<WrittenReference>,
        answer: oneshot::Sender<Vec<bool>>,
    ) -> ServiceEvent {
        let Some(mesh) = self.mesh.upgrade() else {
            return ServiceEvent::Served;
        };
        let mut needed = Vec::with_capacity(references.len());
        for written in &references {
            needed.push(may_need(&mesh, written).await);
        }
        reply(answer, needed);
        ServiceEvent::Served
    }

    /// Adds the reference of a limited member that may write the file.
    pub(super) async fn refer(
        self,
        (from, file, reference): (NodeId, Key, FileReference),
        answer: oneshot::Sender<bool>,
    ) -> ServiceEvent {
        let Some(mesh) = self.mesh.upgrade() else {
            return ServiceEvent::Served;
        };
        let is_added =
            may_write(&mesh, from, &file).await && mesh.refer_for(from, &file, reference).await;
        reply(answer, is_added);
        ServiceEvent::Served
    }

    pub(super) async fn permit(
        self,
        (id, from): (ContentId, NodeId),
        claim: ContentClaim,
        answer: oneshot::Sender<Option<ContentClaim>>,
    ) -> ServiceEvent {
        if let Some(mesh) = self.mesh.upgrade() {
            reply(answer, check_reader(&mesh, from, &id.root, claim).await);
        }
        ServiceEvent::Served
    }

    pub(super) async fn describe(
        self,
        from: NodeId,
        keys: Vec<Key>,
        answer: oneshot::Sender<Vec<Option<FileValue>>>,
    ) -> ServiceEvent {
        if let Some(mesh) = self.mesh.upgrade() {
            reply(answer, mesh.describe_for(from, keys).await);
        }
        ServiceEvent::Served
    }

    /// Answers how many members should keep some contents.
    pub(super) async fn find_copies(
        self,
        roots: Vec<[u8; 32]>,
        answer: oneshot::Sender<Vec<Option<u8>>>,
    ) -> ServiceEvent {
        let Some(mesh) = self.mesh.upgrade() else {
            return ServiceEvent::Served;
        };
        let mut copies = Vec::with_capacity(roots.len());
        for root in &roots {
            copies.push(copies_of(&mesh, root).await);
        }
        reply(answer, copies);
        ServiceEvent::Served
    }
}

/// Whether a member may write a file.
async fn may_write(mesh: &Mesh, member: NodeId, file: &Key) -> bool {
    let file = file.clone();
    let allowed = mesh.call(move |node, _| member_may(node, member, Right::Write, &file));
    allowed.await.unwrap_or_default()
}
