//! Checks of the messages between nodes, at the moment they are sent.

use meshwork_crdt::{Dot, Kind, Limits, Object};
use meshwork_protocol::Class;
use meshwork_protocol::internals::is_directory_frame;
use meshwork_strong as strong;
use meshwork_sync::{Key, Message, Terms, stored_dots, stored_writes};

use super::network::{Carried, end, pair};
use super::violation::Violation;
use super::world::Inner;

impl Inner {
    /// Records a frame that arrives. A request in it may be answered over the same connection.
    pub(crate) fn note_arrived(&mut self, carried: &Carried) {
        let Carried { from, to, .. } = *carried;
        let Some(message) = message_of(carried) else {
            return;
        };
        self.note_returned_puts(to, &message);
        if let Message::Push { id, .. } | Message::Get { id, .. } = message
            && let Some(link) = self.network.links.get_mut(&pair(from, to))
        {
            link.asked[end(to, from)].insert(id);
        }
    }

    /// Checks a frame that is sent. It may answer only requests from this connection.
    pub(crate) fn judge_sent(&mut self, carried: &Carried) {
        let Carried { from, to, .. } = *carried;
        let Some(message) = message_of(carried) else {
            return;
        };
        if let Message::PushAck { id, .. } | Message::Got { id, .. } = message {
            let link = self.network.link(from, to);
            if link.is_some_and(|link| !link.asked[end(from, to)].contains(&id)) {
                self.violate(Violation::AnswersUnasked { from, to, id });
            }
        }
        self.judge_lost_puts(from, &message);
        if let Message::Push { items, .. } = &message {
            for item in items {
                self.judge_own_dots(carried, &item.object, Some(&item.key));
            }
        } else if let Message::Got { object, .. } = &message {
            self.judge_own_dots(carried, object, None);
        }
    }

    /// Checks that an object shows no dot that a crash of its sender would undo, except for the
    /// reserved dot of a put. `pushed` is its key if it is part of a push.
    fn judge_own_dots(&mut self, carried: &Carried, object: &[u8], pushed: Option<&Key>) {
        let Carried { from, to, .. } = *carried;
        let (store, sender) = (self.store(from), &self.machines[from]);
        let replica = sender.writer.unwrap_or(sender.replica);
        let (Ok(object), Ok(mut durable)) = (
            Object::decode(object, &Limits::LOCAL),
            stored_writes(&*store),
        ) else {
            return;
        };
        let dot = object.version().max_of(replica);
        if let Some(key) = pushed.filter(|_| dot > durable && object.kinds().eq([Kind::Register])) {
            self.note_sent_early(from, Dot::new(replica, dot), key);
            durable = stored_dots(&*store).unwrap_or(dot);
        }
        if dot > durable {
            self.violate(Violation::SentTooEarly {
                from,
                to,
                dot,
                durable,
            });
        }
    }
}

/// The reason why a peer with these protocol terms cannot read a frame; `None` if it can.
pub(super) fn unreadable(carried: &Carried, terms: Terms) -> Option<String> {
    let frame = &*carried.frame;
    if frame.len() > terms.message_bytes_max {
        return Some("it is too long".into());
    }
    let is_known = match carried.class {
        Class::Gossip => true,
        Class::Data | Class::Bulk if meshwork_claims::is_frame(frame) => true,
        Class::Data | Class::Bulk if is_directory_frame(frame) => terms.speaks(Terms::V7),
        Class::Data | Class::Bulk if strong::is_frame(frame) => {
            strong::known_since(frame).is_some_and(|version| terms.speaks(version))
        }
        Class::Data | Class::Bulk => {
            Message::decode(frame).is_ok_and(|message| terms.speaks(message.known_since()))
        }
    };
    (!is_known).then(|| {
        let said = message_of(carried).map_or_else(String::new, |said| format!("{said:?}"));
        let said: String = said.chars().take(SHOWN_MAX).collect();
        let version = terms.version;
        format!("a peer that speaks version {version} does not know what it says: {said}")
    })
}

/// The most characters of a message that a violation shows.
const SHOWN_MAX: usize = 200;

fn message_of(carried: &Carried) -> Option<Message> {
    match carried.class {
        Class::Gossip => None,
        Class::Data | Class::Bulk => Message::decode(&carried.frame).ok(),
    }
}
