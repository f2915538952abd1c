//! Finds the copies of some contents for a wait, a report, or a step that can end a last copy.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use meshwork_base::platform::blocking;
use meshwork_membership::NodeId;
use meshwork_store::content::ContentId;
use tokio::time::timeout;

use super::map::HolderMap;
use super::record::{LocationChange, change_locations, read_record};
use super::survey::HolderSurvey;
use super::verdict::{ContentCopies, CopyState, LiveAnswers, copies};
use crate::mesh::Mesh;
use crate::transfer::asking::time_to_verify;
use crate::transfer::record::{ContentRecord, CopyKind};
use crate::transfer::{Contents, KeepAnswer, KeepWish};

/// The evidence that a caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyEvidence {
    /// A location in a safe place is enough. Members are asked about the other contents.
    Record,
    /// Reachable members confirm their copies, because a location may be outdated.
    Answer,
    /// The same, until another member has read its stored copy, and promised to keep it.
    Promise,
}

/// The copies of one content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundCopies {
    pub copies: ContentCopies,
    /// Whether this node may be lost, together with all laptops if the mesh has servers.
    pub is_delivered: bool,
    /// Whether another member in a safe place has just promised a stored copy.
    pub is_promised: bool,
    /// Whether the record shows that no file refers to the content. Its holders will delete it then.
    pub lacks_reference: bool,
    /// Whether a holder should look after the content.
    pub needs_repair: bool,
}

/// The evidence about some contents.
struct CopySearch {
    me: NodeId,
    members: HolderMap,
    contents: Vec<(ContentId, ContentRecord, LiveAnswers)>,
}

const READ_AT_ONCE: usize = 32;
/// Maximum number of members that are asked, and the time for their answers.
const ASKED_MAX: usize = 64;
const ANSWERS_WITHIN: Duration = Duration::from_secs(3);

/// Returns the copies of some contents in their order. All are unknown if the node has stopped.
pub async fn find_copies(
    mesh: &Mesh,
    ids: &[ContentId],
    evidence: CopyEvidence,
) -> Vec<FoundCopies> {
    let found = Box::pin(search(mesh, ids, evidence)).await;
    found.unwrap_or_else(|| vec![FoundCopies::default(); ids.len()])
}

/// Removes the location of a file in a synced folder, before the file is freed.
pub async fn withdraw_folder_copy(mesh: &Mesh, id: ContentId) -> Option<()> {
    let members = survey_members(mesh).await?;
    let record = read_record(mesh, id.root).await?;

    let own = record
        .locations
        .into_iter()
        .filter(|it| it.kind == CopyKind::Folder && members.owner_of(it.store) == Some(mesh.id()));
    remove(mesh, id, LocationChange::removing(own.collect())).await;
    Some(())
}

pub(crate) async fn survey_members(mesh: &Mesh) -> Option<HolderMap> {
    let survey = mesh.call(|node, clock| HolderSurvey::of(node, clock.now));
    Some(survey.await?.map(None))
}

async fn search(
    mesh: &Mesh,
    ids: &[ContentId],
    evidence: CopyEvidence,
) -> Option<Vec<FoundCopies>> {
    let contents = mesh.running.contents.as_ref()?;
    let mesh = &mesh.without_session();
    let is_limited = mesh.call(|node, _| node.is_limited()).await?;
    let records: Vec<Option<ContentRecord>> = if is_limited {
        contents.ask_for_records(ids).await
    } else {
        let reads = stream::iter(ids.to_vec()).map(|id| read_record(mesh, id.root));
        reads.buffered(READ_AT_ONCE).collect().await
    };

    let records = records
        .into_iter()
        .map(|it| it.unwrap_or_else(ContentRecord::unread));
    let known = ids.iter().zip(records);
    let mut search = CopySearch {
        me: mesh.id(),
        members: survey_members(mesh).await?,
        contents: known
            .map(|(id, it)| (*id, it, LiveAnswers::new()))
            .collect(),
    };
    search.add_own_store(contents).await;

    // A metered node sends no content, and spares its links.
    if evidence == CopyEvidence::Promise || !contents.traffic().is_metered() {
        search.ask(mesh, contents, evidence).await;
    }
    for (id, record, answers) in search.contents.iter().filter(|_| !is_limited) {
        let refuted = record.refuted(answers, &search.members);
        remove(mesh, *id, LocationChange::removing(refuted)).await;
    }
    Some(
        search
            .contents
            .iter()
            .map(|it| search.judge(&it.1, &it.2))
            .collect(),
    )
}

/// After a failure, the next holder that hears the same answer removes the locations.
async fn remove(mesh: &Mesh, id: ContentId, change: LocationChange) {
    if !change.is_empty() {
        change_locations(mesh, &id.root, change).await;
    }
}

impl CopySearch {
    /// Counts the stored copies of this node, which may have no location yet.
    async fn add_own_store(&mut self, contents: &Contents) {
        let store = contents.store().clone();
        let ids = Vec::from_iter(self.contents.iter().map(|it| it.0));
        let are_stored =
            blocking(move || Vec::from_iter(ids.iter().map(|it| store.has_whole(*it))));

        for (content, is_stored) in self
            .contents
            .iter_mut()
            .zip(are_stored.await.unwrap_or_default())
        {
            if is_stored {
                content.2.insert(self.me, Some(CopyKind::Stored));
            } else if self.members.safe_members().contains(&self.me)
                && !contents.loans().has(content.0)
            {
                content.2.insert(self.me, None);
            }
        }
    }

    /// Asks the safe places, until they have confirmed all contents.
    async fn ask(&mut self, mesh: &Mesh, contents: &Contents, evidence: CopyEvidence) {
        let open =
            Vec::from_iter((0..self.contents.len()).filter(|at| !self.is_proven(*at, evidence)));
        if open.is_empty() {
            return;
        }
        let wishes = open.iter().filter_map(|at| self.contents.get(*at));
        let wish = match evidence {
            CopyEvidence::Record | CopyEvidence::Answer => KeepWish::Tell,
            CopyEvidence::Promise => KeepWish::Verify,
        };
        let wishes = &Vec::from_iter(wishes.map(|it| (it.0, wish)));

        let asked = self
            .members_to_ask(contents)
            .into_iter()
            .map(|member| async move {
                mesh.call(move |node, clock| node.wake(clock.now, member))
                    .await?;
                let answers = contents.ask_to_keep(member, wishes);
                let patience = contents.patience(member, ANSWERS_WITHIN) + time_to_verify(wishes);
                let answers = timeout(patience, answers).await;
                Some((member, answers.ok()??))
            });

        let mut asked = FuturesUnordered::from_iter(asked);
        while let Some(answered) = asked.next().await {
            let Some((member, answers)) = answered else {
                continue;
            };
            for (at, answer) in open
                .iter()
                .zip(answers)
                .filter(|it| it.1 != KeepAnswer::Later)
            {
                if let Some(content) = self.contents.get_mut(*at) {
                    content.2.insert(member, answer.copy());
                }
            }
            if open.iter().all(|at| self.is_proven(*at, evidence)) {
                return;
            }
        }
    }

    fn members_to_ask(&self, contents: &Contents) -> Vec<NodeId> {
        let members = &self.members;
        let mut asked = members.safe_members().clone();
        if asked.is_empty() {
            let recorded = self.contents.iter().flat_map(|it| it.1.holders(members));
            asked.extend(recorded.map(|it| it.0));
        }

        let connected = BTreeSet::from_iter(contents.connected());
        asked.retain(|it| members.is_awake(it) || connected.contains(it));
        let others = connected
            .iter()
            .filter(|it| members.takes_deliveries(it) && !asked.contains(it));
        let all = asked.iter().chain(others).filter(|it| **it != self.me);
        all.take(ASKED_MAX).copied().collect()
    }

    fn is_proven(&self, at: usize, evidence: CopyEvidence) -> bool {
        let Some((_, record, answers)) = self.contents.get(at) else {
            return true;
        };
        match evidence {
            CopyEvidence::Record => self.judge(record, answers).is_delivered,
            CopyEvidence::Answer => self
                .confirmed(record, answers)
                .is_delivered(self.me, &self.members),
            CopyEvidence::Promise => self.judge(record, answers).is_promised,
        }
    }

    /// Returns the copies on the members that have answered.
    fn confirmed(&self, record: &ContentRecord, answers: &LiveAnswers) -> ContentCopies {
        copies(record, answers, &self.members, |it| {
            !answers.contains_key(&it)
        })
    }

    fn judge(&self, record: &ContentRecord, answers: &LiveAnswers) -> FoundCopies {
        let members = &self.members;
        let all = copies(record, answers, members, |_| false);
        let present = copies(record, answers, members, |it| members.is_absent(&it));
        let lacks_reference = record.copies == 0;

        FoundCopies {
            is_delivered: all.is_delivered(self.me, members) && !lacks_reference,
            is_promised: self
                .confirmed(record, answers)
                .is_stored_elsewhere(self.me, members),
            lacks_reference,
            needs_repair: present.state != CopyState::Safe,
            copies: all,
        }
    }
}
