//! The model of a record: for each path, the writes that name it, and the writes that each saw.

use meshwork_crdt::laws::proptest::prelude::*;
use serde_json::{Value as Json, json};

/// Two fields, two inner fields, and two elements of a set.
pub(super) const PATHS: [&str; 6] = ["/a", "/b", "/n/x", "/n/y", "/s/p", "/s/q"];

/// Writes all paths below `at`. The empty path is a `put`, or without a value a deletion.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Change {
    pub(super) at: &'static str,
    pub(super) value: Option<Json>,
}

/// A change, with a bit for each earlier change that it saw, directly or through others.
pub(super) struct Made {
    pub(super) change: Change,
    pub(super) past: u64,
}

/// Generates changes at these places, with numbers below `values`.
pub(super) fn changes(places: &'static [&'static str], values: u32) -> BoxedStrategy<Change> {
    let parts = (
        prop::sample::select(places),
        0..values,
        0..16_usize,
        prop::bool::weighted(0.8),
    );
    let change = |(at, it, shape, is_there): (&'static str, u32, usize, bool)| {
        let inner = [
            json!({"x": it, "y": it}),
            json!({"x": it}),
            json!({"y": it}),
            json!(it),
        ];
        let set = [json!([]), json!(["p"]), json!(["q", "p"]), json!(null)];
        let value = match at {
            "" if shape == 15 => json!({"a": it}),
            "" => json!({"a": it, "b": it, "n": inner[shape % 4], "s": set[shape / 4]}),
            "/n" => inner[shape % 4].clone(),
            "/s" => set[shape / 4].clone(),
            _ => json!(it),
        };
        Change {
            at,
            value: is_there.then_some(value),
        }
    };
    parts.prop_map(change).boxed()
}

/// Returns the value at a path. An element of the set is `true`.
pub(super) fn value_at(json: &Json, path: &str) -> Option<Json> {
    match path.rsplit_once('/') {
        Some((set, it @ ("p" | "q"))) => json
            .pointer(set)?
            .as_array()?
            .contains(&json!(it))
            .then_some(json!(true)),
        _ => json.pointer(path).cloned(),
    }
}

impl Change {
    pub(super) fn names(&self, path: &str) -> bool {
        path.starts_with(self.at)
    }

    pub(super) fn value_at(&self, path: &str) -> Option<Json> {
        match self.at.starts_with("/s/") {
            true => self.value.as_ref().and(Some(json!(true))),
            false => value_at(self.value.as_ref()?, &path[self.at.len()..]),
        }
    }

    fn is_deletion(&self) -> bool {
        self.at.is_empty() && self.value.is_none()
    }
}

/// The writes of a history that a state knows, and the versions that it shows.
pub(super) struct Model<'a> {
    pub(super) all: &'a [Made],
    pub(super) received: u64,
    pub(super) versions: Vec<Json>,
}

impl Model<'_> {
    fn among(&self, bits: u64) -> impl Iterator<Item = &Made> {
        self.all
            .iter()
            .zip(0..)
            .filter(move |it| bits >> it.1 & 1 == 1)
            .map(|it| it.0)
    }

    fn known(&self) -> u64 {
        self.among(self.received)
            .fold(self.received, |bits, it| bits | it.past)
    }

    /// Returns the writes of a path that no write of this path has seen.
    fn last(&self, path: &str) -> Vec<&Change> {
        let named = self.among(self.known()).filter(|it| it.change.names(path));
        let left = named.fold(self.known(), |bits, it| bits & !it.past);
        self.among(left)
            .map(|it| &it.change)
            .filter(|it| it.names(path))
            .collect()
    }

    fn listed(&self, path: &str) -> Vec<Option<Json>> {
        self.versions.iter().map(|it| value_at(it, path)).collect()
    }

    /// Finds a value that no write has replaced, and that is neither shown nor listed.
    pub(super) fn lost(&self) -> Option<String> {
        PATHS.iter().find_map(|path| {
            let mut values = self
                .last(path)
                .into_iter()
                .filter_map(|it| it.value_at(path));
            let lost = values.find(|it| !self.listed(path).contains(&Some(it.clone())))?;
            Some(format!("{lost} at {path} is lost"))
        })
    }

    fn changes(&self) -> impl Iterator<Item = &Change> {
        self.among(self.known()).map(|it| &it.change)
    }

    /// Finds a replaced value that is shown, or that is listed although no `put` has written it.
    pub(super) fn returned(&self) -> Option<String> {
        let puts = || self.changes().filter(|it| it.at.is_empty());
        // A `put` carries no state, so behind a gap a replaced value can look like a concurrent one.
        let is_unsure = self.known() != self.received && puts().count() > 0;
        let lists_more = is_unsure || puts().any(Change::is_deletion);
        PATHS.iter().find_map(|path| {
            let (last, listed) = (self.last(path), self.listed(path));
            let is_right = |(rank, value): &(usize, &Option<Json>)| {
                last.iter().any(|it| it.value_at(path) == **value)
                    // An update keeps the whole record against a deletion.
                    || last.iter().any(|it| it.is_deletion())
                    // Until the `put` over it arrives, an insertion wins over a removal.
                    || is_unsure && path.starts_with("/s")
                    || is_unsure && last.iter().any(|it| self.may_repeat(it, path))
                    || *rank > 0 && (lists_more || puts().any(|it| it.value_at(path) == **value))
                    // The path is hidden behind a conflict of its parent, or was never written.
                    || value.is_none() && (*rank > 0 || last.is_empty() || is_unsure && path.len() > 2 || self.hides_parent(path))
            };
            let (rank, value) = listed.iter().enumerate().find(|it| !is_right(it))?;
            Some(format!("{value:?} at {path} has returned in version {rank}"))
        })
    }

    /// Whether this is a `put` that an update may take for a copy of an overwritten value.
    fn may_repeat(&self, put: &Change, path: &str) -> bool {
        let value = put.value_at(path);
        let equal = self
            .changes()
            .filter(|it| it.names(path) && it.value_at(path) == value);
        put.at.is_empty() && (path.len() > 2 || value.is_none() || equal.count() > 1)
    }

    fn hides_parent(&self, path: &str) -> bool {
        let (parent, last) = (&path[..2], self.last(&path[..2]));
        let is_bare = |it: Option<Json>| it.is_none_or(|it| !it.is_object() && !it.is_array());
        let is_replaced = last.iter().any(|it| is_bare(it.value_at(parent)));
        let is_contested = last.len() + self.last(path).len() > 2;
        path != parent
            && (is_contested || is_replaced && is_bare(value_at(&self.versions[0], parent)))
    }

    /// Finds a record that exists although its last writes are deletions, or the opposite.
    pub(super) fn misjudged_deletion(&self) -> Option<String> {
        let heads = self
            .among(self.known())
            .fold(self.known(), |bits, it| bits & !it.past);
        let is_deleted = self.among(heads).all(|it| it.change.is_deletion());
        let is_wrong = self.known() == self.received && is_deleted != self.versions.is_empty();
        is_wrong.then(|| format!("the record should be deleted: {is_deleted}"))
    }
}
