//! Meshes in a ring of links, with one oracle for the clients of all of them.
//!
//! Each mesh is a world of its own. The worlds take turns in steps that are shorter than the delay
//! of the [line].

mod line;

use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use meshwork_crdt::{CausalContext, Op};
use meshwork_node::Options;
use meshwork_node::internals::backup::{RestoreMode, ScanPosition, export_states, import_states};
use meshwork_node::internals::linked::{
    LinkState, MeshLink, MeshLinkStatus, add_link, link_statuses, mesh_links, remove_link,
    run_links,
};
use meshwork_sync::{Item, Key, Level, Prefix};

use self::line::{LineFault, PRIVATE, SharedLines, SimLinkLine};
use super::run::{client_violation, number_of, settle_without_gone};
use super::schedule::{FaultKind, schedule};
use crate::judge::CONVERGE_MAX;
use crate::queue::{ms, secs};
use crate::reach::Reach;
use crate::simulation::Simulation;
use crate::violation::Violation;
use crate::workload::{Mix, Oracle, Placement, Workload, settle};
use crate::world::{Setup, World};

/// A reproducible run of linked meshes.
#[derive(Clone, Copy, Debug)]
pub struct LinkedPlan {
    /// The number that decides everything that is left to chance.
    pub seed: u64,
    /// The number of meshes, at least two. Each links the namespace `mixed` from the one before.
    pub meshes: u8,
    /// The number of machines in each mesh.
    pub nodes: usize,
    /// The duration of the load and the faults.
    pub lasts: Duration,
}

struct LinkedRun {
    plan: LinkedPlan,
    worlds: Vec<World>,
    /// The first two meshes.
    source: World,
    target: World,
    lines: Rc<SharedLines>,
    oracle: Rc<Oracle>,
}

type Checked<T = ()> = Result<T, Violation>;

/// More machines than a mesh ever has in a run.
const MACHINES_MAX: usize = 16;
const ARTICLES: usize = 60;
const ARTICLE_BYTES: usize = 1_000;

impl LinkedPlan {
    /// Runs load and faults, a late write, an outage and a restore. An odd seed also burns a mesh.
    ///
    /// # Errors
    /// The first violation.
    pub fn run(self) -> Result<(), Violation> {
        self.drive(async move |run| {
            run.load().await?;
            run.late_write().await?;
            run.outage().await?;
            if self.seed % 2 == 1 {
                Box::pin(run.fire()).await?;
            }
            Ok(())
        })
    }

    /// Damages the messages of the links, which must neither crash a node nor leave their prefix.
    ///
    /// # Errors
    /// The first violation.
    pub fn garble(self) -> Result<(), Violation> {
        self.drive(async move |run| {
            run.lines.fault.set(LineFault::Renames);
            write(&run.source, &key("mixed/moved"), Op::Add(1)).await?;
            run.until(|all| {
                all.iter().any(|it| {
                    it.state == LinkState::Stopped && it.to_string().contains("a key outside")
                })
            })
            .await?;
            run.expect("a key outside the prefix", &key("fixed/moved"), None)
                .await?;
            run.lines.fault.set(LineFault::Garbles);
            run.source.sleep(secs(60)).await;
            // A well-formed object can claim future dots, which blocks writes of its key.
            for number in 0..self.lasts.as_secs() * 5 {
                write(
                    &run.source,
                    &key(&format!("mixed/{number}")),
                    Op::Insert(number.to_string().into()),
                )
                .await?;
                run.source.sleep(ms(200)).await;
            }
            run.heal().await
        })
    }

    fn drive(self, script: impl AsyncFnOnce(&LinkedRun) -> Checked + 'static) -> Checked {
        let simulations = Vec::from_iter((0..self.meshes).map(|mesh| {
            let mut setup = Setup::lan(self.seed * 8 + u64::from(mesh), self.nodes);
            setup.config.replication.anti_entropy_period = secs(5);
            let simulation = Simulation::new(setup);
            simulation.world().inner.borrow_mut().mesh_key = [mesh; 32];
            simulation
        }));
        let worlds = Vec::from_iter(simulations.iter().map(|it| it.world().clone()));
        let [source, target] = worlds
            .first_chunk()
            .cloned()
            .ok_or_else(|| failed("one mesh"))?;
        let oracle = Rc::new(Oracle::new(Placement::Moving));
        let run = LinkedRun {
            plan: self,
            worlds,
            source: source.clone(),
            target,
            lines: Rc::default(),
            oracle,
        };
        let (task, mut result) = async move {
            run.start().await?;
            script(&run).await.map_err(|violation| {
                let lines = run.worlds.iter().enumerate().flat_map(|(mesh, world)| {
                    world
                        .timeline()
                        .into_iter()
                        .map(move |line| format!("mesh {mesh}: {line}"))
                });
                Violation::Client(format!("{violation}\n{}", Vec::from_iter(lines).join("\n")))
            })
        }
        .remote_handle();
        source.spawn(task);
        loop {
            for simulation in &simulations {
                simulation.run(|world| async move { world.sleep(ms(20)).await })?;
                simulation.world().found()?;
            }
            if let Some(result) = (&mut result).now_or_never() {
                return result;
            }
        }
    }
}

impl LinkedRun {
    fn line(&self, source: &World, target: &World, machine: usize) -> SimLinkLine {
        SimLinkLine {
            target: target.clone(),
            machine,
            source: source.clone(),
            shared: Rc::clone(&self.lines),
        }
    }

    async fn link(&self, source: &World, target: &World, namespace: &str) -> Checked {
        let mask = blake3::hash(&target.random().to_le_bytes()).into();
        let link = MeshLink::new(Prefix::whole(namespace), vec![String::new(); 3], None, mask);
        let (mesh, line) = (target.first_running()?, self.line(source, target, 0));
        add_link(&mesh, link, namespace, &line)
            .await
            .map(drop)
            .map_err(failed)
    }

    async fn start(&self) -> Checked {
        for (source, target) in self.ring() {
            target.start(0);
            target.sleep(secs(1)).await;
            (1..self.plan.nodes).for_each(|machine| target.start(machine));
            for line in (0..MACHINES_MAX).map(|machine| self.line(source, target, machine)) {
                target.spawn(async move {
                    loop {
                        if let Some(mesh) = line.target.mesh(line.machine) {
                            run_links(&mesh.without_session(), |_| Some(line.clone())).await;
                        }
                        line.target.sleep(secs(1)).await;
                    }
                });
            }
        }
        // Collected tombstones make the partitions of the load judge arriving writes.
        for world in &self.worlds {
            world.settled(CONVERGE_MAX).await?;
            for name in ["mixed/life-0", "mixed/counter-0", "mixed/set-0"] {
                let neighbour = beside(&key(name), PRIVATE);
                write(world, &neighbour, Op::Put(PRIVATE.into())).await?;
                write(world, &neighbour, Op::Delete).await?;
            }
        }
        self.link_ring().await
    }

    fn ring(&self) -> impl Iterator<Item = (&World, &World)> {
        self.worlds.iter().zip(self.worlds.iter().cycle().skip(1))
    }

    async fn link_ring(&self) -> Checked {
        for (source, target) in self.ring() {
            self.link(source, target, "mixed").await?;
        }
        self.heal().await
    }

    async fn load(&self) -> Checked {
        let LinkedPlan {
            seed, nodes, lasts, ..
        } = self.plan;
        let mix = Mix {
            think: ms(20)..=ms(1_500),
            ..Mix::default()
        };
        let mut workload = Workload::new(seed, mix, Rc::clone(&self.oracle));
        workload.is_mixed_only = true;
        // Each mesh keeps its release, and the run has no strong keys.
        let mut kinds = FaultKind::ALL.to_vec();
        kinds.retain(|it| !matches!(it, FaultKind::Upgrade | FaultKind::LostVoters));
        let mut sessions = Vec::new();
        for (mesh, world) in self.worlds.iter().enumerate().filter(|_| !lasts.is_zero()) {
            world.plan(&schedule(seed * 8 + mesh as u64, nodes, lasts, &kinds));
            for machine in 0..nodes {
                let number = number_of(mesh * MACHINES_MAX + machine);
                let (mut session, client) = (
                    workload.session(number, number),
                    Reach::client(world, machine),
                );
                let (task, ended) = async move { session.run(&client).await }.remote_handle();
                world.spawn(task);
                sessions.push(ended);
            }
        }
        for _ in 0..6 {
            self.lines.fault.set(match self.source.random() % 4 {
                0 => LineFault::Cut,
                1 => LineFault::Thin,
                _ => LineFault::None,
            });
            self.source.sleep(lasts / 6).await;
        }
        workload.stop();
        self.worlds
            .iter()
            .for_each(|it| it.inner.borrow_mut().calm_down());
        join_all(sessions).await;
        for world in &self.worlds {
            world.settled(CONVERGE_MAX).await?;
            settle_without_gone(world).await?;
        }
        // A link reports a request that hangs only after 15 s.
        self.source.sleep(secs(17)).await;
        self.heal().await
    }

    /// Ends the fault of the line, and checks all keys on all nodes once the links are idle.
    async fn heal(&self) -> Checked {
        self.lines.fault.set(LineFault::None);
        let is_idle = |all: &[MeshLinkStatus]| {
            all.iter()
                .all(|it| it.state == LinkState::Following && it.uncompared == 0)
        };
        let deadline = self.source.now() + CONVERGE_MAX;
        let (mut before, mut merged) = (None, self.until(is_idle).await?);
        while before != Some(merged) {
            if self.source.now() > deadline {
                return Err(failed("changes keep circling"));
            }
            self.source.sleep(secs(3)).await;
            (before, merged) = (Some(merged), self.until(is_idle).await?);
        }
        let mut clients = Vec::new();
        for (mesh, world) in self.worlds.iter().enumerate() {
            world.settled(CONVERGE_MAX).await?;
            let client = |machine| {
                (
                    number_of(mesh * MACHINES_MAX + machine),
                    Reach::client(world, machine),
                )
            };
            clients.extend(world.members().into_iter().map(client));
        }
        let nodes = Vec::from_iter(clients.iter().map(|(node, client)| (*node, client)));
        settle(
            &self.oracle,
            &nodes,
            Options::level(Level::One),
            Duration::ZERO,
        )
        .await
        .map_err(failed)?;
        client_violation(&self.oracle)
    }

    /// Waits for a state of the links. Returns the number of changes that they have merged.
    async fn until(&self, fits: impl Fn(&[MeshLinkStatus]) -> bool) -> Checked<u64> {
        let deadline = self.source.now() + CONVERGE_MAX;
        loop {
            let mut all = Vec::new();
            for world in &self.worlds {
                all.extend(link_statuses(&world.first_running()?, world.clock_ms(0)).await);
            }
            if fits(&all) {
                return Ok(all.iter().map(|it| it.merged).sum());
            } else if self.source.now() > deadline {
                return Err(failed(format!("the links stay at {all:?}")));
            }
            self.source.sleep(secs(1)).await;
        }
    }

    /// Deletes a key while the line is cut, loses the change logs, and merges an older backup.
    async fn outage(&self) -> Checked {
        let articles = Vec::from_iter((0..ARTICLES).map(|it| key(&format!("mixed/article-{it}"))));
        let before = self.until(|_| true).await?;
        for key in articles.iter().chain([&key("private/kept")]) {
            write(&self.source, key, Op::Put(vec![1; ARTICLE_BYTES])).await?;
        }
        self.heal().await?;
        let merged = self.until(|_| true).await?.saturating_sub(before);
        if merged > ARTICLES as u64 * u64::from(self.plan.meshes - 1) {
            return Err(failed(format!(
                "{ARTICLES} writes were merged {merged} times"
            )));
        }
        let (saved, deleted) = (self.back_up().await?, key("mixed/article-0"));
        self.lines.fault.set(LineFault::Cut);
        write(&self.source, &deleted, Op::Delete).await?;
        for machine in self.source.members() {
            self.source.kill(machine);
            self.source.start(machine);
        }
        self.source.sleep(secs(15)).await;
        self.source.settled(CONVERGE_MAX).await?;
        self.lines.bytes.set(0);
        self.heal().await?;
        let bytes = self.lines.bytes.get();
        if bytes > ARTICLES * ARTICLE_BYTES {
            return Err(failed(format!("one deletion took {bytes} bytes")));
        }
        import_states(&self.source.first_running()?, saved, RestoreMode::Merge).await;
        self.heal().await?;
        self.expect("a key that was deleted in an outage", &deleted, None)
            .await?;
        self.expect(
            "an unchanged key",
            &key("mixed/article-1"),
            Some(&[1; ARTICLE_BYTES]),
        )
        .await
    }

    async fn back_up(&self) -> Checked<Vec<Item>> {
        let (mut saved, mut next) = (
            Vec::new(),
            Some(ScanPosition::of_prefixes(vec![Prefix::whole("mixed")])),
        );
        while let Some(at) = next {
            let page = export_states(&self.target.first_running()?, at)
                .await
                .map_err(failed)?;
            saved.extend(page.items);
            next = page.next;
        }
        Ok(saved)
    }

    /// Restores the second mesh from its archive. Its link must continue by itself.
    async fn fire(&self) -> Checked {
        self.lines.fault.set(LineFault::Cut);
        write(&self.source, &key("mixed/fire"), Op::Put(vec![2])).await?;
        let laptops = self
            .target
            .burn_and_restore(self.target.begin_archive())
            .await?;
        self.target.wake(laptops).await?;
        self.heal().await?;
        self.expect("a write during the fire", &key("mixed/fire"), Some(&[2]))
            .await
    }

    /// Links a write after a tombstone that covers its dot has had the time to be collected.
    async fn late_write(&self) -> Checked {
        let covering = key("mixed/covering");
        let late = beside(&covering, "late");
        for (key, op) in [
            (&covering, Op::Put(vec![3])),
            (&late, Op::Put(vec![3])),
            (&covering, Op::Delete),
        ] {
            write(&self.source, key, op).await?;
        }
        self.heal().await?;
        self.unlink().await?;
        self.source.sleep(secs(90)).await;
        self.link(&self.source, &self.target, "late").await?;
        self.heal().await?;
        self.expect("a late write", &late, Some(&[3])).await?;
        self.take_over().await?;
        self.unlink().await?;
        self.link_ring().await
    }

    /// Kills the runner of the only link. Another node must continue without a comparison.
    async fn take_over(&self) -> Checked {
        let [runner, _, _, ..] = self.target.members()[..] else {
            return Ok(());
        };
        let before = self.until(|_| true).await?;
        self.lines.comparisons.set(0);
        self.target.kill(runner);
        write(&self.source, &key("late/next"), Op::Add(1)).await?;
        self.until(|all| all.iter().any(|it| it.merged > before))
            .await?;
        if self.lines.comparisons.get() > 0 {
            return Err(failed("the next runner has lost the position"));
        }
        self.target.start(runner);
        self.heal().await
    }

    async fn unlink(&self) -> Checked {
        for world in &self.worlds {
            let mesh = world.first_running()?;
            for link in mesh_links(&mesh).await {
                remove_link(&mesh, &link).await.map_err(failed)?;
            }
        }
        Ok(())
    }

    async fn expect(&self, subject: &str, key: &Key, value: Option<&[u8]>) -> Checked {
        for world in [&self.source, &self.target] {
            let (mesh, all) = (world.first_running()?, Options::level(Level::All));
            let object = mesh
                .read(key, CausalContext::new(), all)
                .await
                .map_err(failed)?
                .object;
            let found = object.as_register().and_then(|it| it.latest());
            if found.map(Vec::as_slice) != value || object.has_value() != value.is_some() {
                return Err(failed(format!("{subject} has the wrong value: {key}")));
            }
        }
        Ok(())
    }
}

async fn write(world: &World, key: &Key, op: Op) -> Checked {
    let mesh = world.first_running()?;
    mesh.write(key, op, Options::level(Level::Quorum))
        .await
        .map(drop)
        .map_err(failed)
}

fn key(text: &str) -> Key {
    Key::parse(text).expect("it has a namespace")
}

/// Returns a key of another namespace in the same partition.
fn beside(other: &Key, namespace: &str) -> Key {
    let mut keys = (0..u32::MAX).map(|it| key(&format!("{namespace}/{it}")));
    keys.find(|it| it.position().partition() == other.position().partition())
        .expect("there are few partitions")
}

fn failed(reason: impl Display) -> Violation {
    Violation::Client(format!("linked meshes: {reason}"))
}
