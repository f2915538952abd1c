//! The signals that ask a program to stop.

use std::future::pending;
use std::io;
use std::thread;

use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::exit::Failure;
use meshwork::internals::platform;

/// Receives these signals from its creation on. Before that, they end the program.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// SIGHUP, which a closed terminal sends.
    hangup: Option<Signal>,
}

impl Signals {
    /// Listens to SIGINT and SIGTERM. Has to be called within a tokio runtime.
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: None,
        })
    }

    /// Also listens to the end of the terminal, unless the program was started to outlive it
    /// (`nohup`).
    pub(crate) fn listen_to_hangups() -> io::Result<Self> {
        let mut signals = Self::listen()?;
        if !platform::ignores_hangups() {
            signals.hangup = Some(signal(SignalKind::hangup())?);
        }
        Ok(signals)
    }

    pub(crate) async fn next(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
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
