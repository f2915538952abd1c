//! The sums of the stored data for each account.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partitions, Position};
use meshwork_membership::{NodeId, Time};

use crate::key::Key;
use crate::quota::rules::{QuotaRule, is_home, project_of};
use crate::quota::weight::Weight;

/// The accounts, as this node knows them. Without rules, it counts nothing.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Rules with fewer names in braces come first, and override later rules for the same account.
    pub(crate) rules: Vec<QuotaRule>,
    /// The accounts by prefix. A project without a rule has an account for its keys alone.
    pub(super) accounts: BTreeMap<Vec<u8>, Account>,
    /// The partitions of this node at the beginning of the last count.
    pub(crate) placed: Partitions,
    /// The number of replicas of a partition.
    pub(crate) copies: i64,
    pub(crate) count: CountProgress,
    /// For each peer that follows this ledger, the accounts with unreported changes.
    pub(crate) followers: BTreeMap<NodeId, BTreeSet<Vec<u8>>>,
    /// The accounts that have changed since the followers were last given their work.
    pub(crate) changed: Vec<Vec<u8>>,
    /// Whether this node has needed the sums of the whole mesh.
    pub(crate) is_consulted: bool,
    /// Whether there may be something to count or to send.
    pub(crate) has_work: bool,
    /// The bytes that each user has added outside of accounts: to shared data, and to records of the
    /// mesh. They halve each day, because the deletions of other clients cannot be credited.
    pub(super) shared: BTreeMap<String, [i64; 2]>,
    pub(super) halved_at: Time,
}

/// The state of the count of all objects. The earlier sums apply until it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CountProgress {
    #[default]
    Done,
    Due,
    Reached(Option<Position>),
}

/// The origin of a sum in an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Column {
    /// Objects of which this node is a replica.
    Placed,
    /// Its other objects.
    Stray,
    Past,
    /// The same three in a count that is in progress.
    NextPlaced,
    NextStray,
    NextPast,
    /// The earlier changes of a transaction, while it is checked.
    Assumed,
    Peer(NodeId),
}

#[derive(Debug, Default)]
pub(super) struct Account {
    /// The sums that are not zero.
    sums: Vec<(Column, Weight)>,
    /// Whether the account is in [`Ledger::changed`].
    is_changed: bool,
}

impl Account {
    fn sum(&self, column: Column) -> Weight {
        let found = self.sums.iter().find(|it| it.0 == column);
        found.map(|it| it.1).unwrap_or_default()
    }

    fn set(&mut self, column: Column, sum: Weight) {
        match self.sums.iter_mut().find(|it| it.0 == column) {
            _ if sum.is_zero() => self.sums.retain(|it| it.0 != column),
            Some(found) => found.1 = sum,
            None => self.sums.push((column, sum)),
        }
    }

    /// Returns the usage in the mesh. Missing reports make it too low, but never lower than the part
    /// on any one node.
    pub(super) fn total(&self, copies: i64) -> Weight {
        let mut all = self.sum(Column::Placed) + self.sum(Column::Past);
        let mut most = all + self.sum(Column::Stray);
        for (_, sum) in self
            .sums
            .iter()
            .filter(|it| matches!(it.0, Column::Peer(_)))
        {
            (all, most) = (all + *sum, most.zip(*sum, i64::max));
        }
        let share = |all: i64, most: i64| match all > most {
            true => most.max(all / copies.max(1)),
            false => most.max(0),
        };
        all.zip(most, share) + self.sum(Column::Assumed)
    }
}

impl Ledger {
    pub(crate) fn set_rules(&mut self, mut rules: Vec<QuotaRule>) {
        rules.sort_by_key(|it| it.pieces.len());
        if rules
            .iter()
            .map(|it| &it.pieces)
            .ne(self.rules.iter().map(|it| &it.pieces))
        {
            (self.count, self.has_work) = (CountProgress::Due, true);
        }
        self.rules = rules;
    }

    /// Whether a rule concerns the namespace of a key.
    pub(crate) fn covers(&self, key: &Key) -> bool {
        let mut rests = self
            .rules
            .iter()
            .filter_map(|it| it.pattern.strip_prefix(key.namespace()));
        rests.any(|it| it.starts_with('/'))
    }

    /// Records the change of an object.
    pub(crate) fn note(&mut self, key: &Key, position: &Position, change: Weight) {
        match self.placed.contains(position.partition()) {
            true => self.add(key, Column::Placed, change),
            false => self.add(key, Column::Stray, change),
        }
        if matches!(self.count, CountProgress::Reached(Some(reached)) if *position <= reached) {
            self.count_object(key, position, change);
        }
    }

    pub(crate) fn count_object(&mut self, key: &Key, position: &Position, weight: Weight) {
        match self.placed.contains(position.partition()) {
            true => self.add(key, Column::NextPlaced, weight),
            false => self.add(key, Column::NextStray, weight),
        }
    }

    /// Adds to a column in all accounts of a key.
    pub(crate) fn add(&mut self, key: &Key, column: Column, change: Weight) {
        if change.is_zero() || !self.covers(key) {
            return;
        }
        let (path, rules) = (path_of(key), core::mem::take(&mut self.rules));
        for account in accounts_of(&rules, &path) {
            self.update(account, column, |sum| sum + change);
            if let Some(project) = project_of(account, &path)
                && change.keys != 0
                && accounts_of(&rules, &path).all(|it| it != project)
            {
                self.update(project, column, |sum| Weight {
                    keys: sum.keys + change.keys,
                    ..sum
                });
            }
        }
        self.rules = rules;
    }

    pub(crate) fn update(
        &mut self,
        prefix: &[u8],
        column: Column,
        next: impl FnOnce(Weight) -> Weight,
    ) {
        let account = self.accounts.entry(prefix.to_vec()).or_default();
        account.set(column, next(account.sum(column)));
        if matches!(column, Column::Placed | Column::Past)
            && !self.followers.is_empty()
            && !core::mem::replace(&mut account.is_changed, true)
        {
            self.changed.push(prefix.to_vec());
            self.has_work = true;
        }
        if account.sums.is_empty() {
            self.accounts.remove(prefix);
        }
    }

    /// Adds the changed accounts to the next reports for all followers.
    pub(crate) fn announce_changes(&mut self) {
        let changed = BTreeSet::from_iter(self.changed.drain(..));
        for prefix in &changed {
            if let Some(account) = self.accounts.get_mut(prefix) {
                account.is_changed = false;
            }
        }
        for owed in self.followers.values_mut() {
            owed.append(&mut changed.clone());
        }
    }

    pub(crate) fn clear(&mut self, column: Column) {
        self.accounts.retain(|_, account| {
            account.set(column, Weight::default());
            !account.sums.is_empty()
        });
    }

    /// Replaces a column by the result of a count.
    pub(crate) fn replace(&mut self, column: Column, counted: Column) {
        let differing = self
            .accounts
            .iter()
            .filter(|it| it.1.sum(column) != it.1.sum(counted));
        for (prefix, sum) in Vec::from_iter(differing.map(|it| (it.0.clone(), it.1.sum(counted)))) {
            self.update(&prefix, column, |_| sum);
        }
        self.clear(counted);
    }

    pub(crate) fn add_follower(&mut self, peer: NodeId) {
        self.followers
            .insert(peer, self.accounts.keys().cloned().collect());
        self.has_work = true;
    }

    /// The part of an account that this node holds as a replica.
    pub(crate) fn own_part(&self, prefix: &[u8]) -> Weight {
        let account = self.accounts.get(prefix);
        account
            .map(|it| it.sum(Column::Placed) + it.sum(Column::Past))
            .unwrap_or_default()
    }

    pub(super) fn total(&self, prefix: &[u8]) -> Weight {
        self.accounts
            .get(prefix)
            .map(|it| it.total(self.copies))
            .unwrap_or_default()
    }

    pub(super) fn below<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], Weight)> {
        let found = self.accounts.range(prefix.to_vec()..);
        let found = found.take_while(move |it| it.0.starts_with(prefix));
        found.map(|(prefix, it)| (prefix.as_slice(), it.total(self.copies)))
    }

    /// The number of projects with a key, if the account is that of an owner.
    pub(super) fn projects(&self, account: &[u8]) -> Option<u64> {
        let is_project =
            |it: &(&[u8], Weight)| it.1.keys > 0 && project_of(account, it.0) == Some(it.0);
        is_home(account).then(|| self.below(account).filter(is_project).count() as u64)
    }
}

pub(super) fn path_of(key: &Key) -> Vec<u8> {
    [key.namespace().as_bytes(), b"/", key.name()].concat()
}

/// Returns each account of a path once.
pub(super) fn accounts_of<'a>(
    rules: &'a [QuotaRule],
    path: &'a [u8],
) -> impl Iterator<Item = &'a [u8]> {
    rules.iter().enumerate().filter_map(move |(at, rule)| {
        let account = rule.account_of(path)?;
        let mut earlier = rules.iter().take(at);
        earlier
            .all(|it| it.account_of(path) != Some(account))
            .then_some(account)
    })
}
