//! The paths that need a plan, so that the cost of a change does not depend on the size of the tree.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use super::Planner;
use crate::{FileForm, FolderPath};

/// The slots and names at which the three trees may differ.
///
/// The host adds the key of each entry that it changes in any tree, and the name of each agreed
/// file that it replaces or removes. A plan drops the paths at which the trees agree.
#[derive(Clone, Debug, Default)]
pub struct ChangedPaths(pub(super) BTreeSet<FolderPath>);

impl ChangedPaths {
    /// Adds a slot or a name.
    pub fn add(&mut self, path: &FolderPath) {
        self.0.insert(path.clone());
    }

    /// Whether the trees may differ at a path.
    #[must_use]
    pub fn contains(&self, path: &FolderPath) -> bool {
        self.0.contains(path)
    }

    /// Returns the paths. They include all files with several versions.
    pub fn iter(&self) -> impl Iterator<Item = &FolderPath> {
        self.0.iter()
    }
}

impl<'a> Planner<'a> {
    /// Returns the entries of a tree that this plan examines.
    pub(super) fn examined<T>(
        &self,
        tree: &'a BTreeMap<FolderPath, T>,
    ) -> impl Iterator<Item = (&'a FolderPath, &'a T)> + use<'a, T> {
        let all = self.scope.is_none().then_some(tree).into_iter().flatten();
        let some = self.scope.into_iter().flat_map(ChangedPaths::iter);
        all.chain(some.filter_map(|path| tree.get_key_value(path)))
    }

    /// Returns the paths at which the trees differ, among the changed ones and those that depend on them.
    pub(super) fn differing(&self, changed: &ChangedPaths) -> ChangedPaths {
        let mut paths = BTreeSet::new();
        for path in changed.iter() {
            // A file gives up its place while the mesh has files below its name.
            let above = successors(path.parent(), FolderPath::parent);
            let above = above.filter(|name| self.view.mesh.contains_key(name));
            let name = self
                .view
                .records
                .agreed
                .get(path)
                .map(|file| file.name.clone());
            for name in above
                .chain(name.filter(|name| name != path))
                .chain([path.clone()])
            {
                let places = [FileForm::Whole, FileForm::Placeholder]
                    .map(|form| self.main_path(&name, form));
                let places = places.into_iter().filter(|place| *place != name);
                paths.extend(places.chain([name.clone()]).filter(|it| !self.agrees(it)));
            }
        }
        ChangedPaths(paths)
    }

    fn agrees(&self, path: &FolderPath) -> bool {
        let view = self.view;
        let is_in_place = |name: &FolderPath| {
            view.mesh
                .get(name)
                .map(|versions| self.is_in_place(name, versions))
        };
        let slot_agrees = match (view.records.agreed.get(path), view.disk.files.get(path)) {
            (Some(known), Some(file)) => {
                (&known.path, known.facts, known.form) == (&file.path, file.facts, file.form)
                    && file.content.is_none_or(|content| content == known.content)
                    && !(known.is_fresh
                        || known.is_leaving
                        || view.records.placing.contains_key(path))
                    && is_in_place(&known.name) == Some(true)
            }
            (known, file) => known.is_none() && file.is_none(),
        };
        slot_agrees && is_in_place(path) != Some(false)
    }
}
