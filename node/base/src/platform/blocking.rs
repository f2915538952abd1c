//! Runs file operations on threads that may wait for the disk.

use std::any::Any;
use std::io;
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::locked::Locked;
use crate::tasks::{spawn_blocking, with_node_span};

/// With one type for all work, the code of a task is compiled once.
type AnyWork = Box<dyn FnOnce() -> AnyResult + Send>;
type AnyResult = Box<dyn Any + Send>;

/// The threads for [`briefly`], one for each processor. They end when they are idle.
static FEW_THREADS: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let processors = available_parallelism().map_or(1, NonZeroUsize::get);
    Builder::new_current_thread()
        .max_blocking_threads(processors.clamp(2, 8))
        .thread_name("meshwork-pieces")
        .build()
});

/// The time after which waiting work gets a thread of its own, because a disk is slow or dead.
const BEGINS_WITHIN: Duration = Duration::from_millis(250);

/// Runs work that waits for the disk. A panic becomes an error.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let work: AnyWork = Box::new(|| Box::new(work()));
    typed(spawn_blocking(work).await?)
}

/// The same for frequent work that mostly needs a processor, such as hashing a piece of a file.
///
/// Such work queues for a few threads. A thread for each call would be woken each time, and would keep
/// about 2 MB of freed buffers.
pub async fn briefly<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    typed(on_few_threads(Box::new(|| Box::new(work()))).await?)
}

async fn on_few_threads(work: AnyWork) -> io::Result<AnyResult> {
    let threads = FEW_THREADS.as_ref().map_err(io::Error::kind)?;
    let waiting = Arc::new(Locked::new(Some(work)));
    let queued = Arc::downgrade(&waiting);

    // The work of a dropped future is skipped, unless it has begun.
    let mut turn = threads.spawn_blocking(with_node_span(move || {
        let work = queued.upgrade()?.lock().take();
        work.map(|work| work())
    }));

    let done = match timeout(BEGINS_WITHIN, &mut turn).await {
        Ok(done) => done?,
        Err(_late) => {
            let work = waiting.lock().take();
            match work {
                Some(work) => Some(spawn_blocking(work).await?),
                None => turn.await?,
            }
        }
    };
    Ok(done.ok_or(io::ErrorKind::InvalidData)?)
}

fn typed<T: 'static>(done: AnyResult) -> io::Result<T> {
    Ok(*done.downcast().or(Err(io::ErrorKind::InvalidData))?)
}

#[cfg(test)]
mod tests {
    use tokio::sync::RwLock;

    use super::*;
    use crate::tasks::JoinSet;

    #[tokio::test]
    async fn work_that_hangs_on_all_threads_delays_other_work_only_briefly() {
        let disk = Arc::new(RwLock::new(()));
        let dead = disk.write().await;

        let mut stuck = JoinSet::new();
        for _ in 0..20 {
            let disk = Arc::clone(&disk);
            stuck.spawn(briefly(move || drop(disk.blocking_read())));
        }
        tokio::task::yield_now().await;
        assert_eq!(briefly(|| 7).await.unwrap(), 7);

        drop(dead);
        while let Some(ended) = stuck.join_next().await {
            ended.unwrap().unwrap();
        }
    }
}
