//! A diagnosis of the network around a node, with advice for its operator.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use meshwork_base::address::Address;
use meshwork_base::internals::shell_word;
use meshwork_base::wall_clock;
use meshwork_membership::NodeId;
use meshwork_net::{NamedPlace, Net, Resolver, Transport, WEB_PORT};
use meshwork_protocol::{MemberStatus, Status, Word, known_word};
use meshwork_sync::{RefusedKey, Refuser};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::old_members::advise_on_old_members;
use super::renewals::describe_late_renewals;
use super::rollback::{audit_progress, describe_rollback};
use crate::mesh::Mesh;

/// The ways in which a node reaches the other members, as tested during [`Mesh::diagnose`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct Diagnosis {
    /// Whether the node reaches no other member although the mesh has some, so that its answers may
    /// be outdated.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub isolated: bool,
    /// The other members that have neither left nor been removed, at most 16.
    pub members: Vec<TriedMember>,
    /// The addresses on which the node listens.
    pub listening: Vec<SocketAddr>,
    /// The addresses at which other members see this node, the latest first.
    pub seen_at: Vec<SocketAddr>,
    /// Whether a router separates the node from the members, because they see it at an address on
    /// which it does not listen.
    pub behind_router: bool,
    /// Whether the node looks for direct connections through routers (hole punching).
    pub finds_ways: bool,
    /// The external address that the router forwards to this node on its request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opened: Option<SocketAddr>,
    /// Whether the machine has a public IPv6 address.
    pub ipv6: bool,
    /// Whether the node looks for members on its local network.
    pub looks_nearby: bool,
    /// Whether the node relays connections between members that cannot reach each other.
    pub carries_links: bool,
    /// Readable advice. It is empty if there are no problems.
    pub advice: Vec<String>,
}

/// The result of testing one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct TriedMember {
    /// The id of the member, 64 hexadecimal digits.
    pub id: String,
    /// The readable name of the member.
    pub name: String,
    /// The state of the member: `alive`, `suspect` (it does not answer), or `down` (it has not
    /// answered for longer).
    #[serde(deserialize_with = "known_word")]
    pub state: Word,
    /// Whether the member answers over QUIC, which uses UDP, at one of its addresses.
    pub udp: bool,
    /// Whether the member answers over TCP.
    pub tcp: bool,
    /// Whether the member answers over a WebSocket in TLS. `None` if it has no address with port
    /// 443, the only port that is tested for this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub web: Option<bool>,
    /// Whether this node has a connection to the member.
    pub linked: bool,
    /// The member that relays this connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub through: Option<String>,
}

impl Diagnosis {
    /// Maximum number of members that are tested.
    pub const MEMBERS_MAX: usize = 16;
}

impl Mesh {
    /// Tests how this node reaches the other members, which takes up to six seconds.
    ///
    /// Returns `None` if the node has stopped, and an empty diagnosis in a simulated mesh.
    pub async fn diagnose(&self) -> Option<Diagnosis> {
        let status = self.status().await?;
        let Some(net) = &self.running.net else {
            return Some(Diagnosis::default());
        };
        let here = |member: &&MemberStatus| {
            !member.me && matches!(member.state, "alive" | "suspect" | "down")
        };
        let others = status.members.iter().filter(here);
        let tried = others
            .take(Diagnosis::MEMBERS_MAX)
            .map(|member| try_member(net, member));
        let members = join_all(tried).await;
        let (listening, seen_at) = (net.listening(), net.seen_at());
        let opened = net.opened();
        let is_own = |seen: &SocketAddr| listening.contains(seen) && Some(*seen) != opened;
        let mut found = Diagnosis {
            isolated: status.isolated,
            members,
            behind_router: seen_at.first().is_some_and(|seen| !is_own(seen)),
            finds_ways: net.limits().hole_punching,
            opened,
            ipv6: listening.iter().any(|address| is_public_v6(address.ip())),
            looks_nearby: net.limits().nearby,
            carries_links: net.limits().relay,
            listening,
            seen_at,
            advice: Vec::new(),
        };
        found.advice = found.advise(&status);
        found.advice.extend(describe_rollback(self).await);
        found.advice.extend(describe_late_renewals(self).await);
        found.advice.extend(advise_on_uploads(self));
        found.advice.extend(advise_on_old_members(self).await);
        let audit = audit_progress(self).await?;
        if audit.partitions_unchecked > 0 {
            found.advice.push(format!("the last `meshwork doctor --deep` could not compare {} partitions with all replicas. Repeat it when these are online, complete, and run 0.3.0 or later", audit.partitions_unchecked));
        }
        for key in audit.differing {
            found.advice.push(format!("{key} had different contents under the same version, as after writes by two copies of one machine. It may lack a value or a sum of either copy: compare it with `meshwork history {}`, and write it again if this advice returns", shell_word(&key)));
        }
        let problems = self.availability().await?.problems;
        found
            .advice
            .extend(problems.iter().map(ToString::to_string));
        let refused = self.call(|node, _| {
            let refused = node.replication().refused_keys().take(KEYS_NAMED);
            refused.cloned().collect::<Vec<_>>()
        });
        for refused in refused.await? {
            found.advice.push(advise_on_key(&refused, &status));
        }
        Some(found)
    }
}

async fn try_member(net: &Net, member: &MemberStatus) -> TriedMember {
    let told = member.addresses.iter().take(ADDRESSES_TRIED);
    let told: Vec<Address> = told.filter_map(|address| address.parse().ok()).collect();
    // Each name is resolved separately, so that a dead name server does not delay the others.
    let resolver = Resolver::default();
    let look_up = |address| timeout(PATIENCE, resolver.resolve(std::slice::from_ref(address)));
    let found = join_all(told.iter().map(look_up)).await.into_iter();
    let mut places: Vec<NamedPlace> = found.flatten().flatten().flatten().collect();
    places.truncate(ADDRESSES_TRIED);
    let is_web = |place: &&NamedPlace| place.at.port() == WEB_PORT;
    let by = |transport: Transport| {
        let fits = |place: &&NamedPlace| transport != Transport::Web || is_web(place);
        let tried = places.iter().filter(fits).filter_map(|place| {
            let peer: NodeId = member.id.parse().ok()?;
            let answered = net.try_way(peer, place.clone(), transport);
            Some(timeout(PATIENCE, answered))
        });
        join_all(tried)
    };
    let (udp, tcp, web) = tokio::join!(by(Transport::Quic), by(Transport::Tcp), by(Transport::Web));
    let any = |tried: Vec<Result<Result<bool, _>, _>>| {
        tried.into_iter().any(|one| matches!(one, Ok(Ok(true))))
    };
    TriedMember {
        id: member.id.clone(),
        name: member.name.clone(),
        state: member.state,
        udp: any(udp),
        tcp: any(tcp),
        web: (!web.is_empty()).then(|| any(web)),
        linked: member.link.is_some(),
        through: member.link.as_ref().and_then(|link| link.through.clone()),
    }
}

impl Diagnosis {
    fn advise(&self, status: &Status) -> Vec<String> {
        let mut advice = advise_on_disks(status);
        advice.extend(advise_on_files(status));
        if status.clock_is_ahead || wall_clock::now_s() < wall_clock::CERTIFICATES_FROM_S {
            advice.push("this machine's clock is wrong: set it".into());
        }
        advice.extend(status.strong.no_majority.clone());
        advice.extend(status.strong.out.clone());
        let mut listening = self.listening.iter().map(SocketAddr::ip).peekable();
        if listening.peek().is_some() && listening.all(|ip| ip.is_loopback()) {
            advice.push("other machines cannot reach this node, because it listens on 127.0.0.1 only. Set `listen = \"0.0.0.0:7117\"` in settings.toml, and restart the node".into());
        }
        if self.members.is_empty() {
            advice.push("this node is alone in its mesh. To add a machine: `meshwork invite`. To find members that have moved: `meshwork connect HOST:PORT`".into());
            return advice;
        }
        if self.isolated {
            advice.push("this node is isolated: it reaches no other member. Reads may be outdated; writes are saved here and sent later".into());
        }
        let any = |fits: fn(&TriedMember) -> bool| self.members.iter().any(fits);
        if any(|member| member.tcp) && !any(|member| member.udp) {
            advice.push("no UDP gets through this network, so TCP is used, which is slower when packets are lost. If you can, allow outgoing UDP in the firewall".into());
        }
        if any(|member| member.web == Some(true)) && !any(|member| member.udp || member.tcp) {
            advice.push("members are reached only by HTTPS, at port 443, which is slower. If this network blocks other ports, allow outgoing UDP in the firewall".into());
        }
        if let Some(carried) = self.names(|member| member.through.is_some()) {
            let port = self.listening.first().map_or(0, SocketAddr::port);
            advice.push(match self.finds_ways {
                true => format!("{carried}: linked through another member, because there is no direct way. For a faster link, let the router here or there forward port {port} (UDP and TCP) to its machine"),
                false => format!("{carried}: linked through another member. To let this node look for a direct way, remove `hole_punching = false` from settings.toml"),
            });
        }
        // In a large mesh, most links rest.
        let rests = |id: &str| status.members.iter().any(|it| it.id == id && it.rests);
        if let Some(refused) = self.names(|it| !it.linked && it.answers() && !rests(&it.id)) {
            advice.push(format!(
                "{refused}: answers, but the connection is refused. Often a clock is wrong: compare `date -u` on both machines. If this node was removed, `meshwork status` says so. The logs of both nodes show the reason"
            ));
        }
        if any(|member| !member.answers() && (!member.linked || member.through.is_some())) {
            advice.extend(meshwork_base::platform::LOCAL_NETWORK_ADVICE.map(String::from));
        }
        if !any(|member| member.linked || member.answers()) {
            advice.push("no member answers. Check that this machine is online. If the other machines have moved, give this node the address of one: `meshwork connect HOST:PORT`. If this network allows only web pages, one member must listen at port 443".into());
            return advice;
        }
        let is_missing = |member: &TriedMember| !member.linked && !member.answers();
        if let Some(off) = self.names(|member| is_missing(member) && member.state == "down") {
            advice.push(format!("{off}: down, no member has heard from it for a while. Start it, or check its network"));
        }
        if let Some(silent) = self.names(|member| member.linked && member.state == "down") {
            advice.push(format!("{silent}: connected, but down, because its messages do not arrive. Check that its process runs, and that the network passes large packets: a tunnel often needs a lower MTU"));
        }
        if let Some(missing) = self.names(|member| is_missing(member) && member.state != "down") {
            advice.push(format!("there is no way to {missing}, directly or through another member. Add a member that both can reach, such as one in the cloud (a release after 0.1.0, without `relay = false`)"));
        }
        advice
    }

    /// Returns the names of the members that fit, or `None` if there are none.
    fn names(&self, fits: impl Fn(&TriedMember) -> bool) -> Option<String> {
        let found = self.members.iter().filter(|member| fits(member));
        let names: Vec<&str> = found.map(|member| member.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }
}

/// Returns advice if interrupted uploads take more space than is left for files.
fn advise_on_uploads(mesh: &Mesh) -> Option<String> {
    let contents = mesh.running.contents.as_ref()?;
    let uploads = contents.uploads().list();
    let bytes: u64 = uploads
        .iter()
        .filter(|it| !it.is_running)
        .map(|it| it.bytes)
        .sum();
    let mib = bytes.div_ceil(1 << 20);
    (bytes > contents.store().free_bytes()).then(|| format!("interrupted uploads take {mib} MiB, and the disk has less room left for files: list them with `meshwork files uploads`, and add --discard to delete them"))
}

/// Returns advice about disks that accept no writes, on this node and on other members.
fn advise_on_disks(status: &Status) -> Vec<String> {
    let here = status.store_failure.iter();
    let mut advice: Vec<String> = here
        .map(|failure| {
            format!("this node refuses writes, and its data becomes outdated: {failure}")
        })
        .collect();
    let others = status.members.iter().filter(|member| !member.me);
    advice.extend(others.filter_map(|member| {
        let name = &member.name;
        Some(match member.disk.as_deref()? {
            "full" => format!(
                "the disk of {name} is full: free some space there. Until then it stores no new data"
            ),
            _ => format!("the disk of {name} has failed: replace it, and restart the node"),
        })
    }));
    advice
}

/// Returns advice about a key that one replica refuses to take from another.
fn advise_on_key(refused: &RefusedKey, status: &Status) -> String {
    let RefusedKey { key, reason, .. } = refused;
    let id = refused.peer.to_string();
    let member = status.members.iter().find(|member| member.id == id);
    let peer = member.map_or(&*id, |member| &member.name);
    let (from, to) = match refused.by {
        Refuser::Us => (peer, "this node"),
        Refuser::Peer => ("this node", peer),
    };
    format!(
        "the key {key} cannot be copied from {from} to {to}: {reason}. If {to} runs an earlier release, upgrade it. Otherwise save the value on {from}, and delete the key there"
    )
}

/// Returns advice about files whose content is on too few machines for lack of room.
fn advise_on_files(status: &Status) -> Option<String> {
    let short = status.files.short;
    let others = status.members.iter().filter(|member| !member.me);
    let mut others = others.filter(|member| member.state == "alive").peekable();
    others.peek()?;
    let has_room = |member: &MemberStatus| member.room_bytes > Some(0) && !member.room_is_full;
    // Copying takes its time, and is no problem.
    (short > 0 && !others.any(has_room)).then(|| {
        format!(
            "the content of {short} files is on too few machines, because no other member has room for it. On a machine with free space, set `room` in settings.toml, such as `room = \"500G\"`, and restart the node"
        )
    })
}

impl TriedMember {
    fn answers(&self) -> bool {
        self.udp || self.tcp || self.web == Some(true)
    }
}

fn is_public_v6(address: IpAddr) -> bool {
    address.is_ipv6() && !meshwork_base::address::is_local(address)
}

/// Timeout of one test, which is longer than any handshake takes.
const PATIENCE: Duration = Duration::from_secs(3);
/// Number of addresses that are tested for a member. Its best addresses come first.
const ADDRESSES_TRIED: usize = 4;
/// Maximum number of refused keys that are named.
const KEYS_NAMED: usize = 20;

#[cfg(test)]
mod tests {
    use meshwork_protocol::FilesStatus;

    use super::*;

    fn member(name: &str, [udp, tcp, linked]: [bool; 3]) -> TriedMember {
        TriedMember {
            name: name.into(),
            udp,
            tcp,
            linked,
            ..TriedMember::default()
        }
    }

    fn advice(members: Vec<TriedMember>) -> String {
        let diagnosis = Diagnosis {
            members,
            listening: vec!["192.0.2.1:7117".parse().unwrap()],
            finds_ways: true,
            ..Diagnosis::default()
        };
        diagnosis.advise(&Status::default()).join("\n")
    }

    #[test]
    fn full_disks_are_told_of_here_and_elsewhere() {
        let status = Status {
            store_failure: Some("the disk is full".into()),
            ..Status::default()
        };
        let advice = advise_on_disks(&status);
        assert!(matches!(advice.as_slice(), [here] if here.ends_with("the disk is full")));
        assert!(advise_on_disks(&Status::default()).is_empty());
    }

    #[test]
    fn files_on_too_few_machines_need_room_elsewhere() {
        let advice = |room_bytes, short| {
            let other = MemberStatus {
                state: "alive",
                room_bytes,
                ..MemberStatus::default()
            };
            let files = FilesStatus {
                short,
                ..FilesStatus::default()
            };
            advise_on_files(&Status {
                members: vec![other],
                files,
                ..Status::default()
            })
        };
        assert!(advice(Some(0), 2).unwrap().contains("500G"));
        assert!(advice(None, 2).is_some());
        assert_eq!(advice(Some(1 << 30), 2), None);
        assert_eq!(advice(Some(0), 0), None);
        assert_eq!(advise_on_files(&Status::default()), None);
    }

    #[test]
    fn each_trouble_has_its_advice_and_none_has_none() {
        let well = member("a", [true; 3]);
        assert_eq!(advice(vec![well.clone()]), "");
        assert!(advice(Vec::new()).contains("meshwork invite"));
        assert!(advice(vec![member("a", [false, true, true])]).contains("no UDP"));
        let by_web = TriedMember {
            web: Some(true),
            ..member("a", [false, false, true])
        };
        assert!(advice(vec![by_web]).contains("only by HTTPS"));
        assert!(advice(vec![member("a", [false; 3])]).contains("online"));
        assert!(advice(vec![member("a", [true, true, false])]).contains("clock"));
        assert!(advice(vec![well.clone(), member("b", [false; 3])]).contains("no way to b"));
        let carried = TriedMember {
            through: Some("a".into()),
            ..member("b", [false, false, true])
        };
        let off = TriedMember {
            state: "down",
            ..member("b", [false; 3])
        };
        assert!(advice(vec![off.clone()]).contains("online"));
        assert!(advice(vec![well.clone(), off]).ends_with("Start it, or check its network"));
        let silent = TriedMember {
            state: "down",
            ..member("b", [true; 3])
        };
        assert!(advice(vec![well.clone(), silent]).contains("MTU"));
        assert!(advice(vec![well, carried]).contains("port 7117"));
        let isolated = Diagnosis {
            isolated: true,
            members: vec![member("a", [false; 3])],
            ..Diagnosis::default()
        };
        let advice = isolated.advise(&Status::default()).join("\n");
        assert!(advice.contains("isolated") && advice.contains("online"));
    }
}
