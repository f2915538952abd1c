//! The part of `/v1/where` that says which members have the content of a file.

use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_node::internals::files::FileEntry;
use meshwork_node::internals::holders::{
    ContentCopies, CopyEvidence, CopyKind, file_providers, find_copies,
};
use meshwork_node::internals::mesh::file_contents;
use meshwork_node::internals::transfer::{ContentPlaces, Contents};
use meshwork_node::{Mesh, Options};
use meshwork_protocol::Status;
use meshwork_protocol::internals::ProviderReport;
use meshwork_sync::Key;

use super::receipts::replica;
use crate::answers::files::{
    ContentCopy, FileCopies, FileHolder, FileProvider, FileProviders, FileTier,
};
use crate::answers::members::ReplicaState;

/// Returns the tier, the copies and the providers of a long file, or `None` for any other key.
pub(super) async fn file_sources(
    mesh: &Mesh,
    key: Key,
    timeout: Duration,
) -> Option<(Option<FileTier>, FileCopies, FileProviders)> {
    let contents = file_contents(mesh)?;
    let entry = FileEntry::new(mesh.clone(), key.clone(), Options::default());
    let file = entry.read().await.ok()??.into_latest();
    let id = file.reference().map(|_| file.content_id())?;

    let ids = [id];
    let (mut places, mut found, report) = tokio::join!(
        contents.places(&ids),
        find_copies(mesh, &ids, CopyEvidence::Answer),
        file_providers(mesh, key, id, timeout)
    );
    let mut places = places.pop()?;
    if contents.loans().has(id) && !places.holders.contains(&mesh.id()) {
        places.holders.push(mesh.id());
    }

    // The lookup may have added providers to a partial member list.
    let status = mesh.status().await?;
    let tier = file_tier(contents, &places, &status);
    let copies = file_copies(&found.pop()?.copies, &status);
    Some((tier, copies, providers(&places.holders, &report?, &status)))
}

fn file_copies(copies: &ContentCopies, status: &Status) -> FileCopies {
    let holders = copies.holders.iter().map(|(holder, kind)| {
        let ReplicaState { id, name, .. } = replica(*holder, status);
        let in_folder = *kind == CopyKind::Folder;
        FileHolder {
            id,
            name,
            in_folder,
        }
    });
    FileCopies {
        state: copies.state,
        holders: holders.collect(),
    }
}

/// Returns the tier of a content, in a mesh with cold storage.
fn file_tier(contents: &Contents, places: &ContentPlaces, status: &Status) -> Option<FileTier> {
    let copies = places.holders.iter().filter_map(|holder| {
        let ReplicaState { id, name, .. } = replica(*holder, status);
        let tier = contents.tier_of(*holder)?;
        Some(ContentCopy { id, name, tier })
    });

    Some(FileTier {
        tier: contents.tier_at(places)?,
        copies: copies.collect(),
    })
}

/// Lists the members that have confirmed their copy, and then the other results of the lookup.
fn providers(holders: &[NodeId], report: &ProviderReport, status: &Status) -> FileProviders {
    let found = report.providers.iter().map(|it| it.id);
    let unconfirmed = found.filter(|id| !holders.contains(id));

    let members = holders.iter().copied().chain(unconfirmed).map(|member| {
        let found = report.providers.iter().find(|it| it.id == member);
        let known_by = match found {
            _ if holders.contains(&member) => "answer",
            Some(found) if found.has_content => "record",
            Some(_) | None => "mirror",
        };

        let ReplicaState { id, name, .. } = replica(member, status);
        FileProvider {
            id,
            name,
            known_by: known_by.to_owned(),
            nearby: found.is_some_and(|it| it.is_nearby),
        }
    });
    FileProviders {
        members: members.collect(),
        hops: report.hops,
    }
}
