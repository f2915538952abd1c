//! Runs a batch of planned steps on a blocking thread.

use meshwork_folder::{FolderPath, Step, carry_out};

use super::open::OpenFolder;
use super::problem::SyncFailure;

#[derive(Debug)]
pub(super) struct EndedBatch {
    pub(super) number: u64,
    pub(super) steps: Vec<EndedStep>,
}

#[derive(Debug)]
pub(super) struct EndedStep {
    /// The first place of the step, and the others.
    pub(super) path: FolderPath,
    pub(super) others: Vec<FolderPath>,
    pub(super) is_deletion: bool,
    pub(super) result: Result<(), SyncFailure>,
}

/// Refuses a step that the planner has made without knowing the past of a version. This blocks.
fn check_step(folder: &OpenFolder, step: &Step) -> Result<(), SyncFailure> {
    if let Step::Show(new) = step {
        folder.drop_outdated_date(new)?;
    }
    folder.keep_lost_versions(step)?;
    Ok(folder.keep_leaving_patterns(step)?)
}

/// Runs the steps that pass their checks. This blocks.
pub(super) fn run_batch(folder: &OpenFolder, number: u64, steps: Vec<Step>) -> EndedBatch {
    let begun = steps.iter().map(|step| {
        let mut places = step.places().into_iter().cloned();
        EndedStep {
            path: places.next().expect("each step has a place"),
            others: places.collect(),
            is_deletion: matches!(step, Step::Delete(file) if file.path.marked_directory().is_none()),
            result: check_step(folder, step),
        }
    });
    let mut ended: Vec<EndedStep> = begun.collect();
    let allowed = steps
        .into_iter()
        .zip(&mut ended)
        .filter(|(_, it)| it.result.is_ok());
    let (steps, allowed): (Vec<Step>, Vec<&mut EndedStep>) = allowed.unzip();
    for (step, result) in allowed.into_iter().zip(carry_out(steps, folder)) {
        step.result = result;
    }
    EndedBatch {
        number,
        steps: ended,
    }
}
