//! The invites that a member knows: its own, and those that other members reported. Any of these
//! members can therefore accept a ticket.
//!
//! A ticket must never admit two nodes at the same member, even after a crash, nor at two members
//! that are in contact. Accepting a ticket therefore has three steps, and their types enforce the
//! order: [`Invites::redeem`] returns a [`Redeemed`] with the record to store, [`Redeemed::stored`]
//! converts it into an [`Admission`] after the record is durable, and only an [`Admission`] can
//! issue a certificate.

use std::collections::BTreeMap;

use meshwork_membership::NodeId;
use meshwork_sync::Grant;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::ticket::proof;
use super::{
    CertificateRequest, Credential, IssueCredential, Keypair, TicketId, TicketSecret, encoding,
};

/// The invites that a node knows: at most [`Invites::OPEN_MAX`] open and [`Invites::USED_MAX`] used.
///
/// This type performs no I/O, so the caller stores the records.
#[derive(Debug, Default)]
pub struct Invites {
    records: BTreeMap<TicketId, InviteRecord>,
    /// Invites that were dropped to make room. Their records are still stored.
    dropped: Vec<TicketId>,
    /// The node that owns this list, if it also accepts tickets of other members.
    member: Option<NodeId>,
}

/// The record of one ticket.
///
/// It contains only the hash of the secret, and takes about 60 bytes on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteRecord {
    id: TicketId,
    secret_hash: [u8; 32],
    expires_s: u64,
    used_by: Option<NodeId>,
    /// The grants of the new member, if it will be limited. Such invites are not shared with other
    /// members.
    #[serde(skip)]
    limits: Option<Vec<Grant>>,
    /// The member that issued the ticket, if it was not this one.
    #[serde(skip)]
    inviter: Option<NodeId>,
}

/// An invite could not be issued.
///
/// Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IssueInvite {
    /// There are [`Invites::OPEN_MAX`] unused invites that have not expired. Wait, or revoke some.
    #[error(
        "the limit of {} open tickets is reached: wait until some expire",
        Invites::OPEN_MAX
    )]
    Full,
    /// The id is in use. Ids are random, so this is an error of the caller.
    #[error("an invite with this id exists already")]
    Exists,
}

/// A ticket was refused.
///
/// Nothing has changed. The joining node is told the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum RefuseTicket {
    /// This member does not know the ticket: it was never issued, was revoked, or was deleted after
    /// its expiry.
    #[error("the ticket is unknown to that node")]
    Unknown,
    /// Another node has used the ticket. Request a new one.
    #[error("the ticket has already been used")]
    Used,
    /// The ticket has expired. Request a new one.
    #[error("the ticket has expired")]
    Expired,
    /// The secret is wrong.
    #[error("the secret does not belong to the ticket")]
    WrongSecret,
    /// The member cannot admit a node at present, for instance because its own certificate has
    /// expired or its disk is full. Try again.
    #[error("that node cannot admit a machine now")]
    Unavailable,
}

/// A ticket that was accepted, before this is durable.
///
/// If it is dropped, the ticket stays used.
#[derive(Debug)]
#[must_use = "store the record, then call `stored`"]
pub struct Redeemed {
    record: InviteRecord,
    subject: NodeId,
}

/// The right to issue a certificate for one node.
///
/// It exists only after the use of the ticket was stored.
#[derive(Debug)]
pub struct Admission {
    subject: NodeId,
}

/// The input is not an invite record, so the disk is at fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not an invite record")]
pub struct DecodeInvite;

impl Invites {
    /// Maximum number of unused invites.
    ///
    /// Expired ones make room for new ones.
    pub const OPEN_MAX: usize = 1_024;

    /// Maximum number of used invites.
    ///
    /// Those that expire first make room, and their tickets are then refused as unknown.
    pub const USED_MAX: usize = 16_384;

    /// Creates the list from stored records.
    ///
    /// If there are too many, those that expire first are left out.
    #[must_use]
    pub fn from_records(records: impl IntoIterator<Item = InviteRecord>) -> Self {
        let mut records: Vec<_> = records.into_iter().collect();
        records.sort_by_key(|record| std::cmp::Reverse(record.expires_s));
        let kept = records.into_iter().take(Self::OPEN_MAX + Self::USED_MAX);
        Self {
            records: kept.map(|record| (record.id, record)).collect(),
            dropped: Vec::new(),
            member: None,
        }
    }

    /// Makes this the list of a member that also accepts [proofs](TicketSecret::proof) instead of
    /// the secret.
    #[must_use]
    pub const fn of(mut self, member: NodeId) -> Self {
        self.member = Some(member);
        self
    }

    /// Deletes invites that expired at least a day ago, and returns their ids so that the caller
    /// can delete the records.
    ///
    /// Until then, a late ticket is refused as expired.
    pub fn prune(&mut self, now_s: u64) -> Vec<TicketId> {
        let is_over = |_: &TicketId, record: &mut InviteRecord| {
            record.expires_s.saturating_add(KNOWN_AFTER_S) <= now_s
        };
        let over = self.records.extract_if(.., is_over).map(|(id, _)| id);
        let over: Vec<TicketId> = over.collect();
        [std::mem::take(&mut self.dropped), over].concat()
    }

    /// Makes room by deleting expired and used invites. Returns whether fewer than `open_max` are
    /// unused.
    fn make_room(&mut self, now_s: u64, open_max: usize) -> bool {
        if self.records.len() < open_max {
            return true;
        }
        let is_over = |_: &TicketId, record: &mut InviteRecord| record.expires_s <= now_s;
        let over = self.records.extract_if(.., is_over).map(|(id, _)| id);
        self.dropped.extend(over);
        let used = self.records.values().filter(|it| it.used_by.is_some());
        let used_count = used.clone().count();
        let open = self.records.len() - used_count;
        if used_count >= Self::USED_MAX
            && let Some((_, first)) = used.map(|it| (it.expires_s, it.id)).min()
        {
            self.records.remove(&first);
            self.dropped.push(first);
        }
        open < open_max
    }

    /// Returns this node's record if another member reports a used ticket as unused.
    #[must_use]
    pub fn missed_use(&self, told: &InviteRecord) -> Option<&InviteRecord> {
        let known = self.records.get(&told.id);
        known.filter(|known| known.used_by.is_some() && told.used_by.is_none())
    }

    /// Merges an invite that another member reported.
    ///
    /// Returns the record if it was new, so that the caller can store it and inform other members.
    pub fn learn(&mut self, told: InviteRecord, now_s: u64) -> Option<InviteRecord> {
        let Some(known) = self.records.get_mut(&told.id) else {
            // An unknown invite of this node may have been used and deleted.
            if told.inviter.is_some() && told.inviter == self.member {
                return None;
            }
            // An invite without an expiry would occupy its place forever.
            let lasts = now_s + 1..now_s.saturating_add(SHARED_FOR_MAX_S);
            // Invites of other members leave room for this node's own.
            let is_news =
                lasts.contains(&told.expires_s) && self.make_room(now_s, Self::OPEN_MAX / 2);
            return is_news.then(|| self.records.entry(told.id).or_insert(told).clone());
        };
        if known.used_by.is_some() || known.secret_hash != told.secret_hash {
            return None;
        }
        known.used_by = Some(told.used_by?);
        Some(known.clone())
    }

    /// Creates an invite that is valid until `expires_s`, in seconds since 1970.
    ///
    /// Store the record before handing out the ticket.
    ///
    /// # Errors
    /// Any [`IssueInvite`].
    pub fn issue(
        &mut self,
        id: TicketId,
        secret: &TicketSecret,
        now_s: u64,
        expires_s: u64,
    ) -> Result<InviteRecord, IssueInvite> {
        if !self.make_room(now_s, Self::OPEN_MAX) {
            return Err(IssueInvite::Full);
        }
        if self.records.contains_key(&id) {
            return Err(IssueInvite::Exists);
        }
        let record = InviteRecord {
            id,
            secret_hash: secret.hash(),
            expires_s,
            used_by: None,
            limits: None,
            inviter: None,
        };
        self.records.insert(id, record.clone());
        Ok(record)
    }

    /// Restricts the new member to these grants.
    ///
    /// Returns the record to store, or `None` if the invite does not exist.
    pub fn limit(&mut self, id: TicketId, limits: Vec<Grant>) -> Option<InviteRecord> {
        let record = self.records.get_mut(&id)?;
        record.limits = Some(limits);
        Some(record.clone())
    }

    /// Uses up a ticket for `subject`, whose identity the transport has verified.
    ///
    /// The same subject may use the ticket again, because the answer to its first attempt may have
    /// been lost.
    ///
    /// # Errors
    /// [`RefuseTicket`]. Without the secret, a node only learns whether the ticket exists.
    pub fn redeem(
        &mut self,
        id: TicketId,
        secret: &TicketSecret,
        subject: NodeId,
        now_s: u64,
    ) -> Result<Redeemed, RefuseTicket> {
        let record = self.records.get_mut(&id).ok_or(RefuseTicket::Unknown)?;
        let hash = &record.secret_hash;
        let proof = self.member.map(|member| proof(hash, subject, member));
        let is_proof = proof.is_some_and(|proof| bool::from(proof.ct_eq(secret)));
        if !bool::from(hash.ct_eq(&secret.hash())) && !is_proof {
            return Err(RefuseTicket::WrongSecret);
        }
        if record.used_by.is_some_and(|user| user != subject) {
            return Err(RefuseTicket::Used);
        }
        if record.expires_s <= now_s {
            return Err(RefuseTicket::Expired);
        }
        record.used_by = Some(subject);
        Ok(Redeemed {
            record: record.clone(),
            subject,
        })
    }

    /// Returns the member that issued a ticket, if it was another one.
    #[must_use]
    pub fn inviter(&self, id: TicketId) -> Option<NodeId> {
        self.records.get(&id)?.inviter
    }

    /// Revokes an invite.
    ///
    /// The caller must delete its record as well. Returns `false` if the invite does not exist.
    pub fn revoke(&mut self, id: TicketId) -> bool {
        self.records.remove(&id).is_some()
    }

    /// Uses up an open invite for no node, and returns the record to store and to share.
    pub fn cancel(&mut self, id: TicketId) -> Option<InviteRecord> {
        let record = self.records.get_mut(&id)?;
        record.used_by.get_or_insert(NodeId::from_bytes([0; 32]));
        Some(record.clone())
    }

    /// Returns all invites that were not deleted yet, by id.
    pub fn records(&self) -> impl Iterator<Item = &InviteRecord> {
        self.records.values()
    }
}

impl InviteRecord {
    /// Returns the id of the ticket.
    #[must_use]
    pub const fn id(&self) -> TicketId {
        self.id
    }

    /// Returns the expiry time, in seconds since 1970.
    #[must_use]
    pub const fn expires_s(&self) -> u64 {
        self.expires_s
    }

    /// Returns the node that has used the ticket.
    #[must_use]
    pub const fn used_by(&self) -> Option<NodeId> {
        self.used_by
    }

    /// Returns the grants of the new member, if it will be limited.
    #[must_use]
    pub fn limits(&self) -> Option<&[Grant]> {
        self.limits.as_deref()
    }

    /// Returns the member that issued the ticket, or `None` for the owner of the list.
    #[must_use]
    pub const fn inviter(&self) -> Option<NodeId> {
        self.inviter
    }

    /// Returns the invite as one that `inviter` reported.
    #[must_use]
    pub const fn told_by(mut self, inviter: NodeId) -> Self {
        self.inviter = Some(inviter);
        self
    }

    /// Encodes the record, which is stored under a key that contains the [`id`](Self::id).
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match (&self.limits, self.inviter) {
            (None, None) => encoding::append(Vec::new(), VERSION, self),
            (Some(limits), _) => encoding::append(Vec::new(), LIMITED_VERSION, &(self, limits)),
            (None, Some(inviter)) => encoding::append(Vec::new(), TOLD_VERSION, &(self, inviter)),
        }
    }

    /// Decodes the output of [`encode`](Self::encode).
    ///
    /// # Errors
    /// [`DecodeInvite`] for any other input.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeInvite> {
        let limited = encoding::whole::<(Self, Vec<Grant>)>(LIMITED_VERSION, bytes);
        let limited = limited.map(|(record, limits)| Self {
            limits: Some(limits),
            ..record
        });
        let told = || {
            let told = encoding::whole::<(Self, NodeId)>(TOLD_VERSION, bytes);
            told.map(|(record, inviter)| record.told_by(inviter))
        };
        let read = limited.or_else(told);
        let read = read.or_else(|| encoding::whole(VERSION, bytes));
        read.ok_or(DecodeInvite)
    }
}

impl Redeemed {
    /// Returns the record that must be durable before [`stored`](Self::stored) is called.
    #[must_use]
    pub const fn record(&self) -> &InviteRecord {
        &self.record
    }

    /// Confirms that the [`record`](Self::record) is durable.
    #[must_use]
    pub fn stored(self) -> Admission {
        Admission {
            subject: self.subject,
        }
    }
}

impl Admission {
    /// Returns the node to admit.
    #[must_use]
    pub const fn subject(&self) -> NodeId {
        self.subject
    }

    /// Issues the certificate.
    ///
    /// The node that used the ticket replaces `request.subject`.
    ///
    /// # Errors
    /// Any [`IssueCredential`].
    pub fn certify(
        self,
        inviter: &Keypair,
        own: &Credential,
        request: CertificateRequest,
    ) -> Result<Credential, IssueCredential> {
        own.issue_by_node(
            inviter,
            CertificateRequest {
                subject: self.subject,
                ..request
            },
        )
    }
}

/// The version of the stored format.
const VERSION: u8 = 1;
/// The version for invites of limited members. Releases that cannot read it do not accept the
/// ticket, instead of admitting a member without limits.
const LIMITED_VERSION: u8 = 2;
/// The version for invites that another member reported.
const TOLD_VERSION: u8 = 3;
/// Time for which expired invites are kept: one day.
const KNOWN_AFTER_S: u64 = 24 * 3_600;
/// Maximum lifetime of an invite that other members accept. A ticket that is valid for longer works
/// only at its issuer.
const SHARED_FOR_MAX_S: u64 = 60 * 24 * 3_600;

#[cfg(test)]
meshwork_test_formats::pin_format!(invites, TOLD_VERSION, [InviteRecord]);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::admission::MAY_ADMIT;

    const ID: TicketId = TicketId::from_bytes([1; 16]);
    const ALICE: NodeId = NodeId::from_bytes([7; 32]);
    const BOB: NodeId = NodeId::from_bytes([8; 32]);

    fn secret(byte: u8) -> TicketSecret {
        TicketSecret::from_bytes([byte; 32])
    }

    fn refusal(invites: &mut Invites, subject: NodeId, now_s: u64) -> RefuseTicket {
        let redeemed = invites.redeem(ID, &secret(1), subject, now_s);
        redeemed.unwrap_err()
    }

    fn book() -> Invites {
        let mut invites = Invites::default();
        invites.issue(ID, &secret(1), 10, 100).unwrap();
        invites
    }

    #[test]
    fn ticket_admits_one_node_and_that_node_again() {
        let mut invites = book();
        let redeemed = invites.redeem(ID, &secret(1), ALICE, 20).unwrap();
        assert_eq!(redeemed.record().used_by(), Some(ALICE));
        assert_eq!(redeemed.stored().subject(), ALICE);
        assert_eq!(refusal(&mut invites, BOB, 21), RefuseTicket::Used);
        assert!(invites.redeem(ID, &secret(1), ALICE, 22).is_ok());
    }

    #[test]
    fn what_a_newcomer_may_do_is_stored_with_its_invite() {
        let mut invites = book();
        let grants = vec![Grant {
            right: meshwork_sync::Right::Read,
            within: None,
        }];
        let limited = invites.limit(ID, grants.clone()).unwrap();
        let stored = limited.encode();
        assert_eq!(stored.first(), Some(&LIMITED_VERSION));
        let read = InviteRecord::decode(&stored).unwrap();
        assert_eq!(read.limits(), Some(&grants[..]));
        assert_eq!(read, limited);
        let mut restarted = Invites::from_records([read]);
        let redeemed = restarted.redeem(ID, &secret(1), ALICE, 20).unwrap();
        assert_eq!(redeemed.record().limits(), Some(&grants[..]));
    }

    #[test]
    fn used_ticket_stays_used_after_a_restart() {
        let mut invites = book();
        let redeemed = invites.redeem(ID, &secret(1), ALICE, 20).unwrap();
        let stored = redeemed.record().encode();
        let mut restarted = Invites::from_records([InviteRecord::decode(&stored).unwrap()]);
        assert_eq!(refusal(&mut restarted, BOB, 21), RefuseTicket::Used);
    }

    #[test]
    fn any_member_that_was_told_of_a_ticket_answers_it_and_tells_that_it_is_used() {
        let mut inviter = book();
        let open: Vec<InviteRecord> = inviter.records().cloned().collect();
        let (cellar, attic) = (NodeId::from_bytes([20; 32]), NodeId::from_bytes([21; 32]));
        let mut members = [cellar, attic].map(|member| Invites::default().of(member));
        for book in &mut members {
            assert_eq!(book.learn(open[0].clone(), 20).as_ref(), Some(&open[0]));
            assert_eq!(book.learn(open[0].clone(), 20), None, "it is no news");
            assert_eq!(
                book.learn(open[0].clone(), 100),
                None,
                "nor once it is over"
            );
        }
        let [first, second] = &mut members;
        // A proof is worthless at another member, and for another node.
        let shown = secret(1).proof(ALICE, cellar);
        let worthless = [
            (second.redeem(ID, &shown, ALICE, 20)),
            first.redeem(ID, &shown, BOB, 20),
        ];
        for refused in worthless {
            assert_eq!(refused.unwrap_err(), RefuseTicket::WrongSecret);
        }
        let used = first.redeem(ID, &shown, ALICE, 20).unwrap();
        for book in [second, &mut inviter] {
            assert!(book.learn(used.record().clone(), 20).is_some());
            assert_eq!(refusal(book, BOB, 20), RefuseTicket::Used);
        }
    }

    #[test]
    fn each_refusal_is_named_and_changes_nothing() {
        let mut invites = book();
        let other = TicketId::from_bytes([2; 16]);
        let unknown = invites.redeem(other, &secret(1), ALICE, 20);
        assert_eq!(unknown.unwrap_err(), RefuseTicket::Unknown);
        let wrong = invites.redeem(ID, &secret(2), ALICE, 20);
        assert_eq!(wrong.unwrap_err(), RefuseTicket::WrongSecret);
        assert_eq!(refusal(&mut invites, ALICE, 100), RefuseTicket::Expired);
        assert!(invites.redeem(ID, &secret(1), BOB, 20).is_ok());
    }

    #[test]
    fn what_is_over_is_forgotten_after_a_day() {
        let mut invites = book();
        assert_eq!(invites.prune(100 + KNOWN_AFTER_S - 1), []);
        assert_eq!(invites.prune(100 + KNOWN_AFTER_S), [ID]);
        assert_eq!(invites.records().count(), 0);
    }

    #[test]
    fn full_book_refuses_until_invites_expire() {
        let mut invites = Invites::default();
        let id = |n: u64| TicketId::from_bytes((u128::from(n)).to_be_bytes());
        for n in 0..Invites::OPEN_MAX as u64 {
            invites.issue(id(n), &secret(1), 10, 100).unwrap();
        }
        let mut issue = |now_s| invites.issue(id(5_000), &secret(1), now_s, 200);
        assert_eq!(issue(99), Err(IssueInvite::Full));
        assert!(issue(100).is_ok());
        assert_eq!(issue(100), Err(IssueInvite::Exists));
        assert_eq!(invites.records().count(), 1);
    }

    #[test]
    fn used_tickets_level_off_and_never_work_again() {
        let mut first = book();
        let unused = first.records().next().unwrap().clone().told_by(BOB);
        let used = first.redeem(ID, &secret(1), ALICE, 20).unwrap().record;
        assert_eq!(first.missed_use(&unused), Some(&used));
        let id = |n: usize| TicketId::from_bytes((n as u128).to_be_bytes());
        let later = (1..Invites::USED_MAX).map(|n| InviteRecord {
            id: id(n),
            expires_s: 200,
            ..used.clone()
        });
        let mut invites = Invites::from_records(later.chain([used.clone()])).of(BOB);
        for id in (Invites::USED_MAX..).take(5).map(id) {
            invites.issue(id, &secret(1), 20, 300).unwrap();
            assert!(invites.redeem(id, &secret(1), ALICE, 20).is_ok());
            assert_eq!(invites.records().count(), Invites::USED_MAX);
        }
        assert_eq!(invites.prune(20).len(), 5);
        assert_eq!(invites.learn(unused, 20), None);
        assert_eq!(refusal(&mut invites, BOB, 20), RefuseTicket::Unknown);
    }

    #[test]
    fn admission_certifies_only_who_redeemed() {
        let (mesh, inviter) = (
            Keypair::from_secret(&[1; 32]),
            Keypair::from_secret(&[2; 32]),
        );
        let request = |subject, roles| CertificateRequest {
            subject,
            name: "n".into(),
            issued_s: 1,
            expires_s: None,
            roles,
        };
        let own = Credential::issue_by_mesh(&mesh, request(inviter.node_id(), MAY_ADMIT)).unwrap();
        let admission = book().redeem(ID, &secret(1), ALICE, 20).unwrap().stored();
        let credential = admission.certify(&inviter, &own, request(BOB, 0)).unwrap();
        assert_eq!(credential.verify(mesh.mesh_id(), ALICE, 20), Ok(()));
    }

    proptest! {
        #[test]
        fn any_bytes_are_a_record_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..150)) {
            if let Ok(record) = InviteRecord::decode(&bytes) {
                prop_assert_eq!(InviteRecord::decode(&record.encode()), Ok(record));
            }
        }
    }
}
