//! The parts of a leaf beside its replica: readings, files, terms, and the report to operators.

use meshwork_leaf_core::internals::{CopyGuard, FileRequest};
use meshwork_leaf_core::{
    DeviceClocks, DeviceReport, FilePiece, FileRange, FromDevice, LeafCore, LinkEnd, NoFile,
    Readings, ToDevice,
};

use crate::segments::SegmentFiles;
use crate::terms::{Serving, TermsFile};
use crate::uploads::UploadQueue;

#[derive(Debug)]
pub(crate) struct Device {
    pub(crate) readings: Readings<SegmentFiles>,
    pub(crate) uploads: UploadQueue,
    pub(crate) terms: TermsFile,
    pub(crate) guard: CopyGuard,
    /// The piece for which a download waits, and then its answer.
    pub(crate) wanted: Option<FileRange>,
    pub(crate) answer: Option<Result<FilePiece, NoFile>>,
    asked: Option<FileRange>,
    /// The last report that the present member has received.
    pub(crate) reported: DeviceReport,
}

impl Device {
    pub(crate) fn new(
        readings: Readings<SegmentFiles>,
        uploads: UploadQueue,
        terms: TermsFile,
    ) -> Self {
        Self {
            guard: CopyGuard::default(),
            readings,
            uploads,
            terms,
            wanted: None,
            answer: None,
            asked: None,
            reported: DeviceReport::default(),
        }
    }

    pub(crate) fn handle_disconnected(&mut self) {
        self.readings.handle_disconnected();
        self.uploads.handle_disconnected();
        self.guard.handle_disconnected();
        self.asked = None;
    }

    pub(crate) fn handle_message(
        &mut self,
        clocks: DeviceClocks,
        from: Serving,
        message: ToDevice,
    ) -> Result<(), LinkEnd> {
        match message {
            ToDevice::Terms(terms) => {
                self.readings.handle_terms(clocks, terms.day_ms);
                self.guard.handle_terms(&terms);
                self.terms.known.learn(terms, from);
                // On a full disk, the terms apply until the next start, and are then sent again.
                drop(self.terms.save());
            }
            ToDevice::Stored(outcome) => {
                self.readings.handle_outcome(clocks.now_ms, outcome)?;
            }
            ToDevice::Piece(answer) => {
                let asked = self.asked.take().ok_or(LinkEnd::Malformed)?;
                if self.wanted.take_if(|it| *it == asked).is_some() {
                    self.answer = Some(answer);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn poll_message(
        &mut self,
        core: &LeafCore,
        now_ms: u64,
        report: DeviceReport,
    ) -> Option<FromDevice> {
        self.readings.is_connected().then_some(())?;
        // Each batch has the number of waiting readings.
        let news = |it: DeviceReport| (it.limits, it.readings_dropped);
        if news(report) != news(self.reported) {
            self.reported = report;
            return Some(FromDevice::Report(report));
        }
        if self.asked.is_none() && self.wanted.is_some() {
            self.asked.clone_from(&self.wanted);
            return Some(FromDevice::ReadFile(self.wanted.clone()?));
        }
        let batch = self.guard.poll_batch(core, &mut self.readings, now_ms);
        batch.map(FromDevice::Readings)
    }

    /// Returns the next request for an upload. Call this only if no other message is due.
    pub(crate) fn poll_file(&mut self, core: &LeafCore, now_ms: u64) -> Option<FileRequest> {
        // A clone must not write its files to the keys of its original.
        if !core.is_connected() || self.guard.awaits_check_in() {
            return None;
        }
        self.uploads.poll_request(now_ms)
    }
}
