//! The sums of the stored data for each account.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partitions, Position};
use meshwork_membership::{NodeId, Time};

use crate::key::Key;
use crate::project_owners::ProjectOwners;
use crate::quota::folder_count::FolderCount;
use crate::quota::rules::{QuotaRule, is_home, project_of};
use crate::quota::table::QuotaTable;
use crate::quota::weight::Weight;

/// The accounts, as this node knows them. Without rules, it counts nothing.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) rules: QuotaTable,
    pub(crate) owners: ProjectOwners,
    /// The accounts by prefix. Each project below an account has one, too.
    pub(super) accounts: BTreeMap<Vec<u8>, Account>,
    /// The partitions of this node at the beginning of the last count.
    pub(crate) placed: Partitions,
    /// The number of replicas of a partition.
    pub(crate) copies: i64,
    pub(crate) count: CountProgress,
    /// The new accounts that are being counted by themselves.
    pub(crate) folder_counts: BTreeMap<Vec<u8>, FolderCount>,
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
    /// Takes over the stored settings at a start.
    pub(crate) fn begin(&mut self, rules: impl Iterator<Item = QuotaRule>, owners: ProjectOwners) {
        self.owners = owners;
        rules.for_each(|it| self.rules.set(it));
        if !self.rules.is_empty() {
            (self.count, self.has_work) = (CountProgress::Due, true);
        }
    }

    /// Adds, changes or removes a rule. `batch` has the latest changes of the store.
    pub(crate) fn set_rule(&mut self, rule: QuotaRule, batch: u64) {
        let has_same_accounts = self.rules.contains(&rule) == rule.has_effect();
        let folder = rule.is_folder().then(|| rule.pattern.clone().into_bytes());
        let was_counted = folder.as_ref().is_some_and(|it| self.has_sums(it));
        self.rules.set(rule);

        let is_counted = folder.as_ref().is_some_and(|it| self.has_sums(it));
        if has_same_accounts || was_counted && is_counted {
            return;
        }

        self.has_work = true;
        let Some(folder) = folder.filter(|_| self.count == CountProgress::Done) else {
            self.count = CountProgress::Due;
            return;
        };
        self.reset(&folder);
        self.folder_counts.remove(&folder);
        if is_counted {
            self.folder_counts.insert(folder, FolderCount::new(batch));
        }
    }

    /// Whether a folder has an account, by a rule or as a project.
    pub(super) fn has_sums(&self, folder: &[u8]) -> bool {
        let mut accounts = self.rules.accounts_of(folder).into_iter();
        accounts.any(|it| it == folder || project_of(it, folder) == Some(folder))
    }

    /// Drops this node's sums of an account, and of the projects that it counts.
    fn reset(&mut self, account: &[u8]) {
        let below = self.below(account).map(|it| it.0);
        let projects = below.filter(|it| self.ruleless_project(account, it) == Some(it));
        let prefixes = Vec::from_iter(projects.chain([account]).map(<[u8]>::to_vec));

        for prefix in prefixes {
            for column in [Column::Placed, Column::Stray, Column::Past] {
                self.update(&prefix, column, |_| Weight::default());
            }
        }
    }

    pub(crate) fn is_counting(&self) -> bool {
        self.count != CountProgress::Done || !self.folder_counts.is_empty()
    }

    /// Whether a rule concerns the namespace of a key.
    pub(crate) fn covers(&self, key: &Key) -> bool {
        self.rules.covers(key.namespace())
    }

    /// Records the change of an object.
    pub(crate) fn note(&mut self, key: &Key, position: &Position, change: Weight) {
        self.add(key, self.column_of(position), change);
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

        let path = path_of(key);
        let is_object = matches!(column, Column::Placed | Column::Stray);
        for account in self.rules.accounts_of(&path) {
            let count = self.folder_counts.get_mut(account).filter(|_| is_object);
            if !count.is_some_and(|it| it.defers(key)) {
                self.add_to(account, &path, column, change);
            }
        }
    }

    /// Adds an object that the count of one folder has reached.
    pub(crate) fn count_in(&mut self, folder: &[u8], key: &Key, weight: Weight) {
        let column = self.column_of(&key.position());
        self.add_to(folder, &path_of(key), column, weight);
    }

    fn add_to(&mut self, account: &[u8], path: &[u8], column: Column, change: Weight) {
        self.update(account, column, |sum| sum + change);
        if let Some(project) = self.ruleless_project(account, path) {
            self.update(project, column, |sum| sum + change);
        }
    }

    /// Returns the project of a path below an account, unless a rule counts it anyway.
    fn ruleless_project<'a>(&self, account: &[u8], path: &'a [u8]) -> Option<&'a [u8]> {
        project_of(account, path).filter(|it| !self.rules.has_account(it))
    }

    fn column_of(&self, position: &Position) -> Column {
        match self.placed.contains(position.partition()) {
            true => Column::Placed,
            false => Column::Stray,
        }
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

    /// Returns the usage of an account. A project counts for its present owner.
    pub(super) fn total(&self, prefix: &[u8]) -> Weight {
        let stored = |prefix: &[u8]| {
            let account = self.accounts.get(prefix);
            account.map(|it| it.total(self.copies)).unwrap_or_default()
        };
        let Some(home) = self.as_home(prefix) else {
            return stored(prefix);
        };

        let received = self.owners.received_by(home);
        let sum = received.fold(stored(prefix), |sum, it| sum + stored(it.as_bytes()));
        let given = self.owners.given_by(home);
        given.fold(sum, |sum, it| sum - stored(it.as_bytes()))
    }

    /// Returns a prefix as text if it is a home, which a handover may concern.
    fn as_home<'a>(&self, prefix: &'a [u8]) -> Option<&'a str> {
        if self.owners.is_empty() || !is_home(prefix) {
            return None;
        }
        str::from_utf8(prefix).ok()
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
        if !is_home(account) {
            return None;
        }

        let is_project =
            |it: &(&[u8], Weight)| it.1.keys > 0 && project_of(account, it.0) == Some(it.0);
        let created = self.below(account).filter(is_project);
        let own = created.filter(|it| self.owners.handover_of(it.0).is_none());

        let home = self.as_home(account).into_iter();
        let received = home.flat_map(|it| self.owners.received_by(it));
        let received = received.filter(|it| self.total(it.as_bytes()).keys > 0);
        Some((own.count() + received.count()) as u64)
    }
}

pub(super) fn path_of(key: &Key) -> Vec<u8> {
    [key.namespace().as_bytes(), b"/", key.name()].concat()
}
