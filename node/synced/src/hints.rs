//! Hints of the system about changed files. They only say where to look: the scan decides.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_folder::FolderPath;
use notify::event::{EventKind, ModifyKind, RenameMode};
use notify::{Config, Event, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::control::is_control;
use super::state::ScannedPart;
use meshwork_base::platform::{HAS_CHANGE_TIMES, mesh_path};

/// The parts of a folder that have probably changed.
#[derive(Debug)]
pub(super) struct ChangeHints {
    path: PathBuf,
    hinted: Locked<HintedPart>,
    /// Notified after each hint.
    added: Notify,
}

#[derive(Debug, Default)]
struct HintedPart {
    part: ScannedPart,
    /// The pause for which these hints wait.
    quiet_for: Duration,
    /// The times of the first and the last hint.
    times: Option<(Instant, Instant)>,
    /// Whether the folder itself was moved, after which the system may not watch it any more.
    has_moved: bool,
    /// The files that programs have closed after writing. A write to mapped memory causes no other
    /// event, and may leave the date as it is.
    closed: BTreeSet<FolderPath>,
}

/// Programs often change several files in a row, or the same one. The scan waits for a pause of
/// this length, but not for longer than the maximum.
const QUIET_FOR: Duration = Duration::from_millis(300);
const WAITS_MAX: Duration = Duration::from_secs(3);
/// The pause for files that were moved here from outside: one tick of the disk, with a margin.
const MOVED_QUIET_FOR: Duration = Duration::from_millis(110);
/// The number of hints above which the whole folder is scanned.
const HINTS_MAX: usize = 1_000;

impl ChangeHints {
    pub(super) fn new(path: &Path) -> Self {
        Self {
            path: path.to_path_buf(),
            hinted: Locked::default(),
            added: Notify::new(),
        }
    }

    /// Watches the folder until the returned value is dropped. This reads all folders in it.
    pub(super) fn watch(self: &Arc<Self>) -> notify::Result<RecommendedWatcher> {
        let hints = Arc::clone(self);
        let config = Config::default()
            .with_follow_symlinks(false)
            .with_event_kinds(EventKindMask::CORE | EventKindMask::ACCESS_CLOSE);
        let take_in = move |event: notify::Result<Event>| hints.take_in(event);
        let mut watcher = RecommendedWatcher::new(take_in, config)?;
        watcher.watch(&self.path, RecursiveMode::Recursive)?;
        Ok(watcher)
    }

    /// Waits for the next hint.
    pub(super) async fn added(&self) {
        self.added.notified().await;
    }

    /// Returns when to look at the hinted parts.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let hinted = self.hinted.lock();
        let (first, last) = hinted.times?;
        Some((last + hinted.quiet_for).min(first + WAITS_MAX))
    }

    /// Whether the hints are due, and name only files that were moved here from outside.
    pub(super) fn are_moves_due(&self, now: Instant) -> bool {
        self.due_at().is_some_and(|due| due <= now) && self.hinted.lock().quiet_for < QUIET_FOR
    }

    /// Takes the hinted parts, if it is time to look at them.
    pub(super) fn take(&self, now: Instant) -> ScannedPart {
        if self.due_at().is_none_or(|due| due > now) {
            return ScannedPart::default();
        }
        let mut hinted = self.hinted.lock();
        (hinted.times, hinted.quiet_for) = (None, Duration::ZERO);
        std::mem::take(&mut hinted.part)
    }

    /// Takes the closed files in a part of the folder.
    pub(super) fn take_closed(&self, part: &ScannedPart) -> BTreeSet<FolderPath> {
        let mut hinted = self.hinted.lock();
        let is_pending = hinted.times.is_some();
        hinted
            .closed
            .extract_if(.., |path| !is_pending || part.covers(path))
            .collect()
    }

    /// Whether the folder has to be watched anew.
    pub(super) fn take_move(&self) -> bool {
        std::mem::take(&mut self.hinted.lock().has_moved)
    }

    /// Adds the folder that contains a file.
    pub(super) fn add_file(&self, path: &FolderPath) {
        let mut hints = ScannedPart::default();
        hints.flat.insert(path.parent());
        self.add(hints, QUIET_FOR);
    }

    fn take_in(&self, event: notify::Result<Event>) {
        let mut hints = ScannedPart::default();
        // A move within the folder causes further kinds of events.
        let quiet_for = match event.as_ref().map(|it| it.kind) {
            Ok(EventKind::Modify(ModifyKind::Name(RenameMode::To))) => MOVED_QUIET_FOR,
            Ok(_) | Err(_) => QUIET_FOR,
        };
        match event {
            Ok(event) if !event.need_rescan() => {
                for path in &event.paths {
                    self.add_event(path, event.kind, &mut hints);
                }
                if hints.is_empty() {
                    return;
                }
            }
            Ok(_) => hints = ScannedPart::all(),
            Err(error) => {
                // A new folder may have got no watch, because the system has too few.
                self.hinted.lock().has_moved |=
                    matches!(error.kind, notify::ErrorKind::MaxFilesWatch);
                let path = self.path.display();
                tracing::debug!(%path, %error, "hints about changed files were lost");
                hints = ScannedPart::all();
            }
        }
        self.add(hints, quiet_for);
        self.added.notify_one();
    }

    fn add(&self, hints: ScannedPart, quiet_for: Duration) {
        let now = Instant::now();
        let mut hinted = self.hinted.lock();
        hinted.part.add(hints);
        hinted.quiet_for = hinted.quiet_for.max(quiet_for);
        if hinted.part.len() > HINTS_MAX {
            hinted.part = ScannedPart::all();
        }
        let first = hinted.times.map_or(now, |(first, _)| first);
        hinted.times = Some((first, now));
    }

    fn add_event(&self, path: &Path, kind: EventKind, hints: &mut ScannedPart) {
        let Ok(path) = path.strip_prefix(&self.path) else {
            return;
        };
        let Some(path) = mesh_path(path) else {
            // This is the folder itself.
            hints.flat.insert(None);
            let is_move = matches!(
                kind,
                EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(_))
            );
            self.hinted.lock().has_moved |= is_move;
            return;
        };
        if is_control(&path) {
            return;
        }
        hints.flat.insert(path.parent());
        let is_content = matches!(kind, EventKind::Modify(ModifyKind::Data(_)));
        // Windows reports no closing, and each write in this form.
        if kind.is_access() || kind == EventKind::Modify(ModifyKind::Any) {
            let closed = &mut self.hinted.lock().closed;
            if closed.len() < HINTS_MAX || !HAS_CHANGE_TIMES {
                closed.insert(path);
            }
        } else if !is_content {
            // If this is a folder, all files in it may have come or gone.
            hints.deep.insert(Some(path));
        }
    }
}

#[cfg(test)]
mod tests {
    use notify::event::{CreateKind, DataChange, Flag, RemoveKind};

    use super::*;

    #[test]
    fn events_name_the_parts_to_scan() {
        let hints = ChangeHints::new(Path::new("/album"));
        let created = EventKind::Create(CreateKind::Any);
        let event = |path: &str, kind| Ok(Event::new(kind).add_path(PathBuf::from(path)));
        hints.take_in(event("/album/.meshwork/records", created));
        hints.take_in(event("/elsewhere", created));
        assert_eq!(hints.due_at(), None);
        let changed = EventKind::Modify(ModifyKind::Data(DataChange::Any));
        hints.take_in(event("/album/a/1.jpg", changed));
        hints.take_in(event("/album/b", created));
        let due = hints.due_at().unwrap();
        assert!(hints.take(due - QUIET_FOR).is_empty());
        let path = |text: &str| Some(FolderPath::new(text.as_bytes()).unwrap());
        let expected = ScannedPart {
            flat: [None, path("a")].into(),
            deep: [path("b")].into(),
        };
        assert_eq!(hints.take(due), expected);
        assert_eq!(hints.due_at(), None);
        hints.take_in(event("/album", EventKind::Remove(RemoveKind::Any)));
        assert!(hints.take_move() && !hints.take_move());
        hints.take_in(Ok(Event::new(EventKind::Other).set_flag(Flag::Rescan)));
        assert_eq!(hints.take(hints.due_at().unwrap()), ScannedPart::all());
    }
}
