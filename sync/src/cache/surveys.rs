//! Surveys, in which a mirror asks replicas for the keys of a namespace, and the fetches of the
//! keys that it lacks.

use core::time::Duration;

use meshwork_crdt::CausalContext;
use meshwork_dht::{Partition, Partitions, Placement, Position};
use meshwork_membership::NodeId;
use serde_bytes::ByteBuf;

use crate::cache::Cache;
use crate::cache::mirrors::Survey;
use crate::cache::mirrors::due::SURVEY_AGAIN;
use crate::io::tasks::{Applied, Fetch, FetchPurpose, Task};
use crate::io::timers::Timer;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::message::survey::{SurveyAnswer, SurveyQuestion, Surveyed};
use crate::message::{Message, RejectMessage};
use crate::partitions::PartitionSet;
use crate::reconcile::{Root, ShortId};
use crate::store::ReadStore;

/// Maximum number of keys that are fetched at once in a local network.
const FETCHES_MAX: usize = 64;

/// Number of keys to fetch from which on no further questions are sent.
const WANTED_MAX: usize = 50_000;

/// Number of partitions in each of the concurrent questions to a distant replica.
const SLICE: usize = 256;

/// The delay of a survey after a member has come or gone, and the time until the next one after
/// that.
const SURVEY_SOON: Duration = Duration::from_secs(1);

/// Time after which this node asks again for keys that it could not fetch.
const SURVEY_RETRY: Duration = Duration::from_secs(5);

/// Minimum time between two surveys of an idle mirror on battery. A question has up to 20 kB.
const SURVEY_ON_BATTERY: Duration = Duration::from_secs(3_600);

/// Time after which a question is given up, unless its link has a backlog.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

/// Stands for the version of a key that a replica does not know.
const GONE: u64 = 0;

/// Stands for an unknown checksum. No set of keys has it.
const UNKNOWN: u32 = 0;

/// Maximum size of the names in one answer, and the number of objects that are read for it, so that
/// no question blocks a node.
const ANSWER_BYTES_MAX: usize = 128 << 10;

const LOOKED_AT_MAX: u64 = 2_048;

impl Cache {
    /// Handles a change of placement. Partitions that are or were placed on this node were not
    /// followed as a mirror, and have to be surveyed again.
    pub(crate) fn survey_moved(&mut self, before: &Placement, node: &mut LocalNode) {
        let (me, now) = (node.io.me, node.holdings.placement());
        for kept in self.mirrors.namespaces.values_mut() {
            let count = kept.seen.len();
            kept.seen
                .retain(|at| !before.holds(me, at) && !now.holds(me, at));
            kept.is_recorded &= kept.seen.len() == count;
        }
        self.survey_soon(node);
    }

    /// Sets the timer for a survey, because the disk may have room again.
    pub(crate) fn survey_later(&mut self, node: &mut LocalNode) {
        node.io.add_task(Task::PullFromReplicas);
        self.survey_in(SURVEY_RETRY, node);
    }

    /// Sets the timer for a survey, because other replicas may be reachable now.
    pub(crate) fn survey_soon(&mut self, node: &mut LocalNode) {
        self.survey_in(SURVEY_SOON, node);
    }

    /// Handles a gap in the reports of a peer, which matters only if the peer holds partitions.
    pub(crate) fn catch_up_with(&mut self, peer: NodeId, node: &mut LocalNode) {
        if !node.holdings.placement().held_by(peer).is_empty() {
            node.watch.lapse(&mut node.io);
            self.survey_soon(node);
            self.check_carried_soon(&mut node.io);
            node.io.add_task(Task::PullFromReplicas);
        }
    }

    pub(super) fn survey_in(&mut self, wait: Duration, node: &mut LocalNode) {
        self.mirrors.is_idle = false;
        if !self.mirrors.namespaces.is_empty() {
            node.io
                .advance_timer(&mut self.mirrors.survey_at, wait, Timer::Survey);
        }
    }

    /// Asks one replica of each partition whether there are changes.
    pub(crate) fn survey(&mut self, node: &mut LocalNode) {
        self.mirrors.survey_at = None;
        self.mirrors.late.clear();
        if node.io.journal.is_stuck() {
            self.mirrors.due.wait(node.io.now);
        }
        self.mirrors.due.forget_old(node.io.now);
        let pause = match self.mirrors.is_idle && !node.io.journal.is_stuck() {
            true => idle_pause(node),
            false => SURVEY_AGAIN,
        };
        self.survey_in(pause, node);
        self.mirrors.is_idle = true;
        let here: Partitions = Partition::all()
            .filter(|partition| node.holdings.is_whole(*partition))
            .collect();
        let is_over = self.mirrors.wanted.is_empty() && self.mirrors.fetching.is_empty();
        for namespace in self.mirrors.namespaces.keys().cloned().collect::<Vec<_>>() {
            let Some(kept) = self.mirrors.namespaces.get_mut(&namespace) else {
                continue;
            };
            // Partitions that are placed on this node are not followed as a mirror. They start over
            // when they move to another node.
            let before = kept.seen.len();
            kept.seen = &kept.seen - &here;
            kept.is_recorded &= kept.seen.len() == before;
            let short = core::mem::take(&mut kept.short);
            // Keys that are on their way need not be listed again.
            kept.coming.retain(|_, _| !is_over);
            let coming: Partitions = kept.coming.keys().copied().collect();
            kept.open = &(&kept.scope() - &here) - &(&coming - &kept.unconfirmed);
            let is_asked = |partition: &Partition| {
                let mut surveys = self.mirrors.surveys.values();
                surveys.any(|asked| {
                    asked.namespace == namespace && asked.partitions.contains(*partition)
                })
            };
            let open = kept.open.iter().filter(|partition| !is_asked(partition));
            let open: Vec<(Partition, usize)> = open.map(|partition| (partition, 1)).collect();
            let asked = node.cover(open.clone(), &short);
            let is_asked = |at: &Partition| asked.values().any(|asked| asked.contains(*at));
            if !short.is_empty() && !open.iter().all(|(at, _)| is_asked(at)) {
                // The remaining partitions can only be answered by peers that could not answer
                // before.
                self.survey_in(SURVEY_RETRY, node);
            }
            for (peer, partitions) in asked {
                let all: Vec<Partition> = partitions.iter().collect();
                let is_distant = node.io.peers.is_distant(peer);
                for slice in all.chunks(if is_distant { SLICE } else { Partition::COUNT }) {
                    let survey = Survey {
                        namespace: namespace.clone(),
                        peer,
                        asked_at: node.io.now,
                        partitions: slice.iter().copied().collect(),
                    };
                    self.ask_survey(survey, node);
                }
            }
        }
        if !self.mirrors.wanted.is_empty() {
            self.fetch_kept(node);
        }
    }

    fn ask_survey(&mut self, mut survey: Survey, node: &mut LocalNode) {
        survey.asked_at = node.io.now;
        let mut left = LOOKED_AT_MAX;
        let partitions = survey.partitions.iter();
        let roots = partitions.map(|at| self.root_here(&survey.namespace, at, &mut left, node));
        let (roots, id) = (roots.collect(), node.io.next_id());
        let message = Message::Survey(SurveyQuestion {
            id,
            namespace: survey.namespace.clone(),
            partitions: PartitionSet::of(&survey.partitions),
            roots,
        });
        node.io.send(survey.peer, message);
        node.io.set_timer_in(SURVEY_TIMEOUT, Timer::Surveyed(id));
        self.mirrors.surveys.insert(id, survey);
    }

    /// The short checksum of this node's keys in a partition of a mirrored namespace. It is
    /// [`UNKNOWN`] if objects would have to be read for it and `left`, the number that may still be
    /// read, is 0.
    fn root_here(
        &mut self,
        namespace: &str,
        partition: Partition,
        left: &mut u64,
        node: &LocalNode,
    ) -> u32 {
        let mut known = self.known_root(namespace, partition, node);
        if known.is_none() && *left > 0 {
            *left = left.saturating_sub(objects_in(partition, node));
            let valued = self.valued_in(namespace, partition, node);
            known = valued.ok().map(|(root, _)| root);
        }
        known.map_or(UNKNOWN, |mut root| {
            root.add(&self.copies.root(namespace, partition));
            root.short()
        })
    }

    /// Sends a peer the keys of a namespace in the partitions where the two nodes differ.
    pub(crate) fn receive_survey(
        &mut self,
        from: NodeId,
        question: &SurveyQuestion,
        node: &mut LocalNode,
    ) {
        let (mut found, mut bytes, mut left) = (Vec::new(), 0, LOOKED_AT_MAX);
        let (mut same, mut lacking) = (Partitions::new(), Partitions::new());
        let (namespace, partitions) = (&question.namespace, question.partitions.first_half());
        // While the disk accepts nothing, other nodes have changes that this node lacks.
        let is_able = node.storage.index.is_built() && !node.io.journal.is_stuck();
        for (partition, theirs) in partitions.iter().zip(&question.roots) {
            if !is_able || !node.holdings.is_whole(partition) {
                lacking.insert(partition);
                continue;
            }
            let mut root = self.known_root(namespace, partition, node);
            let mut keys = Vec::new();
            if root.is_none_or(|root| root.short() != *theirs) {
                if bytes >= ANSWER_BYTES_MAX || left == 0 {
                    break;
                }
                left = left.saturating_sub(objects_in(partition, node));
                let Ok(valued) = self.valued_in(namespace, partition, node) else {
                    lacking.insert(partition);
                    continue;
                };
                (root, keys) = (Some(valued.0), valued.1);
            }
            if root.is_some_and(|root| root.short() == *theirs) {
                same.insert(partition);
                continue;
            }
            let keys = keys.into_iter();
            let keys = keys.map(|(key, version)| (ByteBuf::from(key.name()), version.as_u64()));
            let keys: Vec<(ByteBuf, u64)> = keys.collect();
            let names = keys.iter().map(|(name, _)| name.len() + size_of::<u64>());
            bytes += names.sum::<usize>();
            let partition = partition.number();
            found.push(Surveyed { partition, keys });
        }
        let answer = SurveyAnswer {
            id: question.id,
            same: PartitionSet::of(&same),
            found,
            lacking: PartitionSet::of(&lacking),
        };
        node.io.send(from, Message::Surveyed(answer));
    }

    pub(crate) fn receive_surveyed(
        &mut self,
        from: NodeId,
        answer: SurveyAnswer,
        node: &mut LocalNode,
    ) -> Result<(), RejectMessage> {
        // A late answer is no error.
        let Some(mut survey) = self.mirrors.surveys.remove(&answer.id) else {
            return Ok(());
        };
        if survey.peer != from {
            self.mirrors.surveys.insert(answer.id, survey);
            return Err(RejectMessage::Unasked);
        }
        let mut told = &answer.same.first_half() & &survey.partitions;
        for partition in &told {
            self.come_to_all(&survey.namespace, partition, 0);
        }
        for Surveyed { partition, keys } in answer.found {
            let partition = Partition::new(partition);
            let taken = match partition.filter(|at| survey.partitions.contains(*at)) {
                Some(partition) => self
                    .take_surveyed(&survey.namespace, partition, keys, node)
                    .map(|()| told.insert(partition)),
                None => Err(RejectMessage::Unasked),
            };
            if let Err(reject) = taken {
                // The survey counts as unanswered: its timeout, or the loss of the peer, starts the next one.
                self.mirrors.surveys.insert(answer.id, survey);
                return Err(reject);
            }
        }
        let lacking = &answer.lacking.first_half() & &survey.partitions;
        let says_nothing = told.is_empty() && lacking.is_empty();
        let left = &(&survey.partitions - &told) - &lacking;
        let Some(kept) = self.mirrors.namespaces.get_mut(&survey.namespace) else {
            return Ok(());
        };
        // The namespace may have fewer mirrored partitions than when the question was sent.
        survey.partitions = &left & &kept.scope();
        kept.open = &kept.open - &told;
        kept.unconfirmed = &kept.unconfirmed - &told;
        if says_nothing || !lacking.is_empty() {
            kept.short.insert(from);
            self.survey_in(SURVEY_RETRY, node);
        }
        if !says_nothing && !survey.partitions.is_empty() {
            match self.mirrors.wanted.len() >= WANTED_MAX {
                true => self.mirrors.is_behind = true,
                false => self.ask_survey(survey, node),
            }
        }
        self.fetch_kept(node);
        Ok(())
    }

    /// Compares a replica's keys in a partition with those on this node, and determines which keys
    /// to fetch.
    fn take_surveyed(
        &mut self,
        namespace: &str,
        partition: Partition,
        keys: Vec<(ByteBuf, u64)>,
        node: &mut LocalNode,
    ) -> Result<(), RejectMessage> {
        let mut coming = 0;
        // A key that the replica does not list may have been deleted.
        let kept = self.copies.kept_in(node.io.store(), namespace, partition);
        for key in kept {
            if keys.iter().all(|(name, _)| name.as_slice() != key.name()) {
                self.want_surveyed(key, partition, GONE);
                coming += 1;
            }
        }
        for (name, version) in keys {
            let key = Key::new(namespace, &name);
            let key = key
                .ok()
                .filter(|key| key.position().partition() == partition);
            let key = key.ok_or(RejectMessage::OverLimit { what: "key" })?;
            if self.version_kept(&key, node) == Some(version) {
                // The key may be here because it was read.
                self.stay_kept(&key, node);
            } else if self.mirrors.keeps(&key) {
                self.want_surveyed(key, partition, version);
                coming += 1;
            }
        }
        self.come_to_all(namespace, partition, coming);
        Ok(())
    }

    fn want_surveyed(&mut self, key: Key, partition: Partition, version: u64) {
        let is_begun = self.mirrors.fetching.get(&key) == Some(&version);
        let kept = self.mirrors.namespaces.get_mut(key.namespace());
        if let Some(kept) = kept.filter(|kept| kept.unconfirmed.contains(partition)) {
            kept.awaited.insert(key.clone(), is_begun);
        }
        if !is_begun {
            self.mirrors.wanted.insert(key, version);
        }
    }

    /// Records that a partition is complete once this number of keys has arrived.
    fn come_to_all(&mut self, namespace: &str, partition: Partition, coming: usize) {
        let kept = self.mirrors.namespaces.get_mut(namespace);
        if let Some(kept) = kept.filter(|kept| kept.covers(partition)) {
            kept.coming.insert(partition, coming);
        }
        self.settle_kept(namespace, partition);
    }

    /// Handles a question that was not answered in time.
    pub(crate) fn survey_timed_out(&mut self, id: u64, node: &mut LocalNode) {
        if let Some(Survey { peer, asked_at, .. }) = self.mirrors.surveys.get(&id)
            && let Some(later) = node.io.held_up_until(peer, *asked_at)
        {
            node.io.set_timer(later, Timer::Surveyed(id));
        } else if self.mirrors.surveys.remove(&id).is_some() {
            self.survey_in(SURVEY_RETRY, node);
        }
    }

    /// Handles the loss of a peer that may have been asked.
    pub(crate) fn survey_without(&mut self, peer: NodeId, node: &mut LocalNode) {
        let before = self.mirrors.surveys.len();
        self.mirrors.surveys.retain(|_, survey| survey.peer != peer);
        if self.mirrors.surveys.len() < before {
            self.survey_soon(node);
        }
    }

    /// Marks a partition as complete if none of its keys is missing any more.
    fn settle_kept(&mut self, namespace: &str, partition: Partition) {
        let kept = self.mirrors.namespaces.get_mut(namespace);
        if let Some(kept) = kept.filter(|kept| kept.coming.get(&partition) == Some(&0)) {
            kept.coming.remove(&partition);
            kept.is_recorded &= !kept.seen.insert(partition);
        }
    }

    /// Fetches a key of a mirrored namespace that has changed on another node.
    pub(super) fn want_kept(&mut self, key: &Key, digest: &[u8; 32], node: &mut LocalNode) {
        let position = key.position();
        // The replicas also report the writes of this node.
        let is_echo = self.copies.is_whole(&position)
            && matches!(node.storage.load(&position, &node.io), Ok(Some(it)) if it.mark.digest == *digest);
        if self.mirrors.keeps(key) && !is_echo {
            let version = node.storage.index.id(&position, digest).as_u64();
            self.mirrors.wanted.insert(key.clone(), version);
            self.fetch_kept(node);
        }
    }

    /// Compares a mirrored key with a replica, unless it is being fetched anyway.
    pub(super) fn check_kept(&mut self, key: Key, node: &mut LocalNode) {
        if !self.mirrors.is_coming(&key) {
            let version = self.version_kept(&key, node).unwrap_or(GONE);
            self.mirrors.wanted.insert(key, version);
            self.fetch_kept(node);
        }
    }

    /// The short id of this node's version of a key.
    fn version_kept(&mut self, key: &Key, node: &mut LocalNode) -> Option<u64> {
        let digest = self.copy_digest(key, node)?;
        Some(node.storage.index.id(&key.position(), &digest).as_u64())
    }

    fn fetch_kept(&mut self, node: &mut LocalNode) {
        let fetches_max = node.distant_reads_max().unwrap_or(FETCHES_MAX);
        // An offline node keeps its list of keys for the next connection.
        let is_able = node.io.journal.failure().is_none() && !node.io.peers.links.is_empty();
        while is_able && self.mirrors.fetching.len() < fetches_max {
            let fetching = &self.mirrors.fetching;
            let mut wanted = self.mirrors.wanted.keys();
            let Some(key) = wanted.find(|key| !fetching.contains_key(key)).cloned() else {
                break;
            };
            if let Some(version) = self.mirrors.wanted.remove(&key) {
                self.mirrors.fetching.insert(key.clone(), version);
            }
            let kept = self.mirrors.namespaces.get_mut(key.namespace());
            if let Some(is_begun) = kept.and_then(|kept| kept.awaited.get_mut(&key)) {
                *is_begun = true;
            }
            self.ask_kept(key, 1, node);
        }
        if self.mirrors.wanted.len() < WANTED_MAX / 2 && self.mirrors.is_behind {
            self.mirrors.is_behind = false;
            self.survey_in(Duration::ZERO, node);
        }
        if self.mirrors.fetching.is_empty() && self.mirrors.wanted.is_empty() {
            node.io.add_task(Task::ContinuePulls);
            let changed = self.mirrors.namespaces.iter();
            let changed = changed.filter(|(_, kept)| !kept.is_recorded && kept.coming.is_empty());
            let changed: Vec<String> = changed.map(|(name, _)| name.clone()).collect();
            changed.iter().for_each(|name| self.record_kept(name, node));
        }
    }

    fn ask_kept(&mut self, key: Key, replicas: usize, node: &mut LocalNode) {
        // Several replicas are asked for the whole state. If their states differ, each of them is
        // then sent the changes that it lacks. A copy among the objects can supply these itself.
        let have = match replicas == 1 || !self.rests(&key.position()) {
            true => self.version_here(&key, node),
            false => CausalContext::new(),
        };
        node.io.add_task(Task::Fetch(Fetch {
            key,
            have,
            purpose: FetchPurpose::Mirror,
            replicas,
        }));
    }

    /// Handles the answer of a complete replica, which also shows whether the key was deleted.
    pub(crate) fn answered_kept(&mut self, key: &Key, node: &mut LocalNode) {
        if self.mirrors.fetching.get(key) == Some(&GONE) {
            self.accept_kept(key, node);
        }
    }

    /// Makes this node's version of a key the one that its fetch expects.
    pub(crate) fn accept_kept(&mut self, key: &Key, node: &mut LocalNode) {
        let version = self.version_kept(key, node).unwrap_or(GONE);
        self.mirrors.fetching.insert(key.clone(), version);
    }

    /// Evaluates the fetch of a key from `asked` replicas. The version that has arrived may be
    /// older or newer than that of another replica, in which case there is more to ask for.
    pub(crate) fn fetched_kept(&mut self, key: &Key, asked: usize, node: &mut LocalNode) {
        let expected = self.mirrors.fetching.remove(key);
        let is_here = self.version_kept(key, node).unwrap_or(GONE) == expected.unwrap_or(GONE);
        let (namespace, partition) = (key.namespace(), key.position().partition());
        // A change that was reported in the meantime may have arrived in part. The next fetch
        // brings all of it.
        let comes_again = self.mirrors.wanted.contains_key(key);
        let replicas = node.reachable(&key.position());
        if let Some(expected) = expected.filter(|_| !is_here && !comes_again && asked < replicas) {
            self.mirrors.fetching.insert(key.clone(), expected);
            return self.ask_kept(key.clone(), replicas, node);
        }
        let kept = self.mirrors.namespaces.get_mut(namespace);
        if let Some(kept) = kept.filter(|_| is_here || !comes_again) {
            if !comes_again && kept.awaited.remove(key).is_some() {
                kept.batch = node.io.journal.latest();
                if !is_here {
                    kept.unconfirmed.insert(partition);
                }
            }
            if is_here {
                self.mirrors.late.remove(key);
                if let Some(coming) = kept.coming.get_mut(&partition) {
                    *coming = coming.saturating_sub(1);
                }
                self.settle_kept(namespace, partition);
            } else {
                if kept.coming.remove(&partition).is_some() {
                    kept.is_recorded &= !kept.seen.remove(partition);
                } else {
                    self.mirrors.late.insert(key.clone());
                }
                self.survey_in(SURVEY_RETRY, node);
                // The peer that is asked next may not have the change yet. It reports the change
                // when it receives it.
                node.watch.forget_told(key);
                // After a write on this node, its copy may know more about a deleted key than
                // replicas that have collected the tombstone. A handoff makes both equal.
                if node.storage.entry(&key.position(), &node.io).is_some() {
                    node.holdings.leave_at_rest(partition);
                    node.io.add_task(Task::SyncWhereDue);
                }
            }
        } else if !is_here && !comes_again {
            // No survey covers a mirrored prefix, so a pull or its watch has to read the key.
            node.io.add_task(Task::PullFromReplicas);
            node.watch.forget_told(key);
            node.watch.note_change(key, &mut node.io);
        }
        self.fetch_kept(node);
    }
}

/// The time between two surveys of an idle mirror. It grows with the number of resting links that a
/// survey may wake, so that the traffic does not grow with the mesh.
fn idle_pause(node: &LocalNode) -> Duration {
    let (peers, placement) = (&node.io.peers, node.holdings.placement());
    let rests = |peer: &&NodeId| !peers.is_near(peer) && !placement.held_by(**peer).is_empty();
    let resting = peers.links.keys().filter(rests).count();
    let pause = match peers.spared.is_everybody() {
        true => SURVEY_ON_BATTERY,
        false => SURVEY_AGAIN,
    };
    pause.saturating_mul(u32::try_from(resting).unwrap_or(u32::MAX).max(1))
}

fn objects_in(partition: Partition, node: &LocalNode) -> u64 {
    let sketch = node.storage.index.sketch(partition);
    1 + sketch.map_or(0, |sketch| sketch.root().len())
}

impl Cache {
    /// Updates the checksum of a key's namespace after a change of the key.
    pub(super) fn count_valued(
        &mut self,
        key: &Key,
        position: &Position,
        applied: &Applied,
        node: &LocalNode,
    ) {
        let partition = position.partition();
        if applied.damaged {
            return self.mirrors.roots.forget(partition);
        }
        let compared = self.mirrors.roots.0.get_mut(key.namespace());
        let Some(root) = compared.and_then(|compared| compared.known.get_mut(&partition)) else {
            return;
        };
        if let Some(before) = applied.before.filter(|_| applied.had_value) {
            root.remove(node.storage.index.id(position, &before));
        }
        if applied.has_value {
            root.insert(node.storage.index.id(position, &applied.after));
        }
    }

    /// The checksum of a namespace in a partition, if it is known without reading the objects.
    fn known_root(&self, namespace: &str, partition: Partition, node: &LocalNode) -> Option<Root> {
        let is_empty =
            node.storage.index.is_built() && node.storage.index.sketch(partition).is_none();
        let known = self.mirrors.roots.get(namespace, partition);
        known.or_else(|| is_empty.then(Root::default))
    }

    /// The checksum of a namespace in a partition, and its keys with a value, each with the short id
    /// of its version. The checksum is known from then on. Unreadable objects are not part of it.
    fn valued_in(
        &mut self,
        namespace: &str,
        partition: Partition,
        node: &LocalNode,
    ) -> Result<(Root, Vec<(Key, ShortId)>), ReadStore> {
        let (mut root, mut valued) = (Root::default(), Vec::new());
        for (position, digest) in node
            .storage
            .versions_in(partition, None, usize::MAX, &node.io)?
        {
            if let Some(key) = node.storage.valued_at(&position, namespace, &node.io) {
                let version = node.storage.index.id(&position, &digest);
                root.insert(version);
                valued.push((key, version));
            }
        }
        let now = node.io.now;
        self.mirrors.roots.set(namespace, partition, root, now);
        Ok((root, valued))
    }
}
