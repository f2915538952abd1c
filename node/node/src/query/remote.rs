//! Asks other members, if this node has no view of a namespace.

use std::sync::Arc;
use std::time::Duration;

use meshwork_dht::Partitions;
use meshwork_membership::NodeId;
use meshwork_net::{ContentSender, Net};
use tokio::time::{Instant, sleep, timeout};

use super::answer::RowSet;
use super::error::QueryError;
use super::message::{AskedQuery, MessageReader, SentAnswer, send_bytes};
use super::scan::ScannedShare;
use super::serve::check_right;
use super::splice::apply;
use crate::mesh::Mesh;

/// A query that another member answers. Dropping it ends the query there.
#[derive(Debug)]
pub(super) struct RemoteView {
    peer: NodeId,
    answers: MessageReader,
    /// Keeps the stream open.
    _sender: ContentSender,
    last: Arc<RowSet>,
    /// Whether the last answer was not returned yet.
    is_new: bool,
    /// The partitions in the answer to a request for a share.
    covered: Partitions,
}

/// The time for an answer to begin, in addition to the time that the query may take.
const TRAVELS_WITHIN: Duration = Duration::from_secs(3);
/// The time for the link to a member to be established.
const LINKS_WITHIN: Duration = Duration::from_secs(5);
/// The interval at which the members are tried again until then.
const TRY_EVERY: Duration = Duration::from_millis(200);

/// Asks a member to scan a share of the keys, as soon as the link to it is established.
pub(super) async fn ask_share(
    mesh: &Mesh,
    peer: NodeId,
    asked: &AskedQuery,
) -> Result<ScannedShare, QueryError> {
    let net = mesh.running.net.as_ref().ok_or(QueryError::Disconnected)?;
    let until = Instant::now() + LINKS_WITHIN.min(asked.query.timeout / 2);
    while !net.connected().contains(&peer) && Instant::now() < until {
        sleep(TRY_EVERY).await;
    }
    let RemoteView { last, covered, .. } = RemoteView::ask_one(net, peer, asked).await?;
    let rows = Arc::unwrap_or_clone(last);
    Ok(ScannedShare { rows, covered })
}

impl RemoteView {
    /// Sends a query to the members that have a view, until one answers.
    pub(super) async fn ask(mesh: &Mesh, asked: &AskedQuery) -> Result<Self, QueryError> {
        let namespace = &asked.query.namespace;
        check_right(mesh, mesh.id(), namespace).await?;
        let mut refusal = QueryError::NoView {
            namespace: namespace.clone(),
        };
        let Some(net) = &mesh.running.net else {
            return Err(refusal);
        };
        let until = Instant::now() + LINKS_WITHIN;
        loop {
            let wanted = namespace.clone();
            let members =
                mesh.call(move |node, clock| node.wake_members_with_view(clock.now, &wanted));
            let members = members.await.ok_or(QueryError::Stopped)?;
            let connected = net.connected();
            for peer in members.iter().filter(|peer| connected.contains(peer)) {
                match Self::ask_one(net, *peer, asked).await {
                    Err(error) if error.may_pass() => refusal = error,
                    answered => return answered,
                }
            }
            let has_answer = !matches!(refusal, QueryError::NoView { .. });
            if members.is_empty() || has_answer || Instant::now() > until {
                return Err(refusal);
            }
            // The links to the members are being established.
            sleep(TRY_EVERY).await;
        }
    }

    async fn ask_one(net: &Net, peer: NodeId, asked: &AskedQuery) -> Result<Self, QueryError> {
        // The member waits so long for its view, and then the query may run so long.
        let silence = asked.query.timeout * 2 + TRAVELS_WITHIN;
        let opened = async {
            let stream = net.open_query_stream(peer).await;
            let mut stream = stream.map_err(|_closed| QueryError::Disconnected)?;
            let sent = send_bytes(&mut stream.sender, &asked.encode()).await;
            sent.map_err(|_broken| QueryError::Disconnected)?;
            Ok(Self {
                peer,
                answers: MessageReader::new(stream.receiver),
                _sender: stream.sender,
                last: Arc::default(),
                is_new: false,
                covered: Partitions::new(),
            })
        };
        let opened = timeout(silence, opened).await;
        let mut remote = opened.unwrap_or(Err(QueryError::Disconnected))?;
        remote.answers.silence_max = Some(silence);
        remote.receive().await?;
        remote.answers.silence_max = None;
        Ok(remote)
    }

    /// Returns the first answer, and then waits for the next one to a live query. Dropping the
    /// future loses nothing.
    pub(super) async fn next(&mut self) -> Result<Arc<RowSet>, QueryError> {
        if !self.is_new {
            self.receive().await?;
        }
        self.is_new = false;
        Ok(Arc::clone(&self.last))
    }

    async fn receive(&mut self) -> Result<(), QueryError> {
        let mut answer = self.answers.next::<SentAnswer>().await;
        if let Ok(Some(SentAnswer::Covers(partitions))) = &answer {
            self.covered = Partitions::from_bits(partitions);
            answer = self.answers.next().await;
        }
        let last = Arc::make_mut(&mut self.last);
        let state = match answer {
            Ok(Some(SentAnswer::Rows {
                columns,
                rows,
                state,
            })) => {
                (last.columns, last.rows) = (columns, rows);
                state
            }
            Ok(Some(SentAnswer::Changes { splices, state })) => {
                if !apply(&mut last.rows, splices) {
                    return Err(QueryError::Disconnected);
                }
                state
            }
            Ok(Some(SentAnswer::Failed(error))) => return Err(error),
            Ok(Some(SentAnswer::Covers(_)) | None) | Err(_) => {
                return Err(QueryError::Disconnected);
            }
        };
        state.set_in(last, self.peer.to_string());
        self.is_new = true;
        Ok(())
    }
}
