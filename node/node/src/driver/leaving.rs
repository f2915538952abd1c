//! The departure of a node from its mesh: it hands off its partitions, announces that it leaves,
//! and stops.

use std::time::Duration;

use meshwork_membership::Time;
use meshwork_protocol::Node;
use tokio::sync::oneshot;

use super::reply;

/// The progress of a departure.
#[derive(Debug)]
pub struct Leaving {
    /// The roles that the node had before.
    roles: u32,
    deadline: Time,
    answer: Option<oneshot::Sender<bool>>,
    said_goodbye: Option<Time>,
    look_at: Time,
}

impl Leaving {
    /// Gives up the partitions of the node. `answer` receives whether other members have taken over
    /// all of them.
    pub fn begin(
        node: &mut Node,
        now: Time,
        patience: Duration,
        answer: oneshot::Sender<bool>,
    ) -> Self {
        let roles = node.meta().roles;
        node.retire(now);
        Self {
            roles,
            deadline: now + patience,
            answer: Some(answer),
            said_goodbye: None,
            look_at: now + POLL,
        }
    }

    /// Cancels the departure, unless the node is not leaving or has already announced it. The
    /// caller that waits for the departure gets no answer.
    pub(crate) fn call_off(leaving: &mut Option<Self>, node: &mut Node, now: Time) -> bool {
        let called_off = leaving.take_if(|leaving| leaving.said_goodbye.is_none());
        if let Some(leaving) = &called_off {
            node.stay(now, leaving.roles);
        }
        called_off.is_some()
    }

    /// Returns when to check again whether the node can leave.
    pub(crate) const fn poll_timeout(&self) -> Time {
        self.look_at
    }

    /// Whether the node has announced that it leaves, and the message has had time to spread.
    pub(crate) const fn is_over(&self) -> bool {
        self.answer.is_none()
    }

    /// Checks whether the node can leave. `farewell` is called once before the announcement, and
    /// must record the departure durably.
    pub(crate) fn handle_timeout(
        &mut self,
        node: &mut Node,
        now: Time,
        farewell: impl FnOnce(&Node),
    ) {
        if now < self.look_at {
            return;
        }
        self.look_at = now + POLL;
        match self.said_goodbye {
            None if node.is_handed_over() || now >= self.deadline => {
                self.said_goodbye = Some(now);
                farewell(node);
                // A worker with undelivered writes has to return.
                if !node.is_ephemeral() || node.is_handed_over() {
                    node.leave(now);
                }
            }
            Some(at) if now >= at + GOODBYE => {
                if let Some(answer) = self.answer.take() {
                    reply(answer, node.is_handed_over() || node.is_on_servers());
                }
            }
            None => node.replication_mut().hand_over(now),
            Some(_) => {}
        }
    }
}

/// How often the node checks whether it can leave.
const POLL: Duration = Duration::from_millis(100);
/// How long the announcement has to spread.
const GOODBYE: Duration = Duration::from_secs(1);
