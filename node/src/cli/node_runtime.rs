//! The threads on which `meshwork up` runs the tasks of its node.

use std::future::pending;
use std::thread::available_parallelism;

use tokio::runtime::{Builder, Handle};

use super::child::spawn;
use super::exit::Failure;

/// Starts the runtime of the node. It is never shut down, because the lookup of a name could delay
/// the end of the process.
///
/// The tasks do not run on the calling thread, so that a blocked terminal cannot stop the node.
pub(super) fn start() -> Result<Handle, Failure> {
    let runtime = builder(workers()).enable_all().build()?;
    let handle = runtime.handle().clone();

    spawn("meshwork-tasks", move || runtime.block_on(pending::<()>()))?;
    Ok(handle)
}

/// The number of worker threads: half of the processors, and at least one. The others are for the
/// disk thread and for the network code of the kernel. A superfluous worker would wake up in vain
/// for every message.
fn workers() -> usize {
    available_parallelism().map_or(1, |all| (all.get() / 2).max(1))
}

/// Chooses the scheduler.
///
/// Tokio's scheduler for several threads runs a woken task before all waiting tasks. With a single
/// worker, each request would thus pass the driver and leave in a packet of its own, before the
/// next connection is read. The scheduler for one thread keeps the order of the wake-ups, so
/// requests that arrive together share their packets and their flush.
fn builder(workers: usize) -> Builder {
    if workers == 1 {
        return Builder::new_current_thread();
    }

    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(workers);
    builder
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn a_single_worker_reads_all_ready_connections_before_it_runs_the_driver() {
        const CONNECTIONS: usize = 8;
        let (commands, mut received) = mpsc::channel(CONNECTIONS);

        let driver = async move {
            for connection in 0..CONNECTIONS {
                let commands = commands.clone();
                tokio::spawn(async move { commands.send(connection).await });
            }

            received.recv_many(&mut Vec::new(), CONNECTIONS).await
        };

        let runtime = builder(1).build().unwrap();
        let first_burst = runtime.block_on(runtime.spawn(driver)).unwrap();
        assert_eq!(first_burst, CONNECTIONS);
    }
}
