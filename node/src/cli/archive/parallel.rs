//! Several transfers at a time, which hides the latency of the storage.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

use crate::cli::exit::Failure;

/// The number of transfers at a time.
pub(super) const WIDTH: usize = 6;

/// Returns the results in the order of the tasks. After a failure, no further task begins.
pub(super) fn map<T: Sync, R: Send>(
    tasks: &[T],
    work: impl Fn(&T) -> Result<R, Failure> + Sync,
) -> Result<Vec<R>, Failure> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut done = Vec::new();
        loop {
            let place = next.fetch_add(1, Relaxed);
            let Some(task) = tasks.get(place) else {
                return done;
            };
            done.push((
                place,
                work(task).inspect_err(|_| next.store(tasks.len(), Relaxed)),
            ));
        }
    };
    let mut done = thread::scope(|scope| {
        let others: Vec<_> = (1..WIDTH.min(tasks.len()))
            .map(|_| scope.spawn(worker))
            .collect();
        let mut done = worker();
        for other in others {
            done.extend(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        done
    });
    done.sort_by_key(|(place, _)| *place);
    done.into_iter().map(|(_, result)| result).collect()
}
