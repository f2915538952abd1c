//! `/replica`: the WebSocket over which a replica of the JavaScript client syncs, as a leaf.
//!
//! The first message of the client, the schemas and the refusals of the node are JSON.
//! All others are those of leaves.

use std::convert::Infallible;
use std::mem::{replace, take};
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures::{SinkExt, StreamExt};
use meshwork_base::internals::tasks::spawn;
use meshwork_leaf_core::{
    Denial, KEYS_MAX, LeafId, MESSAGE_BYTES_MAX, Outcome, ToLeaf, ToMember, decode, encode,
};
use meshwork_node::internals::access::{Access, AccessDenied, Authority};
use meshwork_node::internals::fleet::{LeafHub, LeafSession, ReplicaQuota, pack};
use meshwork_node::internals::schemas::follow_schemas;
use meshwork_sync::{Grant, Prefix, Right};
use serde::Deserialize;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Bytes, Message};

use super::schemas::{misfit_message, rules_message};
use super::sockets::{ClientSocket, socket_place, upgrade};
use super::{Door, DoorFailure};

#[derive(Deserialize)]
struct ReplicaHello {
    secret: [u8; 32],
    keep: Vec<String>,
    /// Whether the client reads compressed messages, and messages in pieces.
    #[serde(default)]
    unpacks: bool,
    /// Whether the client reads the refusals for quotas.
    #[serde(default)]
    quotas: bool,
    /// Whether the client reads schemas, and the rules that its changes break.
    #[serde(default)]
    schemas: bool,
    /// Whether the client reads the refusal for a full disk, and lets the change wait.
    #[serde(default)]
    waits: bool,
}

const PREFIXES_MAX: usize = 64;
const REPLICAS_OF_USER_PER_DAY: u64 = 100;
/// All browsers of an application may share a token.
const REPLICAS_OF_TOKEN_PER_DAY: u64 = 10_000;
const HEARTBEAT: Duration = Duration::from_secs(15);
/// A browser reports only whole WebSocket messages, so a long one would look like silence.
const PIECE_BYTES: usize = 16 << 10;
/// The first byte of a piece.
const LAST_PIECE: u8 = 125;
const EARLIER_PIECE: u8 = 126;

pub(super) async fn open(door: Door, request: Request) -> Result<Response, DoorFailure> {
    let bounds = WebSocketConfig::default()
        .read_buffer_size(4 << 10)
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX));
    let place = match socket_place(&door, &request) {
        Ok(place) => place,
        // A browser hides the answer to a refused handshake, so the reason needs an open socket.
        Err(failure) => {
            let client = request.extensions().get::<Access>().map(Access::client);
            let Ok(place) = door.limits().refusals.try_take(client) else {
                return Err(failure);
            };
            return upgrade(&door, request, place, bounds, |socket, _| {
                refuse(socket, failure)
            })
            .await;
        }
    };
    let own = door.clone();
    upgrade(&door, request, place, bounds, |socket, access| {
        serve(own, socket, access)
    })
    .await
}

async fn serve(door: Door, mut socket: ClientSocket, access: Access) {
    let authority = Authority::new(access.clone(), None, &door.mesh).following_gains();
    let failure = tokio::select! {
        () = door.stop.cancelled() => return,
        ended = authority.ended() => ended.into(),
        Err(failure) = sync(&door, &mut socket, &access) => failure,
    };
    refuse(socket, failure).await;
}

async fn refuse(mut socket: ClientSocket, failure: DoorFailure) {
    // Unread messages would reset the connection before the client has the reason.
    let refusing = async {
        send(&mut socket, refusal(&failure)).await.ok()?;
        socket.close(None).await.ok()?;
        while receive(&mut socket).await.is_ok() {}
        Some(())
    };
    drop(timeout(Duration::from_secs(2), refusing).await);
}

async fn sync(
    door: &Door,
    socket: &mut ClientSocket,
    access: &Access,
) -> Result<Infallible, DoorFailure> {
    access.check(&None)?;
    if door.mesh.own_grants().await.is_some() {
        let message = "a member with limits serves no replicas: use the address of another node";
        return Err(AccessDenied::MemberLimited(message.into()).into());
    }
    let hello = receive_hello(socket).await?;
    let keep = hello
        .keep
        .iter()
        .map(|it| Prefix::parse(it))
        .collect::<Result<Vec<_>, _>>()?;
    let id = LeafId::of_secret(&hello.secret);
    let mut session = open_session(door, access, id, &keep).await?;
    let mut replica = door.users.connect(access, id);
    (session.user, session.knows_quotas) = (door.user().map(Into::into), hello.quotas);
    (session.writer, session.awaits_room) = (access.writer(), hello.waits);
    let (mut schemas, mut has_rules) = (follow_schemas(&door.mesh), false);
    let mut heartbeat = interval(HEARTBEAT);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    heartbeat.reset();
    loop {
        let violations = take(&mut session.violations);
        let is_due = !replace(&mut has_rules, true);
        let rules = is_due.then(|| rules_message(door, access, &grants_within(access, &keep)));
        if hello.schemas {
            let misfits = violations.iter().cloned().map(misfit_message);
            for text in rules.into_iter().chain(misfits) {
                send(socket, Message::text(text)).await?;
            }
        }
        while let Some(message) = session.poll_message() {
            if let ToLeaf::Outcomes(outcomes) = &message {
                replica.note_outcomes(outcomes, &violations);
            }
            if let Some(reason) = reason_for(&message, &session) {
                send(socket, refusal(&reason)).await?;
            }
            match hello.unpacks {
                true => send_in_pieces(socket, pack(encode(&message))).await?,
                false => send(socket, Message::binary(encode(&message))).await?,
            }
        }
        let handled = tokio::select! {
            Ok(()) = schemas.changed() => { has_rules = false; Ok(()) }
            () = session.news() => session.handle_news().await,
            _ = heartbeat.tick() => session.handle_heartbeat().await,
            message = receive(socket) => match decode(&message?) {
                // The end of a token must not stop a transaction between two of its writes.
                Some(ToMember::Upload(upload)) => {
                    replica.note_upload(&upload);
                    let merging = spawn(async move { (session.handle_message(ToMember::Upload(upload)).await, session) });
                    let (handled, returned) = merging.await.map_err(|_stopped| broken())?;
                    session = returned;
                    handled
                }
                Some(message) => Box::pin(session.handle_message(message)).await,
                None => Err(Denial::Malformed),
            },
        };
        handled.map_err(denied)?;
    }
}

/// Returns the failure that explains a message to the application. The connection stays open.
fn reason_for(message: &ToLeaf, session: &LeafSession) -> Option<DoorFailure> {
    if matches!(message, ToLeaf::Outcomes(it) if matches!(it[..], [Outcome::Later { .. }])) {
        let reason = "too many new replicas use this token or user: the changes stay stored, and are sent later";
        return Some(DoorFailure::busy(reason));
    }

    (session.has_too_many_keys && matches!(message, ToLeaf::Compared { .. })).then(|| {
        let reason = format!(
            "this replica cannot catch up, because its prefixes have more than {KEYS_MAX} keys: keep narrower prefixes, or delete keys"
        );
        DoorFailure::full("too_many_keys", reason)
    })
}

async fn receive_hello(socket: &mut ClientSocket) -> Result<ReplicaHello, DoorFailure> {
    let hello = timeout(HEARTBEAT, receive(socket))
        .await
        .map_err(|_late| broken())??;
    let hello = serde_json::from_slice::<ReplicaHello>(&hello)
        .ok()
        .filter(|it| it.keep.len() <= PREFIXES_MAX);
    hello.ok_or_else(|| denied(Denial::Malformed))
}

async fn open_session(
    door: &Door,
    access: &Access,
    id: LeafId,
    keep: &[Prefix],
) -> Result<LeafSession, DoorFailure> {
    let hub = LeafHub::of(&door.mesh).ok_or_else(DoorFailure::stopping)?;
    let grants = grants_within(access, keep);
    let all_keys = Some(Grant {
        right: Right::Write,
        within: None,
    });
    if access.check(&all_keys).is_ok()
        && !hub
            .reserve_namespaces(grants.clone())
            .await
            .map_err(denied)?
    {
        let reason = "tokens for all keys have opened too many namespaces to replicas: use a token for the prefixes in `keep`";
        return Err(DoorFailure::full("too_many", reason));
    }
    let quota = ReplicaQuota {
        client: access.client().to_owned(),
        per_day: if matches!(access, Access::SignedIn(..)) {
            REPLICAS_OF_USER_PER_DAY
        } else {
            REPLICAS_OF_TOKEN_PER_DAY
        },
    };
    LeafSession::open_with_grants(&hub, id, grants, quota)
        .await
        .map(|it| it.seeing(access.past()))
        .map_err(denied)
}

/// Returns the parts of the kept prefixes that a token may read or write.
fn grants_within(access: &Access, keep: &[Prefix]) -> Vec<Grant> {
    let granted = match access {
        Access::Granted(_, token) | Access::SignedIn(_, token, ..) => token.grants.as_slice(),
        Access::Everything | Access::Nobody(_) => &[],
    };
    let is_kept = |inner: &&Prefix| {
        keep.iter()
            .any(|it| it.namespace == inner.namespace && inner.name.starts_with(&it.name))
    };
    let mut grants: Vec<Grant> = Vec::new();
    for prefix in keep
        .iter()
        .chain(granted.iter().flat_map(|it| &it.within).filter(is_kept))
    {
        for right in [Right::Write, Right::Read] {
            let grant = Some(Grant {
                right,
                within: Some(prefix.clone()),
            });
            if access.check(&grant).is_ok()
                && !grants.iter().any(|it| it.allows(right, Some(prefix)))
            {
                grants.extend(grant);
            }
        }
    }
    grants
}

async fn receive(socket: &mut ClientSocket) -> Result<Bytes, DoorFailure> {
    while let Some(Ok(message)) = socket.next().await {
        if message.is_binary() || message.is_text() {
            return Ok(message.into_data());
        }
    }
    Err(broken())
}

async fn send(socket: &mut ClientSocket, message: Message) -> Result<(), DoorFailure> {
    socket.send(message).await.map_err(|_ended| broken())
}

async fn send_in_pieces(socket: &mut ClientSocket, message: Vec<u8>) -> Result<(), DoorFailure> {
    if message.len() <= PIECE_BYTES {
        return send(socket, Message::binary(message)).await;
    }
    let mut pieces = message.chunks(PIECE_BYTES).peekable();
    while let Some(piece) = pieces.next() {
        let mark = pieces.peek().map_or(LAST_PIECE, |_| EARLIER_PIECE);
        send(socket, Message::binary([&[mark], piece].concat())).await?;
    }
    Ok(())
}

fn refusal(failure: &DoorFailure) -> Message {
    Message::text(serde_json::to_string(&failure.reason()).unwrap_or_default())
}

fn denied(denial: Denial) -> DoorFailure {
    DoorFailure::unavailable("unavailable", denial)
}

fn broken() -> DoorFailure {
    DoorFailure::unavailable("unavailable", "the connection is broken or too slow")
}
