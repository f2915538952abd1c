//! Anti-entropy for the member list: members find lost news by comparing their lists without
//! sending them.
//!
//! The comparison begins with a digest of 12 bytes. If the digests differ, the members exchange
//! sums of 32 parts of the list, then a hash of each member in the parts that differ, and finally
//! the claims that one side lacks. In contrast, memberlist's push-pull always sends both lists
//! completely.
//!
//! Members compare digests often after a change and rarely while the mesh is idle. The last member
//! thus learns about a change soon, and an idle mesh causes little traffic.

use core::time::Duration;

use std::collections::BTreeSet;

use rand::RngExt;

use crate::membership::RejectMessage;
use crate::message::{Claim, Message, Purpose};
use crate::table::{Record, Step, bucket_of, compared_by};
use crate::{Membership, NodeId, State, Time};

impl Membership {
    /// Schedules the next comparison of digests within `wait`, because something has changed or
    /// this node is new.
    pub(crate) fn unsettle(&mut self, now: Time, wait: Duration) {
        let wait = wait.min(self.config.push_pull_period);
        self.digest_wait = self.digest_wait.min(wait);
        let at = now + self.up_to(wait);
        self.clocks.push_pull = self.clocks.push_pull.min(at);
    }

    fn up_to(&mut self, wait: Duration) -> Duration {
        let micros = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.rng.random_range(micros / 2..=micros.max(1)))
    }

    /// Compares digests with a random member. Every second time on average, this is a member that
    /// has answered lately, because a node that reaches only a few members would rarely reach a
    /// random one.
    pub(crate) fn offer_digest(&mut self, now: Time) {
        let longest = self.config.push_pull_period.max(crate::timing::SHORTEST);
        self.digest_wait = self.digest_wait.saturating_mul(2).min(longest);
        let wait = self.up_to(self.digest_wait);
        let next = now + wait.max(crate::timing::SHORTEST);
        self.clocks.push_pull = match self.digest_wait == longest {
            true => self.at_leisure(next),
            false => next,
        };
        let reached = if self.rng.random_bool(0.5) {
            self.one_reached()
        } else {
            None
        };
        let reached = reached.filter(|id| self.table.live().contains(id));
        let random = self.pick(1, self.me.id).into_iter().next();
        if let Some(to) = reached.or(random) {
            self.send_digest(to);
        }
    }

    pub(crate) fn send_digest(&mut self, to: NodeId) {
        let sum = self.table.digest(&self.me);
        self.tell(to, Purpose::Digest { sum });
    }

    /// Handles the digest of another member, and continues the comparison if this node has a
    /// different one.
    pub(crate) fn compare_digest(&mut self, now: Time, from: NodeId, sum: u64) {
        let differs = sum != self.table.digest(&self.me);
        let is_partner = self.table.get(from).is_some() && self.gossips_with(from);
        if differs && is_partner && !self.exchanged_lately(now, from) {
            self.send_sums(now, from, Vec::new());
        }
    }

    pub(crate) fn send_sums(&mut self, now: Time, to: NodeId, claims: Vec<Claim>) {
        self.note_exchange(now, to, Step::Have);
        let sums = self.table.sums(&self.me);
        let purpose = Purpose::Sums { sums };
        self.send(to, &Message { purpose, claims });
    }

    /// Checks whether this node expects this step of a comparison from the peer. Each step is
    /// accepted once, and only in order.
    pub(crate) fn awaits(&self, now: Time, from: NodeId, step: Step) -> Result<(), RejectMessage> {
        let record = self.table.get(from);
        let open = record.and_then(|record| record.dealings()?.exchanged);
        let patience = self.timing.base_period().saturating_mul(4);
        if open.is_some_and(|(at, open)| open == step && at + patience > now) {
            Ok(())
        } else {
            Err(RejectMessage::UnexpectedAck)
        }
    }

    /// Checks whether a peer may request this node's list or continue after a digest. Except for
    /// answers, this is allowed only once in half a probe period.
    pub(crate) fn admit_comparison(&self, now: Time, from: NodeId) -> Result<(), RejectMessage> {
        if self.exchanged_lately(now, from) {
            let answer = self.awaits(now, from, Step::Sums);
            answer.map_err(|_not_asked| RejectMessage::TooSoon)
        } else {
            Ok(())
        }
    }

    /// Returns whether the peer has received the sums of this node's list, and has not reported its
    /// differences yet.
    pub(crate) fn has_sent_sums(&self, now: Time, to: NodeId) -> bool {
        self.awaits(now, to, Step::Have).is_ok()
    }

    pub(crate) fn handle_sums(&mut self, now: Time, from: NodeId, sums: &[u32; Purpose::BUCKETS]) {
        self.joining.compares(from);
        if self.table.get(from).is_none() {
            return;
        }
        let mut buckets = 0u32;
        for (at, (mine, theirs)) in self.table.sums(&self.me).iter().zip(sums).enumerate() {
            if mine != theirs {
                buckets |= 1 << at;
            }
        }
        if buckets == 0 {
            return;
        }
        self.note_exchange(now, from, Step::Want);
        let mut hashes: Vec<u32> = self
            .parts(buckets)
            .map(|r| compared_by(&r.member))
            .collect();
        if is_in(buckets, self.me.id) {
            hashes.push(compared_by(&self.me));
        }
        hashes.truncate(Purpose::HASHES_MAX);
        let purpose = Purpose::Have { buckets, hashes };
        let claims = Vec::new();
        self.send(from, &Message { purpose, claims });
    }

    pub(crate) fn handle_have(&mut self, now: Time, from: NodeId, buckets: u32, hashes: &[u32]) {
        self.note_exchange(now, from, Step::Done);
        let theirs: BTreeSet<u32> = hashes.iter().copied().collect();
        let mut mine = BTreeSet::new();
        let mut claims = Vec::new();
        for record in self.parts(buckets) {
            let hash = compared_by(&record.member);
            mine.insert(hash);
            // A member needs no claims about itself except accusations, which it receives in
            // another way.
            if !theirs.contains(&hash) && record.member.id != from {
                claims.push(self.full_claim(record));
            }
        }
        if is_in(buckets, self.me.id) && !theirs.contains(&compared_by(&self.me)) {
            claims.push(self.full_claim_about_me());
        }
        mine.insert(compared_by(&self.me));
        let hashes = theirs.difference(&mine).copied().collect();
        self.send_claims(from, Purpose::Want { hashes }, claims);
    }

    pub(crate) fn handle_want(&mut self, now: Time, from: NodeId, hashes: &[u32]) {
        self.note_exchange(now, from, Step::Done);
        if hashes.is_empty() {
            return;
        }
        let wanted: BTreeSet<u32> = hashes.iter().copied().collect();
        let is_wanted = |record: &&Record| wanted.contains(&compared_by(&record.member));
        let mut claims: Vec<Claim> = self
            .table
            .records()
            .filter(is_wanted)
            .map(|record| self.full_claim(record))
            .collect();
        if wanted.contains(&compared_by(&self.me)) {
            claims.push(self.full_claim_about_me());
        }
        self.send_claims(from, Purpose::ExchangePart, claims);
    }

    /// Sends claims in as many messages as necessary. The last one has the purpose `last`.
    pub(crate) fn send_claims(&mut self, to: NodeId, last: Purpose, claims: Vec<Claim>) {
        if claims.is_empty() && matches!(last, Purpose::ExchangePart) {
            return;
        }
        let of_frame = if let Purpose::Want { hashes } = &last {
            FRAME_BYTES + HASH_BYTES_MAX * hashes.len()
        } else {
            FRAME_BYTES
        };
        let bytes_max = self.config.exchange_bytes_max.min(crate::MESSAGE_BYTES_MAX);
        let bytes_max = bytes_max.saturating_sub(of_frame);
        let mut part: Vec<Claim> = Vec::new();
        let mut bytes = 0;
        for claim in claims {
            let more = claim.bytes();
            if bytes + more > bytes_max && !part.is_empty() {
                let claims = core::mem::take(&mut part);
                let purpose = Purpose::ExchangePart;
                self.send(to, &Message { purpose, claims });
                bytes = 0;
            }
            bytes += more;
            part.push(claim);
        }
        let (purpose, claims) = (last, part);
        self.send(to, &Message { purpose, claims });
    }

    pub(crate) fn exchanged_lately(&self, now: Time, with: NodeId) -> bool {
        let pause = self.timing.base_period() / 2;
        self.table
            .get(with)
            .and_then(|record| record.dealings()?.exchanged)
            .is_some_and(|(at, _)| at + pause > now)
    }

    pub(crate) fn note_exchange(&mut self, now: Time, with: NodeId, step: Step) {
        if let Some(record) = self.table.get_mut(with) {
            record.dealings_mut().exchanged = Some((now, step));
        }
    }

    /// Returns the members in these parts of the list, except those that have left. A node that
    /// never knew a departed member has no use for it.
    fn parts(&self, buckets: u32) -> impl Iterator<Item = &Record> {
        (0..32u8)
            .filter(move |at| buckets & (1 << at) != 0)
            .flat_map(|at| self.table.bucket(at))
            .filter(|record| record.member.state != State::Left)
    }
}

const fn is_in(buckets: u32, id: NodeId) -> bool {
    buckets & (1 << bucket_of(id)) != 0
}

/// The size of the version byte, the purpose, and the length of the list.
const FRAME_BYTES: usize = 64;

/// Maximum size of a 32-bit number in postcard.
const HASH_BYTES_MAX: usize = 5;
