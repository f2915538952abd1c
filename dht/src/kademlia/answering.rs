//! Handles the messages of other nodes.

use meshwork_membership::{NodeId, Time};
use rand::RngExt;

use super::config::Mode;
use super::key::RecordKey;
use super::machine::Kademlia;
use super::message::{Asker, Message, Refusal};
use super::output::Provider;
use super::own_records::RecordHolder;
use super::requests::{OpenRequest, Question};
use super::rules::PeerRules;

/// The reason for which a message was dropped. Only a counter has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectMessage {
    /// The bytes are no message. The sender is at fault.
    #[error("the message is malformed")]
    Malformed,
    /// The sender probably runs a later release.
    #[error("the message has the unknown kind {kind}")]
    UnknownKind {
        /// The first byte of the message.
        kind: u8,
    },
    /// The message exceeds [`MESSAGE_BYTES_MAX`](super::MESSAGE_BYTES_MAX). The sender is at fault.
    #[error("the message is too large: {bytes} bytes")]
    TooLarge {
        /// The length of the message.
        bytes: usize,
    },
    /// An answer names more than 32 routers or providers. The sender is at fault.
    #[error("the answer has a list of {entries} entries")]
    ListTooLong {
        /// The length of the list.
        entries: usize,
    },
    /// An answer belongs to no open request. Late and repeated answers of correct nodes cause this.
    #[error("the answer belongs to no open request")]
    Unsolicited,
    /// An answer belongs to a request that was sent to another node. The request stays open.
    #[error("the request was sent to another node")]
    WrongSender,
    /// An answer does not fit the kind of its request. The request stays open.
    #[error("the answer does not fit its request")]
    WrongAnswer,
    /// The sender is this node. The driver is at fault.
    #[error("the message is from this node")]
    FromSelf,
}

impl Kademlia {
    /// Handles a message. The transport must have authenticated `from`.
    ///
    /// # Errors
    ///
    /// Rejects bytes that are no message, and answers that this node does not expect. A valid
    /// request that this node cannot serve is no error: the sender gets a refusal.
    pub fn handle_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: &[u8],
        rules: &impl PeerRules,
    ) -> Result<(), RejectMessage> {
        let result = match from == self.me {
            true => Err(RejectMessage::FromSelf),
            false => Message::decode(message).and_then(|it| self.dispatch(now, from, it, rules)),
        };

        match result {
            Ok(()) => self.advance(now, rules),
            Err(_) => self.counters.messages_rejected += 1,
        }
        result
    }

    fn dispatch(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message,
        rules: &impl PeerRules,
    ) -> Result<(), RejectMessage> {
        match message {
            Message::Ping(asker)
            | Message::FindNodes(asker, _)
            | Message::FindProviders(asker, _)
            | Message::Announce(asker, _) => self.handle_request(now, from, asker, &message, rules),
            Message::Withdraw(key) => _ = self.store.remove(key, from),
            Message::Done { request }
            | Message::Nearest { request, .. }
            | Message::Refused { request, .. } => {
                let open = self.close_request(request, from, &message)?;
                self.handle_answer(now, open, message, rules);
            }
        }
        Ok(())
    }

    fn handle_request(
        &mut self,
        now: Time,
        from: NodeId,
        asker: Asker,
        message: &Message,
        rules: &impl PeerRules,
    ) {
        match self.serve(now, from, asker, message, rules) {
            Ok(answer) => {
                self.counters.requests_served += 1;
                self.send(from, &answer);

                match asker.mode {
                    Mode::Router => self.learn_router(now, from, rules),
                    Mode::Client => self.learn_client(now, from),
                }
            }
            Err(reason) => {
                let request = asker.request;
                self.counters.refusals_sent += 1;
                self.send(from, &Message::Refused { request, reason });
            }
        }
    }

    fn serve(
        &mut self,
        now: Time,
        from: NodeId,
        asker: Asker,
        message: &Message,
        rules: &impl PeerRules,
    ) -> Result<Message, Refusal> {
        if self.mode == Mode::Client {
            return Err(Refusal::NotRouter);
        }
        self.store.expire(now);

        let request = asker.request;
        let sender = Provider {
            id: from,
            network: asker.network,
        };

        if let Message::FindNodes(_, key) | Message::FindProviders(_, key) = *message {
            let providers = match matches!(message, Message::FindProviders(..)) {
                true => self.select_providers(key, sender, rules),
                false => Vec::new(),
            };
            return Ok(Message::Nearest {
                request,
                routers: self.select_routers(key, from, rules),
                providers,
            });
        }

        if let Message::Announce(_, key) = *message {
            self.store.insert(now, key, sender, &self.config)?;
        }
        Ok(Message::Done { request })
    }

    fn select_routers(&self, key: RecordKey, asker: NodeId, rules: &impl PeerRules) -> Vec<NodeId> {
        // Without refreshes, a stale contact may never be asked again, so only the driver judges.
        let hides_stale = self.config.refresh_period.is_some();

        self.table.nearest(key, self.config.k, |contact| {
            contact.id != asker
                && !(hides_stale && contact.is_stale())
                && rules.may_route(contact.id)
                && rules.is_running(contact.id)
        })
    }

    /// Returns the providers for an answer, those of the asker's network first.
    pub(super) fn select_providers(
        &mut self,
        key: RecordKey,
        asker: Provider,
        rules: &impl PeerRules,
    ) -> Vec<Provider> {
        let own = self.own.get(key).map(|_| self.as_provider());
        let stored = self.store.providers(key);
        let (mut near, mut far): (Vec<Provider>, Vec<Provider>) = stored
            .filter(|it| rules.is_running(it.id))
            .chain(own)
            .filter(|it| it.id != asker.id && rules.may_learn(asker.id, it.id, key))
            .partition(|it| asker.network != 0 && it.network == asker.network);

        // The rotation spreads the readers of a popular key over all its providers.
        for group in [&mut near, &mut far] {
            if group.len() > 1 {
                let first = self.rng.random_range(0..group.len());
                group.rotate_left(first);
            }
        }

        near.append(&mut far);
        near.truncate(self.config.providers_per_answer_max);
        near
    }

    /// Closes the request that an answer belongs to, if the answer fits.
    fn close_request(
        &mut self,
        id: u64,
        from: NodeId,
        answer: &Message,
    ) -> Result<OpenRequest, RejectMessage> {
        let request = self.requests.get(id).ok_or(RejectMessage::Unsolicited)?;
        if request.to != from {
            return Err(RejectMessage::WrongSender);
        }

        let fits = match (request.question, answer) {
            (Question::FindNodes(..), Message::Nearest { providers, .. }) => providers.is_empty(),
            (Question::FindProviders(..), Message::Nearest { .. })
            | (
                Question::Ping | Question::Announce(_),
                Message::Done { .. } | Message::Refused { .. },
            ) => true,
            (_, Message::Refused { reason, .. }) => *reason == Refusal::NotRouter,
            _ => false,
        };
        if !fits {
            return Err(RejectMessage::WrongAnswer);
        }

        self.requests.close(id);
        Ok(request)
    }

    fn handle_answer(
        &mut self,
        now: Time,
        request: OpenRequest,
        answer: Message,
        rules: &impl PeerRules,
    ) {
        let from = request.to;
        let has_refused = matches!(answer, Message::Refused { .. });
        self.counters.refusals_received += u64::from(has_refused);

        match (request.question, answer) {
            (
                _,
                Message::Refused {
                    reason: Refusal::NotRouter,
                    ..
                },
            ) => {
                self.fail_request(now, request);
                return self.learn_client(now, from);
            }
            (
                Question::FindNodes(lookup, _) | Question::FindProviders(lookup, _),
                Message::Nearest {
                    routers, providers, ..
                },
            ) => {
                self.report_providers(lookup, providers);
                self.handle_nearest(now, lookup, from, routers);
            }
            (Question::Announce(key), _) => {
                let holder = RecordHolder {
                    id: from,
                    has_refused,
                };
                self.close_announcement(now, key, Some(holder));
            }
            _ => {}
        }

        self.learn_router(now, from, rules);
    }

    fn learn_router(&mut self, now: Time, id: NodeId, rules: &impl PeerRules) {
        if rules.may_route(id) && self.table.insert(now, id) {
            self.offer_records(now, id);
            self.ping_oldest_before(now, id, rules);
        }
    }

    fn learn_client(&mut self, now: Time, id: NodeId) {
        self.table.remove(id);
        self.forget_holder(now, id);
    }
}
