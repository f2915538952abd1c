//! The signals that ask a program to stop.

use std::io;
use std::thread;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;

use super::exit::Failure;
use meshwork::internals::platform::StopSignals;

/// Receives these signals from its creation on. Before that, they end the program.
pub(crate) struct Signals {
    system: StopSignals,
    /// Whether [`Signals::raise`] counts. Only one listener receives it.
    hears_program: bool,
}

/// A request to stop from within this program.
static RAISED: Notify = Notify::const_new();

impl Signals {
    /// Listens to Ctrl-C and to the service manager. Has to be called within a tokio runtime.
    pub(crate) fn listen() -> io::Result<Self> {
        StopSignals::listen().map(Self::of)
    }

    /// Listens to the same signals, and leaves [`Signals::raise`] to another listener.
    pub(crate) fn listen_to_system() -> io::Result<Self> {
        let mut signals = Self::listen()?;
        signals.hears_program = false;
        Ok(signals)
    }

    const fn of(system: StopSignals) -> Self {
        Self {
            system,
            hears_program: true,
        }
    }

    /// Also listens to the end of the terminal.
    pub(crate) fn listen_to_hangups() -> io::Result<Self> {
        StopSignals::listen_to_hangups().map(Self::of)
    }

    /// Acts like a signal to this program.
    pub(crate) fn raise() {
        RAISED.notify_one();
    }

    pub(crate) async fn next(&mut self) {
        tokio::select! {
            () = self.system.next() => {}
            () = RAISED.notified(), if self.hears_program => {}
        }
    }

    /// Calls `tell` on another thread for each signal, until it returns `false`.
    pub(crate) fn each(
        listen: fn() -> io::Result<Self>,
        mut tell: impl FnMut() -> bool + Send + 'static,
    ) -> Result<(), Failure> {
        let runtime = thread_runtime()?;
        let mut signals = runtime.block_on(async { listen() })?;
        let wait = move || {
            runtime.block_on(signals.next());
            while tell() {
                runtime.block_on(signals.next());
            }
        };
        thread::Builder::new().name("signals".into()).spawn(wait)?;
        Ok(())
    }
}

/// Creates a runtime that uses only the threads that block on it.
pub(crate) fn thread_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}
