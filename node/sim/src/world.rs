//! The simulated world: its machines, the network between them, and virtual time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use meshwork_crdt::{Merges, ReplicaId};
use meshwork_membership::{MemberRole, NodeId, Time};
use meshwork_node::Mesh;
use meshwork_protocol::{Battery, NodeConfig};
use meshwork_sync::{Origin, Store, Terms};
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::access_line::Lane;
use super::custody::{Claims, Decided, Promised};
use super::disk::Disk;
use super::lost_puts::EarlyPut;
use super::machine::{Machine, MachineClock, Machines};
use super::network::{Distance, Network};
use super::queue::{Event, Queue};
use super::tasks::Tasks;
use super::trace::{Line, RunTrace};
use super::traffic::Meter;
use super::violation::Violation;
use super::workload::StrongOracle;

/// The settings of a simulated mesh.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The number that decides everything that is left to chance.
    pub seed: u64,
    /// The settings of every node.
    pub config: NodeConfig,
    /// Merge functions of the application's own kinds.
    pub merges: Merges,
    /// The network of each machine. There are as many machines as entries.
    pub machines: Vec<Distance>,
    /// The range of times that a disk takes to make data durable, in microseconds.
    pub flush_us: std::ops::Range<u64>,
}

impl Setup {
    /// The given number of machines on one network, with the settings of real nodes and fast disks.
    #[must_use]
    pub fn lan(seed: u64, machines: usize) -> Self {
        Self {
            seed,
            config: NodeConfig::default(),
            merges: Merges::default(),
            machines: vec![Distance::lan(); machines],
            flush_us: 100..2_000,
        }
    }
}

/// A handle to a simulated mesh, for the application in it. It is cheap to clone, and all clones
/// refer to the same world.
///
/// Machines are counted from 0. Machine 0 founds the mesh.
#[derive(Debug, Clone)]
pub struct World {
    pub(crate) inner: Rc<RefCell<Inner>>,
    pub(crate) tasks: Rc<Tasks>,
}

/// The state of a simulated world.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) now: Time,
    pub(crate) queue: Queue,
    pub(crate) mesh_key: [u8; 32],
    /// The messages between meshes in which a fault has replaced a byte.
    pub(crate) garbled: Vec<Vec<u8>>,
    pub(crate) config: NodeConfig,
    pub(crate) merges: Merges,
    pub(crate) machines: Machines,
    pub(crate) network: Network,
    pub(crate) trace: RunTrace,
    pub(crate) dots: BTreeMap<meshwork_crdt::Dot, meshwork_sync::Key>,
    pub(crate) early_puts: Vec<EarlyPut>,
    pub(crate) promised: Promised,
    pub(crate) violation: Option<Violation>,
    /// Whether all faults are over. Planned faults then neither begin nor end any more.
    pub(crate) calm: bool,
    /// When a machine last got a new address.
    pub(crate) moved_at: Time,
    /// When a disk last lost data.
    pub(crate) disk_lost: Time,
    /// The machine that is gone for good without having left the mesh.
    pub(crate) gone: Option<usize>,
    /// Until when voters of the strong group are lost or have just returned.
    pub(crate) recovery_until: Time,
    /// The oracle that is told when the strong group continues from one copy.
    pub(crate) strong_oracle: Option<Rc<StrongOracle>>,
    /// When a node last received news about a member.
    pub(crate) members_changed: Time,
    pub(crate) flush_us: std::ops::Range<u64>,
    /// Random streams of the network, disks, processes and the application. They are separate, so
    /// that a change in one part changes the others less.
    pub(crate) network_rng: ChaCha8Rng,
    pub(crate) disk_rng: ChaCha8Rng,
    pub(crate) process_rng: ChaCha8Rng,
    application_rng: ChaCha8Rng,
}

impl World {
    pub(crate) fn new(setup: Setup) -> Self {
        let chance = |stream| random_stream(setup.seed, stream);
        let mut inner = Inner {
            now: Time::ZERO,
            queue: Queue::default(),
            mesh_key: [7; 32],
            garbled: Vec::new(),
            config: setup.config,
            merges: setup.merges,
            machines: Machines::default(),
            network: Network::default(),
            trace: RunTrace::default(),
            dots: BTreeMap::new(),
            early_puts: Vec::new(),
            promised: Promised::default(),
            violation: None,
            calm: false,
            moved_at: Time::ZERO,
            disk_lost: Time::ZERO,
            gone: None,
            recovery_until: Time::ZERO,
            strong_oracle: None,
            members_changed: Time::ZERO,
            flush_us: setup.flush_us,
            network_rng: chance(1),
            disk_rng: chance(2),
            process_rng: chance(3),
            application_rng: chance(4),
        };
        for distance in setup.machines {
            inner.add_machine(distance);
        }
        Self {
            inner: Rc::new(RefCell::new(inner)),
            tasks: Rc::default(),
        }
    }

    /// The number of machines, whether or not they run.
    #[must_use]
    pub fn machines(&self) -> usize {
        self.inner.borrow().machines.len()
    }

    /// Adds a machine and returns its number. No node runs on it yet.
    pub fn add_machine(&self, distance: Distance) -> usize {
        self.inner.borrow_mut().add_machine(distance)
    }

    /// The handle of the node that runs on a machine, the same that an application has on a real
    /// node. It is `None` while no node runs there.
    #[must_use]
    pub fn mesh(&self, machine: usize) -> Option<Mesh> {
        let inner = self.inner.borrow();
        (inner.machines.find(machine)?.serves_from <= inner.now).then_some(())?;
        let process = inner.machines.find(machine)?.process.as_ref()?;
        Some(process.mesh.clone())
    }

    /// The virtual time since the world began.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.inner.borrow().now.since(Time::ZERO)
    }

    /// The time of day on a machine's clock, in milliseconds since 1970.
    pub(crate) fn clock_ms(&self, machine: usize) -> u64 {
        self.inner.borrow().clock(machine).wall_ms
    }

    /// Waits for virtual time to pass.
    pub async fn sleep(&self, time: Duration) {
        let until = self.inner.borrow().now + time;
        let mut planned = false;
        std::future::poll_fn(|context| {
            let mut inner = self.inner.borrow_mut();
            if inner.now >= until {
                return Poll::Ready(());
            }
            if !std::mem::replace(&mut planned, true) {
                let wake = Event::Wake(context.waker().clone());
                inner.queue.push(until, wake);
            }
            Poll::Pending
        })
        .await;
    }

    /// Runs a task concurrently with those that run already.
    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.tasks.spawn(task);
    }

    /// A random number, which follows from the seed.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.inner.borrow_mut().application_rng.next_u64()
    }

    /// Sets whether a machine is on battery, from the next start of its node.
    ///
    /// # Panics
    /// If there is no such machine.
    pub fn set_battery(&self, machine: usize, battery: Battery) {
        self.inner.borrow_mut().machines[machine].battery = battery;
    }

    /// Sets the role of a machine, from the next start of its node.
    ///
    /// # Panics
    /// If there is no such machine.
    pub fn set_role(&self, machine: usize, role: MemberRole) {
        self.inner.borrow_mut().machines[machine].role = role;
    }

    /// Starts a node on a machine, with the data on its disk. Does nothing if a node runs there, or
    /// if the machine has left the mesh.
    ///
    /// # Panics
    /// If there is no such machine.
    pub fn start(&self, machine: usize) {
        self.inner.borrow_mut().start(machine);
    }

    /// Ends a process at once, as `kill -9` does. Writes on their way to the disk may be kept or
    /// lost.
    ///
    /// # Panics
    /// If there is no such machine.
    pub fn kill(&self, machine: usize) {
        self.inner.borrow_mut().kill(machine);
    }

    /// Stops a node in order, as Ctrl-C does.
    ///
    /// # Panics
    /// If there is no such machine.
    pub fn stop(&self, machine: usize) {
        self.inner.borrow_mut().stop(machine);
    }

    /// Freezes a process for a while, as `SIGSTOP` or the lid of a laptop does.
    ///
    /// # Panics
    /// If there is no such machine.
    pub fn pause(&self, machine: usize, time: Duration) {
        self.inner.borrow_mut().pause(machine, time);
    }

    /// Blocks all traffic between machines that are not in the same group. A machine in no group is
    /// cut off from all others. Groups may overlap.
    pub fn split(&self, groups: &[&[usize]]) {
        let mut inner = self.inner.borrow_mut();
        inner.note(format_args!("the network is split: {groups:?}"));
        let count = inner.machines.len();
        let share_group = |a, b| groups.iter().any(|it| it.contains(&a) && it.contains(&b));
        for a in 0..count {
            for b in 0..count {
                if a != b && !share_group(a, b) {
                    inner.block(a, b);
                }
            }
        }
    }

    /// Ends every split, and every other fault that blocks traffic between machines.
    pub fn heal(&self) {
        let mut inner = self.inner.borrow_mut();
        inner.note("the network is whole again");
        inner.unblock_all();
    }

    /// The timeline: the events so far that help a reader to understand the run.
    #[must_use]
    pub fn timeline(&self) -> Vec<Line> {
        self.inner.borrow().trace.timeline().to_vec()
    }

    /// Adds a line to the timeline.
    pub fn note(&self, what: impl std::fmt::Display) {
        self.inner.borrow_mut().note(what);
    }
}

/// One of the random streams of a seed. A change in one stream leaves the others as they are.
pub(crate) fn random_stream(seed: u64, number: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(number);
    rng
}

impl Inner {
    pub(crate) fn add_machine(&mut self, distance: Distance) -> usize {
        let machine = self.machines.len();
        let mut id = [0; NodeId::BYTES];
        self.process_rng.fill_bytes(&mut id);
        let disk = Disk::new(self.process_rng.next_u64(), self.flush_us.clone());
        self.machines.push(Machine {
            id: NodeId::from_bytes(id),
            name: format!("n{machine}"),
            replica: ReplicaId::from_bytes(self.process_rng.random()),
            is_rolled_back: false,
            only_probes_until: Time(0),
            serves_from: Time::ZERO,
            mirrors: Default::default(),
            writer: None,
            secrets: Vec::new(),
            origin: if machine == 0 {
                Origin::Founder
            } else {
                Origin::Joiner
            },
            address: format!("10.0.0.{machine}:4001"),
            zone: format!("zone-{}", machine % 3),
            role: MemberRole::Member,
            distance,
            uplink: Lane::default(),
            downlink: Lane::default(),
            disk,
            stores: true,
            clock: MachineClock::default(),
            meter: Meter::default(),
            battery: Battery::NotInUse,
            instance: None,
            run: 0,
            process: None,
            protocol: Terms::NEWEST.version,
            retired: false,
            underway: Vec::new(),
            damaged: false,
            given_up: false,
            claims: Claims::none(self.now),
            submitted: Time::ZERO,
            decided: Decided::default(),
            crash: None,
            paused: 0,
            inbox: std::collections::VecDeque::new(),
        });
        machine
    }

    /// The durable data of a machine.
    pub(crate) fn store(&self, machine: usize) -> Arc<dyn Store + Send + Sync> {
        self.machines[machine].disk.records()
    }

    pub(crate) fn note(&mut self, what: impl std::fmt::Display) {
        self.trace.note(self.now, what);
    }

    /// Records a violation. Only the first one of a run is reported.
    pub(crate) fn violate(&mut self, violation: Violation) {
        self.trace.note(self.now, &violation);
        self.violation.get_or_insert(violation);
    }
}
