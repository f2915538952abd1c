//! The contents of long files, which a backup stores by their hashes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, stream};
use meshwork_base::internals::tasks::spawn;
use meshwork_base::locked::Locked;
use meshwork_store::content::{ContentId, PinnedContent};

use crate::files::FileError;
use crate::files::upload::{FileUpload, ReceivedFile};
use crate::mesh::Mesh;
use crate::transfer::{ContentReader, Contents, ReadPurpose};

/// The contents that a restore stores before their files, and the number of its steps so far.
#[derive(Default)]
struct ExpectedContents(Locked<(BTreeMap<ContentId, PinnedContent>, u64)>);

/// A restore without a step for this time counts as interrupted.
const EXPECTED_FOR: Duration = Duration::from_mins(10);

impl Mesh {
    pub(crate) fn stored_contents(&self) -> Result<Contents, FileError> {
        self.running.contents.clone().ok_or(FileError::Simulated)
    }
}

/// Returns the content of a version of a file, which may have been replaced since.
pub async fn export_content(
    mesh: &Mesh,
    id: ContentId,
) -> Result<impl Stream<Item = Result<Bytes, FileError>> + use<>, FileError> {
    let reader = mesh.open_content(id, None).await?;
    let reader = reader.for_purpose(ReadPurpose::Backup);
    // The first piece shows whether any member has the content.
    let first = Some(reader.read(0).await?);
    let next = |(reader, at, first): (ContentReader, u64, _)| async move {
        let piece: Bytes = match first {
            Some(first) => first,
            None => reader.read(at).await?,
        };
        let at = at + piece.len() as u64;
        Ok((!piece.is_empty()).then_some((piece, (reader, at, None))))
    };
    Ok(stream::try_unfold((reader, 0, first), next))
}

/// Like [`missing_contents`], and pins these contents until that function is asked for them.
pub(crate) async fn expect_contents(mesh: &Mesh, wanted: Vec<ContentId>) -> Vec<ContentId> {
    let missing = absent(mesh, wanted).await;
    let expected: Arc<ExpectedContents> = mesh.shared();
    let was_idle = expected.0.lock().0.is_empty();
    if let Ok(contents) = mesh.stored_contents() {
        expected
            .0
            .lock()
            .0
            .extend(missing.iter().map(|it| (*it, contents.store().pin(*it))));
    }
    note_step(mesh);
    if was_idle && !missing.is_empty() {
        spawn(async move {
            let (steps, mut seen) = (|| Some(expected.0.lock().1), None);
            while seen != steps() {
                seen = steps();
                tokio::time::sleep(EXPECTED_FOR).await;
            }
            expected.0.lock().0.clear();
        });
    }
    missing
}

pub(super) fn note_step(mesh: &Mesh) {
    mesh.shared::<ExpectedContents>().0.lock().1 += 1;
}

/// Returns the contents that neither this node nor a connected member has.
pub(crate) async fn missing_contents(mesh: &Mesh, wanted: Vec<ContentId>) -> Vec<ContentId> {
    let expected: Arc<ExpectedContents> = mesh.shared();
    for id in &wanted {
        let pinned = expected.0.lock().0.remove(id);
        if let Some(contents) = pinned.and(mesh.running.contents.as_ref())
            && contents.store().has_whole(*id)
        {
            contents.protect(*id);
        }
    }
    absent(mesh, wanted).await
}

async fn absent(mesh: &Mesh, mut wanted: Vec<ContentId>) -> Vec<ContentId> {
    wanted.retain(ContentId::is_valid);
    let Ok(contents) = mesh.stored_contents() else {
        return wanted;
    };
    let places = contents.places(&wanted).await;
    let all = wanted.into_iter().zip(places);
    let missing = all.filter(|(id, it)| it.here_bytes < id.bytes && it.others == 0);
    missing.map(|(id, _)| id).collect()
}

/// Begins to receive a content of a backup.
pub async fn begin_content(mesh: &Mesh, id: ContentId) -> Result<FileUpload, FileError> {
    let contents = mesh.stored_contents()?;
    contents.make_room(id.bytes).await?;
    Ok(FileUpload::new(contents, None))
}

/// Stores the content, and lets other members copy it. Returns whether it has this address.
pub async fn finish_content(
    mesh: &Mesh,
    id: ContentId,
    upload: FileUpload,
) -> Result<bool, FileError> {
    let ReceivedFile::Stored(stored) = upload.finish().await? else {
        return Ok(false);
    };
    note_step(mesh);
    if !mesh
        .shared::<ExpectedContents>()
        .0
        .lock()
        .0
        .contains_key(&stored.id())
    {
        mesh.stored_contents()?.protect(stored.id());
    }
    Ok(stored.id() == id)
}
