//! Syncs and downloads in the background, which a caller awaits in slices or cancels.
//!
//! Short calls are no substitute: each sync begins a new round trip, and each download repeats the
//! end of its partial file.

use core::ffi::{c_char, c_int, c_uint};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meshwork_guest::spawn_quiet;
use meshwork_leaf::{Canceller, Leaf, LeafError};

use super::handle::{Handle, methods};
use super::lent::Lent;
use crate::answer::{Failure, NOTHING, OK, call, set, text, without_panic};

struct Job {
    report: Arc<Report>,
    canceller: Canceller,
}

/// The state that the thread of a job shares with its callers.
#[derive(Default)]
struct Report {
    state: Mutex<JobState>,
    ended: Condvar,
}

#[derive(Default)]
struct JobState {
    progress: Progress,
    result: Option<Result<(), Failure>>,
}

/// `meshwork_leaf_progress` of the header.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Progress {
    bytes: u64,
    file_bytes: u64,
    hash: [u8; 32],
    is_new: c_int,
}

/// The same as for `meshwork_leaf_download`.
const PATIENCE: Duration = Duration::from_secs(90);

impl Job {
    fn begin(
        handle: &Handle,
        work: impl FnOnce(&Leaf, &Report) -> Result<(), LeafError> + Send + 'static,
    ) -> Result<Self, Failure> {
        let (leaf, canceller) = handle.leaf().cancellable();
        let running = Arc::clone(&handle.running);
        let report = Arc::new(Report::default());

        let shared = Arc::clone(&report);
        let run = move || {
            let result = without_panic(|| running.while_open(|| Ok(work(&leaf, &shared)?)));
            shared.lock().result = Some(result);
            shared.ended.notify_all();
        };
        spawn_quiet("meshwork-job", run).map_err(|error| {
            Failure::failed(format_args!("the thread of the job cannot start: {error}"))
        })?;

        Ok(Self { report, canceller })
    }
}

impl Report {
    fn lock(&self) -> MutexGuard<'_, JobState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait(&self, timeout: Duration) -> Option<Result<(), Failure>> {
        let waited = self
            .ended
            .wait_timeout_while(self.lock(), timeout, |it| it.result.is_none());
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.result.clone()
    }

    fn download(
        &self,
        leaf: &Leaf,
        key: &str,
        path: &str,
        patience: Duration,
    ) -> Result<(), LeafError> {
        let file = leaf.download_with(key, path, patience, |bytes, file_bytes| {
            let progress = &mut self.lock().progress;
            progress.bytes = bytes;
            progress.file_bytes = file_bytes;
        })?;

        self.lock().progress = Progress {
            bytes: file.bytes,
            file_bytes: file.bytes,
            hash: file.hash,
            is_new: file.is_new.into(),
        };
        Ok(())
    }
}

methods! {
    fn meshwork_leaf_sync_begin(handle, timeout_ms: u64, job: *mut *const Lent<Job>) {
        let timeout = Duration::from_millis(timeout_ms);
        Lent::hand_out(job, || Job::begin(&handle, move |leaf, _| leaf.sync(timeout)))?;
    }

    fn meshwork_leaf_download_begin(handle, key: *const c_char, path: *const c_char, patience_ms: u64, job: *mut *const Lent<Job>) {
        let patience = match patience_ms {
            0 => PATIENCE,
            _ => Duration::from_millis(patience_ms),
        };

        Lent::hand_out(job, || {
            handle.whole()?;
            let key = text("key", key)?.to_owned();
            let path = text("path", path)?.to_owned();
            Job::begin(&handle, move |leaf, report| report.download(leaf, &key, &path, patience))
        })?;
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_job_wait(job: *const Lent<Job>, timeout_ms: c_uint) -> c_int {
    call(|| {
        // SAFETY: the caller's pointer is valid, as the header requires.
        let job = unsafe { Lent::borrow("job", job)? };
        match job.report.wait(Duration::from_millis(timeout_ms.into())) {
            Some(result) => result.map(|()| OK),
            None => Ok(NOTHING),
        }
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_job_progress(
    job: *const Lent<Job>,
    progress: *mut Progress,
) -> c_int {
    // SAFETY: the caller's pointers are valid, as the header requires.
    call(|| unsafe {
        let job = Lent::borrow("job", job)?;
        set(progress, job.report.lock().progress)?;
        Ok(OK)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_job_end(job: *const Lent<Job>) {
    call(|| {
        // The thread is not awaited, because it may be queued behind the download of another job.
        // SAFETY: the caller gives the job back, as the header requires.
        if let Some(job) = unsafe { Lent::take_back(job) } {
            job.canceller.cancel();
        }
        Ok(OK)
    });
}
