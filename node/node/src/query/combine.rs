//! Answers a query of a namespace that no reachable member mirrors.
//!
//! 1. The node [splits](super::split) the query, or refuses it.
//! 2. It gives each partition to one of its replicas, and these [scan](super::scan) their shares.
//! 3. A replica names the partitions that its result covers. The others are given to their next
//!    replicas, so that each partition counts at most once.
//! 4. The node merges the results. The answer counts the partitions that no replica has covered.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt, stream};
use meshwork_dht::{Partitions, Placement};
use meshwork_membership::NodeId;
use meshwork_sync::is_own;
use tokio_util::sync::CancellationToken;

use super::answer::{RowSet, ViewAge, distinct};
use super::definition::ViewDefinition;
use super::error::QueryError;
use super::message::AskedQuery;
use super::node_views::NodeViews;
use super::remote::ask_share;
use super::scan::{AskedShare, ScannedShare, partition_of};
use super::scratch::ScratchTables;
use super::serve::check_right;
use super::split::SplitQuery;
use crate::mesh::Mesh;

/// The partitions that no result covers yet, and the replicas that were asked for them.
#[derive(Debug)]
struct ShareCover {
    open: Partitions,
    asked: BTreeMap<NodeId, Partitions>,
}

/// The number of members that are asked at the same time.
const ASKED_AT_ONCE: usize = 16;

/// Runs a query on the replicas of all partitions.
pub(super) async fn combine(mesh: &Mesh, asked: AskedQuery) -> Result<RowSet, QueryError> {
    let namespace = asked.query.namespace.clone();
    let defined = definition_of(mesh, &namespace).await?;
    let (cancelled, definition) = (
        CancellationToken::new(),
        defined.clone().unwrap_or_default(),
    );
    let _guard = cancelled.clone().drop_guard();
    let mut tables = Arc::new(ScratchTables::new(
        asked.query.clone(),
        definition,
        cancelled,
    ));
    let typed = tables.run(ScratchTables::typed).await?;
    if let Some(typed) = &typed {
        tables = Arc::new(Arc::unwrap_or_clone(tables).with_sql(&typed.sql));
    }
    let (split, columns) = match tables.run(ScratchTables::split).await {
        // The query may name the columns of a view that the user has yet to create.
        Err(QueryError::Sql { .. }) if defined.is_none() => {
            return Err(QueryError::NoView { namespace });
        }
        split => split?,
    };
    let mut answer = gather(mesh, asked, &tables, split).await?;
    answer.columns = distinct(columns.into_iter());
    if let Some(typed) = typed {
        typed.apply(&mut answer);
    }
    Ok(answer)
}

/// Asks the replicas for their partial results, and merges these.
async fn gather(
    mesh: &Mesh,
    mut asked: AskedQuery,
    tables: &Arc<ScratchTables>,
    split: SplitQuery,
) -> Result<RowSet, QueryError> {
    let partial = split.partial.clone();
    let mut merged = tables
        .run(move |tables| tables.of_keys(&partial, &[]))
        .await?;
    (asked.query.sql, asked.query.scope.is_typed) = (split.partial.clone(), false);
    let mut cover = ShareCover::new();
    let mut age = ViewAge::default();
    loop {
        asked.query.timeout = tables.left()?;
        let shares = cover.next_shares(mesh).await?;
        if shares.is_empty() {
            break;
        }
        let answers = stream::iter(shares).map(|(member, partitions)| {
            let share = AskedShare {
                partitions: partitions.to_bits(),
                definition: tables.definition().encode(),
                merge: split.merge.clone(),
            };
            let asked = &asked;
            async move { (partitions, ask(mesh, member, asked, share).await) }
        });
        let mut answers = answers.buffer_unordered(ASKED_AT_ONCE);
        while let Some((given, answer)) = answers.next().await {
            let Some(rows) = cover.accept(&given, answer)? else {
                continue;
            };
            age.stale |= rows.age.stale;
            age.skipped |= rows.age.skipped;
            let merge = split.merge.clone();
            merged = tables
                .run(move |tables| tables.of_parts(&merge, &[merged, rows]))
                .await?;
        }
    }
    let mut awaited = asked.seen.iter().filter_map(partition_of);
    if awaited.any(|partition| cover.open.contains(partition)) {
        return Err(QueryError::Behind {
            namespace: asked.query.namespace,
        });
    }
    let answer = tables
        .run(move |tables| tables.answer(&split, merged))
        .await?;
    Ok(RowSet {
        age: ViewAge {
            node: mesh.id().to_string(),
            missing: cover.open.len(),
            ..age
        },
        ..answer
    })
}

/// Returns the definition of a namespace's view, after a check that this node may scan its keys.
async fn definition_of(mesh: &Mesh, namespace: &str) -> Result<Option<ViewDefinition>, QueryError> {
    let policy = mesh.policy(namespace).await.ok_or(QueryError::Stopped)?;
    if policy.is_strong() || is_own(namespace) || mesh.namespace(namespace).is_err() {
        let namespace = namespace.to_owned();
        return Err(QueryError::NoView { namespace });
    }
    check_right(mesh, mesh.id(), namespace).await?;
    Ok(policy.view().and_then(ViewDefinition::decode))
}

async fn ask(
    mesh: &Mesh,
    member: NodeId,
    asked: &AskedQuery,
    share: AskedShare,
) -> Result<ScannedShare, QueryError> {
    if member == mesh.id() {
        let (views, seen) = (NodeViews::of(mesh), asked.seen.as_slice().into());
        let mesh = mesh.in_background();
        return views
            .scanner()?
            .scan(&mesh, &asked.query, &share, seen)
            .await;
    }
    let asked = AskedQuery {
        share: Some(share),
        ..asked.clone()
    };
    ask_share(mesh, member, &asked).await
}

impl ShareCover {
    const fn new() -> Self {
        Self {
            open: Partitions::all(),
            asked: BTreeMap::new(),
        }
    }

    /// Gives the open partitions to members that are alive, and wakes the links to them.
    async fn next_shares(
        &mut self,
        mesh: &Mesh,
    ) -> Result<BTreeMap<NodeId, Partitions>, QueryError> {
        let members = mesh.call(|node, _| (node.placement().clone(), node.alive_members()));
        let (placement, alive) = members.await.ok_or(QueryError::Stopped)?;
        let connected = mesh.running.net.iter().flat_map(|net| net.connected());
        let connected: Vec<NodeId> = connected.collect();
        let distance = |member: NodeId| match member == mesh.id() {
            true => Some(0),
            false if connected.contains(&member) => Some(1),
            false => alive.contains(&member).then_some(2),
        };
        let shares = self.assign(&placement, distance);
        let members: Vec<NodeId> = shares.keys().copied().collect();
        let wake = mesh.call(move |node, clock| {
            members.iter().for_each(|it| node.wake(clock.now, *it));
        });
        wake.await.ok_or(QueryError::Stopped)?;
        Ok(shares)
    }

    /// Gives each open partition to the nearest replica that was not asked for it yet. Among equally
    /// near ones, the replica with the smallest share gets it.
    fn assign(
        &mut self,
        placement: &Placement,
        distance: impl Fn(NodeId) -> Option<u8>,
    ) -> BTreeMap<NodeId, Partitions> {
        let mut shares: BTreeMap<NodeId, Partitions> = BTreeMap::new();
        for partition in self.open.iter() {
            let is_new = |it: &&NodeId| self.asked.get(it).is_none_or(|it| !it.contains(partition));
            let replicas = placement.replicas(partition).iter().filter(is_new);
            let ranked = replicas.filter_map(|member| {
                let load = shares.get(member).map_or(0, Partitions::len);
                Some((distance(*member)?, load, *member))
            });
            if let Some((_, _, member)) = ranked.min() {
                shares.entry(member).or_default().insert(partition);
                self.asked.entry(member).or_default().insert(partition);
            }
        }
        shares
    }

    /// Records the answer of a member. Returns its rows, or `None` if other replicas have to be asked.
    fn accept(
        &mut self,
        given: &Partitions,
        answer: Result<ScannedShare, QueryError>,
    ) -> Result<Option<RowSet>, QueryError> {
        match answer {
            Ok(ScannedShare { rows, covered }) if covered.iter().all(|it| given.contains(it)) => {
                self.open.retain(|partition| !covered.contains(partition));
                Ok(Some(rows))
            }
            Err(error) if !error.may_pass() && error != QueryError::Stopped => Err(error),
            Ok(_) | Err(_) => Ok(None),
        }
    }
}
