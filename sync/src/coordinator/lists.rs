//! Listings of keys. The coordinator asks as few nodes as together hold all partitions, and merges
//! their names.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::NodeId;
use serde_bytes::ByteBuf;

use crate::cache::Cache;
use crate::coordinator::Coordinator;
use crate::coordinator::pending::PendingList;
use crate::coordinator::waiting::Postponed;
use crate::io::timers::Timer;
use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;
use crate::message::flags::{BRIEF, BRIEF_BYTES_MAX, without_flags};
use crate::message::listing::{ListPage, NamesAnswer};
use crate::message::{Message, RejectMessage};
use crate::output::Output;
use crate::partitions::PartitionSet;
use crate::policy::tokens::Right;
use crate::request::lists::{List, Listed};
use crate::request::{Level, ReadError, RequestId};
use crate::storage::names;
use crate::storage::names::{DISTANT_NAMES_MAX, NAMES_MAX, NamesPage};

/// The number of names that each peer may send in addition to twice its share of a page. Peers have
/// about equal shares, but some have more names than others.
const SPARE_NAMES: usize = 32;

/// The maximum number of requests from peers that wait for the disk. If there are more, the first
/// is answered without waiting.
const ASKED_MAX: usize = 1_000;

impl Coordinator {
    fn admit_list(&self, list: &List, node: &LocalNode) -> Result<(), ReadError> {
        let requests = self.reads.len() + self.writes.len() + self.waiting.len();
        if requests + self.lists.len() >= node.io.config.requests_max {
            return Err(ReadError::Busy);
        }
        let namespace = list.prefix.as_ref().map(|prefix| &prefix.namespace);
        if let Some(namespace) = namespace.filter(|name| node.policies.is_strong(name)) {
            let namespace = namespace.clone();
            return Err(ReadError::Strong { namespace });
        }
        let (rights, keys) = (&node.policies.rights, list.prefix.as_ref());
        let allowed = rights.check_all(&node.io.me, Right::Read, keys);
        allowed.map_err(|may| ReadError::NotAllowed { may })
    }

    pub(crate) fn list(
        &mut self,
        id: RequestId,
        mut list: List,
        node: &mut LocalNode,
        cache: &Cache,
    ) {
        if list.level == Level::Auto && !node.is_one_of_several_servers() {
            list.level = Level::Any;
        }

        let most = node
            .distant_reads_max()
            .map_or(NAMES_MAX, |_| DISTANT_NAMES_MAX);
        list.names_max = list.names_max.clamp(1, most);
        let answer = |result| Output::Listed { id, result };
        if let Err(error) = self.admit_list(&list, node) {
            return node.io.output(answer(Err(error)));
        }
        let (prefix, after) = (list.prefix.as_ref(), list.after.as_deref());
        let day_ms = node.io.day_ms();
        let page = names::page(
            node.io.store(),
            day_ms,
            prefix,
            after,
            list.names_max,
            |_| true,
        );
        let NamesPage { names, upto } = match page {
            Ok(page) => page,
            Err(error) => {
                let failure = node.io.store_broke(error);
                let error = failure.map_or(ReadError::Damaged, ReadError::Store);
                return node.io.output(answer(Err(error)));
            }
        };
        let alone = list.prefix.as_ref().filter(|_| list.level == Level::Any);
        let kept = alone.map_or_else(Partitions::new, |prefix| {
            cache.lists_alone(&prefix.namespace, &Partitions::all(), node)
        });
        let (names, strays) = tell_strays(list.prefix.as_ref(), names, &kept, node, cache);
        let seen = seen_here(&kept, node);
        let patience = match list.level {
            Level::Any => list.timeout.min(node.io.config.patience),
            Level::Auto => list.timeout.min(node.listing_patience()),
            Level::Local | Level::One | Level::Quorum | Level::All => list.timeout,
        };
        let pending = PendingList {
            request: id,
            seen,
            waiting: BTreeMap::new(),
            tried: BTreeSet::new(),
            slow: None,
            outdated: Partitions::new(),
            names,
            strays,
            upto,
            digests: BTreeMap::new(),
            withheld: BTreeMap::new(),
            asked_at: node.io.now,
            patience,
            answer_by: node.io.now + list.timeout,
            deadline: node.io.now + patience,
            list,
        };
        let id = node.io.next_id();
        node.io.set_timer(pending.deadline, Timer::List(id));
        let keeper = mirror_to_ask(&pending, node, cache);
        self.lists.insert(id, pending);
        match keeper {
            Some((keeper, partitions)) => {
                let patience = node.io.config.patience / 2;
                node.io.set_timer_in(patience, Timer::Relist(id));
                self.send_lists(id, [(keeper, partitions)].into(), node, cache);
            }
            None => self.ask_for_names(id, node, cache),
        }
    }

    /// Asks the replicas, because the mirror that was asked for the whole listing is silent, or the
    /// replica that had to send a page in full.
    pub(crate) fn list_otherwise(&mut self, id: u64, node: &mut LocalNode, cache: &Cache) {
        let Some(pending) = self.lists.get_mut(&id) else {
            return;
        };
        if !pending.withheld.is_empty() {
            return self.ask_withheld_names(id, node, cache);
        }
        if pending.tried.len() == 1
            && let Some((keeper, _)) = pending.waiting.pop_first()
        {
            pending.slow = Some(keeper);
            self.ask_for_names(id, node, cache);
        }
    }

    /// Asks for the pages of which only the digest has arrived.
    fn ask_withheld_names(&mut self, id: u64, node: &mut LocalNode, cache: &Cache) {
        if let Some(pending) = self.lists.get_mut(&id) {
            let peers = core::mem::take(&mut pending.withheld).into_keys();
            let asked = peers
                .filter_map(|it| pending.waiting.remove_entry(&it))
                .collect();
            self.send_lists(id, asked, node, cache);
        }
    }

    /// Asks as few peers as together hold the missing copies. Answers the request if no peer is
    /// left to ask or to wait for.
    fn ask_for_names(&mut self, id: u64, node: &mut LocalNode, cache: &Cache) {
        let Some(pending) = self.lists.get(&id) else {
            return;
        };
        let level = pending.list.level;
        let waiting: Vec<&Partitions> = pending.waiting.values().collect();
        let mut open = Vec::new();
        for (partition, seen) in Partition::all().zip(&pending.seen) {
            let promised = seen + waiting.iter().filter(|of| of.contains(partition)).count();
            let lacks = looks_at(level, partition, node).saturating_sub(promised);
            if lacks > 0 {
                open.push((partition, lacks));
            }
        }
        let asked = node.cover(open, &pending.tried);
        self.send_lists(id, asked, node, cache);
    }

    fn send_lists(
        &mut self,
        id: u64,
        asked: BTreeMap<NodeId, Partitions>,
        node: &mut LocalNode,
        cache: &Cache,
    ) {
        let Some(pending) = self.lists.get_mut(&id) else {
            return;
        };
        let wanted = pending.list.names_max;
        let each = 2 * wanted / asked.len().max(1) + SPARE_NAMES;
        let names_max = u32::try_from(each.min(wanted)).unwrap_or(u32::MAX);
        let message = |peer: &NodeId, partitions: &Partitions| {
            // Replicas of the same partitions usually have the same page.
            let is_brief = node.io.peers.is_distant(*peer)
                && asked.range(..*peer).any(|(_, other)| other == partitions);
            Message::List(ListPage {
                id: if is_brief { id | BRIEF } else { id },
                prefix: pending.list.prefix.clone(),
                after: pending.list.after.clone().map(ByteBuf::from),
                partitions: PartitionSet::of(partitions),
                names_max,
            })
        };
        let messages: Vec<(NodeId, Message)> = asked
            .iter()
            .map(|(peer, partitions)| (*peer, message(peer, partitions)))
            .collect();
        pending.tried.extend(asked.keys());
        pending.waiting.extend(asked);
        let is_over = pending.waiting.is_empty();
        for (peer, message) in messages {
            if node.io.peers.is_distant(peer) {
                pending.asked_at = node.io.now;
            }
            node.io.send(peer, message);
        }
        if is_over {
            self.end_list(id, node, cache);
        }
    }

    /// Receives the request of a peer for names.
    ///
    /// The request waits until all earlier changes are durable, so that the peer sees every change
    /// that it has sent to this node.
    pub(crate) fn receive_list(
        &mut self,
        from: NodeId,
        question: ListPage,
        node: &mut LocalNode,
        cache: &Cache,
    ) {
        let batch = node.io.journal.latest();
        self.lists_asked.push_back((batch, from, question));
        self.answer_lists(node, cache);
    }

    /// Answers the requests of peers that need not wait any longer. If the disk accepts no writes,
    /// the answers contain the names that this node has.
    pub(crate) fn answer_lists(&mut self, node: &mut LocalNode, cache: &Cache) {
        while let Some((batch, _, _)) = self.lists_asked.front() {
            let waits = !node.io.journal.is_durable(*batch) && !node.io.journal.is_stuck();
            if waits && self.lists_asked.len() <= ASKED_MAX {
                break;
            }
            if let Some((_, from, question)) = self.lists_asked.pop_front() {
                answer_list(from, question, node, cache);
            }
        }
    }

    pub(crate) fn receive_names(
        &mut self,
        from: NodeId,
        mut answer: NamesAnswer,
        node: &mut LocalNode,
        cache: &Cache,
    ) -> Result<(), RejectMessage> {
        let id = without_flags(answer.id);
        let Some(pending) = self.lists.get_mut(&id) else {
            return Ok(());
        };
        let mut complete = Vec::new();
        if core::mem::replace(&mut answer.id, id) != id && pending.waiting.contains_key(&from) {
            pending.withheld.insert(from, answer);
            node.io.set_timer(node.io.now, Timer::Relist(id));
        } else {
            if node.has_distant_replica() && pending.waiting.contains_key(&from) {
                pending
                    .digests
                    .extend(digest_if_long(&answer.names).map(|it| (it, answer.names.clone())));
            }
            complete.push((from, answer));
        }
        let is_known = |digest: &ByteBuf| pending.digests.contains_key(digest.as_slice());
        for (peer, mut answer) in pending
            .withheld
            .extract_if(.., |_, it| it.names.iter().all(is_known))
        {
            // Deleted names are removed for each peer, so an equal page can add a name.
            let page = answer
                .names
                .first()
                .and_then(|it| pending.digests.get(it.as_slice()));
            answer.names = page.cloned().unwrap_or_default();
            complete.push((peer, answer));
        }
        for (peer, answer) in complete {
            self.take_names(peer, answer, node, cache)?;
        }
        if self
            .lists
            .get(&id)
            .is_some_and(|it| it.withheld.len() >= it.waiting.len())
        {
            self.ask_withheld_names(id, node, cache);
        }
        Ok(())
    }

    fn take_names(
        &mut self,
        from: NodeId,
        answer: NamesAnswer,
        node: &mut LocalNode,
        cache: &Cache,
    ) -> Result<(), RejectMessage> {
        let NamesAnswer {
            id,
            names,
            upto,
            whole,
        } = answer;
        let page = NamesPage {
            names: names.into_iter().map(ByteBuf::into_vec).collect(),
            upto: upto.map(ByteBuf::into_vec),
        };
        let displaced = node.displaced_of(from);
        // An answer may arrive after its listing has ended. This is no fault of the peer.
        let Some(pending) = self.lists.get_mut(&id) else {
            return Ok(());
        };
        let Some(asked) = pending.waiting.remove(&from) else {
            let is_late = pending.slow == Some(from);
            return is_late.then_some(()).ok_or(RejectMessage::Unasked);
        };
        let names = page.names.iter().chain(&page.upto);
        if page.names.len() > DISTANT_NAMES_MAX || !names.into_iter().all(|name| pending.fits(name))
        {
            return Err(RejectMessage::OverLimit { what: "names" });
        }
        for partition in &whole.first_half() & &asked {
            let seen = pending.seen.get_mut(partition.index());
            if let Some(seen) = seen.filter(|_| !displaced.contains(partition)) {
                *seen += 1;
            }
        }
        pending.outdated.extend(&(&whole.third_part() & &asked));
        pending.take_page(page.upto);
        let prefix = pending.list.prefix.clone();
        if pending.list.level == Level::Any {
            let alone = &whole.second_half() & &asked;
            let mut seen = core::mem::take(&mut pending.seen);
            count_alone(&mut seen, &alone, node);
            if let Some(pending) = self.lists.get_mut(&id) {
                pending.seen = seen;
            }
        }
        let names = without_deleted_names(from, prefix.as_ref(), page.names, node);
        if let Some(pending) = self.lists.get_mut(&id) {
            pending.names.extend(names);
        }
        self.ask_for_names(id, node, cache);
        Ok(())
    }

    /// Handles the loss of a peer: asks other peers for the names that it had to send.
    pub(crate) fn list_without(&mut self, peer: NodeId, node: &mut LocalNode, cache: &Cache) {
        self.lists_asked.retain(|(_, from, _)| *from != peer);
        let waiting = self.lists.iter_mut();
        let lost: Vec<u64> = waiting
            .filter_map(|(id, pending)| {
                pending.withheld.remove(&peer);
                pending.waiting.remove(&peer).map(|_| *id)
            })
            .collect();
        for id in lost {
            self.ask_for_names(id, node, cache);
        }
    }

    /// Ends a listing, and answers the request with the names that have arrived.
    pub(crate) fn end_list(&mut self, id: u64, node: &mut LocalNode, cache: &Cache) {
        let Some(pending) = self.lists.remove(&id) else {
            return;
        };
        node.io.cancel_timer(pending.deadline, Timer::List(id));
        let result = listed(&pending, node, cache);
        node.io.counts.timeouts += u64::from(matches!(result, Err(ReadError::Timeout { .. })));
        let id = pending.request;
        if let Err(error @ ReadError::Unavailable { .. }) = result {
            let timeout = pending.deadline.since(node.io.now);
            let list = List {
                timeout,
                ..pending.list
            };
            return self.refuse_or_wait(id, Postponed::List(list, error), node);
        }
        node.io.output(Output::Listed { id, result });
    }
}

/// Returns a connected member that should mirror the whole namespace, with all partitions that
/// are still to be listed.
///
/// The answer of this member says which partitions it can list alone.
fn mirror_to_ask(
    pending: &PendingList,
    node: &LocalNode,
    cache: &Cache,
) -> Option<(NodeId, Partitions)> {
    let List { prefix, level, .. } = &pending.list;
    let prefix = prefix.as_ref().filter(|_| *level == Level::Any)?;
    let keeper = cache.mirror_in_reach(&prefix.namespace, node)?;
    let open = Partition::all().zip(&pending.seen);
    let open = open.filter(|(partition, seen)| **seen < looks_at(*level, *partition, node));
    let open: Partitions = open.map(|(partition, _)| partition).collect();
    (!open.is_empty()).then_some((keeper, open))
}

/// Returns the number of copies of each partition that the names on this node stand for.
fn seen_here(kept: &Partitions, node: &LocalNode) -> Vec<usize> {
    let here = listed_whole(Partition::all(), node);
    let seen = Partition::all().map(|partition| usize::from(here.contains(partition)));
    let mut seen: Vec<usize> = seen.collect();
    count_alone(&mut seen, kept, node);
    seen
}

/// Counts partitions as complete, because a mirror of the whole namespace has listed them.
fn count_alone(seen: &mut [usize], partitions: &Partitions, node: &LocalNode) {
    for partition in partitions {
        if let Some(seen) = seen.get_mut(partition.index()) {
            *seen = looks_at(Level::Any, partition, node).max(1);
        }
    }
}

/// Splits the names on this node into two sets.
///
/// The first contains names in partitions of which this node is a replica or knows all keys.
/// The second contains those of other copies.
fn tell_strays(
    prefix: Option<&Prefix>,
    names: Vec<Vec<u8>>,
    kept: &Partitions,
    node: &mut LocalNode,
    cache: &Cache,
) -> (BTreeSet<Vec<u8>>, BTreeSet<Vec<u8>>) {
    let Some(prefix) = prefix else {
        return (names.into_iter().collect(), BTreeSet::new());
    };
    let (mut placed, mut strays) = (BTreeSet::new(), BTreeSet::new());
    for name in names {
        let Ok(key) = Key::new(&prefix.namespace, &name) else {
            continue;
        };
        let position = key.position();
        let partition = position.partition();
        if node.holdings.is_replica(partition) || kept.contains(partition) {
            placed.insert(name);
            continue;
        }
        // The name record of a copy that was damaged when this node dropped it is still there,
        // and is deleted here.
        match node.storage.load(&position, &node.io) {
            Ok(None) if cache.rests(&position) => drop(strays.insert(name)),
            Ok(None) => names::note(&mut node.io.journal, &key, None),
            Ok(Some(_)) | Err(_) => drop(strays.insert(name)),
        }
    }
    (placed, strays)
}

/// Returns the partitions of which this node has all names.
fn listed_whole(partitions: impl IntoIterator<Item = Partition>, node: &LocalNode) -> Partitions {
    let is_whole =
        |partition: &Partition| node.storage.is_named() && node.holdings.is_whole(*partition);
    partitions.into_iter().filter(is_whole).collect()
}

/// Returns the number of copies of a partition that a listing needs.
fn looks_at(level: Level, partition: Partition, node: &LocalNode) -> usize {
    let replicas = node.holdings.placement().replicas(partition).len();
    match level {
        Level::Any | Level::Auto => Level::Quorum.needed(replicas),
        Level::Local | Level::One | Level::Quorum | Level::All => level.needed(replicas),
    }
}

fn answer_list(from: NodeId, question: ListPage, node: &mut LocalNode, cache: &Cache) {
    let partitions = question.partitions.first_half();
    let (prefix, after) = (question.prefix.as_ref(), question.after.as_deref());
    let namespace = prefix.map_or("", |prefix| &prefix.namespace);
    let alone = cache.lists_alone(namespace, &partitions, node);
    // A mirror is also asked about partitions of other replicas. Unless it can list these
    // alone, its names in them may be outdated.
    let named = match cache.keeps_all(namespace) {
        true => &partitions & &(&alone | node.holdings.placed()),
        false => partitions.clone(),
    };
    let wanted = |key: &Key| named.contains(key.position().partition());
    let names_max = usize::try_from(question.names_max).unwrap_or(usize::MAX);
    let names_max = names_max.clamp(1, DISTANT_NAMES_MAX);
    let page = names::page(
        node.io.store(),
        node.io.day_ms(),
        prefix,
        after.map(Vec::as_slice),
        names_max,
        wanted,
    );
    // If names cannot be read, no answer is better than an incomplete one.
    let NamesPage { names, upto } = match page {
        Ok(page) => page,
        Err(error) => return drop(node.io.store_broke(error)),
    };
    let counts = &listed_whole(partitions, node) - &node.displaced_of(from);
    let is_outdated = |partition: &Partition| !node.is_current(*partition);
    let outdated = counts.iter().filter(is_outdated).collect();
    let mut answer = NamesAnswer {
        id: without_flags(question.id),
        names: names.into_iter().map(ByteBuf::from).collect(),
        upto: upto.map(ByteBuf::from),
        whole: PartitionSet::parts([&counts, &alone, &outdated]),
    };
    if question.id & BRIEF != 0
        && let Some(digest) = digest_if_long(&answer.names)
    {
        (answer.id, answer.names) = (question.id, vec![digest.into()]);
    }
    node.io.send(from, Message::Names(answer));
}

fn digest_if_long(names: &[ByteBuf]) -> Option<Vec<u8>> {
    let bytes = postcard::to_vec(names).ok()?;
    (bytes.len() > BRIEF_BYTES_MAX).then(|| blake3::hash(&bytes).as_bytes().to_vec())
}

/// Removes the names of keys that are deleted on this node, if the peer has not acknowledged
/// the deletion yet.
///
/// The deletion may wait behind a long value on its way to the peer. The client that deleted
/// the key must not see its name in the meantime.
fn without_deleted_names(
    peer: NodeId,
    prefix: Option<&Prefix>,
    mut names: Vec<Vec<u8>>,
    node: &mut LocalNode,
) -> Vec<Vec<u8>> {
    let Some(prefix) = prefix else {
        return names;
    };
    let mut queued = None;
    names.retain(|name| {
        let position = Key::new(&prefix.namespace, name).map(|key| key.position());
        let waits = position
            .ok()
            .filter(|position| node.delivery.holds(position));
        let deleted = waits.filter(|position| {
            let entry = node.storage.entry(position, &node.io);
            entry.is_some_and(|entry| entry.object.is_deleted())
        });
        deleted.is_none_or(|position| {
            let queued = queued.get_or_insert_with(|| node.delivery.positions_for(&peer));
            !queued.contains(&position)
        })
    });
    names
}

fn listed(pending: &PendingList, node: &LocalNode, cache: &Cache) -> Result<Listed, ReadError> {
    let PendingList { list, seen, .. } = pending;
    if list.level >= Level::One {
        for (partition, answered) in Partition::all().zip(seen.iter().copied()) {
            let needed = looks_at(list.level, partition, node).max(1);
            if answered < needed {
                return Err(match pending.waiting.is_empty() {
                    true => ReadError::Unavailable {
                        reachable: answered,
                        needed,
                    },
                    false => ReadError::Timeout { answered, needed },
                });
            }
        }
    }
    let is_unseen = |name: &&Vec<u8>| {
        let prefix = list.prefix.as_ref();
        let key = prefix.and_then(|prefix| Key::new(&prefix.namespace, name).ok());
        let at = key.map(|key| key.position().partition().index());
        at.is_none_or(|at| seen.get(at) == Some(&0))
    };
    let strays = pending.strays.iter().filter(is_unseen);
    let names: BTreeSet<&Vec<u8>> = pending.names.iter().chain(strays).collect();
    let upto = pending.upto.as_ref();
    let names = names
        .into_iter()
        .filter(|name| upto.is_none_or(|upto| *name <= upto));
    let mut names: Vec<Vec<u8>> = names.cloned().collect();
    let next = match names.len() > list.names_max {
        true => {
            names.truncate(list.names_max);
            names.last().cloned()
        }
        false => pending.upto.clone(),
    };
    let is_kept = |partition: Partition| {
        let mut asked = list.prefix.iter();
        asked.any(|prefix| cache.has_all(&prefix.namespace, partition) || cache.has_prefix(prefix))
    };
    let seen = || Partition::all().zip(seen.iter().copied());
    let missing = seen().filter(|(partition, seen)| *seen == 0 && !is_kept(*partition));
    let is_stale = |(partition, seen)| {
        // A single copy is enough only if it is current.
        let level = match pending.outdated.contains(partition) {
            true => Level::Quorum,
            false => list.level,
        };
        is_short(level, partition, seen, node)
    };
    Ok(Listed {
        names,
        next,
        missing: missing.count(),
        stale: seen().any(is_stale),
    })
}

/// Whether a partition may have names that none of the `seen` copies has.
fn is_short(level: Level, partition: Partition, seen: usize, node: &LocalNode) -> bool {
    let replicas = node.holdings.placement().replicas(partition).len();
    // At these levels, one copy of another replica is all that the client requested.
    let is_one_enough =
        matches!(level, Level::Local | Level::One) && !node.holdings.is_whole(partition);
    let needed = match is_one_enough {
        true => 1,
        false => Level::Quorum.needed(replicas),
    };

    // A current copy may lack a write that another server has just acknowledged.
    seen < needed && (level == Level::Auto || !node.is_current(partition))
}
