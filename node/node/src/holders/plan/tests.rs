//! Holders on a simulated network, which look after a few contents in any order.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_base::splitmix::{STEP, mix};
use meshwork_dht::Seat;

use super::*;
use crate::copies::map::COPIES;
use crate::copies::map::HolderSeat;
use crate::holders::space::SpaceLimits;
use crate::transfer::record::{ContentRecord, CopyKind, CopyLocation};

const NODES: u8 = 5;
const CONTENTS: u8 = 4;
const STEPS: u32 = 3_000;

/// Numbers that follow from a seed.
struct Draws(u64);

impl Draws {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(STEP);
        usize::try_from(mix(self.0) % end as u64).unwrap()
    }
}

/// A message on its way.
#[derive(Clone, Copy, Debug)]
enum Sent {
    Wish {
        from: NodeId,
        to: NodeId,
        inquiry: u64,
        id: ContentId,
        wish: KeepWish,
    },
    Answer {
        from: NodeId,
        to: NodeId,
        inquiry: u64,
        id: ContentId,
        answer: Option<KeepAnswer>,
    },
    Read {
        node: NodeId,
        id: ContentId,
    },
    Take {
        node: NodeId,
        id: ContentId,
    },
    Delete {
        node: NodeId,
        id: ContentId,
    },
}

/// A mesh whose messages arrive in any order.
struct Holders {
    draws: Draws,
    plans: BTreeMap<NodeId, HolderPlan>,
    held: BTreeMap<NodeId, BTreeSet<ContentId>>,
    /// The contents that files need.
    used: BTreeSet<ContentId>,
    sent: Vec<Sent>,
    deleted: usize,
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn content(number: u8) -> ContentId {
    ContentId {
        root: [number.wrapping_mul(63); 32],
        bytes: 100_000,
    }
}

fn needed() -> ContentNeed {
    ContentNeed::Needed(NeededContent::of(ContentRecord::unread()))
}

fn room(room_bytes: u64) -> SpaceLimits {
    SpaceLimits {
        room_bytes,
        cache_bytes: 0,
        disk_bytes: u64::MAX,
    }
}

fn map() -> HolderMap {
    HolderMap::new((0..NODES).map(|number| HolderSeat {
        id: node(number),
        seat: Seat::new("", 1),
        is_away: false,
        is_full: false,
    }))
}

impl Holders {
    fn new(seed: u64) -> Self {
        let nodes = || (0..NODES).map(node);
        let mut holders = Self {
            draws: Draws(seed),
            plans: BTreeMap::new(),
            held: nodes().map(|node| (node, BTreeSet::new())).collect(),
            used: (0..CONTENTS).map(content).collect(),
            sent: Vec::new(),
            deleted: 0,
        };
        nodes().for_each(|node| holders.start(node));
        for id in (0..CONTENTS).map(content) {
            let writer = node(u8::try_from(holders.draws.below(NODES.into())).unwrap());
            holders.held.get_mut(&writer).unwrap().insert(id);
        }
        holders
    }

    /// Starts a node anew. Everything that it was about to do is lost.
    fn start(&mut self, node: NodeId) {
        let mut plan = HolderPlan::new(node);
        plan.set_map(map());
        plan.ledger.set_limits(room(1_000_000));
        self.plans.insert(node, plan);
        self.sent.retain(|sent| match sent {
            Sent::Wish { from, .. } => *from != node,
            Sent::Answer { to, .. } => *to != node,
            Sent::Read { node: of, .. }
            | Sent::Take { node: of, .. }
            | Sent::Delete { node: of, .. } => *of != node,
        });
    }

    fn copies(&self, id: ContentId) -> usize {
        self.held.values().filter(|held| held.contains(&id)).count()
    }

    fn plan(&mut self, node: NodeId) -> &mut HolderPlan {
        self.plans.get_mut(&node).unwrap()
    }

    fn look_after(&mut self, node: NodeId, id: ContentId, aim: HolderAim) {
        if self.held[&node].contains(&id) {
            self.plan(node).look_after(id, aim);
            self.carry_out(node);
        }
    }

    fn carry_out(&mut self, node: NodeId) {
        while let Some(output) = self.plan(node).poll_output() {
            self.sent.push(match output {
                HolderOutput::ReadReferences { id, .. } => Sent::Read { node, id },
                HolderOutput::Ask {
                    member,
                    inquiry,
                    id,
                    wish,
                } => Sent::Wish {
                    from: node,
                    to: member,
                    inquiry,
                    id,
                    wish,
                },
                HolderOutput::Take { id, .. } => Sent::Take { node, id },
                HolderOutput::Delete { id, .. } => Sent::Delete { node, id },
                HolderOutput::Record { .. } | HolderOutput::Done { .. } => continue,
            });
        }
    }

    /// Lets one message arrive, or lose its answer.
    fn arrive(&mut self) {
        let at = self.draws.below(self.sent.len());
        let is_lost = self.draws.below(20) == 0;
        match self.sent.swap_remove(at) {
            Sent::Wish {
                from,
                to,
                inquiry,
                id,
                wish,
            } => {
                let answer = self.answer(from, to, id, wish);
                self.sent.push(Sent::Answer {
                    from: to,
                    to: from,
                    inquiry,
                    id,
                    answer: (!is_lost).then_some(answer),
                });
            }
            Sent::Answer {
                from,
                to,
                inquiry,
                id,
                answer,
            } => {
                self.plan(to).handle_answer(id, (from, inquiry), answer);
                self.carry_out(to);
            }
            Sent::Read { node, id } => {
                let need = match (is_lost, self.used.contains(&id)) {
                    (true, _) => ContentNeed::Unknown,
                    (false, true) => needed(),
                    (false, false) => ContentNeed::Unused,
                };
                self.plan(node).handle_need(id, need, OwnCopies::STORED);
                self.carry_out(node);
            }
            Sent::Take { node, id } => {
                if self.copies(id) > 0 && self.used.contains(&id) {
                    self.held.get_mut(&node).unwrap().insert(id);
                }
                self.plan(node).handle_taken(id, 0);
                self.look_after(node, id, HolderAim::Repair);
            }
            Sent::Delete { node, id } => self.delete(node, id),
        }
    }

    fn answer(&mut self, from: NodeId, to: NodeId, id: ContentId, wish: KeepWish) -> KeepAnswer {
        let held = match self.held[&to].contains(&id) {
            true => OwnCopies::STORED,
            false => OwnCopies::default(),
        };
        let answer = self.plan(to).answer(from, (id, held), wish);
        self.carry_out(to);
        answer
    }

    fn delete(&mut self, node: NodeId, id: ContentId) {
        self.held.get_mut(&node).unwrap().remove(&id);
        self.deleted += 1;
        let copies = self.copies(id);
        assert!(
            copies >= COPIES || !self.used.contains(&id),
            "{node} has deleted a content, and {copies} copies are left"
        );
        self.plan(node).handle_deleted(id, CareResult::Deleted);
        self.carry_out(node);
    }

    /// Looks after a random content on a random node, for a random reason.
    fn act(&mut self) {
        let node = node(u8::try_from(self.draws.below(NODES.into())).unwrap());
        let id = content(u8::try_from(self.draws.below(CONTENTS.into())).unwrap());
        match self.draws.below(40) {
            0 => self.start(node),
            1..20 => self.look_after(node, id, HolderAim::Free),
            _ => self.look_after(node, id, HolderAim::Repair),
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            match self.sent.is_empty() || self.draws.below(4) == 0 {
                true => self.act(),
                false => self.arrive(),
            }
        }
    }

    /// Looks after everything until no message is left.
    fn settle(&mut self) {
        for _ in 0..8 {
            for (node, id) in self.all() {
                self.look_after(node, id, HolderAim::Repair);
                while !self.sent.is_empty() {
                    self.arrive();
                }
            }
        }
    }

    fn all(&self) -> Vec<(NodeId, ContentId)> {
        let held = self.held.iter();
        held.flat_map(|(node, held)| held.iter().map(|id| (*node, *id)))
            .collect()
    }
}

#[test]
fn holders_that_free_space_at_once_leave_the_promised_copies() {
    let mut deleted = 0;
    for seed in 0..200 {
        let mut holders = Holders::new(seed);
        holders.run();
        holders.settle();
        for id in holders.used.clone() {
            let copies = holders.copies(id);
            assert!(copies >= COPIES, "seed {seed}: {copies} copies of {id}");
        }
        deleted += holders.deleted;
    }
    assert!(deleted > 500, "only {deleted} copies were deleted");
}

#[test]
fn contents_without_references_are_deleted_everywhere() {
    for seed in 0..50 {
        let mut holders = Holders::new(seed);
        holders.settle();
        let unused = content(0);
        assert!(holders.copies(unused) >= COPIES, "seed {seed}");
        holders.used.remove(&unused);
        holders.run();
        holders.settle();
        assert_eq!(holders.copies(unused), 0, "seed {seed}");
    }
}

#[cfg(feature = "planted")]
#[test]
fn a_promise_of_a_node_that_deletes_the_content_is_found() {
    use meshwork_membership::planted::{Bug, with};

    let breaks = |seed: u64| {
        let run = || with(Bug::PromiseWhileFreeing, || Holders::new(seed).run());
        std::panic::catch_unwind(run).is_err()
    };
    assert!((0..200).any(breaks), "no seed finds the bug");
}

#[test]
fn an_answer_counts_for_its_own_inquiry_alone() {
    let (me, id) = (node(0), content(0));
    let mut plan = HolderPlan::new(me);
    plan.set_map(map());
    let inquire = |plan: &mut HolderPlan| {
        plan.look_after(id, HolderAim::Free);
        plan.handle_need(id, needed(), OwnCopies::STORED);
        let outputs = std::iter::from_fn(|| plan.poll_output());
        let asked = outputs.filter_map(|output| {
            let HolderOutput::Ask {
                member, inquiry, ..
            } = output
            else {
                return None;
            };
            Some((member, inquiry))
        });
        asked.collect::<Vec<_>>()
    };
    let first = inquire(&mut plan);
    assert!(first.len() >= COPIES);
    for asked in &first {
        plan.handle_answer(id, *asked, None);
    }
    let second = inquire(&mut plan);
    for (asked, late) in second.iter().zip(&first) {
        plan.handle_answer(id, *late, Some(KeepAnswer::Keeps));
        plan.handle_answer(id, *asked, Some(KeepAnswer::Lacks));
    }
    let outputs: Vec<HolderOutput> = std::iter::from_fn(|| plan.poll_output()).collect();
    let asks_for_copy =
        |it: &HolderOutput| matches!(it, HolderOutput::Ask { wish, .. } if *wish == KeepWish::Hold);
    assert!(
        matches!(&outputs[..], [only] if asks_for_copy(only)),
        "{outputs:?}"
    );
}

#[test]
fn a_member_without_room_is_passed_over() {
    let (me, id) = (node(0), content(0));
    let mut plan = HolderPlan::new(me);
    plan.set_map(map());
    let whole = (id, OwnCopies::STORED);
    assert_eq!(
        plan.answer(node(1), whole, KeepWish::Tell),
        KeepAnswer::Keeps
    );
    let nothing = (id, OwnCopies::default());
    assert_eq!(
        plan.answer(node(1), nothing, KeepWish::Tell),
        KeepAnswer::Lacks
    );
    assert_eq!(
        plan.answer(node(1), nothing, KeepWish::Take),
        KeepAnswer::Lacks
    );
    plan.ledger.set_limits(room(150_000));
    for _ in 0..2 {
        let answer = plan.answer(node(1), nothing, KeepWish::Take);
        assert_eq!(answer, KeepAnswer::Takes);
    }
    let other = (content(1), OwnCopies::default());
    let answer = plan.answer(node(1), other, KeepWish::Take);
    assert_eq!(answer, KeepAnswer::Lacks);
}

#[test]
fn a_leaving_node_asks_a_holder_that_offers_no_room_any_more() {
    let (id, other) = (content(0), node(1));
    let members = HolderMap::new([]).with_stores([(1, other)].into(), BTreeSet::new());
    let mut plan = HolderPlan::new(node(0));
    plan.set_map(members.with_unseated([other].into()));
    plan.leave();

    let kind = CopyKind::Stored;
    let record = ContentRecord {
        locations: [CopyLocation { store: 1, kind }].into(),
        ..ContentRecord::unread()
    };
    plan.look_after(id, HolderAim::Repair);
    let need = ContentNeed::Needed(NeededContent::of(record));
    plan.handle_need(id, need, OwnCopies::STORED);

    let mut outputs = std::iter::from_fn(|| plan.poll_output());
    assert!(outputs.any(|it| matches!(it, HolderOutput::Ask { member, .. } if member == other)));
}
