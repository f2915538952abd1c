//! Passes an upload on to a member with room, because it cannot stay on this node.
//!
//! The hash of an upload is known only after its last byte, so no member can fetch it. This node
//! therefore sends the bytes as they arrive. The [other member](crate::holders) stores them, and adds
//! the reference of the new version itself, so that it never takes the content for an unused one.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use meshwork_base::admission::random;
use meshwork_membership::NodeId;
use meshwork_net::ContentStream;
use meshwork_store::content::{ContentId, StoreContent};
use meshwork_store::file_value::ReferenceId;
use meshwork_sync::Key;
use tokio::time::timeout;

use super::Contents;
use super::message::{APPENDED_BYTES_MAX, ContentAnswer, ContentRequest, UploadOffer, UploadToken};

/// The stream to the member that stores an upload.
#[derive(Debug)]
pub(crate) struct UploadRelay {
    contents: Contents,
    stream: ContentStream,
    /// The number of bytes that the member has or is about to get.
    sent: u64,
}

/// The members that have interrupted uploads of this node, by the names of these uploads. After a
/// restart of this node, such an upload begins anew.
pub(super) type RelayedUploads = BTreeMap<Vec<u8>, (NodeId, UploadToken)>;

const REMEMBERED_MAX: usize = 1_024;
/// The time for a member to accept a piece, or to make the last ones durable.
const ANSWERS_WITHIN: Duration = Duration::from_mins(1);

impl Contents {
    /// Begins an upload on the first member that has room for `bytes`.
    pub(crate) async fn begin_relay(
        &self,
        file: &Key,
        name: Option<&[u8]>,
        bytes: u64,
    ) -> Option<UploadRelay> {
        if self.traffic().is_metered() {
            return None;
        }

        let token = name.and_then(|_| random::<16>().ok()).map(|it| *it);
        for member in self.space_outlook().await.relays {
            let file = file.clone();
            let Some(relay) = self.offer(member, UploadOffer { file, token, bytes }).await else {
                continue;
            };

            if let Some((name, token)) = name.zip(token) {
                let mut relayed = self.0.relayed.lock();
                if relayed.len() >= REMEMBERED_MAX {
                    relayed.pop_first();
                }
                relayed.insert(name.to_vec(), (member, token));
            }
            return Some(relay);
        }
        None
    }

    /// Continues an upload on the member that has its beginning, if there is one and it answers.
    pub(crate) async fn continue_relay(
        &self,
        file: &Key,
        name: &[u8],
        bytes: u64,
    ) -> Option<UploadRelay> {
        let (member, token) = self.0.relayed.lock().get(name).copied()?;
        let offer = UploadOffer {
            file: file.clone(),
            token: Some(token),
            bytes,
        };

        let relay = self.offer(member, offer).await;
        if relay.is_none() {
            self.forget_relay(name);
        }
        relay
    }

    /// Counts bytes that another member has passed on, and waits for the limit of this node's traffic.
    pub(crate) async fn note_relayed(&self, bytes: u64) {
        self.figures().note_received(bytes);
        self.traffic().fetched.wait_for(bytes).await;
    }

    pub(crate) fn forget_relay(&self, name: &[u8]) {
        self.0.relayed.lock().remove(name);
    }

    /// Returns the number of bytes that another member has of an upload, if one was passed on.
    pub(super) async fn relayed_bytes(&self, name: &[u8]) -> Option<Result<u64, StoreContent>> {
        let (member, token) = self.0.relayed.lock().get(name).copied()?;
        let read = |answer: ContentAnswer<'_>| {
            if let ContentAnswer::Received(bytes) = answer {
                return Some(Ok(bytes));
            }
            Some(Err(StoreContent::Busy))
        };

        let request = ContentRequest::Received(token);
        let received = self.ask(member, &request, ANSWERS_WITHIN, read).await;
        if received.is_none() {
            self.forget_relay(name);
        }
        received
    }

    async fn offer(&self, member: NodeId, offer: UploadOffer) -> Option<UploadRelay> {
        if !self.0.net.connected().contains(&member) || !self.knows_tiers(member) {
            return None;
        }

        let mut relay = UploadRelay {
            contents: self.clone(),
            stream: self.stream_for(member, None).await?,
            sent: 0,
        };
        relay.send(&ContentRequest::Upload(offer)).await.ok()?;

        let frame = relay.next_frame().await.ok()?;
        let Ok(ContentAnswer::Received(received)) = ContentAnswer::decode(&frame) else {
            return None;
        };
        relay.sent = received;
        Some(relay)
    }
}

impl UploadRelay {
    pub(crate) const fn sent(&self) -> u64 {
        self.sent
    }

    /// Sends the next bytes. If the future is dropped, the relay must not be used any more.
    pub(crate) async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        for piece in bytes.chunks(APPENDED_BYTES_MAX) {
            let length = piece.len() as u64;
            self.contents.traffic().sent.wait_for(length).await;
            self.send(&ContentRequest::Append(piece.to_vec())).await?;

            self.contents.figures().note_sent(length);
            self.sent += length;
        }
        Ok(())
    }

    /// Ends the upload, and returns its content. Keep the relay until the file is written.
    pub(crate) async fn finish(&mut self, reference: ReferenceId) -> io::Result<ContentId> {
        self.send(&ContentRequest::Finish(reference)).await?;

        let frame = self.next_frame().await?;
        match ContentAnswer::decode(&frame) {
            Ok(ContentAnswer::Stored(id)) if id.bytes == self.sent && id.is_valid() => Ok(id),
            Ok(_) | Err(_) => Err(broken()),
        }
    }

    async fn send(&mut self, request: &ContentRequest) -> io::Result<()> {
        let frame = request.encode();
        match timeout(ANSWERS_WITHIN, self.stream.sender.send(&frame)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(broken()),
        }
    }

    async fn next_frame(&mut self) -> io::Result<bytes::Bytes> {
        let frame = self.stream.receiver.next_within(ANSWERS_WITHIN).await;
        frame.ok().flatten().ok_or_else(broken)
    }
}

fn broken() -> io::Error {
    io::Error::other(
        "this node has no room for the file, and the member that stored it instead has stopped or is full: repeat the upload",
    )
}
