//! Stores the uploads that other members pass on, because they have no room for them.

use std::io;
use std::time::Duration;

use meshwork_net::ContentStream;
use meshwork_store::content::PinnedContent;
use meshwork_store::file_value::{FileReference, ReferenceId};
use meshwork_sync::{Key, Level};

use super::tasks::{HolderTools, ServiceEvent};
use crate::files::FileError;
use crate::files::upload::{FileUpload, ReceivedFile};
use crate::mesh::Options;
use crate::transfer::Newcomer;
use crate::transfer::message::{ContentAnswer, ContentRequest, UploadOffer, relayed_name};

/// The longest pause of the other member, which waits for its client.
const IDLE_MAX: Duration = Duration::from_mins(2);

impl HolderTools {
    /// Receives an upload, and looks after its content once the other member has written the file.
    pub(super) async fn receive_relayed(
        self,
        offer: UploadOffer,
        mut stream: Box<ContentStream>,
    ) -> ServiceEvent {
        let pinned = match Box::pin(self.store_relayed(offer, &mut stream)).await {
            Ok(pinned) => pinned,
            Err(error) => {
                tracing::debug!(peer = %stream.peer, %error, "the upload of a member was not stored");
                drop(stream.sender.send(&ContentAnswer::Lacks.encode()).await);
                return ServiceEvent::Served;
            }
        };

        // Until the file exists, an examination of its reference would retire it.
        let id = pinned.id();
        drop(
            stream
                .sender
                .send(&ContentAnswer::Stored(id).encode())
                .await,
        );
        drop(stream.receiver.next_within(IDLE_MAX).await);

        drop(pinned);
        self.contents.protect(id);
        ServiceEvent::Served
    }

    async fn store_relayed(
        &self,
        offer: UploadOffer,
        stream: &mut ContentStream,
    ) -> Result<PinnedContent, FileError> {
        let mut upload = self.accept(&offer, stream).await?;

        loop {
            let frame = stream.receiver.next_within(IDLE_MAX).await?;
            let frame = frame.ok_or_else(|| refusal("the stream has ended"))?;
            match ContentRequest::decode(&frame) {
                Ok(ContentRequest::Append(bytes)) => {
                    self.contents.note_relayed(bytes.len() as u64).await;
                    upload.write(&bytes).await?;
                }
                Ok(ContentRequest::Finish(reference)) => {
                    return self.finish_relayed(upload, &offer.file, reference).await;
                }
                Ok(_) | Err(_) => return Err(refusal("the request is no part of an upload")),
            }
        }
    }

    /// Reserves room for an upload, and tells the other member how many of its bytes are here.
    async fn accept(
        &self,
        offer: &UploadOffer,
        stream: &mut ContentStream,
    ) -> Result<FileUpload, FileError> {
        // A limited member could otherwise fill this disk, and refer to contents beyond its rights.
        let from = stream.peer;
        let mesh = self
            .mesh
            .upgrade()
            .ok_or_else(|| refusal("the node stops"))?;
        let is_unlimited = mesh.call(move |node, _| node.grants_of(from).is_none());
        if is_unlimited.await != Some(true) || self.contents.traffic().is_metered() {
            return Err(refusal("this node takes no uploads from that member"));
        }
        drop(mesh);

        let grant = self.contents.admit(offer.bytes, Newcomer::Relayed).await;
        let mut upload = FileUpload::new(self.contents.clone(), Some(offer.file.clone()));
        upload.grant = Some(grant.ok_or_else(|| refusal("this node has no room"))?);

        let mut received = 0;
        if let Some(token) = offer.token {
            let name = relayed_name(from, token);
            received = self.contents.received(name.clone()).await?;
            upload = upload.named(name, received).await?;
        }
        let answer = ContentAnswer::Received(received).encode();
        stream.sender.send(&answer).await?;
        Ok(upload)
    }

    async fn finish_relayed(
        &self,
        upload: FileUpload,
        file: &Key,
        id: ReferenceId,
    ) -> Result<PinnedContent, FileError> {
        let ReceivedFile::Stored(pinned) = upload.finish().await? else {
            return Err(refusal("a short content belongs into its value"));
        };

        // This node keeps a content until a quorum has its own references, even without the other member.
        let root = pinned.id().root;
        let mesh = self
            .mesh
            .upgrade()
            .ok_or_else(|| refusal("the node stops"))?;
        let references = [FileReference { root, id }];
        let referred = mesh.refer_to(file, &references, Options::level(Level::Local));
        referred.await?.settle();
        Ok(pinned)
    }
}

fn refusal(reason: &'static str) -> FileError {
    io::Error::other(reason).into()
}
