//! The puller's side: it compares checksums, lists the partitions that differ, and fetches keys.
//!
//! One question at a time is in transit to each source.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::key::Key;
use crate::message::mirror::{
    ENTRIES_MAX, GroupSums, ListedPartition, MirrorStep, OwnVersions, PullAnswer, PullQuestion,
    PullScope, PulledCopy, SourceStanding,
};
use crate::neighbours::catalogue::GROUP;
use crate::neighbours::intake::{Intake, SourceSeen};
use crate::neighbours::serve::LISTED_MAX;
use crate::partitions::PartitionSet;
use crate::reconcile::ShortId;

/// The work that is left until this node has all changes of one source.
#[derive(Debug, Default)]
pub(super) struct Pull {
    due: BTreeMap<PullScope, Partitions>,
    comparison: Option<Comparison>,
    wanted: BTreeMap<Key, ShortId>,
    asked: Option<OpenQuestion>,
    /// Fetches and comparisons alternate, so that a stream of changes starves neither.
    has_fetched: bool,
    /// Whether a change may be missing, so that another comparison has to follow.
    pub(super) has_failed: bool,
    /// Whether the source was asked as a replica.
    pub(super) is_of_replica: bool,
}

#[derive(Debug)]
struct Comparison {
    scope: PullScope,
    /// The partitions to list, each with the checksum of the source.
    differing: BTreeMap<Partition, u32>,
    /// The listed partitions. Their seen writes hold once the `awaited` keys are merged.
    listed: BTreeMap<Partition, SourceSeen>,
    awaited: BTreeSet<Key>,
    /// The partitions that are complete here at the end, because they are at the source.
    fills: Option<Box<Partitions>>,
    /// The partitions in which the end proves that all keys were compared with a complete replica.
    confirms: Box<Partitions>,
    began: Time,
}

#[derive(Debug)]
struct OpenQuestion {
    id: u64,
    since: Time,
    subject: Subject,
}

#[derive(Debug)]
enum Subject {
    Groups(PullScope, Box<Partitions>),
    Partitions(usize),
    Keys(BTreeMap<Key, ShortId>),
}

/// Silence after which a question is given up.
const PATIENCE: Duration = Duration::from_secs(5);
/// Number of announced keys from which on a comparison replaces further ones.
const WANTED_MAX: usize = 16_384;

impl Pull {
    pub(super) fn compare(&mut self, scope: PullScope, partitions: &Partitions) {
        self.is_of_replica |= scope.is_of_replica;
        self.due.entry(scope).or_default().extend(partitions);
    }

    pub(super) fn want(&mut self, key: Key, version: ShortId) {
        if self.wanted.len() < WANTED_MAX {
            self.wanted.insert(key, version);
        } else {
            self.has_failed = true;
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.wanted.is_empty() && self.asked.is_none() && self.scopes().next().is_none()
    }

    /// The comparisons that have not ended.
    pub(super) fn scopes(&self) -> impl Iterator<Item = &PullScope> {
        let asked = self.asked.iter().filter_map(|it| match &it.subject {
            Subject::Groups(scope, _) => Some(scope),
            Subject::Partitions(_) | Subject::Keys(_) => None,
        });
        self.due
            .keys()
            .chain(asked)
            .chain(self.comparison.iter().map(|it| &it.scope))
    }

    pub(super) fn is_fetching(&self, key: &Key) -> bool {
        matches!(&self.asked, Some(OpenQuestion { subject: Subject::Keys(keys), .. }) if keys.contains_key(key))
    }

    /// Ends the pull as a failed one.
    pub(super) fn give_up(&mut self) {
        *self = Self {
            has_failed: true,
            is_of_replica: self.is_of_replica,
            ..Self::default()
        };
    }

    pub(super) fn is_overdue(&self, source: NodeId, io: &Io) -> bool {
        self.asked
            .as_ref()
            .is_some_and(|it| io.silent_later([&source], it.since, PATIENCE).is_none())
    }

    /// Sends the next question. Keys that another source is sending have to wait.
    pub(super) fn advance(&mut self, is_coming: &dyn Fn(&Key) -> bool, intake: &mut Intake<'_>) {
        if self.asked.is_some() || !intake.has_room(0) {
            return;
        }
        let next = self
            .has_fetched
            .then(|| self.next_comparison(intake))
            .flatten();
        let next = next.or_else(|| self.next_fetch(is_coming, intake));
        if let Some((subject, question)) = next.or_else(|| self.next_comparison(intake)) {
            let io = &mut intake.node.io;
            let (id, since) = (io.next_id(), io.now);
            io.send(intake.source, MirrorStep::Ask(id, question).into());
            self.has_fetched = matches!(subject, Subject::Keys(_));
            self.asked = Some(OpenQuestion { id, since, subject });
        }
    }

    fn next_fetch(
        &mut self,
        is_coming: &dyn Fn(&Key) -> bool,
        intake: &mut Intake<'_>,
    ) -> Option<(Subject, PullQuestion)> {
        let (mut keys, mut question, mut bytes) = (BTreeMap::new(), Vec::new(), 0);
        let mut later = Vec::new();
        for (key, version) in self.wanted.extract_if(.., |key, _| !is_coming(key)) {
            let is_accepted = intake.accepts(&key);
            if !is_accepted || intake.cache.id_at(&key.position(), intake.node) == Some(version) {
                if let Some(comparison) = &mut self.comparison {
                    comparison.end(&key, is_accepted.then_some(()));
                }
                continue;
            }
            if self.is_of_replica && intake.cache.is_fetching(&key) {
                later.push((key, version));
                continue;
            }
            let have = intake
                .cache
                .mirrored_copy(&key, intake.node)
                .version()
                .encode();
            bytes += have.len() + key.name().len();
            question.push((key.clone(), have.into()));
            keys.insert(key, version);
            if keys.len() == ENTRIES_MAX / 2 || bytes >= intake.node.io.config.push_bytes_max {
                break;
            }
        }
        self.wanted.extend(later);
        (!keys.is_empty()).then_some((Subject::Keys(keys), PullQuestion::Fetch(question)))
    }

    fn next_comparison(&mut self, intake: &mut Intake<'_>) -> Option<(Subject, PullQuestion)> {
        if let Some(comparison) = &mut self.comparison {
            comparison.awaited.is_empty().then_some(())?;
            for (partition, seen) in core::mem::take(&mut comparison.listed) {
                intake.adopt(&comparison.scope.prefix, partition, &seen);
            }
            if !comparison.differing.is_empty() {
                return comparison.next_listing(intake);
            }
            if let Some(filled) = &comparison.fills
                && intake.trusts(&comparison.scope.prefix)
            {
                intake
                    .cache
                    .complete_offline(&comparison.scope.prefix, filled, intake.node);
            }
            intake.servers.note_pulled(
                intake.source,
                &comparison.scope.prefix,
                &comparison.confirms,
                comparison.began,
            );
            self.comparison = None;
        }
        let (scope, partitions) = self.due.first_key_value()?;
        let stamped = partitions.iter().filter(|_| scope.is_of_replica);
        let stamps = Vec::from_iter(stamped.map(|it| intake.cache.seen.stamp(&scope.prefix, it)));
        let groups = intake.catalogue(&scope.prefix)?.groups(partitions, &stamps);
        let groups = groups.iter().map(GroupSums::checksum).collect();
        let question = PullQuestion::Compare(scope.clone(), PartitionSet::of(partitions), groups);
        let (scope, partitions) = self.due.pop_first()?;
        Some((Subject::Groups(scope, Box::new(partitions)), question))
    }

    /// Handles an answer. A late one is ignored, and one that does not fit ends the pull.
    pub(super) fn receive(&mut self, id: u64, answer: PullAnswer, intake: &mut Intake<'_>) {
        let Some(asked) = self.asked.take_if(|it| it.id == id) else {
            return;
        };
        let taken = match (asked.subject, answer) {
            (
                Subject::Groups(scope, partitions),
                PullAnswer::Compared {
                    groups,
                    standing,
                    is_complete,
                },
            ) => {
                self.has_failed |= scope.is_of_replica && standing != SourceStanding::Current;
                Comparison::begin(scope, &partitions, &groups, intake).map(|it| {
                    let confirms = match standing {
                        SourceStanding::Mirror => Box::default(),
                        SourceStanding::Isolated | SourceStanding::Current => partitions.clone(),
                    };
                    self.comparison = Some(Comparison {
                        fills: is_complete.then_some(partitions),
                        confirms,
                        began: asked.since,
                        ..it
                    });
                })
            }
            (Subject::Partitions(count), PullAnswer::Listed(listed))
                if (1..=count).contains(&listed.len()) =>
            {
                listed
                    .into_iter()
                    .try_for_each(|it| self.receive_listed(it, intake))
            }
            (Subject::Keys(keys), PullAnswer::Fetched(copies)) if !copies.is_empty() => {
                self.receive_copies(keys, copies, intake);
                Some(())
            }
            _ => None,
        };
        if taken.is_none() {
            self.give_up();
        }
    }

    fn receive_listed(&mut self, listed: ListedPartition, intake: &mut Intake<'_>) -> Option<()> {
        let comparison = self.comparison.as_mut()?;
        let ((partition, _), prefix) =
            (comparison.differing.pop_first()?, &comparison.scope.prefix);
        let seen = intake.read_seen(partition, &listed)?;
        if seen.standing == SourceStanding::Mirror {
            comparison.confirms.remove(partition);
        }
        for (key, version) in listed.others {
            (prefix.covers(&key) && key.position().partition() == partition).then_some(())?;
            comparison.awaited.insert(key.clone());
            self.wanted.insert(key, version);
        }
        let mut lacking = BTreeSet::new();
        if seen.judges() {
            lacking.extend(listed.lacking);
        }
        let own = Vec::from_iter(
            intake
                .catalogue(prefix)?
                .versions(partition)
                .filter(|it| lacking.contains(&it.1)),
        );
        let keys = own
            .into_iter()
            .filter_map(|(at, id)| Some((intake.cache.key_at(&at, intake.node)?, id)));
        let absent = keys
            .filter(|it| !comparison.awaited.contains(&it.0))
            .collect();
        comparison
            .listed
            .insert(partition, SourceSeen { absent, ..seen });
        Some(())
    }

    fn receive_copies(
        &mut self,
        mut keys: BTreeMap<Key, ShortId>,
        copies: Vec<Option<PulledCopy>>,
        intake: &mut Intake<'_>,
    ) {
        for copy in copies {
            let Some((key, version)) = keys.pop_first() else {
                break;
            };
            let comparison = self
                .comparison
                .as_mut()
                .filter(|it| it.awaited.contains(&key));
            let seen = comparison
                .as_ref()
                .and_then(|it| it.listed.get(&key.position().partition()));
            let taken = copy
                .as_ref()
                .and_then(|it| intake.take(&key, version, it, seen));
            self.has_failed |= taken.is_none();
            if taken.is_some() && copy.is_some_and(|it| it.version.is_none()) {
                self.wanted.entry(key).or_insert(version);
            } else if let Some(comparison) = comparison {
                comparison.end(&key, taken);
            }
        }
        for (key, version) in keys {
            self.wanted.entry(key).or_insert(version);
        }
    }
}

impl Comparison {
    fn begin(
        scope: PullScope,
        partitions: &Partitions,
        groups: &[GroupSums],
        intake: &mut Intake<'_>,
    ) -> Option<Self> {
        let (mut differing, prefix) = (BTreeMap::new(), &scope.prefix);
        let catalogue = intake.catalogues.find(prefix)?;
        for theirs in groups {
            let members = Partition::all()
                .skip(theirs.group.checked_mul(GROUP)?)
                .take(GROUP);
            for (at, partition) in members.filter(|it| partitions.contains(*it)).enumerate() {
                let checksum = *theirs.checksums.get(at)?;
                let is_new = |stamp: &u32| *stamp != intake.cache.seen.stamp(prefix, partition);
                if checksum != catalogue.checksum(partition)
                    || theirs.stamps.get(at).is_some_and(is_new)
                {
                    differing.insert(partition, checksum);
                }
            }
        }
        Some(Self {
            scope,
            differing,
            listed: BTreeMap::new(),
            awaited: BTreeSet::new(),
            fills: None,
            confirms: Box::default(),
            began: Time::ZERO,
        })
    }

    fn next_listing(&self, intake: &mut Intake<'_>) -> Option<(Subject, PullQuestion)> {
        let (catalogue, mut named) = (intake.catalogue(&self.scope.prefix)?, 0);
        let next = self
            .differing
            .iter()
            .take(ENTRIES_MAX)
            .map_while(|(partition, theirs)| {
                (named < 2 * LISTED_MAX).then_some(())?;
                let checksum = catalogue.checksum(*partition);
                let versions = catalogue
                    .versions(*partition)
                    .take_while(|_| checksum != *theirs);
                let versions = Vec::from_iter(versions.map(|it| it.1));
                named += versions.len();
                Some(OwnVersions {
                    partition: partition.number(),
                    checksum,
                    versions,
                })
            });
        let next = Vec::from_iter(next);
        Some((
            Subject::Partitions(next.len()),
            PullQuestion::List(self.scope.prefix.clone(), next),
        ))
    }

    /// Ends the wait for a key. Unless it was `taken`, the seen writes of its partition do not hold.
    fn end(&mut self, key: &Key, taken: Option<()>) {
        if self.awaited.remove(key) && taken.is_none() {
            self.listed.remove(&key.position().partition());
            self.confirms.remove(key.position().partition());
            self.fills = None;
        }
    }
}
