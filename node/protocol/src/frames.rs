//! Encodes the messages of replication, and chooses the stream of each frame.

use meshwork_membership::NodeId;
use meshwork_sync::{Message, is_own};

use super::class::Class;
use super::node::{Node, Output};

impl Node {
    /// Adds the frames of a message and of its continuations to the outputs.
    pub(super) fn queue_frames(&mut self, to: NodeId, mut message: Message) {
        // Messages that belong together share a stream, which keeps their order.
        let mut frames = vec![message.encode()];
        while message.is_continued()
            && let Some(next) = self.replication.poll_continuation(to)
        {
            frames.push(next.encode());
            message = next;
        }

        let bytes = frames.iter().map(Vec::len).sum();
        let mut queue = |class: Class, frames: Vec<Vec<u8>>| {
            let send = |frame| Output::Send { to, class, frame };
            self.outputs.extend(frames.into_iter().map(send));
        };
        if announces_pushes(&message) {
            // The pushes may take either stream. The receiver ignores the later copy.
            queue(Class::Data, frames.clone());
            queue(Class::Bulk, frames);
        } else if self.replication.is_bulk(to, &message, bytes) {
            queue(Class::Bulk, frames);
        } else {
            queue(Class::Data, frames);
        }
    }
}

/// Whether a message is the manifest of a transaction, which must arrive before its changes.
/// Members publish nothing else in the namespaces of the mesh.
fn announces_pushes(message: &Message) -> bool {
    matches!(message, Message::Published(it) if is_own(it.topic.namespace()))
}
