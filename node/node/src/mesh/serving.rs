//! The jobs that the API server and its synced folders ask of a node. Applications do not need
//! them, and they may change in any release. A result is `None` if the node has stopped.
#![allow(missing_docs, reason = "internal")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::CausalContext;
use meshwork_membership::{NodeId, State};
use meshwork_protocol::Node;
use meshwork_protocol::internals::{disk_wait, silent_members, stalled_members};
use meshwork_store::encryption::DataFiles;
use meshwork_sync::{Grant, Key, Prefix, Right, StoreFailure};

use crate::driver::limits::Limits;
use crate::mesh::Mesh;
use crate::spans::Span;
use crate::transfer::Contents;
use crate::transfer::figures::UnsafeContents;

/// The namespaces for claims, and their latest known acceptors.
#[derive(Debug)]
pub struct ClaimsStatus {
    pub namespaces: Vec<String>,
    pub epoch: u64,
    pub acceptors: Vec<String>,
    pub is_changing: bool,
}

#[doc(hidden)]
impl Mesh {
    /// Returns the value of a type that all handles share while any caller holds it.
    pub fn shared<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.running.extensions.get("")
    }
}

/// Waits for a turn of the event loop. Returns `false` if the node has stopped.
pub async fn responds(mesh: &Mesh) -> bool {
    mesh.call(|_, _| ()).await.is_some()
}

/// Returns the reason why the node stores no changes, if there is any.
pub async fn store_failure(mesh: &Mesh) -> Option<StoreFailure> {
    mesh.call(|node, _| node.store_failure().cloned()).await?
}

/// The disks and the members for which this node waits in vain.
#[derive(Debug, Default)]
pub struct NodeStalls {
    /// The age of the oldest unfinished write, if the store of this node is stalled.
    pub store: Option<Duration>,
    /// The age of the oldest unfinished operation on the contents of files, if it is too old.
    pub contents: Option<Duration>,
    /// The names of the other members with a stalled disk.
    pub disks: Vec<String>,
    /// The names of the members that answer probes but no requests, with the length of the wait.
    pub silent: Vec<(String, Duration)>,
}

pub async fn node_stalls(mesh: &Mesh) -> Option<NodeStalls> {
    let me = mesh.id();
    let contents = mesh.running.contents.as_ref();
    let contents = contents.and_then(|it| it.store().hangs_for());

    mesh.call(move |node, _| {
        let is_stalled = node.store_failure() == Some(&StoreFailure::Stalled);
        let others = stalled_members(node).into_iter().filter(|it| it.0 != me);
        NodeStalls {
            store: is_stalled.then(|| disk_wait(node)),
            contents,
            disks: others.map(|(_, name)| name).collect(),
            silent: silent_members(node),
        }
    })
    .await
}

/// Whether this node's copy of a key has seen these writes, even if they have expired.
pub async fn has_writes(mesh: &Mesh, key: &Key, writes: CausalContext) -> Option<bool> {
    let (key, short) = (key.clone(), key.position().short());
    mesh.call(move |node, _| {
        node.replication().has_mirror_seen(&key, &writes)
            || node.replication_mut().has_writes(short, &writes)
    })
    .await
}

/// Returns the fewest replicas that have a write of this node, or `None` if all have a quorum.
pub async fn copies_least(mesh: &Mesh, prefix: Option<Prefix>) -> Option<usize> {
    mesh.call(move |node, _| node.replication().copies_least(prefix.as_ref()))
        .await?
}

/// Whether a member has a right to a file.
pub(crate) fn member_may(node: &Node, member: NodeId, right: Right, file: &Key) -> bool {
    let grants = node.grants_of(member);
    grants.is_none_or(|all| all.iter().any(|it| it.allows(right, Some(&file.into()))))
}

/// Returns the keys that a synced folder mirrors: its namespace, or only its target if this node may
/// not read all of the namespace.
pub async fn mirror_for(mesh: &Mesh, target: &Prefix) -> Prefix {
    let (whole, grants) = (Prefix::whole(&target.namespace), mesh.own_grants().await);
    match grants.is_none_or(|all| all.iter().any(|it| it.allows(Right::Read, Some(&whole)))) {
        true => whole,
        false => target.clone(),
    }
}

/// The keys under a prefix that are not safe yet.
#[derive(Clone, Debug, Default)]
pub struct UndeliveredKeys {
    /// The size of the changes that wait in the outbox.
    pub bytes: u64,
    /// The members that this node waits for.
    pub members: BTreeSet<NodeId>,
}

/// Returns `None` if the mirror of a prefix is current, this node's writes to it are delivered, and
/// a server has answered the last [comparison](compare_with_servers). A server does not wait for
/// sleeping members.
pub async fn undelivered_keys(mesh: &Mesh, prefix: Prefix) -> Option<UndeliveredKeys> {
    let is_owing = file_contents(mesh).is_some_and(|it| it.owed().count(Some(&prefix)) > 0);
    let (me, mirror) = (mesh.id(), mirror_for(mesh, &prefix).await);
    let found = mesh.call(move |node, clock| {
        let is_current = match node.members().any(|it| it.state == State::Alive) {
            // After a restart, a complete mirror still lacks the latest changes.
            true => {
                !node.replication().mirrors_behind().contains_key(&mirror)
                    || can_rely_on_server(node, me)
            }
            false => may_others_sleep(node, me),
        };
        let mut members = node.unconfirmed_servers(clock.now);
        if is_current && !is_owing && members.is_empty() && node.has_arrived(Some(&prefix)) {
            // Only now does the mirror have all versions that it will compare.
            let replication = node.replication_mut();
            members = replication.servers_behind_mirror(clock.now, &mirror);
            if members.is_empty() {
                return None;
            }
        }

        // A sleeping laptop lacks the changes as well, but no wait depends on it.
        let undelivered = node.undelivered(Some(&prefix)).unwrap_or_default();
        let servers = node.placement().servers();
        let lacking = undelivered.waits_for.into_keys();
        members.extend(lacking.filter(|it| servers.is_empty() || servers.contains(it)));
        let bytes = undelivered.bytes;
        Some(UndeliveredKeys { bytes, members })
    });
    found.await.unwrap_or(Some(UndeliveredKeys::default()))
}

/// Begins to compare the keys on this node with the servers, because a user waits for them.
pub async fn compare_with_servers(mesh: &Mesh) {
    mesh.call(|node, clock| node.replication_mut().compare_with_servers(clock.now))
        .await;
}

/// Returns the contents that no server keeps, or no other member in a mesh without servers.
pub fn unsafe_contents(mesh: &Mesh) -> UnsafeContents {
    let contents = file_contents(mesh);
    contents.map_or_else(UnsafeContents::default, |it| it.figures().unsafe_contents())
}

/// Returns the names of other members, with the reasons why they take no data.
pub async fn member_names(mesh: &Mesh, members: BTreeSet<NodeId>) -> Vec<String> {
    let names = mesh.call(move |node, clock| {
        let offers = node.survey_room(clock.now).offers;
        let named = node.members().filter(|it| members.contains(&it.id));
        let described = named.map(|member| {
            let offer = offers.iter().find(|it| it.id == member.id);
            let is_full = offer.is_some_and(|it| it.room.is_full || it.room.mib == 0);
            let name = &member.meta.name;
            match member.state {
                State::Alive if is_full => format!("{name} (no room)"),
                State::Alive => name.clone(),
                State::Suspect | State::Down | State::Left => format!("{name} (offline)"),
            }
        });
        described.collect()
    });
    names.await.unwrap_or_default()
}

/// Returns the grants of a member, which are empty for an administrator.
pub async fn grants_of_member(mesh: &Mesh, id: NodeId) -> Vec<Grant> {
    let grants = mesh.call(move |node, _| Some(node.grants_of(id)?.to_vec()));
    grants.await.flatten().unwrap_or_default()
}

/// Whether the mesh has no other member.
pub async fn is_only_member(mesh: &Mesh) -> bool {
    let is_only = mesh.call(|node, _| node.members().all(|it| it.state == State::Left));
    is_only.await == Some(true)
}

/// Reports this node's view of the claims.
pub async fn claims_status(mesh: &Mesh) -> Option<ClaimsStatus> {
    let status = mesh.call(|node, _| {
        let namespaces = node.replication().policies().claim_namespaces();
        let epoch = node.claims().epoch();
        ClaimsStatus {
            namespaces: namespaces.map(str::to_owned).collect(),
            epoch: epoch.number,
            acceptors: epoch.acceptors.values().map(ToString::to_string).collect(),
            is_changing: node.claims().is_changing(),
        }
    });
    status.await
}

/// Derives a key for one purpose, which is the same on all members and unknown to others.
pub fn derive_key(mesh: &Mesh, purpose: &str) -> [u8; 32] {
    blake3::derive_key(purpose, &mesh.running.mesh_key)
}

/// Returns a name that no node has used or will use.
pub fn unused_name(mesh: &Mesh) -> String {
    mesh.running.unused_name()
}

/// Returns the `tracing` span for tasks that belong to a node, and not to their caller.
pub fn node_span(mesh: &Mesh) -> tracing::Span {
    mesh.running.span.0.clone()
}

/// Whether an exporter of traces is configured.
pub fn exports_spans(mesh: &Mesh) -> bool {
    mesh.running.spans.is_some()
}

/// Whether a write that was just answered has removed the deadline of its key without being asked to.
pub fn has_ended_lifetime(mesh: &Mesh, dot: meshwork_crdt::Dot) -> bool {
    mesh.running.ended_lifetimes.contains(dot)
}

/// Passes a span to the exporter, if there is any.
pub fn export_span(mesh: &Mesh, span: Span) {
    if let Some(sink) = &mesh.running.spans {
        sink.take(span);
    }
}

/// Whether the data folder is encrypted, so that no file in it may hold a plain secret.
pub fn is_encrypted(mesh: &Mesh) -> bool {
    mesh.running.is_encrypted()
}

/// Gives access to small files in the data folder. A simulated node has none.
pub fn data_files(mesh: &Mesh) -> Option<&DataFiles> {
    mesh.running.files.as_ref()
}

/// Gives access to the contents of files and their transfer. A simulated node has none.
pub fn file_contents(mesh: &Mesh) -> Option<&Contents> {
    mesh.running.contents.as_ref()
}

/// Gives access to the memory and the threads that the clients of all APIs share.
pub fn client_limits(mesh: &Mesh) -> &Limits {
    &mesh.running.limits
}

/// Lets the requests of a handle count towards the shares of a user.
pub fn set_user(mesh: &mut Mesh, user: Option<std::sync::Arc<str>>) {
    mesh.user = user;
}

/// Returns the user that [`set_user`] has set.
pub fn user_of(mesh: &Mesh) -> Option<&str> {
    mesh.user.as_deref()
}

/// Whether the comparisons with the only server bring all of its keys here. No quorum confirms a mirror
/// while a laptop sleeps and the server recovers from a snapshot.
fn can_rely_on_server(node: &Node, me: NodeId) -> bool {
    let mut held = node.placement().held_by(me).iter();
    node.placement().servers().len() == 1 && held.all(|it| node.replication().is_whole(it))
}

/// Whether this node is current while no other member is reachable: it is alone, or a server.
fn may_others_sleep(node: &Node, me: NodeId) -> bool {
    node.members().all(|it| it.state == State::Left) || node.placement().servers().contains(&me)
}
