//! The responder's side of anti-entropy.
//!
//! It answers each question from the present data, and stores only the objects that it was asked to
//! push.

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::NodeId;

use crate::anti_entropy::AntiEntropy;
use crate::anti_entropy::shipment::{Serving, Shipment};
use crate::anti_entropy::turns::Role;
use crate::delivery::transit::PushPurpose;
use crate::local_node::LocalNode;
use crate::message::{Message, RejectMessage, Step};
use crate::partitions::PartitionSet;
use crate::reconcile;
use crate::reconcile::{Encoder, Reply, Request, Response, ShortId};

/// Maximum number of partitions that are scanned to answer a question.
const SCANNED_PARTITIONS_MAX: usize = 64;

impl AntiEntropy {
    pub(super) fn answer_ask(
        &mut self,
        from: NodeId,
        session: u64,
        partitions: &PartitionSet,
        request: &[u8],
        node: &mut LocalNode,
    ) -> Result<(), RejectMessage> {
        let request = Request::from_bytes(request)
            .ok()
            .ok_or(RejectMessage::OverLimit {
                what: "reconciliation request",
            })?;
        let partitions = partitions.first_half();
        self.served.entry(from).or_default().asked = Some(node.io.now);
        if !node.storage.index.is_built() || node.io.store_failure().is_some() {
            node.io.send_step(from, session, Step::Stop);
            return Ok(());
        }
        let sketch = node.storage.sketch_of(&partitions);
        let (response, sync) = (
            reconcile::respond(&request, &sketch),
            (from, Role::Responder),
        );
        let differs = !matches!(response, Response::Reply(Reply::Same));
        let begins = differs && matches!(request, Request::Probe { .. });
        if begins && !self.turns.admit(sync, session, node) {
            let (partitions, request) = (PartitionSet::of(&partitions), request.to_bytes());
            let ask = Step::Ask {
                partitions,
                request,
            };
            self.turns.wait(sync, session, Some(ask), node);
            return Ok(());
        }
        self.turns.extend(sync, session, node.io.now);
        let reply = match response {
            Response::Reply(reply) => Some(reply),
            Response::Encode(range) if partitions.len() <= SCANNED_PARTITIONS_MAX => {
                let mut encoder = Encoder::new(range);
                for (_, id) in node
                    .storage
                    .ids_after(&partitions, None, usize::MAX, &mut node.io)
                {
                    encoder.insert(id);
                }
                Some(encoder.into_reply())
            }
            // The first symbols at least show that there are many differences. The initiator then
            // halves the set.
            Response::Encode(range) if range.start == 0 => Some(Reply::Symbols {
                root: sketch.root(),
                from: 0,
                symbols: sketch.symbols(),
            }),
            Response::Encode(_) => None,
            Response::Objects => match request {
                Request::List { after, until } => {
                    let ids = node.storage.ids_after(
                        &partitions,
                        after,
                        reconcile::limits::IDS_MAX + 1,
                        &mut node.io,
                    );
                    Some(reconcile::list(until, ids))
                }
                Request::Want { ids } => {
                    self.ship_wanted(from, session, &ids, node);
                    return Ok(());
                }
                Request::Probe { .. } | Request::More { .. } => None,
            },
        };
        send_reply(from, session, &partitions, reply, node);
        Ok(())
    }

    fn ship_wanted(&mut self, peer: NodeId, session: u64, ids: &[ShortId], node: &mut LocalNode) {
        // A repeated request would mix up the acknowledgements of two shipments.
        let serving = self.served.get(&peer).and_then(|it| it.serving.as_ref());
        if serving.is_some_and(|serving| serving.session == session) {
            return;
        }
        if node.delivery.ships_long(peer, &node.io) {
            return node.io.send_step(peer, session, Step::Stop);
        }
        let positions = node.storage.positions_of(ids, &mut node.io);
        let serving = Serving {
            session,
            // An object that has changed since has another version, so that it is not found.
            short: positions.len() < ids.len(),
            shipment: Shipment::new(positions),
        };
        self.served.entry(peer).or_default().serving = Some(serving);
        self.ship_served(peer, node);
    }

    /// Handles the acknowledgement of a push of requested objects. The peer has refused `refused`
    /// of them.
    pub(crate) fn serve_on(
        &mut self,
        peer: NodeId,
        session: u64,
        refused: usize,
        node: &mut LocalNode,
    ) {
        let served = self.served.get_mut(&peer);
        // The acknowledgement of an earlier session has no effect.
        if let Some(serving) = served.and_then(|served| served.serving.as_mut())
            && serving.session == session
        {
            serving.short |= refused > 0;
            serving.shipment.in_transit = serving.shipment.in_transit.saturating_sub(1);
            self.ship_served(peer, node);
        }
    }

    /// Pushes the next requested objects. After the last one, it reports whether the peer has
    /// received all of them.
    fn ship_served(&mut self, peer: NodeId, node: &mut LocalNode) {
        let served = self.served.get_mut(&peer);
        let Some(mut serving) = served.and_then(|served| served.serving.take()) else {
            return;
        };
        let session = serving.session;
        serving
            .shipment
            .send(peer, &PushPurpose::Serve(session), node);
        let has_ended = serving.shipment.in_transit == 0;
        if has_ended && serving.shipment.left_out {
            // A peer that receives `Stop` starts again at once, and would do so until it runs a
            // later release. A peer that receives no answer waits.
            return;
        }
        if has_ended {
            let step = if serving.short {
                Step::Stop
            } else {
                Step::Sent
            };
            node.io.send_step(peer, session, step);
            return;
        }
        self.served.entry(peer).or_default().serving = Some(serving);
    }
}

/// Answers a question, or stops the session if there is no reply.
fn send_reply(
    from: NodeId,
    session: u64,
    partitions: &Partitions,
    reply: Option<Reply>,
    node: &mut LocalNode,
) {
    let strays = partitions - node.holdings.placed();
    let counts = |partition: &Partition| node.holdings.counts_for(from, *partition);
    let counting = partitions.iter().filter(counts).collect();
    let elsewhere = partitions - node.holdings.placement().held_by(from);
    let step = reply.map_or(Step::Stop, |reply: Reply| Step::Reply {
        reply: reply.to_bytes(),
        strays: PartitionSet::parts([&strays, &counting, &elsewhere]),
    });
    // A node in handoff deletes the copies that this node claims to hold. The message therefore
    // waits until everything is durable.
    let message = Message::Reconcile { session, step };
    node.io.send_durable(from, message);
}
