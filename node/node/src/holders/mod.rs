//! Decides on which members the content of files is stored.
//!
//! Each content has a number of copies, two by default, on members that [offer room](space). All
//! nodes select the same [members](crate::copies::map). A node that has a content makes sure that these keep it,
//! and deletes its own copy only if they have [promised](plan) to do so. Contents to which no file
//! refers are deleted everywhere.
//!
//! ```text
//!            members, errands        contents that are due
//! transfer ───────────────▶ service ◀────────────────────── schedule
//!     ▲                      │    ▲
//!     └── tasks, need, room  ◀    ▼
//!         keys, disk, members    plan
//! ```
//!
//! The [`plan`] decides, without sockets, disk or clock, so that the simulator runs it as well. The
//! [`schedule`] chooses the contents to look after. The [`service`] passes events to both, and
//! starts the [`tasks`] that wait for something. It looks after contents
//!
//! * when a file of this node refers to them;
//! * when members join, leave, or have been down for an hour;
//! * after an erasure or a purge;
//! * once an hour in any case, to find contents that files do not need any more.
//!
//! The [`ledger`] keeps the contents within the room and the cache, and evicts them by their [`uses`].
//!
//! Each holder records its [copy](crate::copies), and each replica keeps an [`account`] of these records.
//!
//! In a mesh with several zones, each copy goes to another zone, and three zones get three copies.
//!
//! A user can select namespaces to store all their files on this node. The [`mirror`] fetches them.
//! In a large mesh, the node announces these and its large contents, and looks up other [`providers`].
//! Each content is [verified](verify) once a month, so that a damaged copy is noticed and repaired.
#![allow(missing_docs, reason = "internal")]

pub(crate) mod account;
mod cache;
mod carried;
pub(crate) mod ledger;
mod mirror;
pub(crate) mod need;
mod owed;
pub(crate) mod plan;
pub(crate) mod providers;
mod readers;
mod relayed;
mod schedule;
mod service;
pub(crate) mod space;
mod sweep;
mod tasks;
mod uploads;
mod uses;
mod verify;

use std::sync::Arc;

use meshwork_base::internals::tasks::spawn;
use service::HolderService;
pub(crate) use space::FileSpace;
use tasks::HolderTools;

use crate::admin::erasures::follow_erasures;
use crate::mesh::Mesh;

/// Looks after the contents of a node until it stops.
pub(crate) fn start(mesh: &Mesh, space: FileSpace) {
    let Some(contents) = mesh.running.contents.clone() else {
        return;
    };
    let Some(errands) = contents.take_errands() else {
        return;
    };
    let tools = HolderTools {
        mesh: mesh.downgrade(),
        contents,
        mirrored: Arc::default(),
    };
    spawn(uploads::end_uploads(tools.clone(), follow_erasures(mesh)));
    spawn(verify::verify_all(tools.clone()));
    spawn(owed::add_owed(tools.clone()));
    spawn(carried::fetch_carried(tools.clone()));
    spawn(mirror::mirror_all(tools.clone()));
    spawn(providers::offer_all(tools.clone()));

    let service = HolderService::new(mesh.id(), tools, space, mesh.replica());
    spawn(service.run(errands, follow_erasures(mesh)));
}
