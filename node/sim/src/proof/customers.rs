//! The gateways of two customers have partial lists in the mesh of one operator.
//!
//! No frame to a gateway of the first customer, and no record on its disk, may contain a
//! [secret](crate::secrets) of the second one. The gateways must work nevertheless.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_membership::{MemberRole, NodeId};
use meshwork_node::internals::access::{known_token, store_token};
use meshwork_node::internals::admin::{erase, pending_erasers};
use meshwork_node::internals::quotas::set_quota;
use meshwork_node::{Mesh, Options};
use meshwork_protocol::internals::{ANNOUNCED_BYTES_MIN, offer_content};
use meshwork_protocol::{Battery, StoreOwner};
use meshwork_sync::internals::{QuotaLimits, QuotaRule};
use meshwork_sync::{Grant, Key, Level, Prefix, Right, TokenRecord};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::proof::bulk::Worked;
use crate::secrets::Secret;
use crate::simulation::Simulation;
use crate::violation::Violation;
use crate::world::{Setup, World, random_stream};

struct CustomerRun {
    world: World,
    rng: ChaCha8Rng,
}

const SERVERS: [usize; 3] = [0, 1, 2];
/// Machines of the operator that hold no replicas.
const LAPTOPS: [usize; 2] = [3, 4];
const ACME: [usize; 3] = [5, 6, 7];
/// The last of these has the whole list.
const RIVAL: [usize; 3] = [8, 9, 10];
const MACHINES: usize = 11;

/// The time in which a change has to arrive.
const ARRIVES_WITHIN: Duration = Duration::from_secs(90);

/// Runs the customers of a seed.
///
/// # Errors
/// If a secret leaks, a change does not reach a gateway, or another promise is broken.
pub fn run_customers(seed: u64) -> Result<(), Violation> {
    Simulation::new(Setup::lan(seed, MACHINES)).run(|world| async move {
        let rng = random_stream(seed, 191);
        let played = CustomerRun { world, rng }.play().await;
        played.map_err(|error| Violation::Client(format!("among customers: {error}")))
    })?
}

/// Starts a mesh with three servers, in which some machines are gateways with partial lists that
/// mirror their prefixes. All other machines know the whole list from their start.
///
/// # Errors
/// If a server stops, or a gateway gets no list.
pub async fn start_with_gateways(
    world: &World,
    gateways: &BTreeMap<usize, Prefix>,
) -> Result<(), Box<dyn std::error::Error>> {
    for machine in 0..world.machines() {
        match SERVERS.contains(&machine) {
            true => world.set_role(machine, MemberRole::Server),
            false => world.store_nothing(machine),
        }
    }
    for (gateway, prefix) in gateways {
        let mirrors = [prefix.clone()].into();
        world.inner.borrow_mut().machines[*gateway].mirrors = mirrors;
    }
    world.acquaint(|machine| !gateways.contains_key(&machine));

    world.start(0);

    // A listed machine with an unknown issuer would count as admitted by each limited one.
    let chains = (1..world.machines()).map(|it| (world.id_of(it), world.id_of(0)));
    let chains = Vec::from_iter(chains);
    world.with_node(0, |node, clock| {
        node.note_lineage(clock.wall_ms, chains.iter())
    })?;
    for machine in 1..world.machines() {
        let grants = gateways.get(&machine).map(partial_grants);
        world.admit(machine, grants)?;
    }

    // Simulated nodes show no certificates, so only the records tell a server which peers are limited.
    let whole = (1..world.machines()).filter(|it| !gateways.contains_key(it));
    whole.for_each(|it| world.start(it));
    world.sleep(Duration::from_secs(2)).await;
    gateways.keys().for_each(|it| world.start(*it));
    world.sleep(Duration::from_secs(10)).await;

    for (gateway, prefix) in gateways {
        world.mirror_prefix(*gateway, prefix);
    }
    Ok(())
}

fn partial_grants(prefix: &Prefix) -> Vec<Grant> {
    let firmware = Grant {
        right: Right::Read,
        within: "firmware/".parse().ok(),
    };
    vec![write_grant(prefix), firmware, Grant::PARTIAL_LIST]
}

fn write_grant(prefix: &Prefix) -> Grant {
    Grant {
        right: Right::Write,
        within: Some(prefix.clone()),
    }
}

impl World {
    fn id_of(&self, machine: usize) -> NodeId {
        self.inner.borrow().machines[machine].id
    }

    /// Records the admission of a machine on the founder, as for a ticket.
    fn admit(&self, machine: usize, grants: Option<Vec<Grant>>) -> Worked {
        let id = self.id_of(machine);
        self.with_node(0, |node, clock| {
            let limited = node.limit_member(clock, id, grants.as_deref());
            node.enrol_member(clock, id);
            limited
        })??;
        Ok(())
    }

    /// Returns the machines in the list of a node.
    fn listed_on(&self, machine: usize) -> Worked<BTreeSet<usize>> {
        let ids = self.with_node(machine, |node, _| {
            Vec::from_iter(node.members().map(|it| it.id))
        })?;
        let inner = self.inner.borrow();
        Ok(ids.into_iter().filter_map(|id| inner.number(id)).collect())
    }
}

impl CustomerRun {
    async fn play(&mut self) -> Worked {
        self.start().await?;
        self.configure_both().await?;

        for _ in 0..2 {
            self.disturb().await;
            self.check_lists().await?;
        }
        self.fetch_from_stranger().await?;
        self.sync_without_uplink().await?;
        self.end_rights().await?;

        for gateway in ACME {
            if let Some(secret) = self.world.inner.borrow().stored_secret(gateway) {
                return Err(format!("n{gateway} has stored {secret}").into());
            }
        }
        self.lift_limits().await
    }

    async fn start(&mut self) -> Worked {
        let [.., whole] = RIVAL;
        let rival: Prefix = "shops/rival/".parse()?;
        let mut gateways = BTreeMap::new();
        for gateway in ACME {
            gateways.insert(gateway, "shops/acme/".parse()?);
            self.world.inner.borrow_mut().machines[gateway].secrets = self.secrets_of_rival();
        }
        gateways.extend(RIVAL.map(|it| (it, rival.clone())));

        if self.rng.random_bool(0.3) {
            self.world.set_battery(ACME[1], Battery::InUse);
        }
        start_with_gateways(&self.world, &gateways).await?;

        let id = self.world.id_of(whole);
        let grants = vec![write_grant(&rival)];
        let mesh = self.mesh(0)?.with_whole_member_lists();
        Ok(mesh.limit_member(id, Some(grants)).await?)
    }

    fn secrets_of_rival(&self) -> Vec<Secret> {
        let secret = |meaning: String, bytes: &[u8]| Secret {
            meaning,
            bytes: bytes.to_vec(),
        };
        let mut secrets = vec![secret("a name with \"rival\"".into(), b"rival")];

        let inner = self.world.inner.borrow();
        for number in RIVAL {
            let machine = &inner.machines[number];
            let record = data_encoding::BASE32_NOPAD.encode(machine.id.as_bytes());
            secrets.extend([
                secret(format!("the id of n{number}"), &machine.id.as_bytes()[..12]),
                secret(
                    format!("the record of n{number}"),
                    record.to_lowercase().as_bytes(),
                ),
                secret(
                    format!("the address of n{number}"),
                    machine.address.as_bytes(),
                ),
            ]);
        }
        secrets
    }

    /// Gives each customer records of all kinds, and data.
    async fn configure_both(&self) -> Worked {
        let operator = self.mesh(LAPTOPS[0])?;
        for (name, gateway) in [("acme", ACME[0]), ("rival", RIVAL[0])] {
            let prefix: Prefix = format!("shops/{name}/").parse()?;
            let stored = store_token(&operator, name, token(name, &prefix)).await;
            stored.ok_or("a node has stopped")??;

            let mut quota = QuotaRule::parse(&prefix.to_string()).ok_or("no pattern")?;
            quota.limits = QuotaLimits {
                keys: Some(1_000),
                ..QuotaLimits::default()
            };
            set_quota(&operator, quota).await?;
            operator
                .set_schema(&format!("{prefix}orders/"), "{}")
                .await?;
            erase(&operator, format!("{prefix}people/")).await?;

            let shops = self.mesh(gateway)?.namespace("shops")?;
            let shops = shops.with(Options::level(Level::Quorum));
            shops.put(&format!("{name}/till"), "open").await?;
        }

        // A server reports its watches to its neighbours, and the strong group its namespaces to all.
        for server in SERVERS {
            let watch = self.mesh(server)?.watch("shops/rival/".parse()?).await;
            let world = self.world.clone();
            self.world.spawn(async move {
                world.sleep(ARRIVES_WITHIN).await;
                drop(watch);
            });
        }
        let bank = operator.strong("rival-bank")?;
        bank.within(ARRIVES_WITHIN).create().await?;

        self.until("all have carried out their erasures", async || {
            Ok(pending_erasers(&operator)
                .await
                .is_some_and(|it| it.is_empty()))
        })
        .await?;

        let gateway = self.mesh(ACME[2])?;
        self.until("a gateway has its token and its schema", async || {
            Ok(known_token(&gateway, "acme").await.is_some() && gateway.schemas().len() == 1)
        })
        .await
    }

    /// Switches some machines off until they count as down, and on again.
    async fn disturb(&mut self) {
        let off = Vec::from_iter((0..MACHINES).filter(|_| self.rng.random_bool(0.3)));
        off.iter().for_each(|it| self.world.kill(*it));

        let seconds = self.rng.random_range(1..90);
        self.world.sleep(Duration::from_secs(seconds)).await;
        off.iter().for_each(|it| self.world.start(*it));
    }

    async fn check_lists(&self) -> Worked {
        let key: Key = "shops/acme/till".parse()?;
        let replicas_on = |machine| {
            self.world.with_node(machine, |node, _| {
                node.placement()
                    .replicas(key.position().partition())
                    .to_vec()
            })
        };

        for gateway in ACME {
            let needed = SERVERS.into_iter().chain(ACME).filter(|it| *it != gateway);
            let needed = Vec::from_iter(needed.map(|it| self.world.id_of(it)));
            self.until(
                "a gateway sees its servers and neighbours alive",
                async || {
                    self.world.with_node(gateway, |node, _| {
                        let is_live =
                            |id: &NodeId| node.member(*id).is_some_and(|it| it.state.is_live());
                        needed.iter().all(is_live)
                    })
                },
            )
            .await?;

            if replicas_on(gateway)? != replicas_on(0)? {
                return Err(format!("n{gateway} computes other replicas than a server").into());
            }
            let store = self.world.inner.borrow().machines[RIVAL[0]].replica;
            if self
                .world
                .with_node(gateway, |node, _| node.owner_of(store))?
                == StoreOwner::Gone
            {
                return Err(format!("n{gateway} takes an unknown member for gone").into());
            }
        }
        Ok(())
    }

    /// A laptop of the operator has a film of each customer. A gateway finds only its own.
    async fn fetch_from_stranger(&self) -> Worked {
        let [_, laptop] = LAPTOPS;
        let [own, foreign] = ["shops/acme/film", "shops/foreign/film"].map(Key::parse);
        let (own, foreign) = (own?, foreign?);

        for (file, root) in [(own.clone(), [1; 32]), (foreign.clone(), [2; 32])] {
            self.world.with_node(laptop, |node, clock| {
                offer_content(node, clock.now, file, root, ANNOUNCED_BYTES_MIN);
            })?;
        }
        self.world.sleep(Duration::from_secs(30)).await;

        let [reader, ..] = ACME;
        let found = self.world.look_up(reader, own, [1; 32]).await?;
        if !found.contains(&laptop) {
            return Err(format!("n{reader} finds {found:?} instead of n{laptop}").into());
        }
        self.world.reach(reader, laptop).await?;

        match self
            .world
            .look_up(reader, foreign, [2; 32])
            .await?
            .is_empty()
        {
            true => Ok(()),
            false => Err(format!("n{reader} finds a file that it may not read").into()),
        }
    }

    async fn sync_without_uplink(&self) -> Worked {
        let others = Vec::from_iter((0..MACHINES).filter(|it| !ACME.contains(it)));
        self.world.split(&[&ACME, &others]);
        self.world.sleep(Duration::from_secs(60)).await;

        let [writer, _, reader] = ACME;
        self.world.kill(reader);
        let shops = self.mesh(writer)?.namespace("shops")?;
        let shops = shops.with(Options::level(Level::Any));
        shops.counter("acme/sold").add(5).await?;
        self.world.start(reader);

        self.until_sold("a neighbour has a sale without the uplink", reader)
            .await?;
        self.world.heal();
        self.until_sold("a server has the sale", 0).await?;
        self.check_lists().await
    }

    async fn until_sold(&self, what: &str, machine: usize) -> Worked {
        let shops = self.mesh(machine)?.namespace("shops")?;
        let sold = shops
            .with(Options::level(Level::Local))
            .counter("acme/sold");
        self.until(what, async || Ok(sold.get().await == Ok(5)))
            .await
    }

    /// A removal and a revocation reach a gateway that was off at the time.
    async fn end_rights(&self) -> Worked {
        let [sleeper, awake, removed] = ACME;
        let id = self.world.id_of(removed);
        self.world.kill(sleeper);
        self.world.kill(removed);

        let operator = self.mesh(LAPTOPS[1])?;
        operator.shut_out_member(id).await?;
        operator.revoke_token("acme").await;
        self.world.sleep(Duration::from_secs(5)).await;
        self.world.start(sleeper);

        for gateway in [sleeper, awake] {
            let mesh = self.mesh(gateway)?;
            self.until("a removal and a revocation arrive", async || {
                let is_removed = self.world.with_node(gateway, |it, _| it.is_removed(id))?;
                Ok(is_removed && known_token(&mesh, "acme").await.is_none())
            })
            .await?;
        }
        Ok(())
    }

    async fn lift_limits(&self) -> Worked {
        let [gateway, _, removed] = ACME;
        self.world.inner.borrow_mut().machines[gateway]
            .secrets
            .clear();
        self.mesh(0)?
            .limit_member(self.world.id_of(gateway), None)
            .await?;

        let all = (0..MACHINES).filter(|it| ![gateway, removed].contains(it));
        let all = BTreeSet::from_iter(all);
        let rival = self.world.id_of(RIVAL[0]);
        self.until("a gateway without limits has the whole list", async || {
            let knows_limits = self
                .world
                .with_node(gateway, |it, _| it.grants_of(rival).is_some())?;
            Ok(knows_limits && self.world.listed_on(gateway)?.is_superset(&all))
        })
        .await
    }

    fn mesh(&self, machine: usize) -> Worked<Mesh> {
        let mesh = self.world.mesh(machine);
        Ok(mesh.ok_or_else(|| format!("n{machine} has stopped"))?)
    }

    async fn until(&self, what: &str, holds: impl AsyncFn() -> Worked<bool>) -> Worked {
        let until = self.world.now() + ARRIVES_WITHIN;
        while !holds().await? {
            if self.world.now() > until {
                return Err(format!("not in time: {what}").into());
            }
            self.world.sleep(Duration::from_millis(250)).await;
        }
        Ok(())
    }
}

fn token(name: &str, prefix: &Prefix) -> TokenRecord {
    TokenRecord {
        name: name.to_owned(),
        hash: [0; 32],
        created_ms: 0,
        expires_ms: None,
        grants: vec![write_grant(prefix)],
    }
}
