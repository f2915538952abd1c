//! `/v1/topics`: messages to the clients that listen at the moment.

use axum::response::Response;
use meshwork_sync::PublishError;
use serde::Deserialize;

use super::events::{event, feed, place};
use super::watch::{parse, whole};
use super::{Door, DoorFailure, Json, JsonResult, KeyPath, Parameters, Whole};
use crate::answers::Done;
use crate::answers::bytes::Bytes;
use crate::answers::watch::TopicMessage;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct TopicsQuery {
    /// `namespace/` and the first characters of topics.
    prefix: String,
}

pub(super) async fn publish(
    door: Door,
    KeyPath(topic): KeyPath,
    Whole(message): Whole,
) -> JsonResult<Done> {
    // The envelope counts, too. A message above the limit is refused without being sent.
    door.limits().messages.spend(
        door.user(),
        message.len().min(64 << 10) + topic.name().len() + 256,
    )?;
    door.mesh.publish(&topic, &message).await?;
    Ok(Json(Done {}))
}

pub(super) async fn listen(
    door: Door,
    Parameters(TopicsQuery { prefix }): Parameters<TopicsQuery>,
) -> Result<Response, DoorFailure> {
    let prefix = parse(&prefix)?;
    let place = place(&door)?;
    let listening = door.mesh.subscribe(prefix).await;
    let mut listening = listening.ok_or_else(DoorFailure::stopped)?;
    Ok(feed(&door, place, |events| async move {
        while let Some(published) = listening.next().await {
            let message = TopicMessage {
                topic: Bytes(whole(&published.topic).into()),
                message: Bytes(published.bytes.into()),
                from: published.origin.to_string(),
            };
            events.send(event("message", &message)).await;
        }
    }))
}

impl From<PublishError> for DoorFailure {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::TooLong { .. } => Self::too_large(error),
            PublishError::NotAllowed { .. } => Self::not_allowed(error),
            PublishError::Busy | _ => Self::busy(error),
        }
    }
}
