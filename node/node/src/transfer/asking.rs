//! Asks other members about contents and references.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, ready};
use futures::{StreamExt, stream};
use meshwork_membership::NodeId;
use meshwork_net::ContentStream;
use meshwork_store::content::ContentId;
use meshwork_store::file_value::{FileReference, FileValue};
use meshwork_sync::{Key, Terms};
use tokio::time::{Instant, sleep, timeout};

use super::figures::RoomUsage;
use super::message::{
    AccountPage, AccountQuery, CONTENTS_MAX, ContentAnswer, ContentRequest, KeepAnswer, KeepWish,
    REFERENCES_MAX, WrittenReference,
};
use super::record::ContentRecord;
use super::{ASKED_AT_ONCE, Contents, HolderErrand};

/// The time for a link to wake, and the interval at which this is checked.
const WAKES_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The time for a member to answer. It may have to read many references.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);
/// The time for which a silent member can delay a report, or a purge for each content.
const REPORTED_WITHIN: Duration = Duration::from_secs(1);

/// The speed of a slow disk.
const VERIFIED_BYTES_PER_S: u64 = 10 << 20;

/// Returns the time in which a member reads the contents that it should verify.
pub(crate) fn time_to_verify(wishes: &[(ContentId, KeepWish)]) -> Duration {
    let verified = wishes.iter().filter(|it| it.1 == KeepWish::Verify);
    Duration::from_secs(verified.map(|it| it.0.bytes / VERIFIED_BYTES_PER_S).sum())
}

impl Contents {
    /// Asks a member whether it keeps contents, or can take them. Returns `None` if it does not
    /// answer.
    pub async fn ask_to_keep(
        &self,
        member: NodeId,
        wishes: &[(ContentId, KeepWish)],
    ) -> Option<Vec<KeepAnswer>> {
        let mut answers = Vec::with_capacity(wishes.len());
        for wishes in wishes.chunks(CONTENTS_MAX) {
            // A fetch of a withheld content would only occupy the member, so it is postponed.
            let is_withheld = |it: &(ContentId, KeepWish)| self.0.traffic.withholds(it.0);
            let sent = Vec::from_iter(wishes.iter().map(|it| {
                let is_new = matches!(it.1, KeepWish::Hold | KeepWish::Spare);
                let is_unknown = it.1 == KeepWish::Verify && !self.knows_locations(member);
                if is_withheld(it) && it.1 != KeepWish::Verify || is_unknown {
                    (it.0, KeepWish::Tell)
                } else if is_new && !self.knows_locations(member) {
                    (it.0, KeepWish::Take)
                } else {
                    *it
                }
            }));
            let request = ContentRequest::Keep(sent);
            let read = |answer: ContentAnswer<'_>| {
                let ContentAnswer::Keep(kept) = answer else {
                    return None;
                };
                (kept.len() == wishes.len()).then_some(kept)
            };
            let patience = ANSWERS_WITHIN + time_to_verify(wishes);
            let kept = self.ask(member, &request, patience, read).await?;
            for (answer, wished) in kept.into_iter().zip(wishes) {
                let is_postponed = answer == KeepAnswer::Lacks
                    && is_withheld(wished)
                    && !matches!(wished.1, KeepWish::Tell | KeepWish::Verify);
                answers.push(if is_postponed {
                    KeepAnswer::Later
                } else {
                    answer
                });
            }
        }
        Some(answers)
    }

    /// Whether one of these holders or a connected member can send a content now, and keeps it meanwhile.
    pub(crate) async fn is_kept_elsewhere(&self, id: ContentId, holders: Vec<NodeId>) -> bool {
        let members = BTreeSet::from_iter(holders.into_iter().chain(self.connected()));
        let wishes = [(id, KeepWish::Tell)];
        let answers = stream::iter(members).map(|it| self.ask_to_keep(it, &wishes));
        answers
            .buffer_unordered(ASKED_AT_ONCE)
            .any(|it| ready(it.into_iter().flatten().any(|it| it.copy().is_some())))
            .await
    }

    /// Lets this node and connected members delete a content now, if no file needs it. Other
    /// members find it in their next sweep.
    pub(crate) async fn report_purged(&self, id: ContentId) {
        drop(self.0.errands.send(HolderErrand::Purged(id)).await);
        let (request, mut members) = (ContentRequest::Purged(id), self.0.net.connected());
        members.retain(|it| self.0.net.terms(*it).speaks(Terms::V6));
        let told = members
            .into_iter()
            .map(|it| self.ask(it, &request, REPORTED_WITHIN, |_| Some(())));
        drop(timeout(REPORTED_WITHIN, join_all(told)).await);
    }

    /// Asks a member which of its references its files may still need. Returns `None` if it does
    /// not answer.
    pub(crate) async fn ask_if_needed(
        &self,
        writer: NodeId,
        references: &[WrittenReference],
    ) -> Option<Vec<bool>> {
        let mut answers = Vec::with_capacity(references.len());
        for references in references.chunks(REFERENCES_MAX) {
            let request = ContentRequest::Needed(references.to_vec());
            let read = |answer: ContentAnswer<'_>| {
                let ContentAnswer::Needed(needed) = answer else {
                    return None;
                };
                (needed.len() == references.len()).then_some(needed)
            };
            answers.append(&mut self.ask(writer, &request, ANSWERS_WITHIN, read).await?);
        }
        Some(answers)
    }

    /// Lets any connected member add a reference, because this node is a limited member. Returns
    /// whether one has.
    pub(crate) async fn ask_to_refer(
        &self,
        file: &Key,
        reference: FileReference,
        patience: Duration,
    ) -> bool {
        let request = ContentRequest::Refer(file.clone(), reference);
        let read = |answer: ContentAnswer<'_>| {
            let is_added = matches!(answer, ContentAnswer::Referred(true));
            is_added.then_some(())
        };
        for member in self.0.net.connected() {
            if self.ask(member, &request, patience, read).await.is_some() {
                return true;
            }
        }
        false
    }

    /// Asks connected members how many of all should keep a content, because this node is a limited
    /// member. Returns `None` if this is unknown.
    pub(crate) async fn ask_for_copies(&self, id: ContentId) -> Option<u8> {
        let request = ContentRequest::Copies(vec![id.root]);
        let read = |answer: ContentAnswer<'_>| {
            let ContentAnswer::Copies(copies) = answer else {
                return None;
            };
            copies.first().copied().flatten()
        };
        for member in self.0.net.connected() {
            let copies = self.ask(member, &request, ANSWERS_WITHIN, read).await;
            if copies.is_some() {
                return copies;
            }
        }
        None
    }

    /// Asks a server, or else another connected member, for the records of contents, because this node is
    /// a limited member.
    pub(crate) async fn ask_for_records(&self, ids: &[ContentId]) -> Vec<Option<ContentRecord>> {
        let mut members = Vec::from_iter(self.connected().filter(|it| self.knows_locations(*it)));
        members.sort_by_key(|it| !self.is_safe_on(*it));

        let mut records = Vec::with_capacity(ids.len());
        for ids in ids.chunks(CONTENTS_MAX) {
            let request = ContentRequest::Records(ids.iter().map(|it| it.root).collect());
            let read = |answer: ContentAnswer<'_>| {
                let ContentAnswer::Records(told) = answer else {
                    return None;
                };
                (told.len() == ids.len()).then_some(told)
            };
            let told = match members.first() {
                Some(member) => {
                    self.ask(*member, &request, super::ANSWERS_WITHIN, read)
                        .await
                }
                None => None,
            };
            records.extend(told.unwrap_or_else(|| vec![None; ids.len()]));
        }
        records
    }

    /// Asks a connected replica for the totals of its records.
    pub(crate) async fn ask_for_account(
        &self,
        member: NodeId,
        query: AccountQuery,
    ) -> Option<AccountPage> {
        if !self.knows_locations(member) {
            return None;
        }

        let read = |answer: ContentAnswer<'_>| {
            let ContentAnswer::Account(page) = answer else {
                return None;
            };
            page
        };
        self.ask(
            member,
            &ContentRequest::Account(query),
            ANSWERS_WITHIN,
            read,
        )
        .await
    }

    /// Whether a member shows a preimage of the hash of a content, which only its holders know.
    pub(crate) async fn ask_for_proof(&self, member: NodeId, id: ContentId) -> bool {
        let request = ContentRequest::Page(id, id.shape().top());
        let read = |answer: ContentAnswer<'_>| {
            Some(matches!(answer, ContentAnswer::Page(page) if id.has_top_page(&page)))
        };
        self.ask(member, &request, super::ANSWERS_WITHIN, read)
            .await
            == Some(true)
    }

    /// Asks the nearest of some members for the descriptions of files.
    pub(crate) async fn ask_to_describe(
        &self,
        members: Vec<NodeId>,
        keys: Vec<Key>,
    ) -> Option<Vec<Option<FileValue>>> {
        let (_, member) = members
            .into_iter()
            .filter_map(|it| Some((self.0.net.round_trip(it)?, it)))
            .min()?;
        let read = |answer: ContentAnswer<'_>| {
            let ContentAnswer::Described(files) = answer else {
                return None;
            };
            Some(files)
        };
        let request = ContentRequest::Describe(keys);
        self.ask(member, &request, super::ANSWERS_WITHIN, read)
            .await
    }

    /// Asks a connected member for the use of its room.
    pub(crate) async fn ask_for_usage(&self, member: NodeId) -> Option<RoomUsage> {
        if !self.0.net.connected().contains(&member) || !self.knows_tiers(member) {
            return None;
        }

        let read = |answer: ContentAnswer<'_>| {
            let ContentAnswer::Usage(usage) = answer else {
                return None;
            };
            Some(usage)
        };
        let asked = self.ask(member, &ContentRequest::Usage, REPORTED_WITHIN, read);
        timeout(self.patience(member, REPORTED_WITHIN), asked)
            .await
            .ok()?
    }

    /// Whether a connected member understands the messages that came with tiers.
    pub(crate) fn knows_tiers(&self, member: NodeId) -> bool {
        self.0.net.terms(member).speaks(Terms::V7)
    }

    /// Whether a connected member understands the messages that came with locations.
    pub(crate) fn knows_locations(&self, member: NodeId) -> bool {
        self.0.net.terms(member).speaks(Terms::V8)
    }

    pub(crate) fn connected(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.0.net.connected().into_iter()
    }

    pub(super) async fn ask<T>(
        &self,
        member: NodeId,
        request: &ContentRequest,
        patience: Duration,
        read: impl Fn(ContentAnswer<'_>) -> Option<T>,
    ) -> Option<T> {
        self.wait_for_link(member).await?;
        let link = self.link(member);
        let _permit = link.questions.acquire().await.ok()?;
        let mut stream = self.stream_to(member).await?;
        stream.sender.send(&request.encode()).await.ok()?;
        let answer = stream.receiver.next_within(self.patience(member, patience));
        read(ContentAnswer::decode(&answer.await.ok()??).ok()?)
    }

    /// Waits for a link that may be waking.
    async fn wait_for_link(&self, member: NodeId) -> Option<()> {
        let until = Instant::now() + WAKES_WITHIN;
        while !self.0.net.connected().contains(&member) {
            if Instant::now() >= until {
                return None;
            }
            sleep(LOOK_EVERY).await;
        }
        Some(())
    }

    /// Opens a stream for the content of a file.
    pub(super) async fn stream_for(
        &self,
        member: NodeId,
        file: Option<Key>,
    ) -> Option<ContentStream> {
        let mut stream = self.stream_to(member).await?;
        if let Some(request) = file.map(ContentRequest::File) {
            stream.sender.send(&request.encode()).await.ok()?;
        }
        Some(stream)
    }

    async fn stream_to(&self, member: NodeId) -> Option<ContentStream> {
        let stream = self.0.net.open_content_stream(member);
        timeout(WAKES_WITHIN, stream).await.ok()?.ok()
    }
}
