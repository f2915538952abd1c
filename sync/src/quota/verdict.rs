//! Decides whether a change fits the quotas.
#![allow(missing_docs, reason = "internal")]

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use meshwork_membership::Time;

use crate::key::Key;
use crate::message::policy::is_own;
use crate::quota::error::{OverQuota, QuotaKind};
use crate::quota::ledger::{Column, Ledger, path_of};
use crate::quota::rules::{QuotaLimits, project_of};
use crate::quota::weight::{Weight, signed, unsigned};
use crate::violation::WriteCheck;

/// The origin of a write, which decides the settings that judge it.
#[derive(Clone, Debug, Default)]
pub enum Author {
    /// The write was judged before, or is a copy from a backup or a link.
    Admitted,
    /// A program of the operator, or a device. Only quotas that were set apply.
    #[default]
    Program,
    /// A signed-in user, for which the default quotas apply as well.
    User(Arc<str>),
    /// An author that writes a key with a schema.
    Checked(Box<Self>, Arc<dyn WriteCheck>),
}

/// The usage of an account, with the limits for signed-in users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountUsage {
    pub prefix: String,
    pub bytes: u64,
    pub keys: u64,
    pub projects: Option<u64>,
    /// The bytes of tombstones and superseded states.
    pub history_bytes: u64,
    pub limits: QuotaLimits,
}

/// By default, a user may take this fraction of the space that other data leaves.
const DEFAULT_PART: u64 = 8;
const DEFAULT_BYTES_MIN: u64 = 1 << 20;
const DEFAULT_KEYS: u64 = 10_000_000;
const DEFAULT_PROJECTS: u64 = 1_000;
const HALF_LIFE: Duration = Duration::from_hours(24);

impl Ledger {
    /// Checks a change, and counts it for its user if no account limits it. `free` is the free space
    /// on the disk.
    pub(crate) fn admit(
        &mut self,
        author: &Author,
        key: &Key,
        change: Weight,
        free: u64,
    ) -> Result<(), OverQuota> {
        match self.check(author, key, change, free)? {
            true => Ok(()),
            false => self.charge(author, key, change.with_remains(), free),
        }
    }

    /// Admits all changes or none.
    pub(crate) fn admit_all(
        &mut self,
        author: &Author,
        mut changes: Vec<(Key, Weight)>,
        free: u64,
    ) -> Result<(), (Key, OverQuota)> {
        // The deletion in a move makes room for its put.
        changes.sort_by_key(|it| it.1.bytes);
        let (mut verdict, mut admitted) = (Ok(()), Vec::new());
        let shared = author.user().map(|it| (it, self.shared.get(it).copied()));
        for (key, change) in changes {
            if let Err(error) = self.admit(author, &key, change, free) {
                self.shared
                    .extend(shared.map(|it| (it.0.to_owned(), it.1.unwrap_or_default())));
                verdict = Err((key, error));
                break;
            }
            self.add(&key, Column::Assumed, change);
            admitted.push((key, change));
        }
        for (key, change) in admitted {
            self.add(&key, Column::Assumed, Weight::default() - change);
        }
        verdict
    }

    /// Whether [`admit_all`](Self::admit_all) would succeed. It counts nothing.
    pub(crate) fn fits(&mut self, author: &Author, changes: Vec<(Key, Weight)>, free: u64) -> bool {
        let shared = author.user().map(|it| (it, self.shared.get(it).copied()));
        let fits = self.admit_all(author, changes, free).is_ok();
        self.shared
            .extend(shared.map(|it| (it.0.to_owned(), it.1.unwrap_or_default())));
        fits
    }

    /// Checks a change against the accounts of its key. Returns whether any of them limits its bytes.
    pub(crate) fn check(
        &mut self,
        author: &Author,
        key: &Key,
        change: Weight,
        free: u64,
    ) -> Result<bool, OverQuota> {
        if !self.covers(key) {
            return Ok(false);
        }
        self.consult();
        let (path, mut is_limited) = (path_of(key), false);
        for above in self.rules.accounts_of(&path) {
            let account = self.payer(above, &path);
            let used = self.total(account);
            let limits = self.limits(account, used, author.user().map(|_| free));
            let check = |kind, max: Option<u64>, used: i64, added: i64| match max {
                Some(max) if added > 0 && unsigned(used.saturating_add(added)) > max => {
                    Err(OverQuota::new(kind, String::from_utf8_lossy(account), max))
                }
                Some(_) | None => Ok(()),
            };
            let twice = limits.bytes.map(|it| it.saturating_mul(2));
            check(QuotaKind::Bytes, limits.bytes, used.bytes, change.bytes)?;
            check(QuotaKind::Keys, limits.keys, used.keys, change.keys)?;
            check(
                QuotaKind::History,
                twice,
                used.with_remains(),
                change.with_remains(),
            )?;
            if change.keys > 0
                && limits.projects.is_some()
                && project_of(above, &path).is_some_and(|it| self.total(it).keys <= 0)
            {
                let projects = signed(self.projects(account).unwrap_or(0));
                check(QuotaKind::Projects, limits.projects, projects, 1)?;
            }
            is_limited |= limits.bytes.is_some();
        }
        Ok(is_limited)
    }

    /// Whether each quota of the second key also covers the first key, and is not exceeded yet.
    /// Fails if the history of such an account has outgrown its room, which a purge can mend.
    pub(crate) fn admits_move(
        &mut self,
        keys: &[Key; 2],
        free: Option<u64>,
    ) -> Result<bool, OverQuota> {
        self.consult();
        let [from, to] = keys.each_ref().map(path_of);
        let mut is_limited = false;

        for above in self.rules.accounts_of(&to) {
            let account = self.payer(above, &to);
            let is_same = from.starts_with(above) && self.payer(above, &from) == account;
            let used = self.total(account);
            let limits = self.limits(account, used, free);
            let is_new = project_of(above, &to).is_some_and(|it| self.total(it).keys <= 0);
            let projects = signed(self.projects(account).unwrap_or(0)) + i64::from(is_new);

            let bounds = [
                (limits.bytes, used.bytes),
                (limits.keys, used.keys),
                (limits.projects, projects),
            ];
            for (max, used) in bounds {
                if max.is_some_and(|max| unsigned(used) > max || !is_same) {
                    return Ok(false);
                }
                is_limited |= max.is_some();
            }

            let twice = limits.bytes.map(|it| it.saturating_mul(2));
            if let Some(max) = twice.filter(|max| unsigned(used.with_remains()) > *max) {
                let owner = String::from_utf8_lossy(account);
                return Err(OverQuota::new(QuotaKind::History, owner, max));
            }
        }
        Ok(is_limited && !self.rules.reaches_below(&to))
    }

    /// Counts bytes that a user adds or removes outside of all accounts.
    pub(crate) fn charge(
        &mut self,
        author: &Author,
        key: &Key,
        bytes: i64,
        free: u64,
    ) -> Result<(), OverQuota> {
        let Some(user) = author.user().filter(|_| bytes != 0) else {
            return Ok(());
        };
        // A deletion may need records of the mesh, so shared data must not use up their room.
        let [data, records] = self.shared.entry(user.to_owned()).or_default();
        let used = if is_own(key.namespace()) {
            records
        } else {
            data
        };
        let (max, next) = (
            default_bytes(free, *used),
            used.saturating_add(bytes).max(0),
        );
        if bytes > 0 && unsigned(next) > max {
            return Err(OverQuota::new(QuotaKind::SharedBytes, user, max));
        }
        *used = next;
        Ok(())
    }

    pub(crate) fn age_shared(&mut self, now: Time) {
        if self.halved_at + HALF_LIFE <= now {
            self.halved_at = now;
            self.shared.retain(|_, used| {
                *used = used.map(|it| it / 2);
                *used != [0; 2]
            });
        }
    }

    pub(crate) const fn consult(&mut self) {
        self.has_work |= !self.is_consulted;
        self.is_consulted = true;
    }

    /// Returns the account that stands for `above` in a path: its owner's home, after a handover.
    fn payer<'a>(&'a self, above: &'a [u8], path: &[u8]) -> &'a [u8] {
        let handover = self.owners.handover_of(path);
        let moved = handover.filter(|it| it.creator.as_bytes() == above);
        moved.map_or(above, |it| it.owner.as_bytes())
    }

    /// Returns the limits of an account. With the `free` space, they include the defaults.
    fn limits(&self, account: &[u8], used: Weight, free: Option<u64>) -> QuotaLimits {
        let (mut limits, mut is_granted) = (QuotaLimits::default(), false);
        for rule in self.rules.rules_of(account) {
            (limits, is_granted) = (limits.or(rule.limits), is_granted || rule.is_granted);
        }
        let defaults = free.filter(|_| is_granted).map(|free| QuotaLimits {
            bytes: Some(default_bytes(free, used.with_remains())),
            keys: Some(DEFAULT_KEYS),
            projects: Some(DEFAULT_PROJECTS),
        });
        limits.or(defaults.unwrap_or_default())
    }

    /// Whether the usage and the quota of bytes meet a condition in any account of a key.
    pub(crate) fn any_account(
        &self,
        key: &Key,
        free: u64,
        meets: impl Fn(Weight, i64) -> bool,
    ) -> bool {
        if !self.covers(key) {
            return false;
        }

        let path = path_of(key);
        self.rules.accounts_of(&path).into_iter().any(|above| {
            let account = self.payer(above, &path);
            let used = self.total(account);
            let max = self.limits(account, used, Some(free)).bytes;
            max.is_some_and(|max| meets(used, signed(max)))
        })
    }

    /// Returns the largest accounts below a prefix.
    pub(crate) fn largest(&self, prefix: &[u8], count: usize, free: u64) -> Vec<AccountUsage> {
        let mut accounts = BTreeSet::from_iter(self.below(prefix).map(|it| it.0));
        let receivers = self.owners.receivers().map(String::as_bytes);
        accounts.extend(receivers.filter(|it| it.starts_with(prefix)));
        accounts.insert(prefix);

        // A project without a quota of its own is listed only on request.
        let is_listed =
            |it: &&[u8]| self.rules.has_account(it) || *it == prefix && self.has_sums(it);
        let accounts = accounts.into_iter().filter(is_listed);
        let mut found = Vec::from_iter(accounts.map(|it| (it, self.total(it))));
        found.sort_by_key(|it| Reverse(it.1.with_remains()));
        let describe = |(account, used): (&[u8], Weight)| AccountUsage {
            prefix: String::from_utf8_lossy(account).into_owned(),
            bytes: unsigned(used.bytes),
            keys: unsigned(used.keys),
            projects: self.projects(account),
            history_bytes: unsigned(used.remains.saturating_add(used.history)),
            limits: self.limits(account, used, Some(free)),
        };
        found.into_iter().take(count).map(describe).collect()
    }
}

impl Author {
    pub(crate) fn user(&self) -> Option<&str> {
        match self {
            Self::User(name) => Some(name),
            Self::Checked(author, _) => author.user(),
            Self::Admitted | Self::Program => None,
        }
    }
}

fn default_bytes(free: u64, used: i64) -> u64 {
    (free.saturating_add(unsigned(used)) / DEFAULT_PART).max(DEFAULT_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_has_an_eighth_of_the_disk_for_shared_data() {
        let (mut ledger, key) = (Ledger::default(), Key::parse("notes/a").unwrap());
        let add = |ledger: &mut Ledger, user: &str, mib: i64| {
            ledger
                .charge(&Author::User(user.into()), &key, mib << 20, 70 << 20)
                .is_ok()
        };
        let fits = [8, 3, -2, 3, 3].map(|mib| add(&mut ledger, "ann", mib));
        assert_eq!(fits, [true, false, true, true, false]);
        assert!(add(&mut ledger, "bob", 8));
        ledger.age_shared(Time(0) + HALF_LIFE);
        assert!(add(&mut ledger, "ann", 3));
    }
}
