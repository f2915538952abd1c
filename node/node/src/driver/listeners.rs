//! The channel for published messages from the driver to a subscriber.

use meshwork_sync::{Prefix, Published};
use tokio::sync::mpsc;

/// The messages that are published under one prefix, from the moment of the subscription on.
///
/// Up to 256 messages wait for a slow subscriber, and further ones are lost. Dropping this ends the
/// subscription.
#[derive(Debug)]
pub struct Listening(mpsc::Receiver<Published>);

/// The sending end of a [`Listening`] in the driver.
#[derive(Debug)]
pub struct Listener {
    prefix: Prefix,
    heard: mpsc::Sender<Published>,
}

/// Maximum number of messages that wait for one subscriber.
const QUEUE: usize = 256;

/// Creates both ends of a subscription.
pub(crate) fn listening(prefix: Prefix) -> (Listener, Listening) {
    let (heard, listening) = mpsc::channel(QUEUE);
    (Listener { prefix, heard }, Listening(listening))
}

impl Listening {
    /// Waits for the next message.
    ///
    /// Returns `None` when the node has stopped. Dropping the future loses no message.
    pub async fn next(&mut self) -> Option<Published> {
        self.0.recv().await
    }
}

impl Listener {
    /// Passes a message on without waiting. Returns whether the subscription still exists.
    pub(crate) fn tell(&self, published: &Published) -> bool {
        if self.prefix.covers(&published.topic) && self.heard.try_send(published.clone()).is_err() {
            tracing::trace!("a subscriber is too slow or has ended, so a message was dropped");
        }
        !self.heard.is_closed()
    }
}
