//! The routes of the node, its members and its tokens.

use meshwork_sync::Right::{Admin, Invite, Read};
#[cfg(test)]
use serde_json::{Map, Value};

use super::super::needs::RouteRight::{AnyToken, Everywhere, Machine, Prefix};
use super::super::{
    archives, backup, dashboard, erasures, fleet, folders, links, members, mesh_keys, node, quotas,
    schemas, tokens, uploads, usage, users,
};
#[cfg(test)]
use super::About;
use super::routes;
#[cfg(test)]
use crate::answers::Done;
#[cfg(test)]
use crate::answers::erasures::ErasureReport;
#[cfg(test)]
use crate::answers::files::UploadList;
#[cfg(test)]
use crate::answers::fleet::{LeafLabels, LeafPage, LeafReplaced, TicketList};
#[cfg(test)]
use crate::answers::folders::{AppliedRewind, FolderRewind, FolderStatus, SyncedFolderList};
#[cfg(test)]
use crate::answers::links::{MeshLinkList, MeshLinkStatus};
#[cfg(test)]
use crate::answers::members::{
    AddressForgotten, AuditReport, DoctorReport, MemberList, MemberRemoved, MemberRights,
    NamedMember, ZonesRemoved,
};
#[cfg(test)]
use crate::answers::mesh_keys::{MeshKeyChain, MeshKeyList};
#[cfg(test)]
use crate::answers::node::{
    ArchiveProgress, InviteAnswer, Liveness, NodeLeft, NodeReport, NodeStays, PlacementAnswer,
    Readiness, UsageAnswer,
};
#[cfg(test)]
use crate::answers::quotas::{PrefixUsageList, QuotaList};
#[cfg(test)]
use crate::answers::schemas::{MisfitList, SchemaList, SchemaSet};
#[cfg(test)]
use crate::answers::tokens::{DashboardLink, OwnToken, TokenAnswer, TokenList, TokenRevoked};
#[cfg(test)]
use crate::answers::users::UserList;

routes! {
    /// Check that the API is open
    GET "/health" => node::health, Health, AnyToken, About::default()
        .answer::<Liveness>("The API is open.");

    /// Check whether the node accepts writes
    GET "/ready" => node::ready, Ready, AnyToken, About::default()
        .query::<node::ReadyQuery>()
        .answer::<Readiness>("The node accepts writes, and has the services in `need`.")
        .answer_with::<Readiness>(503, "The node does not accept writes, or lacks a service.");

    /// Metrics in the text format of Prometheus
    GET "/metrics" => node::metrics, Metrics, Everywhere(Read), About::default()
        .answer_text("The metrics.");

    /// The description of this API
    GET "/v1/openapi.json" => node::openapi, Node, AnyToken, About::default()
        .answer::<Map<String, Value>>("The description, in OpenAPI 3.1.");

    /// The state of the node, its members and its data
    GET "/v1/status" => node::status, Node, Everywhere(Read), About::default()
        .query::<node::StatusQuery>()
        .answer::<NodeReport>("The state.");

    /// Test the connections to other members
    ///
    /// Takes up to 6 s. The node tries each member by UDP (QUIC), by TCP and, if the member uses
    /// port 443, by WebSocket in TLS, whether or not it is connected already.
    GET "/v1/doctor" => members::doctor, Node, Everywhere(Read), About::default()
        .answer::<DoctorReport>("The protocols that the network permits, and advice.");

    /// Compare the contents of this node's keys with their other replicas, and repair differences
    ///
    /// Begins an audit unless one is in progress, and answers at once.
    POST "/v1/audit" => members::begin_audit, Node, Everywhere(Admin), About::default()
        .answer::<AuditReport>("The audit has begun.");

    /// Show the progress and the result of the latest audit
    GET "/v1/audit" => members::audit, Node, Everywhere(Read), About::default()
        .answer::<AuditReport>("The state of the audit.");

    /// Report the progress of a continuous backup
    ///
    /// `meshwork backup --follow` calls this. The node shows the lag in its status and its metrics.
    POST "/v1/archives" => archives::report, Node, Everywhere(Admin), About::default()
        .body::<ArchiveProgress>()
        .answer::<Done>("The report is noted.");

    /// Show the members that hold each of the 4,096 partitions
    GET "/v1/placement" => dashboard::placement, Node, Everywhere(Read), About::default()
        .answer::<PlacementAnswer>("The placement, as this node knows it.");

    /// Show memory and disk usage over the last hour
    ///
    /// The API server for applications takes the samples. They survive a restart of the node.
    GET "/v1/history" => usage::history, Node, Everywhere(Read), About::default()
        .answer::<UsageAnswer>("The samples, the oldest first.");

    /// List the members, including former ones
    GET "/v1/members" => members::list, Node, Everywhere(Read), About::default()
        .answer::<MemberList>("This node first, then the others by id.");

    /// Remove a machine that is gone for good
    ///
    /// The member no longer counts as a replica, its partitions are copied from the other replicas,
    /// and no member admits it again. With a new ticket, the machine can join as a new member. 409
    /// `alive`: the member is alive, and neither `at_once` nor `force` is set. 409 `last_copies`: files
    /// may be lost, and `accept_loss` is not set. 403
    /// `member_limited`: this node is a limited member.
    POST "/v1/members/remove" => members::remove, Node, Everywhere(Admin), About::default()
        .body::<members::MemberRemoval>()
        .answer::<MemberRemoved>("The member is removed.").fails(&[404, 504]);

    /// Remove all machines of lost zones
    ///
    /// The request can be repeated. 404 `no_such_member`: a zone is unknown. 409 `myself`: this node
    /// is in such a zone. 409 `alive`: a member is connected. 409 `early`: a member is not yet known
    /// to be down. 409 `last_copies`: files may be lost, and `accept_loss` is not set.
    POST "/v1/members/remove-zones" => members::remove_zones, Node, Everywhere(Admin), About::default()
        .body::<members::ZoneRemoval>()
        .answer::<ZonesRemoved>("The members, and the cost of their loss.").fails(&[404]);

    /// Make a member a server, cold storage, or an ordinary member again
    ///
    /// Replicas are placed on servers first, and the contents of files on cold storage. `cold` keeps
    /// the role of a server. A member that is offline takes the role on when it
    /// returns. 409 `bad_role`: the member has left, is ephemeral, or holds no replicas.
    POST "/v1/members/role" => members::role, Node, Everywhere(Admin), About::default()
        .body::<members::WantedRole>()
        .answer::<NamedMember>("The role is assigned.").fails(&[404, 507]);

    /// Limit the rights of a member
    ///
    /// The other members enforce the limits, whatever program the machine runs: they refuse changes
    /// that the member may not write, and send it no keys that it may not read. A limited member
    /// holds no replicas for others and admits no machines. It uses strong keys, locks and
    /// sequences under the same grants. 409 `old_release`: a member runs release 0.1.0.
    POST "/v1/members/limit" => members::limit, Node, Everywhere(Admin), About::default()
        .body::<members::MemberLimits>()
        .answer::<MemberRights>("The new rights of the member.").fails(&[404, 504]);

    /// List the valid mesh keys
    GET "/v1/mesh-keys" => mesh_keys::list, Node, Everywhere(Admin), About::default()
        .answer::<MeshKeyList>("The keys that can continue or restore the mesh.");

    /// Certify a new mesh key
    ///
    /// The earlier keys stay valid until the new key is confirmed. 409 `bad_mesh_key`: the id is in
    /// use. 409 `early`: this node has met no member yet.
    POST "/v1/mesh-keys" => mesh_keys::certify, Node, Everywhere(Admin), About::default()
        .body::<mesh_keys::NewMeshKey>()
        .answer::<MeshKeyChain>("The chain to save with the secret key.").fails(&[507]);

    /// Confirm that a new mesh key is saved, and revoke all others
    ///
    /// 409 `bad_mesh_key`: the key is unknown or revoked.
    POST "/v1/mesh-keys/confirm" => mesh_keys::confirm, Node, Everywhere(Admin), About::default()
        .body::<mesh_keys::NewMeshKey>()
        .answer::<MeshKeyList>("The remaining key.").fails(&[507]);

    /// List the unfinished uploads on this node
    GET "/v1/uploads" => uploads::list, Node, Machine, About::default()
        .query::<uploads::UploadsQuery>()
        .answer::<UploadList>("The running and the interrupted uploads.");

    /// Discard unfinished uploads on this node
    DELETE "/v1/uploads" => uploads::discard, Node, Machine, About::default()
        .query::<uploads::UploadsQuery>()
        .answer::<UploadList>("The discarded uploads.");

    /// Erase prefixes on all nodes, for good
    ///
    /// Waits for the reachable members. Later writes under the prefixes fail with 409 `erased`.
    POST "/v1/erasures" => erasures::erase, Node, Everywhere(Admin), About::default()
        .body::<erasures::ErasedPaths>()
        .answer::<ErasureReport>("The erased and the refused prefixes, and unfinished members.");

    /// List the erased prefixes
    GET "/v1/erasures" => erasures::list, Node, Everywhere(Admin), About::default()
        .answer::<ErasureReport>("The prefixes, and unfinished members.");

    /// Accept writes under erased prefixes again
    ///
    /// 503 `unavailable`: a member has not confirmed this. 409 `erased`: a shorter prefix is erased.
    POST "/v1/erasures/reopen" => erasures::reopen, Node, Everywhere(Admin), About::default()
        .body::<erasures::ErasedPaths>()
        .answer::<ErasureReport>("The prefixes are open.").fails(&[507]);

    /// Set the JSON Schema for the records below a pattern, on all nodes
    ///
    /// Writes that break it fail with 400 `schema`.
    PUT "/v1/schemas" => schemas::set, Node, Everywhere(Admin), About::default()
        .query::<schemas::SchemaQuery>().body::<serde_json::Value>()
        .answer::<SchemaSet>("The schema is set.").fails(&[507]);

    /// List the schemas
    GET "/v1/schemas" => schemas::list, Node, Everywhere(Admin), About::default()
        .answer::<SchemaList>("All schemas.");

    /// Remove a schema on all nodes
    DELETE "/v1/schemas" => schemas::remove, Node, Everywhere(Admin), About::default()
        .query::<schemas::SchemaQuery>()
        .answer::<Done>("The schema is removed.").fails(&[404, 507]);

    /// Find the stored records that do not fit a schema
    GET "/v1/schemas/misfits" => schemas::misfits, Node, Everywhere(Admin), About::default()
        .query::<schemas::MisfitQuery>()
        .answer::<MisfitList>("The result for up to 1,000 keys.").fails(&[404]);

    /// Set or remove a quota on all nodes
    ///
    /// Writes beyond it fail with 507 `over_quota`.
    PUT "/v1/quotas" => quotas::set, Node, Everywhere(Admin), About::default()
        .body::<quotas::NewQuota>()
        .answer::<QuotaList>("All quotas.").fails(&[507]);

    /// List the quotas
    GET "/v1/quotas" => quotas::list, Node, Everywhere(Admin), About::default()
        .answer::<QuotaList>("All quotas.");

    /// List the users and projects with the most data
    GET "/v1/usage" => quotas::usage, Node, Prefix(Read), About::default()
        .query::<quotas::UsageQuery>()
        .answer::<PrefixUsageList>("The prefixes that have a quota, the largest first.");

    /// List the signed-in users of this node, with their replicas and refused writes
    ///
    /// The node keeps this list in memory. It has the connected users, and about 1,000 others.
    GET "/v1/users" => users::list, Node, Everywhere(Admin), About::default()
        .query::<users::UsersQuery>()
        .answer::<UserList>("The users.");

    /// Issue a ticket for members or leaves
    POST "/v1/invites" => node::invite, Node, Everywhere(Invite), About::default()
        .body::<node::Invitation>().optional()
        .answer::<InviteAnswer>("The ticket. Keep it as secret as a password.");

    /// List tickets
    GET "/v1/invites" => fleet::tickets, Node, Everywhere(Invite), About::default()
        .answer::<TicketList>("The tickets, without their secrets.");

    /// Revoke a ticket
    POST "/v1/invites/revoke" => fleet::revoke_ticket, Node, Everywhere(Admin), About::default()
        .body::<fleet::TicketRevocation>()
        .answer::<Done>("The ticket admits no further machine.").fails(&[404, 507]);

    /// List leaves
    GET "/v1/leaves" => fleet::leaves, Node, Everywhere(Read), About::default()
        .query::<fleet::LeafQuery>()
        .answer::<LeafPage>("A page of leaves.").fails(&[400, 504]);

    /// Revoke a leaf for good
    POST "/v1/leaves/revoke" => fleet::revoke_leaf, Node, Everywhere(Admin), About::default()
        .body::<fleet::LeafRevocation>()
        .answer::<Done>("Each member refuses the leaf once it learns of this.").fails(&[504, 507]);

    /// Set labels of a leaf
    POST "/v1/leaves/set" => fleet::label, Node, Everywhere(Admin), About::default()
        .body::<fleet::LabelChanges>()
        .answer::<LeafLabels>("The leaf gets the rights for its labels.").fails(&[404, 409]);

    /// Revoke a leaf, and give its name to the next device
    POST "/v1/leaves/replace" => fleet::replace, Node, Everywhere(Admin), About::default()
        .body::<fleet::LeafReplacement>()
        .answer::<LeafReplaced>("The name is free.").fails(&[404]);

    /// Change the rights, the rate or the quota of all leaves of a ticket
    POST "/v1/leaves/limit" => fleet::limit, Node, Everywhere(Admin), About::default()
        .body::<fleet::LeafLimits>()
        .answer::<Done>("The terms are changed.").fails(&[404, 507]);

    /// Hand the data over, leave the mesh for good, and stop
    ///
    /// Continues if the client disconnects.
    POST "/v1/leave" => node::leave, Node, Machine, About::default()
        .body::<node::LeaveQuery>().optional()
        .answer::<NodeLeft>("The node has left.");

    /// Cancel leaving
    ///
    /// Possible until the node says goodbye to the other members. The node takes back the
    /// partitions that other nodes had taken over, and the request to leave is answered with 409.
    DELETE "/v1/leave" => node::stay, Node, Machine, About::default()
        .answer::<NodeStays>("Whether the node stays.");

    /// Add an address at which to look for members
    ///
    /// For a mesh in which all machines have new addresses. The node remembers the address, and
    /// tries it again while the member there is not connected. It accepts the connection only if
    /// the other end proves that it is a member of this mesh.
    POST "/v1/connect" => members::connect, Node, Machine, About::default()
        .body::<members::MemberAddress>()
        .answer::<NamedMember>("The member at this address, which is now connected.").fails(&[504]);

    /// Delete an address at which the node looks for members
    ///
    /// An open connection stays.
    POST "/v1/disconnect" => members::disconnect, Node, Machine, About::default()
        .body::<members::MemberAddress>()
        .answer::<AddressForgotten>("The node does not use the address any more.");

    /// Create an address that opens the dashboard, signed in
    ///
    /// This needs the token in `door.token`, or that of an earlier address, which then ends. The new
    /// token begins with `mwd_`. It grants everything on this API server except synced folders, for a
    /// day or until the node stops.
    POST "/v1/dashboard" => dashboard::link, Node, Machine, About::default()
        .answer::<DashboardLink>("The address.");

    /// Stop the node
    POST "/v1/stop" => node::stop, Node, Machine, About::default()
        .answer::<Done>("The node is about to stop.");

    /// Simulate broken connections to these members, and to no others
    ///
    /// Only on a node that runs with `--allow-faults`. An empty list repairs all connections.
    POST "/v1/faults/cut" => node::cut, Node, Machine, About::default()
        .body::<node::Cut>()
        .answer::<Done>("The connections are cut.");

    /// Show the name and rights of the token in the request
    ///
    /// Every valid token may do this.
    GET "/v1/token" => tokens::own, Node, AnyToken, About::default()
        .answer::<OwnToken>("The name and rights of the token.");

    /// List the tokens of applications
    GET "/v1/tokens" => tokens::list, Node, Everywhere(Admin), About::default()
        .answer::<TokenList>("The tokens that are not revoked.");

    /// Create a token for an application
    ///
    /// Every node accepts the token, for these rights only. The right to write keys includes the
    /// right to read them.
    POST "/v1/tokens" => tokens::create, Node, Everywhere(Admin), About::default()
        .body::<tokens::WantedToken>().optional()
        .answer::<TokenAnswer>("The token.").fails(&[507]);

    /// Revoke a token
    ///
    /// This node refuses the token at once, and the other nodes do as soon as they learn of it.
    DELETE "/v1/tokens/{id}" => tokens::revoke, Node, Everywhere(Admin), About::default()
        .answer::<TokenRevoked>("The token is revoked, if it existed.");

    /// List the links from other meshes
    GET "/v1/links" => links::list, Node, Everywhere(Read), About::default()
        .answer::<MeshLinkList>("The links with their lag.");

    /// Link a prefix from another mesh
    ///
    /// The node checks each address first. A link with the same prefix and source is replaced, and
    /// keeps its position. 403 `link_refused`: a mesh refuses the token or the prefix. 503
    /// `unavailable`: the source cannot be reached, or this mesh has no quorum.
    POST "/v1/links" => links::create, Node, Everywhere(Admin), About::default()
        .body::<links::WantedLink>()
        .answer::<MeshLinkStatus>("The link, which copies in the background.");

    /// Remove a link
    DELETE "/v1/links/{id}" => links::remove, Node, Everywhere(Admin), About::default()
        .answer::<Done>("The link is removed. Its keys stay.").fails(&[404]);

    /// Serve the link of another mesh
    ///
    /// Only for nodes, with a token that may link the prefix in the request.
    POST "/v1/link-stream" => links::stream, Watch, AnyToken, About::default()
        .bytes("The request.").answer_bytes("Changes, digests or content under the prefix.");

    /// Export or import replicated state
    ///
    /// Only for `meshwork backup` and `meshwork restore` of the same release as the node: the
    /// encoding may change.
    POST "/v1/backup/state" => backup::call, Node, Everywhere(Admin), About::default()
        .bytes("The request.").answer_bytes("The result.").fails(&[504]);

    /// Read the content of a long file by its hash
    GET "/v1/backup/content" => backup::export_content, Node, Everywhere(Admin), About::default()
        .query::<backup::SavedContentQuery>().answer_bytes("The content.");

    /// Supply the content of a long file that the mesh has lost
    ///
    /// 400 `bad_backup`: the body has another hash.
    PUT "/v1/backup/content" => backup::import_content, Node, Everywhere(Admin), About::default()
        .query::<backup::SavedContentQuery>().bytes("The content.")
        .answer::<Done>("This node has the content.").fails(&[507]);

    /// List the folders of this machine that are in sync with files in the mesh
    ///
    /// The routes of folders accept only the token in `door.token`, on the API for programs on the
    /// machine of the node.
    GET "/v1/folders" => folders::list, Node, Machine, About::default()
        .answer::<SyncedFolderList>("The folders with their states.");

    /// Keep a folder in sync
    ///
    /// If the folder is in sync already, this changes its options.
    POST "/v1/folders" => folders::sync, Node, Machine, About::default()
        .body::<folders::FolderBody>()
        .answer::<FolderStatus>("The node compares the folder with the files in the mesh.")
        .fails(&[404, 504, 507]);

    /// List the changes that return a synced folder to an earlier time
    ///
    /// This changes nothing. 409 `no_history`: the folder is paused, the time is older than the
    /// history, or no server answers.
    GET "/v1/folders/rewind" => folders::rewind, Node, Machine, About::default()
        .query::<folders::RewindQuery>()
        .answer::<FolderRewind>("The changes.")
        .fails(&[404, 409, 504]);

    /// Return a synced folder to an earlier time
    ///
    /// The node restores the listed versions, and deletes files last. A failed restore loses no file.
    POST "/v1/folders/rewind" => folders::apply_rewind, Node, Machine, About::default()
        .body::<folders::RewindBody>()
        .answer::<AppliedRewind>("The files that were not changed.")
        .fails(&[404, 409, 504]);

    /// Change the sync of a folder, or the files in it
    POST "/v1/folders/{word}" => folders::change, Node, Machine, About::default()
        .word(folders::CHANGES, "`stop` ends the sync, and the files stay. If a large part of the \
            folder was deleted, `confirm` deletes these files in the mesh, and `undo` brings them \
            back. If the folder has `old_files`, `confirm` sends them and deletes the missing files, \
            and `undo` returns to the files of the mesh. `fetch` gets the content of placeholders, and `free` lets files become \
            placeholders. `resolve` keeps one version of a file, and deletes the others. `scan` \
            looks for changes now.")
        .body::<folders::ChangeBody>()
        .answer::<FolderStatus>("The state before the change, which the node carries out next.")
        .fails(&[404, 504, 507]);
}
