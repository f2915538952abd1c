//! Admits the members that present tickets with many uses.

use futures::{StreamExt, stream};
use meshwork_base::admission::RefuseTicket;
use meshwork_leaf_core::Denial;
use meshwork_sync::Grant;
use tokio::sync::mpsc;

use super::tickets::{TicketRecord, admit};
use crate::driver::admit::{AdmitCommand, Visitor};
use crate::driver::reply;
use crate::mesh::Mesh;

impl Mesh {
    /// Admits the members that present tickets with many uses, until the node stops.
    pub(super) async fn admit_members(&self) {
        let (sender, mut visitors) = mpsc::channel(256);
        drop(
            self.commands
                .send(admit(AdmitCommand::Listen(sender)))
                .await,
        );
        let visitors = stream::poll_fn(|context| visitors.poll_recv(context));
        visitors
            .for_each_concurrent(16, |visitor| async move {
                match self.limits_of(&visitor).await {
                    Ok(limits) => drop(
                        self.commands
                            .send(admit(AdmitCommand::Accept(visitor.into(), limits)))
                            .await,
                    ),
                    Err(Denial::TicketUsedUp) => reply(visitor.answer, Err(RefuseTicket::Used)),
                    Err(Denial::TicketExpired) => reply(visitor.answer, Err(RefuseTicket::Expired)),
                    Err(Denial::Unavailable) => {
                        reply(visitor.answer, Err(RefuseTicket::Unavailable))
                    }
                    Err(_) => reply(visitor.answer, Err(RefuseTicket::Unknown)),
                }
            })
            .await;
    }

    async fn limits_of(&self, visitor: &Visitor) -> Result<Vec<Grant>, Denial> {
        let id = visitor.ticket.to_string();
        let found = self.call(move |node, clock| {
            let record = TicketRecord::find(node, &id);
            Some((record.filter(|it| it.allowance.is_none())?, clock.wall_ms))
        });
        let (mut record, wall_ms) = found.await.flatten().ok_or(Denial::UnknownTicket)?;
        self.redeem(
            &record,
            &visitor.secret,
            visitor.subject.as_bytes().into(),
            wall_ms,
        )
        .await?;
        for prefix in record.grants.iter_mut().flat_map(|it| &mut it.within) {
            *prefix = meshwork_leaf_core::expand(prefix, visitor.subject);
        }
        Ok(record.grants)
    }
}
