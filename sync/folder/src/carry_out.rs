//! Carries out the steps of a plan.
//!
//! The order within each step makes it safe to stop between any two actions. Before a file is put
//! into its place, a record says so, and before the folder itself takes a file away. After a crash,
//! neither is taken for a change of the user. A file that is replaced goes to the trash in the same
//! moment in which the new one takes its place.
//!
//! **Invariant:** a record is never more durable than its file. The change of a user is flushed
//! before it is recorded or sent, so a power cut cannot turn the old file into a new edit.
//!
//! Several steps can form a batch. Each step keeps its order of actions, and the host gets the same
//! action for all files in one call, so that one flush of the disk serves them all.

use crate::{
    AgreedFile, Content, DiskFile, FileFacts, FileForm, FolderPath, FolderRecord, MovedFile,
    NewFile, NewVersion, Removal, SentFile, Step, VersionId, placeholder_of, without_placeholder,
};

/// The disk, the mesh and the records, as the steps use them.
///
/// The node implements this with its folder and its files. Tests implement it with a simulated disk
/// that fails, fills up and stops between any two calls. Each method does one thing or nothing.
/// A method for several files does so for each of them, and returns their results in the same order.
pub trait FolderHost {
    /// The reason why an action was not carried out.
    type Error: Clone;
    /// A file that lies ready outside of the places of the folder.
    type Staged;
    /// A file in the trash.
    type Trashed;

    /// Returns the file at a path with its present facts, or `None` if there is none.
    ///
    /// # Errors
    /// The disk cannot say so, for example because the folder is not mounted.
    fn look(&self, path: &FolderPath) -> Result<Option<DiskFile>, Self::Error>;

    /// Reads a file that must not change meanwhile, and keeps its content for other members.
    ///
    /// # Errors
    /// The file has changed, cannot be read, or the node has no room for its content.
    fn read(&self, file: &DiskFile) -> Result<Content, Self::Error>;

    /// Remembers the content of a file for the next plan.
    fn learn(&self, file: DiskFile);

    /// Makes the files at some paths durable with their names, or their absence. The default suits a
    /// disk without a cache.
    fn flush(&self, paths: &[&FolderPath]) -> Vec<Result<(), Self::Error>> {
        paths.iter().map(|_| Ok(())).collect()
    }

    /// Durably creates files with versions from the mesh, outside of the places of the folder. Each
    /// has the permissions of the file that it will replace.
    ///
    /// A file fails if no reachable member has its content, or if the disk is full.
    fn stage(&self, new: &[&NewFile]) -> Vec<Result<Self::Staged, Self::Error>>;

    /// Returns a staged file as it will be found in its place.
    fn staged(&self, staged: &Self::Staged, to: &FolderPath) -> DiskFile;

    /// Durably puts staged files into free places.
    ///
    /// A file fails if there is something in its place, or in that of a folder above it.
    fn place(&self, staged: Vec<(Self::Staged, &FolderPath)>) -> Vec<Result<(), Self::Error>>;

    /// Puts a staged file into the place of another one, which goes to the trash at the same
    /// moment. A placeholder is removed instead.
    ///
    /// # Errors
    /// The other file has changed. It is still in its place.
    fn replace(&self, staged: Self::Staged, over: &DiskFile) -> Result<Self::Trashed, Self::Error>;

    /// Takes a file out of the trash, and puts it into a free place.
    ///
    /// # Errors
    /// The place is taken. The file stays in the trash.
    fn take_back(&self, trashed: Self::Trashed, to: &FolderPath) -> Result<(), Self::Error>;

    /// Moves a file to a free place.
    ///
    /// # Errors
    /// The file has changed, or the place is taken. The file is still in its old place.
    fn rename(&self, file: &DiskFile, to: &FolderPath) -> Result<(), Self::Error>;

    /// Takes a file out of the folder. A freed file is read once more, and stays if it has another
    /// content than the given one.
    ///
    /// # Errors
    /// The file has changed. It is still in its place.
    fn remove(&self, file: &DiskFile, removal: Removal) -> Result<(), Self::Error>;

    /// Makes a file a program, or an ordinary file. Returns its new facts.
    ///
    /// # Errors
    /// The file has changed.
    fn set_mode(&self, file: &DiskFile, mode: FileMode) -> Result<FileFacts, Self::Error>;

    /// Durably sets the date of a file, in milliseconds since 1970. Returns its new facts. By
    /// default, the file keeps its date.
    ///
    /// # Errors
    /// The file has changed.
    fn set_date(&self, file: &DiskFile, _modified_ms: i64) -> Result<FileFacts, Self::Error> {
        Ok(file.facts)
    }

    /// Whether this node may free a content, because enough other members keep it. Afterwards, the
    /// content is not on this node any more, except in the folder.
    ///
    /// # Errors
    /// The other members cannot be asked.
    fn release(&self, content: &Content) -> Result<bool, Self::Error>;

    /// Returns the number of the last write of this node to each name.
    fn last_writes(&self, names: &[&FolderPath]) -> Vec<Result<u64, Self::Error>>;

    /// Writes versions to the mesh. Each replaces exactly the versions that the folder has seen.
    ///
    /// After an error, the version was not written, or the outcome is unknown.
    fn send(&self, new: &[&NewVersion]) -> Vec<Result<VersionId, Self::Error>>;

    /// Deletes versions of a file in the mesh. Others stay.
    ///
    /// # Errors
    /// Nothing was deleted, or the outcome is unknown.
    fn delete(&self, name: &FolderPath, versions: &[VersionId]) -> Result<(), Self::Error>;

    /// Returns the agreed file at a path.
    fn agreed(&self, path: &FolderPath) -> Option<AgreedFile>;

    /// Records changes durably.
    ///
    /// # Errors
    /// The disk is full or has failed. The last changes, or all of them, are not recorded.
    fn record_all(&self, records: Vec<FolderRecord>) -> Result<(), Self::Error>;

    /// Records one change durably.
    ///
    /// # Errors
    /// The disk is full or has failed. The change is not recorded.
    fn record(&self, record: FolderRecord) -> Result<(), Self::Error> {
        self.record_all(vec![record])
    }

    /// Returns the error for a file that a user has changed meanwhile.
    fn changed(&self, path: &FolderPath) -> Self::Error;

    /// Whether a file has moved although its action has failed, for example because the flush after
    /// the move has failed. The step then ends as in a crash: its records stay, so that the next
    /// plan does not take the move for a change of the user.
    fn has_moved_despite(&self, error: &Self::Error) -> bool;
}

/// Whether a file is a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileMode {
    /// It can be executed.
    Program,
    /// It cannot.
    Plain,
}

/// Carries out steps of one plan as a batch, and returns their results in the same order.
///
/// After an error of the host, the next plan continues from the state that the step has reached.
pub fn carry_out<H: FolderHost>(steps: Vec<Step>, host: &H) -> Vec<Result<(), H::Error>> {
    let mut results = BatchResults(vec![Ok(()); steps.len()]);
    let (mut sent, mut shown) = (Vec::new(), Vec::new());
    flush_changes(host, &steps, &mut results);
    for (at, step) in steps.into_iter().enumerate() {
        if results.0.get(at).is_some_and(Result::is_err) {
            continue;
        }
        let done = match step {
            Step::Agree(file) => host.record(FolderRecord::Agreed(file)),
            Step::Forget(path) => host.record(FolderRecord::Gone(path)),
            Step::Read(file) => read(host, file),
            Step::Send(new) => expect(host, &new.file).map(|()| sent.push((at, new))),
            Step::Delete(file) => delete(host, file),
            Step::Show(new) => {
                shown.push((at, new));
                Ok(())
            }
            Step::Move(moved) => move_file(host, moved),
            Step::SetMode(file) => set_mode(host, file),
            Step::Remove(file, removal) => remove(host, &file, removal),
        };
        results.note(at, done);
    }
    if !sent.is_empty() {
        send(host, &sent, &mut results);
    }
    if !shown.is_empty() {
        show(host, shown, &mut results);
    }
    results.0
}

/// The results of the steps of a batch, by their positions. A step succeeds unless one of its
/// actions fails.
struct BatchResults<E>(Vec<Result<(), E>>);

impl<E: Clone> BatchResults<E> {
    /// Returns the value of an action, or notes its error as the result of its step.
    fn note<T>(&mut self, at: usize, action: Result<T, E>) -> Option<T> {
        let fail = |error| {
            if let Some(result) = self.0.get_mut(at) {
                *result = Err(error);
            }
        };
        action.map_err(fail).ok()
    }
}

/// Flushes the changes of users that some steps are about to record.
fn flush_changes<H: FolderHost>(host: &H, steps: &[Step], results: &mut BatchResults<H::Error>) {
    let is_user_change = |step: &Step| match step {
        Step::Agree(file) => host
            .agreed(&file.path)
            .is_none_or(|it| (it.facts, it.content) != (file.facts, file.content)),
        Step::Forget(_) | Step::Send(_) | Step::Delete(_) => true,
        Step::Read(_) | Step::Show(_) | Step::Move(_) | Step::SetMode(_) | Step::Remove(..) => {
            false
        }
    };
    let changes = steps.iter().enumerate().filter(|it| is_user_change(it.1));
    let places = changes.flat_map(|(at, step)| step.places().into_iter().map(move |it| (at, it)));
    let (numbers, paths): (Vec<usize>, Vec<&FolderPath>) = places.unzip();
    if paths.is_empty() {
        return;
    }

    for (at, flushed) in numbers.into_iter().zip(host.flush(&paths)) {
        results.note(at, flushed);
    }
}

fn read<H: FolderHost>(host: &H, file: DiskFile) -> Result<(), H::Error> {
    let content = Some(host.read(&file)?);
    host.learn(DiskFile { content, ..file });
    Ok(())
}

/// Checks that a file is still as the plan assumes.
fn expect<H: FolderHost>(host: &H, file: &DiskFile) -> Result<(), H::Error> {
    let found = host.look(&file.path)?;
    let is_same = |found: &DiskFile| {
        (&found.path, found.facts, found.form) == (&file.path, file.facts, file.form)
    };
    match found.is_some_and(|found| is_same(&found)) {
        true => Ok(()),
        false => Err(host.changed(&file.path)),
    }
}

/// Writes files of the folder to the mesh.
fn send<H: FolderHost>(
    host: &H,
    steps: &[(usize, NewVersion)],
    results: &mut BatchResults<H::Error>,
) {
    let names: Vec<&FolderPath> = steps.iter().map(|(_, new)| &new.name).collect();
    let (mut ready, mut records) = (Vec::new(), Vec::new());
    for ((at, new), after) in steps.iter().zip(host.last_writes(&names)) {
        if let Some(after) = results.note(*at, after) {
            // If a crash hides the answer, this record tells whether the version was written. It
            // may have been deleted since, and must not come back.
            let file = sent_file(new, Vec::new());
            records.push(FolderRecord::Sending(SentFile { file, after }));
            ready.push((*at, new));
        }
    }
    let recorded = host.record_all(records);
    ready.retain(|(at, _)| results.note(*at, recorded.clone()).is_some());
    let versions: Vec<&NewVersion> = ready.iter().map(|(_, new)| *new).collect();
    for ((at, new), sent) in ready.into_iter().zip(host.send(&versions)) {
        results.note(at, sent.and_then(|id| agree_on_sent(host, new, id)));
    }
}

/// Returns the record of a file that has these versions in the mesh.
fn sent_file(new: &NewVersion, versions: Vec<VersionId>) -> AgreedFile {
    AgreedFile {
        path: new.file.path.clone(),
        name: new.name.clone(),
        versions,
        content: new.content,
        facts: new.file.facts,
        form: new.file.form,
        wish: None,
        is_leaving: false,
        is_fresh: new.file.form == FileForm::Whole && !new.file.is_settled,
    }
}

/// Records a version that was written, and deletes the old name of a renamed file.
fn agree_on_sent<H: FolderHost>(host: &H, new: &NewVersion, id: VersionId) -> Result<(), H::Error> {
    let file = sent_file(new, vec![id]);
    let Some(old) = &new.instead_of else {
        return host.record(FolderRecord::Agreed(file));
    };
    let is_same_place = host
        .agreed(&file.path)
        .is_some_and(|known| known.path == old.path);
    if is_same_place {
        // The new record replaces the old one, so the old name is deleted first.
        host.delete(&old.name, &old.versions)?;
        return host.record(FolderRecord::Agreed(file));
    }
    host.record(FolderRecord::Agreed(file))?;
    delete(host, old.clone())
}

/// Deletes a file in the mesh that a user has deleted in the folder.
fn delete<H: FolderHost>(host: &H, file: AgreedFile) -> Result<(), H::Error> {
    let is_known = host
        .agreed(&file.path)
        .is_some_and(|known| known.versions == file.versions);
    if !is_known || host.look(&file.path)?.is_some() {
        return Err(host.changed(&file.path));
    }
    host.delete(&file.name, &file.versions)?;
    host.record(FolderRecord::Gone(file.path))
}

/// Puts versions from the mesh into the folder.
fn show<H: FolderHost>(
    host: &H,
    steps: Vec<(usize, NewFile)>,
    results: &mut BatchResults<H::Error>,
) {
    let new: Vec<&NewFile> = steps.iter().map(|(_, new)| new).collect();
    let staged = host.stage(&new);
    let mut added = Vec::new();
    for ((at, new), staged) in steps.into_iter().zip(staged) {
        let Some(staged) = results.note(at, staged) else {
            continue;
        };
        let found = host.staged(&staged, &new.to);
        // A placeholder remembers that its file was freed, so that the node takes no copy of it again.
        let whole = without_placeholder(&new.to).and_then(|it| host.agreed(&it));
        let wish = whole.and_then(|it| it.wish).filter(|it| *it == new.form);

        let file = AgreedFile {
            path: new.to,
            name: new.name,
            versions: new.version.ids,
            content: new.version.content,
            facts: found.facts,
            form: new.form,
            wish,
            is_leaving: false,
            // The user may change the file within the tick of the clock in which it was last
            // changed.
            is_fresh: new.form == FileForm::Whole && !found.is_settled,
        };
        match &new.over {
            Some(over) => drop(results.note(at, replace(host, (staged, file), over, new.aside))),
            None => added.push((staged, (at, file))),
        }
    }
    if !added.is_empty() {
        add(host, added, results);
    }
}

/// Puts staged files into free places.
fn add<H: FolderHost>(
    host: &H,
    mut added: Vec<(H::Staged, (usize, AgreedFile))>,
    results: &mut BatchResults<H::Error>,
) {
    let files = added.iter().map(|(_, (_, file))| file.clone());
    let recorded = host.record_all(files.map(FolderRecord::Placing).collect());
    added.retain(|(_, (at, _))| results.note(*at, recorded.clone()).is_some());
    added.retain(|(_, (at, file))| {
        let cancel = || host.record(FolderRecord::Cancelled(file.path.clone()));
        let is_wanted = or_undo(host, expect_other_form(host, file), cancel);
        results.note(*at, is_wanted).is_some()
    });

    let (staged, files): (Vec<H::Staged>, Vec<(usize, AgreedFile)>) = added.into_iter().unzip();
    let paths = files.iter().map(|(_, file)| &file.path);
    let placed = host.place(staged.into_iter().zip(paths).collect());
    for ((at, file), placed) in files.into_iter().zip(placed) {
        let cancel = || host.record(FolderRecord::Cancelled(file.path.clone()));
        let placed = or_undo(host, placed, cancel);
        results.note(
            at,
            placed.and_then(|()| host.record(FolderRecord::Agreed(file))),
        );
    }
}

/// Checks that the file or placeholder which a new file is to succeed has stayed in its place. If a
/// user has moved or deleted it since the plan, its other form would bring the old name back.
fn expect_other_form<H: FolderHost>(host: &H, file: &AgreedFile) -> Result<(), H::Error> {
    let other_path = match file.form {
        FileForm::Whole => Some(placeholder_of(&file.path)),
        FileForm::Placeholder => without_placeholder(&file.path),
    };
    let other = other_path.and_then(|path| host.agreed(&path));

    match other.filter(|it| it.versions == file.versions && !it.is_leaving) {
        Some(other) if host.look(&other.path)?.is_none() => Err(host.changed(&other.path)),
        Some(_) | None => Ok(()),
    }
}

/// Puts a staged file into the place of another one, which moves aside or goes to the trash.
fn replace<H: FolderHost>(
    host: &H,
    (staged, file): (H::Staged, AgreedFile),
    over: &DiskFile,
    aside: Option<FolderPath>,
) -> Result<(), H::Error> {
    expect(host, over)?;
    let old = leave(host, &over.path)?;
    host.record(FolderRecord::Placing(file.clone()))?;
    let replaced = host.replace(staged, over);
    let trashed = or_undo(host, replaced, || stay(host, old.clone(), &over.path))?;
    if let Some((aside, old)) = aside.zip(old) {
        let old = AgreedFile { path: aside, ..old };
        host.record(FolderRecord::Placing(old.clone()))?;
        // If the place is taken meanwhile, the next plan finds another one.
        match host.take_back(trashed, &old.path) {
            Ok(()) => host.record(FolderRecord::Agreed(old))?,
            Err(error) if host.has_moved_despite(&error) => return Err(error),
            Err(_) => host.record(FolderRecord::Cancelled(old.path))?,
        }
    }
    host.record(FolderRecord::Agreed(file))
}

/// Returns the result of a move. If the file has not moved, `undo` first cancels the records that
/// have announced the move.
fn or_undo<H: FolderHost, T>(
    host: &H,
    moved: Result<T, H::Error>,
    undo: impl FnOnce() -> Result<(), H::Error>,
) -> Result<T, H::Error> {
    if moved.as_ref().is_err_and(|it| !host.has_moved_despite(it)) {
        undo()?;
    }
    moved
}

/// Records that the folder itself takes a file away. Returns its record as it was.
fn leave<H: FolderHost>(host: &H, path: &FolderPath) -> Result<Option<AgreedFile>, H::Error> {
    let known = host.agreed(path);
    if let Some(known) = &known {
        host.record(FolderRecord::Agreed(AgreedFile {
            is_leaving: true,
            ..known.clone()
        }))?;
    }
    Ok(known)
}

/// Records that a file stays after all.
fn stay<H: FolderHost>(
    host: &H,
    known: Option<AgreedFile>,
    path: &FolderPath,
) -> Result<(), H::Error> {
    host.record(match known {
        Some(known) => FolderRecord::Agreed(known),
        None => FolderRecord::Cancelled(path.clone()),
    })
}

fn move_file<H: FolderHost>(host: &H, moved: MovedFile) -> Result<(), H::Error> {
    let from = disk_file(&moved.from);
    expect(host, &from)?;
    let old = leave(host, &from.path)?;
    let file = AgreedFile {
        path: moved.to,
        name: moved.name,
        versions: moved.versions,
        is_leaving: false,
        ..moved.from
    };
    host.record(FolderRecord::Placing(file.clone()))?;
    or_undo(host, host.rename(&from, &file.path), || {
        host.record(FolderRecord::Cancelled(file.path.clone()))?;
        stay(host, old, &from.path)
    })?;
    host.record(FolderRecord::Agreed(file))?;
    host.record(FolderRecord::Gone(from.path))
}

fn set_mode<H: FolderHost>(host: &H, mut file: AgreedFile) -> Result<(), H::Error> {
    let known = host
        .agreed(&file.path)
        .ok_or_else(|| host.changed(&file.path))?;
    let mode = match file.facts.executable {
        true => FileMode::Program,
        false => FileMode::Plain,
    };
    host.record(FolderRecord::Placing(file.clone()))?;

    let (wanted, mut found) = (file.facts, disk_file(&known));
    let has_new_date = wanted.modified_ns != known.facts.modified_ns;
    if wanted.executable != known.facts.executable || !has_new_date {
        found.facts = host.set_mode(&found, mode)?;
    }
    if has_new_date {
        found.facts = host.set_date(&found, wanted.modified_ns.div_euclid(1_000_000))?;
        // The new date would hide an edit of the same moment, so the file is read again.
        file.is_fresh = true;
    }

    file.facts = found.facts;
    host.record(FolderRecord::Agreed(file))
}

fn remove<H: FolderHost>(host: &H, file: &DiskFile, removal: Removal) -> Result<(), H::Error> {
    expect(host, file)?;
    let known = host.agreed(&file.path);
    let content = known.as_ref().map(|known| known.content).or(file.content);
    if let (Removal::Free, Some(known)) = (removal, known)
        && !host.release(&known.content)?
    {
        // The file stays until enough members have it, and its user asks again.
        let wish = None;
        return host.record(FolderRecord::Agreed(AgreedFile { wish, ..known }));
    }
    let old = leave(host, &file.path)?;
    let file = DiskFile {
        content,
        ..file.clone()
    };
    let removed = host.remove(&file, removal);
    or_undo(host, removed, || stay(host, old, &file.path))?;
    host.record(FolderRecord::Gone(file.path))
}

/// Returns an agreed file as it should be on the disk.
fn disk_file(file: &AgreedFile) -> DiskFile {
    DiskFile {
        path: file.path.clone(),
        facts: file.facts,
        form: file.form,
        content: Some(file.content),
        is_settled: !file.is_fresh,
    }
}
