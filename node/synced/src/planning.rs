//! Makes one plan for an open folder.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshwork_folder::{
    DeletionQuestion, FolderAge, FolderPath, FolderPlan, FolderRules, FolderView, NewVersion, Step,
};
use meshwork_node::internals::files::time_of;

use super::copies::halves_in;
use super::open::OpenFolder;
use super::patterns::wait_for_patterns;
use super::plan_room::{OmittedSteps, PlanRoom};
use super::privacy::PrivateParts;
use super::state::{FolderState, below};

/// The parts of a plan that the runner knows.
#[derive(Debug)]
pub(super) struct Planning {
    pub(super) folder: Arc<OpenFolder>,
    pub(super) on_demand_above: Option<u64>,
    pub(super) writers: BTreeMap<[u8; 8], String>,
    pub(super) deleted_lately: usize,
    pub(super) confirmed: BTreeSet<FolderPath>,
}

/// The time without old files after which a restore has ended.
const RESTORE_ENDS_AFTER: Duration = Duration::from_secs(5);

impl Planning {
    /// Plans. Also returns the omitted steps, and the places of possible halves of renames.
    pub(super) fn run(&self) -> (FolderPlan, OmittedSteps, BTreeSet<FolderPath>) {
        let stray = self.folder.find_stray();
        let mut state = self.folder.state.lock();
        state.stray = stray;
        state.pack();
        let before = state.past.age;
        if before == FolderAge::Joining {
            if !state.is_mesh_complete {
                return Default::default();
            }
            if state.mesh.is_empty() {
                state.past.age = FolderAge::Current;
            }
        }
        let (mut plan, omitted) = self.plan(&mut state);
        note_restore(&mut state, before, &plan);
        let was_silent = state.old_files.is_empty();
        end_judging(&mut state, &plan, omitted);
        if was_silent && !state.old_files.is_empty() {
            let path = self.folder.folder.path().display();
            tracing::warn!(%path, "a folder asks about old files: see `meshwork folder status`");
        }
        self.share_modes(&mut state, &mut plan);
        wait_for_patterns(&mut plan.steps);
        let halves = halves_in(&plan.steps, &state, &self.folder.disk.rules);
        if let Err(error) = state.past.save() {
            tracing::debug!(%error, "the past versions of a folder are stored later");
        }
        let age = state.past.age;
        drop(state);

        self.folder.ask_about_moves(&mut plan, &self.confirmed);
        if age != before {
            self.folder.store_age(age);
        }
        (plan, omitted, halves)
    }

    fn plan(&self, state: &mut FolderState) -> (FolderPlan, OmittedSteps) {
        let rules = FolderRules {
            disk: self.folder.disk.rules,
            on_demand_above: self.on_demand_above,
        };
        let mut view = FolderView {
            rules: &rules,
            mesh: &state.mesh,
            is_mesh_complete: state.is_mesh_complete,
            disk: &state.disk,
            records: &state.records,
            writers: &self.writers,
            deleted_lately: self.deleted_lately,
            is_deletion_confirmed: false,
        };
        let mut room = PlanRoom::new(&state.failed);
        let (mut plan, age) =
            view.plan_changes(&mut state.differing, &state.past, &|it| room.admit(it));
        state.past.age = age;
        let is_confirmed = |question: &DeletionQuestion| {
            question
                .deleted
                .iter()
                .all(|path| self.confirmed.contains(path))
        };
        if plan.question.as_ref().is_some_and(is_confirmed) {
            view.is_deletion_confirmed = true;
            room = PlanRoom::new(&state.failed);
            (plan, _) = view.plan_changes(&mut state.differing, &state.past, &|it| room.admit(it));
        }
        (plan, room.omitted())
    }

    /// Writes a version again if a user has closed its file, or a directory above it.
    fn share_modes(&self, state: &mut FolderState, plan: &mut FolderPlan) {
        let mut names = BTreeSet::new();
        for slot in std::mem::take(&mut state.made_private) {
            let agreed = &state.records.agreed;
            let Some((at, known)) = agreed
                .get_key_value(&slot)
                .or_else(|| below(agreed, Some(&slot)).next())
            else {
                continue;
            };
            if !state.differing.contains(at) {
                let shared = state.private_parts(&known.name);
                let is_new =
                    PrivateParts::on_disk(&self.folder.folder, &known.path).with(shared) != shared;
                let latest = state
                    .mesh
                    .get(&known.name)
                    .and_then(|versions| versions.first());
                let Some((file, latest)) = state
                    .disk
                    .files
                    .get(at)
                    .zip(latest)
                    .filter(|_| is_new && names.insert(at))
                else {
                    continue;
                };
                plan.steps.push(Step::Send(NewVersion {
                    file: file.clone(),
                    content: known.content,
                    name: known.name.clone(),
                    executable: latest.executable,
                    seen: known.versions.clone(),
                    instead_of: None,
                }));
            }
            state.made_private.insert(slot);
        }
    }
}

/// Lets the status report a restore after which the newer files return without a question.
fn note_restore(state: &mut FolderState, before: FolderAge, plan: &FolderPlan) {
    let is_noticed = before == FolderAge::Current && state.past.age == FolderAge::Doubted;
    if !plan.old_files.is_empty() {
        state.restored_at = None;
    } else if is_noticed || state.past.age == FolderAge::Restored {
        state.restored_at = Some(SystemTime::now());
    }
}

/// Lets the folder count as current, or ask about its old files, once all files from before the join
/// or the restore are judged.
fn end_judging(state: &mut FolderState, plan: &FolderPlan, omitted: OmittedSteps) {
    if !state.old_files.is_empty() {
        state.old_files.clone_from(&plan.old_files);
        return;
    }
    if state.past.age == FolderAge::Current {
        if plan.steps.is_empty() && omitted.count == 0 && !plan.looks_again {
            state.past.confirmed.clear();
        }
        return;
    }
    let now = SystemTime::now();
    let (begun, last) = state.judging.get_or_insert((now, now));
    let is_pending = plan.steps.iter().any(|step| {
        let (Step::Read(file) | Step::Remove(file, _) | Step::Send(NewVersion { file, .. })) = step
        else {
            return matches!(step, Step::Forget(_));
        };
        !(*begun..=now).contains(&time_of(file.facts.modified_ns / 1_000_000))
            && !state.failed.contains_key(&file.path)
    });
    let may_continue = plan.looks_again
        || state.past.age == FolderAge::Restored
        || state.past.age == FolderAge::Doubted && plan.old_files.is_empty();
    if is_pending || omitted.count > 0 || !state.is_mesh_complete {
        *last = now;
    } else if !(may_continue && last.elapsed().is_ok_and(|it| it < RESTORE_ENDS_AFTER)) {
        state.judging = None;
        state.old_files.clone_from(&plan.old_files);
        state.past.age = if plan.old_files.is_empty() {
            FolderAge::Current
        } else {
            FolderAge::Doubted
        };
    }
}
