//! Gateways: limited members that serve the leaves of a ticket, also without their uplink.
//!
//! The gateways of a ticket are the members with a grant for its records, which lie in an area of
//! their own. A gateway mirrors this area, the revocations, the names, and the keys of its leaves.

use meshwork_leaf_core::Gateways;
use meshwork_membership::NodeId;
use meshwork_protocol::{Clock, Node};
use meshwork_sync::internals::has_partial_list;
use meshwork_sync::{Grant, Prefix, Right, SETTLED};

use super::records::{NAMESPACE, REVOKED, ROSTER, SITE};
use super::tickets::{TicketRecord, addresses_of};
use crate::driver::InviteError;
use crate::mesh::Mesh;

const NOT_COVERED: &str = "a gateway must be a limited member, and its rights must cover those of the leaves: see `meshwork members limit --help`";
const GATEWAYS_MAX: usize = 8;
/// The number of mirrored prefixes from which no name is added, so that room remains for others.
const NAMES_MIRRORED_MAX: usize = 224;

fn record_grant(right: Right, name: &str) -> Grant {
    let (namespace, name) = (NAMESPACE.into(), name.into());
    let within = Some(Prefix { namespace, name });
    Grant { right, within }
}

fn shared_grants() -> [Grant; 3] {
    [
        (Right::Read, REVOKED),
        (Right::Read, ROSTER),
        (Right::Write, SETTLED),
    ]
    .map(|(right, name)| record_grant(right, name))
}

/// Returns the ticket with the area to which a grant applies.
fn site_of(grant: &Grant) -> Option<&str> {
    let within = grant
        .within
        .as_ref()
        .filter(|it| it.namespace == NAMESPACE)?;
    let area = str::from_utf8(&within.name).ok()?;
    area.strip_prefix(SITE)?.strip_suffix('/')
}

/// Whether a member is the gateway of any ticket.
pub(super) fn is_gateway(node: &Node, member: NodeId) -> bool {
    let mut grants = node.grants_of(member).into_iter().flatten();
    grants.any(|it| site_of(it).is_some())
}

/// Takes the grants of a member in words, and returns those that it has because it is a gateway.
pub fn grants_for_leaves(may: &[String]) -> Vec<&str> {
    let any_site = record_grant(Right::Write, SITE).to_string();
    let shared = shared_grants().map(|it| it.to_string());

    let is_gateway = may.iter().any(|it| it.starts_with(&any_site));
    let is_for_leaves = |grant: &&String| grant.starts_with(&any_site) || shared.contains(grant);

    match is_gateway {
        true => Vec::from_iter(may.iter().filter(is_for_leaves).map(String::as_str)),
        false => Vec::new(),
    }
}

/// Returns the part of a prefix before its first placeholder.
fn fixed_part(prefix: &Prefix) -> Prefix {
    let fixed = prefix.name.split(|it| *it == b'{').next();
    Prefix {
        namespace: prefix.namespace.clone(),
        name: fixed.unwrap_or_default().into(),
    }
}

/// Returns the tickets for which a member is a gateway.
fn sites_of(node: &Node, member: NodeId) -> Vec<TicketRecord> {
    let ids = node
        .grants_of(member)
        .into_iter()
        .flatten()
        .filter_map(site_of);
    ids.filter_map(|id| TicketRecord::find(node, id)).collect()
}

/// Returns the rights of a member as the gateway of those tickets that its own rights cover.
fn with_sites(own: &[Grant], sites: &[TicketRecord]) -> Vec<Grant> {
    let is_own = |it: &&Grant| site_of(it).is_none() && !shared_grants().contains(it);
    let mut grants: Vec<Grant> = own.iter().filter(is_own).cloned().collect();
    let covered = sites.iter().filter(|it| it.is_covered_by(&grants));
    let areas = Vec::from_iter(covered.map(|it| record_grant(Right::Write, &it.area())));
    if !areas.is_empty() {
        grants.extend(areas.into_iter().chain(shared_grants()));
    }
    grants
}

impl TicketRecord {
    fn is_covered_by(&self, grants: &[Grant]) -> bool {
        self.grants.iter().all(|wanted| {
            let keys = wanted.within.as_ref().map(fixed_part);
            let is_read = wanted.right == Right::Read;
            let right = if is_read { Right::Read } else { Right::Write };
            grants.iter().any(|it| it.allows(right, keys.as_ref()))
        })
    }

    pub(super) fn has_gateway(&self, node: &Node, member: NodeId) -> bool {
        let area = record_grant(Right::Write, &self.area());
        let grants = node.grants_of(member).filter(|it| it.contains(&area));
        self.is_site && !node.is_removed(member) && grants.is_some_and(|it| self.is_covered_by(it))
    }

    pub(super) fn gateway_ids(&self, node: &Node) -> Vec<NodeId> {
        let limited = node.replication().policies().limited_members();
        let limited = self.is_site.then_some(limited).into_iter().flatten();
        limited.filter(|it| self.has_gateway(node, *it)).collect()
    }

    pub(super) fn gateways(&self, node: &Node, me: NodeId) -> Gateways {
        let ids = self.gateway_ids(node);
        let addresses = (!ids.is_empty()).then(|| addresses_of(node, me, |it| ids.contains(&it)));
        Gateways {
            addresses: addresses.unwrap_or_default(),
            members: ids.iter().map(|it| *it.as_bytes()).collect(),
        }
    }

    pub(super) fn check_gateways(&self, node: &Node, ids: &[NodeId]) -> Result<(), InviteError> {
        let fits = |id: &NodeId| {
            !node.is_removed(*id) && node.grants_of(*id).is_some_and(|it| self.is_covered_by(it))
        };
        Err(InviteError::Terms(match ids {
            [] => return Ok(()),
            _ if !self.is_site => {
                "only a ticket for leaves that was created with --via can have gateways"
            }
            _ if ids.len() > GATEWAYS_MAX => "a ticket can have at most 8 gateways",
            _ if ids.iter().all(fits) => return Ok(()),
            _ => NOT_COVERED,
        }))
    }

    /// Makes exactly these members the gateways of the ticket.
    pub(super) fn set_gateways(
        &self,
        node: &mut Node,
        clock: Clock,
        ids: &[NodeId],
    ) -> Result<(), InviteError> {
        for member in ids.iter().copied().chain(self.gateway_ids(node)) {
            let mut sites = sites_of(node, member);
            sites.retain(|it| it.id != self.id);
            sites.extend(ids.contains(&member).then(|| self.clone()));
            let own = node
                .grants_of(member)
                .ok_or(InviteError::Terms(NOT_COVERED))?;
            let grants = with_sites(own, &sites);
            node.limit_member(clock, member, Some(&grants))
                .or(Err(InviteError::Terms(
                    "the gateway has too many rights or tickets: a member can have 32 rights",
                )))?;
        }
        Ok(())
    }
}

impl Mesh {
    /// Adds the rights with which a member stays the gateway of its tickets.
    pub(crate) async fn with_gateway_rights(
        &self,
        member: NodeId,
        grants: Vec<Grant>,
    ) -> Option<Vec<Grant>> {
        self.call(move |node, _| match sites_of(node, member) {
            sites if sites.is_empty() => grants,
            sites => with_sites(&grants, &sites),
        })
        .await
    }

    /// Mirrors the roster entry of a leaf, if this node is a gateway that mirrors no others.
    pub(super) async fn mirror_name(&self, entry: Prefix) -> Option<()> {
        let me = self.id();
        self.call(move |node, _| {
            let mirrored = node.replication().kept_prefixes();
            if mirrored.contains_key(&entry) || !has_partial_list(node.replication().policies(), &me) {
                return;
            }

            if mirrored.len() >= NAMES_MIRRORED_MAX {
                tracing::warn!(
                    "this gateway stores no more names, and needs its uplink to serve further leaves: see `meshwork members limit --member-list whole`"
                );
            } else if let Err(error) = node.replication_mut().keep_prefix(entry) {
                tracing::warn!(%error, "this gateway needs its uplink to serve a named leaf");
            }
        })
        .await
    }

    /// Mirrors the keys with which this node serves its sites, until it stops.
    pub(super) async fn mirror_sites(&self) -> Option<()> {
        let (mut settings, me) = (self.setting_changes().await?, self.id());
        loop {
            self.call(move |node, _| {
                // The roster has the names of the leaves of all customers.
                let is_partial = has_partial_list(node.replication().policies(), &me);
                let hidden = is_partial.then(|| record_grant(Right::Read, ROSTER));

                for site in sites_of(node, me) {
                    let records = shared_grants()
                        .into_iter()
                        .filter(|it| it.right == Right::Read && Some(it) != hidden.as_ref());
                    let records = records.chain([record_grant(Right::Write, &site.area())]);
                    let read = records
                        .chain(site.grants)
                        .filter(|it| it.right != Right::Append);
                    for prefix in read.filter_map(|it| it.within.as_ref().map(fixed_part)) {
                        if !node.replication().kept_prefixes().contains_key(&prefix)
                            && let Err(error) = node.replication_mut().keep_prefix(prefix)
                        {
                            tracing::warn!(%error, "this gateway needs its uplink to serve leaves");
                        }
                    }
                }
            })
            .await?;
            settings.changed().await.ok()?;
        }
    }
}
