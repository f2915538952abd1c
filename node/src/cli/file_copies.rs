//! Copies of many files, which are made by several threads.

use std::fs::Metadata;
use std::thread;
use std::time::UNIX_EPOCH;

use meshwork::internals::doors::answers::files::ListedFile;
use meshwork::internals::ms_of;
use meshwork_base::locked::Locked;

use super::exit::{Exit, Failure};
use super::output;

/// The result of copying one file. The inner error concerns only this file, and the outer one all
/// others too.
pub(super) type CopiedFile<T> = Result<Result<T, String>, Failure>;

/// The facts by which a changed file is recognized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileFacts {
    pub(super) bytes: u64,
    pub(super) modified_ms: i64,
    pub(super) executable: bool,
}

/// The number of files that are copied at the same time, because the disk of a node takes a moment
/// for each.
const WORKERS: usize = 8;
/// The number of problems that are listed.
const PROBLEMS_SHOWN: usize = 20;

impl FileFacts {
    /// Returns the facts of a file in the mesh.
    pub(super) const fn listed(file: &ListedFile) -> Self {
        Self {
            bytes: file.bytes,
            modified_ms: file.modified_ms,
            executable: file.executable,
        }
    }

    /// Returns the facts of a file on the disk.
    pub(super) fn of_disk(found: &Metadata) -> Self {
        let modified = found.modified().unwrap_or(UNIX_EPOCH);
        Self {
            bytes: found.len(),
            modified_ms: ms_of(modified),
            executable: meshwork::internals::platform::is_executable(found),
        }
    }
}

/// Copies files, and returns the results of the copied ones. Problems with single files are added
/// to `problems`. A failure that concerns all files ends the copy.
pub(super) fn copy_all<F: Send, T: Send>(
    files: Vec<F>,
    problems: &mut Vec<String>,
    copy: impl Fn(&F) -> CopiedFile<T> + Sync,
) -> Result<Vec<T>, Failure> {
    let (left, found) = (Locked::new(files.into_iter()), Locked::new(problems));
    let (copied, ended) = (Locked::new(Vec::new()), Locked::new(None));
    let next = || {
        let goes_on = ended.lock().is_none();
        goes_on.then(|| left.lock().next()).flatten()
    };
    let work = || {
        while let Some(file) = next() {
            match copy(&file) {
                Ok(Ok(result)) => copied.lock().push(result),
                Ok(Err(problem)) => found.lock().push(problem),
                Err(failure) => drop(ended.lock().replace(failure)),
            }
        }
    };
    thread::scope(|scope| (0..WORKERS).for_each(|_| drop(scope.spawn(work))));
    let failure = ended.lock().take();
    match failure {
        Some(failure) => Err(failure),
        None => Ok(std::mem::take(&mut *copied.lock())),
    }
}

/// Lists the files that were not copied, and fails if there are some.
pub(super) fn report(problems: &[String], hint: &str) -> Result<(), Failure> {
    if problems.is_empty() {
        return Ok(());
    }
    for problem in problems.iter().take(PROBLEMS_SHOWN) {
        output::note(output::one_line(problem));
    }
    let count = output::counted(problems.len(), "file");
    let message = format!("{count} could not be copied");
    Err(Failure::new(Exit::Incomplete, message).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_with_one_file_does_not_stop_the_others() {
        let mut problems = Vec::new();
        let copied = copy_all((0..100).collect(), &mut problems, |file: &u32| {
            Ok(match file % 10 {
                3 => Err(file.to_string()),
                _ => Ok(*file),
            })
        });
        assert_eq!((copied.unwrap().len(), problems.len()), (90, 10));
        assert_eq!(report(&problems, "").unwrap_err().exit, Exit::Incomplete);
        report(&[], "").unwrap();
    }

    #[test]
    fn a_failure_that_concerns_all_files_ends_the_copy() {
        let copied = copy_all((0..1_000_000).collect(), &mut Vec::new(), |_: &u32| {
            Err::<Result<(), String>, _>(Failure::new(Exit::NoNode, "gone"))
        });
        assert_eq!(copied.unwrap_err().exit, Exit::NoNode);
    }
}
