//! Tasks that outlive the request that started them, and end with their API server.

use std::fmt;
use std::pin::Pin;

use tokio::sync::mpsc;

/// Work for the task that runs an API server.
pub(super) struct DoorTask(Pin<Box<dyn Future<Output = ()> + Send>>);

/// The queue of this work.
#[derive(Clone, Debug)]
pub(super) struct DoorTasks(mpsc::Sender<DoorTask>);

impl DoorTasks {
    pub(super) fn new() -> (Self, mpsc::Receiver<DoorTask>) {
        let (tasks, begun) = mpsc::channel(TASKS_MAX);
        (Self(tasks), begun)
    }

    /// Starts a task. Returns `false` if the API server is closed or its queue is full.
    pub(super) fn try_begin(&self, task: impl Future<Output = ()> + Send + 'static) -> bool {
        self.0.try_send(DoorTask(Box::pin(task))).is_ok()
    }

    /// Starts a task, and waits for room in the queue. Returns `false` if the API server is closed.
    pub(super) async fn begin(&self, task: impl Future<Output = ()> + Send + 'static) -> bool {
        self.0.send(DoorTask(Box::pin(task))).await.is_ok()
    }
}

impl DoorTask {
    pub(super) async fn run(self) {
        self.0.await;
    }
}

impl fmt::Debug for DoorTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DoorTask").finish_non_exhaustive()
    }
}

/// The number of tasks that can wait to be started, which takes a moment.
const TASKS_MAX: usize = 64;
