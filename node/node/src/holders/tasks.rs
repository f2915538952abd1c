//! The work of a node on its contents that waits for the disk, for keys or for members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meshwork_base::locked::Locked;
use meshwork_base::platform::{blocking, briefly};
use meshwork_crdt::ReplicaId;
use meshwork_membership::NodeId;
use meshwork_protocol::MemberRoom;
use meshwork_protocol::internals::survey_tiers;
use meshwork_store::content::{ContentId, ListedContent};
use meshwork_store::file_value::{FileReference, FileValue};
use meshwork_sync::{Key, MemberTier, Right};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::need::{
    copies_of, current_files_of, files_of, has_reference, may_need, read_references, retire,
};
use super::plan::{
    CareResult, ContentNeed, HeldPart, HolderAim, NeededContent, OwnCopies, OwnDuty,
};
use super::readers::check_reader;
use super::service::room::CountedFolders;
use crate::copies::record::{LocationChange, change_locations, read_record};
use crate::copies::survey::HolderSurvey;
use crate::driver::reply;
use crate::mesh::serving::member_may;
use crate::mesh::{Mesh, WeakMesh};
use crate::transfer::members::ContentTier;
use crate::transfer::record::ContentRecord;
use crate::transfer::{
    ContentClaim, Contents, DeletedContent, FetchContent, KeepAnswer, KeepWish, WrittenReference,
};

/// The result of some work.
#[derive(Debug)]
pub(super) enum ServiceEvent {
    /// The survey is missing if the node stops.
    Surveyed(Option<Box<SurveyedNode>>),
    Counted(CountedFolders),
    /// The note of the cached contents was stored, which ends a count.
    Noted,
    Listed(Vec<ListedContent>),
    Needed(ContentId, ContentNeed, OwnCopies),
    /// A change of a record has ended. It has failed if the second value is `None`.
    Recorded(ContentId, Option<()>),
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

/// The members, and the replica id of this node's writes.
#[derive(Debug)]
pub(super) struct SurveyedNode {
    pub(super) survey: HolderSurvey,
    pub(super) writer: ReplicaId,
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
    /// The copies of these contents that the disk had when there had been this number of deletions.
    pub(super) own: Vec<OwnCopies>,
    pub(super) deletions: u64,
    pub(super) answer: oneshot::Sender<Vec<KeepAnswer>>,
}

/// The node and its contents, for tasks that do not keep the node running.
#[derive(Clone, Debug)]
pub(super) struct HolderTools {
    pub(super) mesh: WeakMesh,
    pub(super) contents: Contents,
    /// The namespaces that this node has mirrored since its start, because it is cold storage.
    pub(super) mirrored: Arc<Locked<BTreeSet<String>>>,
}

/// The longest time for which a fetch waits for a synced folder, and the interval of its looks.
const FOLDER_ARRIVES_WITHIN: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(250);

impl KeepRequest {
    /// Reads from the disk which of the contents this node has.
    pub(super) fn look(mut self, contents: &Contents) -> ServiceEvent {
        self.own = self
            .wishes
            .iter()
            .map(|&(id, wish)| {
                let mut own = own_copies(contents, id);
                if wish == KeepWish::Verify && own.is_stored() && !contents.verify(id) {
                    own.held = HeldPart::Nothing;
                }
                own
            })
            .collect();
        ServiceEvent::Looked(self)
    }
}

/// Finds the whole copies of a content on this node. This blocks.
pub(super) fn own_copies(contents: &Contents, id: ContentId) -> OwnCopies {
    // A file of a wrong length has the name of a whole content, and does not open.
    let store = contents.store();
    let held = if store.has_whole(id) && !matches!(store.find(id), Ok(None)) {
        HeldPart::Whole
    } else {
        HeldPart::Nothing
    };
    let folder = contents.loans().form(id);
    OwnCopies { held, folder }
}

impl HolderTools {
    /// Publishes the room of this node, and returns that of all members.
    pub(super) async fn survey(self, offered: MemberRoom) -> ServiceEvent {
        let Some(mesh) = self.mesh.upgrade() else {
            return ServiceEvent::Surveyed(None);
        };
        let survey = mesh.call(move |node, clock| {
            node.offer_room(clock.now, offered);
            Box::new(SurveyedNode {
                survey: HolderSurvey::of(node, clock.now),
                writer: node.replication().writer(),
            })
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

    /// Reads the references of a content, and then finds the copies on this node.
    pub(super) async fn read_need(self, id: ContentId, aim: HolderAim) -> ServiceEvent {
        // The read may miss a reference that is added meanwhile.
        let was_owed = self.contents.owed().covers(&id.root);
        let mut need = self.need(id, aim).await.unwrap_or(ContentNeed::Unknown);
        if was_owed || self.contents.owed().covers(&id.root) {
            need = need.with_owed_reference();
        }

        let contents = self.contents.clone();
        let own = briefly(move || {
            let mut own = own_copies(&contents, id);
            if !own.is_stored() && !matches!(contents.store().find(id), Ok(None)) {
                own.held = HeldPart::Part;
            }
            own
        });
        match own.await {
            Ok(own) => ServiceEvent::Needed(id, need, own),
            Err(_) => ServiceEvent::Needed(id, ContentNeed::Unknown, OwnCopies::STORED),
        }
    }

    pub(super) async fn record(self, id: ContentId, change: LocationChange) -> ServiceEvent {
        let is_written = match self.mesh.upgrade() {
            Some(mesh) => change_locations(&mesh, &id.root, change).await,
            None => false,
        };
        ServiceEvent::Recorded(id, is_written.then_some(()))
    }

    async fn need(&self, id: ContentId, aim: HolderAim) -> Option<ContentNeed> {
        let mesh = self.mesh.upgrade()?;
        if mesh.call(|node, _| node.is_limited()).await? {
            drop(mesh);
            return self.ask_for_need(id).await;
        }
        let kept: BTreeSet<String> = self.contents.kept().names();
        let found = read_references(&mesh, &id.root, &kept, aim).await;
        self.mirror_if_cold(&mesh, found.namespaces).await;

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

    /// Lets cold storage mirror the names of its files, so that it can list and serve them alone.
    async fn mirror_if_cold(&self, mesh: &Mesh, namespaces: BTreeSet<String>) {
        if self.contents.tier_of(mesh.id()) != Some(ContentTier::Cold) {
            return;
        }

        for namespace in namespaces {
            let is_new = self.mirrored.lock().insert(namespace.clone());
            if is_new && let Err(error) = mesh.keep(&namespace).await {
                tracing::warn!(namespace, %error, "this cold storage cannot list these files without other members");
            }
        }
    }

    /// Asks a connected member for the need, because this one may not read references.
    async fn ask_for_need(&self, id: ContentId) -> Option<ContentNeed> {
        let copies = self.contents.ask_for_copies(id).await?;
        if copies == 0 {
            return Some(ContentNeed::Unused);
        }

        // A member of 0.4.0 tells only the number of copies.
        let told = self.contents.ask_for_records(&[id]).await.pop().flatten();
        let mut need = NeededContent::of(ContentRecord {
            copies: copies.into(),
            ..told.unwrap_or_else(ContentRecord::unread)
        });
        // The answer names no namespace, so the content may belong to a mirrored one.
        if !self.contents.kept().names().is_empty() {
            need.duty = OwnDuty::Mirrored;
        }
        Some(ContentNeed::Needed(need))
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
    pub(super) async fn take(self, id: ContentId, from: NodeId, wish: KeepWish) -> ServiceEvent {
        if wish == KeepWish::Hold && self.is_left_to_folder(id).await {
            return ServiceEvent::Taken(vec![(id, 0)]);
        }

        let mut taken = Vec::new();
        let fetched = if self.is_needed(id).await {
            let earlier = self.earlier(id, from, &mut taken).await;
            self.fetch(id, vec![from], earlier).await
        } else {
            Ok(0)
        };
        let stored_bytes = fetched.unwrap_or_else(|error| {
            tracing::debug!(content = %id, %error, "a content was not copied to this node");
            0
        });
        taken.push((id, stored_bytes));
        ServiceEvent::Taken(taken)
    }

    /// Any reference is reason enough for a copy, so most fetches wait for no quorum.
    async fn is_needed(&self, id: ContentId) -> bool {
        let is_referred = match self.mesh.upgrade() {
            Some(mesh) => has_reference(&mesh, &id.root).await,
            None => false,
        };
        is_referred
            || matches!(
                self.need(id, HolderAim::Repair).await,
                Some(ContentNeed::Needed(_))
            )
    }

    /// Whether a synced folder has a content, leaves it out, or is still busy with the files among which it is.
    async fn is_left_to_folder(&self, id: ContentId) -> bool {
        let loans = self.contents.loans();
        let Some(mesh) = self.mesh.upgrade().filter(|_| loans.has_lenders()) else {
            return false;
        };
        if loans.has(id) {
            return true;
        }

        let files = current_files_of(&mesh, &id.root).await;
        drop(mesh);

        // Without a server, the author needs this copy even of a subfolder that is left out.
        if !self.contents.servers().is_empty() && loans.decline(id, &files) {
            return true;
        }
        let folders = self.contents.follow_folders().borrow().clone();
        if !files
            .iter()
            .any(|file| folders.iter().any(|it| it.covers(file)))
        {
            return false;
        }

        // The first pause lets the name of the file arrive.
        let until = Instant::now() + FOLDER_ARRIVES_WITHIN;
        while !loans.has(id) && Instant::now() < until {
            sleep(LOOK_EVERY).await;
            if !loans.are_working() {
                return loans.has(id);
            }
        }
        true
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
            let reader = reader.after(earlier);
            reader.fetch_all(|_| ()).await?;

            // Only a durable content gets a location.
            let store = Arc::clone(self.contents.store());
            blocking(move || store.find(id)?.map_or(Ok(()), |it| it.flush())).await??;
            Ok(id.bytes)
        };
        let fetched = self.contents.traffic().unless_metered(fetch).await;
        fetched.unwrap_or(Ok(0))
    }

    /// Looks after a stored content as after a new one, until it is safe or deleted. This blocks.
    pub(super) fn review(self, id: ContentId) -> ServiceEvent {
        if self.contents.store().has_whole(id) {
            self.contents.review(id);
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
            Ok(false) => CareResult::Postponed,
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

    /// Reads the records of some contents for a limited member.
    pub(super) async fn find_records(
        self,
        roots: Vec<[u8; 32]>,
        answer: oneshot::Sender<Vec<Option<ContentRecord>>>,
    ) -> ServiceEvent {
        if let Some(mesh) = self.mesh.upgrade() {
            let records = roots.into_iter().map(|root| read_record(&mesh, root));
            reply(answer, join_all(records).await);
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
