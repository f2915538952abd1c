//! Copies of many files, which are made by several threads.

use std::fs::Metadata;
use std::thread;
use std::time::{Instant, UNIX_EPOCH};

use meshwork::internals::doors::answers::files::ListedFile;
use meshwork::internals::{ms_of, platform};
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
/// Each worker starts one more worker per this many milliseconds of its first copy, which shows the
/// distance of the replicas.
const MS_PER_WORKER: u128 = 8;
const WORKERS_MAX: usize = 256;
/// The length of the files that these further workers copy at the same time.
const FURTHER_BYTES_MAX: u64 = 16 << 20;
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
            executable: platform::is_executable(found),
        }
    }
}

/// Copies files, and returns the results of the copied ones. Problems with single files are added
/// to `problems`. A failure that concerns all files ends the copy.
pub(super) fn copy_all<F: Send, T: Send>(
    mut files: Vec<F>,
    bytes: impl Fn(&F) -> u64 + Sync,
    problems: &mut Vec<String>,
    copy: impl Fn(&F) -> CopiedFile<T> + Sync,
) -> Result<Vec<T>, Failure> {
    platform::raise_descriptor_limit();
    files.sort_by_key(&bytes);
    let (left, found) = (
        Locked::new(files.into_iter().peekable()),
        Locked::new(problems),
    );
    let (copied, ended) = (Locked::new(Vec::new()), Locked::new(None));
    let copy_next = |worker: usize| {
        ended.lock().is_none().then_some(())?;
        let fits = |file: &F| worker < WORKERS || bytes(file) <= FURTHER_BYTES_MAX / worker as u64;
        let file = left.lock().next_if(fits)?;
        match copy(&file) {
            Ok(Ok(result)) => copied.lock().push(result),
            Ok(Err(problem)) => found.lock().push(problem),
            Err(failure) => drop(ended.lock().replace(failure)),
        }
        Some(())
    };
    let work = &|worker| while copy_next(worker).is_some() {};
    // A worker has a connection and a file.
    let allowed = platform::descriptor_limit().and_then(|it| usize::try_from(it / 4).ok());
    let workers_max = allowed.unwrap_or(WORKERS_MAX).min(WORKERS_MAX);
    thread::scope(|scope| {
        for first in 0..WORKERS {
            scope.spawn(move || {
                let began = Instant::now();
                copy_next(first);
                let further = (first + WORKERS..workers_max).step_by(WORKERS);
                for (worker, _) in further.zip(0..began.elapsed().as_millis() / MS_PER_WORKER) {
                    // If the system refuses a thread, the others do its work.
                    drop(thread::Builder::new().spawn_scoped(scope, move || work(worker)));
                }
                work(first);
            });
        }
    });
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
        let copied = copy_all(
            (0..100).collect(),
            |_| 1,
            &mut problems,
            |file: &u32| {
                Ok(match file % 10 {
                    3 => Err(file.to_string()),
                    _ => Ok(*file),
                })
            },
        );
        assert_eq!((copied.unwrap().len(), problems.len()), (90, 10));
        assert_eq!(report(&problems, "").unwrap_err().exit, Exit::Incomplete);
        report(&[], "").unwrap();
    }

    #[test]
    fn a_failure_that_concerns_all_files_ends_the_copy() {
        let copied = copy_all(
            (0..1_000_000).collect(),
            |_| 1,
            &mut Vec::new(),
            |_: &u32| Err::<Result<(), String>, _>(Failure::new(Exit::NoNode, "gone")),
        );
        assert_eq!(copied.unwrap_err().exit, Exit::NoNode);
    }
}
