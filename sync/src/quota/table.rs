//! The rules of all quotas. Each user may have a quota, so those of folders are looked up by name.
#![allow(missing_docs, reason = "internal")]

use core::ops::Bound;
use std::collections::{BTreeMap, BTreeSet};

use crate::quota::rules::QuotaRule;

#[derive(Debug, Default)]
pub struct QuotaTable {
    /// Each overrides all patterns for its folder.
    folders: BTreeMap<Vec<u8>, QuotaRule>,
    /// Rules with fewer names in braces come first, and override later rules for the same account.
    patterns: Vec<QuotaRule>,
    namespaces: BTreeSet<String>,
}

impl QuotaTable {
    /// Returns the rules, each before those that it overrides.
    pub fn iter(&self) -> impl Iterator<Item = &QuotaRule> {
        self.folders.values().chain(&self.patterns)
    }

    pub fn is_empty(&self) -> bool {
        self.namespaces.is_empty()
    }

    pub fn folders_len(&self) -> usize {
        self.folders.len()
    }

    /// The number of rules with which each write is compared.
    pub const fn patterns_len(&self) -> usize {
        self.patterns.len()
    }

    /// Whether a rule has the same accounts as this one.
    pub fn contains(&self, rule: &QuotaRule) -> bool {
        self.folders.contains_key(rule.pattern.as_bytes())
            || self.patterns.iter().any(|it| it.pieces == rule.pieces)
    }

    pub(super) fn covers(&self, namespace: &str) -> bool {
        self.namespaces.contains(namespace)
    }

    /// Replaces the rule with the same accounts. A rule without effect only removes it.
    pub(super) fn set(&mut self, rule: QuotaRule) {
        let (namespace, _) = rule.pattern.split_once('/').unwrap_or_default();
        let root = format!("{namespace}/");
        let namespace = namespace.to_owned();

        self.folders.remove(rule.pattern.as_bytes());
        self.patterns.retain(|it| it.pieces != rule.pieces);
        if rule.has_effect() && rule.is_folder() {
            self.folders.insert(rule.pattern.clone().into(), rule);
        } else if rule.has_effect() {
            // The id gives patterns of equal rank the same order on all nodes.
            let rank = |it: &QuotaRule| (it.pieces.len(), it.id());
            let own = rank(&rule);
            let at = self.patterns.partition_point(|it| rank(it) < own);
            self.patterns.insert(at, rule);
        }

        let is_covered = self.has_folder(Bound::Included(root.as_bytes()), root.as_bytes())
            || self.patterns.iter().any(|it| it.pattern.starts_with(&root));
        match is_covered {
            true => self.namespaces.insert(namespace),
            false => self.namespaces.remove(&namespace),
        };
    }

    /// Returns each account of a path once.
    pub(super) fn accounts_of<'a>(&self, path: &'a [u8]) -> Vec<&'a [u8]> {
        let mut accounts = Vec::new();
        if !self.folders.is_empty() {
            let slashes = path.iter().enumerate().filter(|it| *it.1 == b'/');
            let folders = slashes.filter_map(|(at, _)| path.get(..=at));
            accounts.extend(folders.filter(|it| self.folders.contains_key(*it)));
        }

        for account in self.patterns.iter().filter_map(|it| it.account_of(path)) {
            if !accounts.contains(&account) {
                accounts.push(account);
            }
        }
        accounts
    }

    /// Returns the rules of an account, each before those that it overrides.
    pub(super) fn rules_of<'a>(&'a self, account: &'a [u8]) -> impl Iterator<Item = &'a QuotaRule> {
        let patterns = self.patterns.iter();
        let patterns = patterns.filter(move |it| it.account_of(account) == Some(account));
        self.folders.get(account).into_iter().chain(patterns)
    }

    pub(super) fn has_account(&self, account: &[u8]) -> bool {
        self.rules_of(account).next().is_some()
    }

    /// Whether an account may lie inside a folder.
    pub(super) fn reaches_below(&self, folder: &[u8]) -> bool {
        folder.ends_with(b"/") && self.has_folder(Bound::Excluded(folder), folder)
            || self.patterns.iter().any(|it| it.reaches_below(folder))
    }

    fn has_folder(&self, from: Bound<&[u8]>, prefix: &[u8]) -> bool {
        let mut behind = self.folders.range::<[u8], _>((from, Bound::Unbounded));
        behind.next().is_some_and(|it| it.0.starts_with(prefix))
    }
}
