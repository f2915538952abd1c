//! The faults and changes of the mesh during the demo, while clients write.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use meshwork::internals::doors::answers::members::NamedMember;
use meshwork::internals::doors::answers::node::NodeReport;
use meshwork::internals::protocol::MemberStatus;
use meshwork_dht::{Placement, Position, Seat, View};
use meshwork_membership::NodeId;
use serde::Serialize;
use serde_json::json;

use super::check;
use super::ledger::Ledger;
use super::load::NAMESPACE;
use super::node::{Node, PATIENCE};
use super::stage::Stage;
use crate::cli::exit::{Exit, Failure};

/// The nodes of the demo, its display, and its ledger.
#[derive(Clone, Copy, Debug)]
pub(super) struct Story<'a> {
    pub(super) nodes: &'a [Node],
    pub(super) stage: &'a Stage,
    pub(super) ledger: &'a Ledger,
}

/// The times that the mesh took to react, in seconds.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Times {
    /// From the kill until the first of the other nodes no longer considered the killed node alive.
    pub(super) death_noticed_by_first: f64,
    /// The same until the last of them.
    pub(super) death_noticed_by_all: f64,
    /// From the restart of the killed node until all nodes were connected with it.
    pub(super) back_after_restart: f64,
    /// From the end of the split until every node showed everything that either side had
    /// acknowledged.
    pub(super) converged_after_split: f64,
    /// From the ticket until the new node held its share of the data.
    pub(super) joined_and_filled: f64,
    /// From the request to leave until the node had handed over its data and its process had ended.
    pub(super) handed_over_and_left: f64,
    /// From the last write until all nodes showed the same.
    pub(super) settled_at_the_end: f64,
    /// From the writes of two laptops without their servers until each showed both.
    pub(super) synced_without_servers: f64,
    pub(super) total: f64,
}

/// The number of nodes at the beginning.
pub(super) const FOUNDERS: usize = 5;
/// The number of nodes in the whole demo.
pub(super) const NODES: usize = 6;
/// The nodes of the two authors, which are on different sides of the split.
pub(super) const WRITERS: [usize; 2] = [1, 3];
/// The node that is killed.
pub(super) const VICTIM: usize = 4;
/// The node that leaves.
pub(super) const LEAVER: usize = 5;
/// The node that joins.
pub(super) const NEWCOMER: usize = 6;
/// The node that stays on at the end.
pub(super) const SERVER: usize = 2;
/// The node that admits the new one.
const HOST: usize = 2;
/// The smaller side of the split. The other nodes form the larger side.
const SMALL_SIDE: [usize; 2] = [1, 2];
const SPLIT: Duration = Duration::from_secs(4);
/// The pause between two faults.
const CALM: Duration = Duration::from_secs(1);

impl<'a> Story<'a> {
    /// Founds the mesh, and makes the other initial nodes join it.
    pub(super) fn gather(&self) -> Result<(), Failure> {
        let first = self.node(1)?;
        first.found()?;
        first.start(self.stage)?;
        for number in 2..=FOUNDERS {
            let node = self.node(number)?;
            node.join(&first.invite()?)?;
            node.start(self.stage)?;
        }
        self.settle("all nodes see each other")?;
        self.stage.tell(format_args!(
            "{FOUNDERS} nodes are running, each as a process"
        ));
        Ok(())
    }

    /// The name of a document with replicas on the nodes of both authors and on the node that will
    /// be killed, so that every fault affects it.
    ///
    /// Names are tried until one has this placement. It is computed in the same way as on every
    /// node.
    pub(super) fn choose_document(&self) -> Result<String, Failure> {
        let mut view = View::default();
        let mut wanted = BTreeSet::new();
        for number in 1..=FOUNDERS {
            let id = self.node(number)?.id().parse().ok();
            let id: NodeId = id.ok_or_else(|| failure("a node has an invalid id"))?;
            view.nodes.insert(id, Seat::new("", 1));
            if WRITERS.contains(&number) || number == VICTIM {
                wanted.insert(id);
            }
        }
        let placement = Placement::new(&view, wanted.len());
        let fits = |name: &String| {
            let partition = Position::of(NAMESPACE, name.as_bytes()).partition();
            let replicas = placement.replicas(partition).iter().copied();
            replicas.collect::<BTreeSet<NodeId>>() == wanted
        };
        let name = (1..10_000).map(|n| format!("story-{n}")).find(fits);
        name.ok_or_else(|| {
            failure("no document name is stored on the three nodes that the demo needs")
        })
        .map(|name| format!("{NAMESPACE}/{name}"))
    }

    /// Carries out all faults and changes, one after the other.
    pub(super) fn play(&self, document: &str) -> Result<Times, Failure> {
        let mut times = Times::default();
        self.stage.pause(CALM)?;
        [times.death_noticed_by_first, times.death_noticed_by_all] = self.kill()?;
        self.stage.pause(CALM)?;
        times.back_after_restart = self.restart()?;
        self.stage.pause(CALM)?;
        times.converged_after_split = self.split_and_heal(document)?;
        times.joined_and_filled = self.join()?;
        times.handed_over_and_left = self.leave()?;
        Ok(times)
    }

    fn kill(&self) -> Result<[f64; 2], Failure> {
        let (stage, victim) = (self.stage, self.node(VICTIM)?);
        stage.tell(format_args!("{} is killed (kill -9)", victim.name()));
        victim.kill()?;
        let (killed, mut first) = (Instant::now(), None);
        stage.until("all nodes notice that it is down", PATIENCE, || {
            let others = self.open();
            let noticed = others
                .iter()
                .filter(|node| state_at(node, victim) != "alive");
            let noticed = noticed.count();
            if noticed > 0 {
                first.get_or_insert(killed.elapsed());
            }
            (noticed == others.len()).then_some(())
        })?;
        let all = self.took(killed, "all other nodes noticed");
        Ok([first.map_or(all, |first| first.as_secs_f64()), all])
    }

    fn restart(&self) -> Result<f64, Failure> {
        let (victim, start) = (self.node(VICTIM)?, Instant::now());
        victim.start(self.stage)?;
        self.settle("all nodes are connected with the restarted one")?;
        let name = victim.name();
        let what = format!("{name} is restarted, and connected with all nodes");
        Ok(self.took(start, &what))
    }

    fn split_and_heal(&self, document: &str) -> Result<f64, Failure> {
        let open = self.open();
        let (small, large): (Vec<&Node>, Vec<&Node>) = open
            .iter()
            .partition(|node| SMALL_SIDE.contains(&node.number));
        let names = |side: &[&Node]| {
            let names: Vec<String> = side.iter().map(|node| node.name()).collect();
            names.join(" ")
        };
        let sides = format!("{} | {}", names(&small), names(&large));
        self.stage
            .tell(format_args!("the network is split: {sides}"));
        small.iter().try_for_each(|node| node.cut(&large))?;
        large.iter().try_for_each(|node| node.cut(&small))?;
        self.stage.pause(SPLIT)?;
        let is_linked = |node: &Node, other: &Node| {
            let report = node.status();
            report.is_ok_and(|report| member(&report, other).is_some_and(|it| it.connected))
        };
        let mut pairs = small.iter().flat_map(|a| large.iter().map(move |b| (a, b)));
        if pairs.any(|(a, b)| is_linked(a, b) || is_linked(b, a)) {
            return Err(failure("two nodes are still connected across the split"));
        }
        let books = self.ledger.books();
        let mut version = meshwork_crdt::CausalContext::default();
        for number in WRITERS {
            let door = self.node(number)?.door()?;
            version.join(check::document_object(&door, document, "local")?.version());
        }
        let healed = Instant::now();
        open.iter().try_for_each(|node| node.cut(&[]))?;
        self.stage.tell("healed");
        let (mut behind, what) = (open.clone(), "both sides have each other's writes");
        self.stage.until(what, 2 * PATIENCE, || {
            behind.retain(|node| {
                let caught_up = check::is_caught_up(node, &books, document, &version);
                !caught_up.is_ok_and(|caught_up| caught_up)
            });
            behind.is_empty().then_some(())
        })?;
        Ok(self.took(healed, what))
    }

    fn join(&self) -> Result<f64, Failure> {
        let newcomer = self.node(NEWCOMER)?;
        let name = newcomer.name();
        self.stage.tell(format_args!("{name} joins with a ticket"));
        let start = Instant::now();
        newcomer.join(&self.node(HOST)?.invite()?)?;
        newcomer.start(self.stage)?;
        self.settle("the new node has its data")?;
        Ok(self.took(start, &format!("{name} has its data")))
    }

    fn leave(&self) -> Result<f64, Failure> {
        let leaver = self.node(LEAVER)?;
        self.stage.tell(format_args!("{} leaves", leaver.name()));
        leaver.remember_traffic();
        let start = Instant::now();
        if !leaver.leave(self.stage)? {
            return Err(failure("the leaving node did not hand over all data"));
        }
        let what = format!("{} handed over its data and left", leaver.name());
        let left = self.took(start, &what);
        self.stage
            .until("all nodes know that it left", PATIENCE, || {
                let mut others = self.open().into_iter();
                let all = others.all(|node| state_at(node, leaver) == "left");
                all.then_some(())
            })?;
        Ok(left)
    }

    /// Gives some nodes a role, and waits until the partitions have moved.
    pub(super) fn assign(&self, role: &str, nodes: &[&Node]) -> Result<(), Failure> {
        for node in nodes {
            let body = json!({"member": node.id(), "role": role});
            let NamedMember { .. } = node.door()?.post("members/role", &body)?;
        }
        let has_role = |report: &NodeReport, node: &Node| {
            report
                .availability
                .members
                .get(node.id())
                .is_some_and(|it| it.role.to_string() == role)
        };
        let knows = |at: &&Node| {
            at.status()
                .is_ok_and(|report| nodes.iter().all(|it| has_role(&report, it)))
        };
        self.stage.until("all nodes know the roles", PATIENCE, || {
            self.open().iter().all(knows).then_some(())
        })?;
        self.settle("the servers have all partitions")
    }

    /// Keeps one node as a server, and lets all others fall asleep like laptops. Returns the server.
    pub(super) fn sleep(&self) -> Result<&'a Node, Failure> {
        let (stage, server) = (self.stage, self.node(SERVER)?);
        stage.tell(format_args!(
            "{} stays the only server; the others are laptops",
            server.name()
        ));

        let mut laptops = self.open();
        laptops.retain(|node| node.number != SERVER);
        self.assign("member", &laptops)?;
        // To the server, a closed lid is a process that no longer answers.
        server.cut(&laptops)?;
        laptops.iter().try_for_each(|laptop| laptop.kill())?;
        stage.tell(format_args!("all {} laptops fall asleep", laptops.len()));
        stage.until("the server is alone", PATIENCE, || {
            server.status().ok()?.status.isolated.then_some(())
        })?;
        Ok(server)
    }

    /// Tells how long something took, and returns the time in seconds.
    pub(super) fn took(&self, since: Instant, what: &str) -> f64 {
        let seconds = since.elapsed().as_secs_f64();
        self.stage.tell(format_args!("{what} after {seconds:.2} s"));
        seconds
    }

    /// Waits until all running nodes consider each other alive, are connected, and have no
    /// partitions to move.
    fn settle(&self, what: &str) -> Result<(), Failure> {
        self.stage
            .until(what, 2 * PATIENCE, || self.is_settled().then_some(()))
    }

    /// The nodes that run, as far as the demo knows.
    pub(super) fn open(&self) -> Vec<&'a Node> {
        self.nodes.iter().filter(|node| node.is_open()).collect()
    }

    /// The node with this number.
    pub(super) fn node(&self, number: usize) -> Result<&'a Node, Failure> {
        let index = number.checked_sub(1);
        index
            .and_then(|index| self.nodes.get(index))
            .ok_or_else(|| failure("there is no such node"))
    }

    fn is_settled(&self) -> bool {
        let open = self.open();
        open.iter().all(|node| {
            let Ok(report) = node.status() else {
                return false;
            };
            let is_there = |other: &&Node| {
                let member = member(&report, other);
                member.is_some_and(|it| it.state == "alive" && (it.me || it.connected))
            };
            let status = &report.status;
            status.partitions_filling == 0
                && status.partitions_leaving == 0
                && open.iter().all(is_there)
        })
    }
}

/// The state of `other` as reported by `node`. It is empty if `node` does not know `other`.
fn state_at(node: &Node, other: &Node) -> &'static str {
    // A node that does not answer has noticed nothing.
    node.status().map_or("alive", |report| {
        member(&report, other).map_or("", |member| member.state)
    })
}

fn member<'a>(report: &'a NodeReport, node: &Node) -> Option<&'a MemberStatus> {
    let mut members = report.status.members.iter();
    members.find(|member| member.id == node.id())
}

fn failure(message: &str) -> Failure {
    Failure::new(Exit::Failed, message)
}
