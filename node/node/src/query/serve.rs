//! Answers the queries of other members.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::internals::tasks::JoinSet;
use meshwork_membership::NodeId;
use meshwork_net::{ContentSender, ContentStream};
use meshwork_sync::{Prefix, Right};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::answer::RowSet;
use super::error::QueryError;
use super::fresh::Awaited;
use super::live::LiveView;
use super::local::LocalView;
use super::message::{AskedQuery, MessageReader, SentAnswer, SentState, send};
use super::node_views::NodeViews;
use super::reader::{TIMEOUT_MAX, ViewQuery};
use super::scan::{AskedShare, ScannedShare};
use super::splice::differences;
use crate::mesh::Mesh;
use crate::mesh::session::{AWAITED_MAX, SeenVersion};

/// The time for a member to send its request.
const ASKS_WITHIN: Duration = Duration::from_secs(10);

/// Serves each stream in a task of its own, until the node stops.
pub(super) async fn serve_all(mesh: Mesh, mut requests: mpsc::Receiver<ContentStream>) {
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            Some(stream) = requests.recv() => {
                tasks.spawn(serve(mesh.clone(), stream));
            }
            Some(ended) = tasks.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "the query of a member ended in a panic");
                }
            }
            else => return,
        }
    }
}

async fn serve(mesh: Mesh, stream: ContentStream) {
    let ContentStream {
        peer,
        mut sender,
        receiver,
    } = stream;
    let mut requests = MessageReader::new(receiver);
    let asked = timeout(ASKS_WITHIN, requests.next_bytes()).await;
    let Some(asked) = asked.ok().and_then(|it| AskedQuery::decode(&it.ok()??)) else {
        tracing::debug!(%peer, "a member has sent no valid query");
        return;
    };
    tokio::select! {
        served = answer(&mesh, peer, asked, &mut sender) => {
            if let Err(error) = served {
                tracing::debug!(%peer, %error, "the answer to a query was not sent");
            }
        }
        // The member sends nothing more, and closes the stream when it needs no further answer.
        _ended = requests.next_bytes() => {}
    }
}

async fn answer(
    mesh: &Mesh,
    peer: NodeId,
    asked: AskedQuery,
    sender: &mut ContentSender,
) -> io::Result<()> {
    let AskedQuery {
        mut query,
        mut seen,
        is_live,
        share,
    } = asked;
    query.timeout = query.timeout.min(TIMEOUT_MAX);
    seen.truncate(AWAITED_MAX);
    if let Some(share) = share {
        let scanned = scan_for(mesh, peer, &query, &share, seen.into()).await;
        if let Ok(scanned) = &scanned {
            send(sender, &SentAnswer::Covers(scanned.covered.to_bits())).await?;
        }
        let rows = scanned.as_ref().map(|scanned| &scanned.rows);
        return send(sender, &SentAnswer::whole(rows)).await;
    }
    let (query, awaited) = (Arc::new(query), Awaited::Versions(seen.into()));
    let view = match view_for(mesh, peer, &query.namespace).await {
        Ok(view) => view,
        Err(error) => return send(sender, &SentAnswer::Failed(error)).await,
    };
    if !is_live {
        let answer = view.answer(mesh, &query, awaited).await;
        return send(sender, &SentAnswer::whole(answer.as_ref())).await;
    }
    let mut live = LiveView::new(mesh, view, Arc::clone(&query), awaited);
    let mut last: Option<Arc<RowSet>> = None;
    loop {
        let mut answer = live.next().await;
        // The rights of the member may have changed meanwhile.
        if let Err(error) = view_for(mesh, peer, &query.namespace).await {
            answer = Err(error);
        }
        let is_over = answer.as_ref().is_err_and(|error| !error.may_pass());
        let message = match (&answer, &last) {
            (Ok(rows), Some(last)) if rows.columns == last.columns => SentAnswer::Changes {
                splices: differences(&last.rows, &rows.rows),
                state: SentState::of(rows),
            },
            (Ok(rows), _) => SentAnswer::whole(Ok(rows)),
            (Err(error), _) => SentAnswer::whole(Err(error)),
        };
        send(sender, &message).await?;
        if is_over {
            return Ok(());
        }
        last = answer.ok().or(last);
    }
}

/// Returns the view of a namespace if a member may read all of the namespace.
async fn view_for(
    mesh: &Mesh,
    peer: NodeId,
    namespace: &str,
) -> Result<Arc<LocalView>, QueryError> {
    check_right(mesh, peer, namespace).await?;
    let (found, namespace) = (NodeViews::of(mesh).find(namespace), namespace.to_owned());
    found.ok_or(QueryError::NoView { namespace })
}

/// Scans a share of a namespace if a member may read all of the namespace.
async fn scan_for(
    mesh: &Mesh,
    peer: NodeId,
    query: &ViewQuery,
    share: &AskedShare,
    seen: Arc<[SeenVersion]>,
) -> Result<ScannedShare, QueryError> {
    check_right(mesh, peer, &query.namespace).await?;
    let views = NodeViews::of(mesh);
    views.scanner()?.scan(mesh, query, share, seen).await
}

/// Refuses a member that may not read all keys of a namespace.
pub(super) async fn check_right(
    mesh: &Mesh,
    member: NodeId,
    namespace: &str,
) -> Result<(), QueryError> {
    let keys = Prefix::whole(namespace);
    let may_read = mesh.call(move |node, _| {
        node.grants_of(member).is_none_or(|grants| {
            let mut grants = grants.iter();
            grants.any(|grant| grant.allows(Right::Read, Some(&keys)))
        })
    });
    let namespace = namespace.to_owned();
    match may_read.await.ok_or(QueryError::Stopped)? {
        true => Ok(()),
        false => Err(QueryError::NotAllowed { namespace }),
    }
}

impl SentAnswer {
    fn whole(answer: Result<&RowSet, &QueryError>) -> Self {
        match answer {
            Ok(rows) => Self::Rows {
                state: SentState::of(rows),
                columns: rows.columns.clone(),
                rows: rows.rows.clone(),
            },
            Err(error) => Self::Failed(error.clone()),
        }
    }
}
