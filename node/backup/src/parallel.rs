//! Several transfers at a time, which hides the latency of a storage or a line.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

use crate::error::BackupError;

/// The number of transfers at a time.
pub(crate) const WIDTH: usize = 6;

/// Returns the results in the order of the tasks. After a failure, no further task begins.
pub(crate) fn map<T: Sync, R: Send>(
    tasks: &[T],
    work: impl Fn(&T) -> Result<R, BackupError> + Sync,
) -> Result<Vec<R>, BackupError> {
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
    let done = map_all(0..WIDTH.min(tasks.len()), |_| worker());
    let mut done = Vec::from_iter(done.into_iter().flatten());
    done.sort_by_key(|(place, _)| *place);
    done.into_iter().map(|(_, result)| result).collect()
}

/// Runs all tasks at once, the first one on this thread. Returns the results in their order.
pub fn map_all<T: Send, R: Send>(
    tasks: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let (mut tasks, work) = (tasks.into_iter(), &work);
    thread::scope(|scope| {
        let first = tasks.next();
        let others = Vec::from_iter(tasks.map(|task| scope.spawn(move || work(task))));
        let others = others
            .into_iter()
            .map(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)));
        first.map(work).into_iter().chain(others).collect()
    })
}

pub(crate) fn spawn(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> std::io::Result<thread::JoinHandle<()>> {
    thread::Builder::new().name(name.into()).spawn(work)
}
