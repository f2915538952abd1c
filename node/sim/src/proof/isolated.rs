//! An isolated replica marks its answers as possibly outdated, for its own clients and for nodes
//! without a copy of the key. A removal that it accepts takes effect.

use std::time::Duration;

use meshwork_crdt::CausalContext;
use meshwork_node::{Mesh, Namespace, Options, RequestError};
use meshwork_sync::{Found, Key, Level, List, Prefix, ReadError};

use crate::judge::CONVERGE_MAX;
use crate::queue::secs;
use crate::violation::Violation;
use crate::world::{Inner, World};

/// The namespace of the keys in this part.
const NAMESPACE: &str = "isolated";
/// The number of keys among which the check looks for two that are placed on the machine.
const KEYS: u32 = 64;
/// The longest time until a node notices that it cannot reach any other member.
const NOTICED_WITHIN: Duration = secs(180);
/// The pause between two reads, until an answer is current.
const READ_EVERY: Duration = Duration::from_millis(200);

/// A machine that is cut off, and one that stays with the others.
struct Apart {
    machine: usize,
    here: Mesh,
    there: Mesh,
    /// A set that both machines know.
    old: Key,
    /// A set that is written while the machines are apart.
    new: Key,
}

/// The removals that the isolated node accepted.
struct Accepted {
    /// Whether it accepted the removal of an element from the old set.
    element: bool,
    /// Whether it accepted the deletion of the new set.
    key: bool,
}

impl World {
    /// Cuts off the last of `members` and writes elsewhere. Clients of the isolated machine then
    /// read, list and remove keys.
    pub(super) async fn reckon_isolated(&self, members: &[usize]) -> Result<(), Violation> {
        let Some((&machine, others)) = members.split_last() else {
            return Ok(());
        };
        let there = others.first().and_then(|other| self.mesh(*other));
        let (here, keys) = (self.mesh(machine), self.placed_on(machine));
        let Some(((here, there), [old, new])) = here.zip(there).zip(keys) else {
            return Ok(());
        };
        let apart = Apart {
            machine,
            here,
            there,
            old,
            new,
        };
        apart.add(&apart.old, "seen", Level::All).await?;
        self.note(format_args!("n{machine} is cut off from {others:?}"));
        self.split(&[others, &[machine]]);
        self.until_noticed(&apart).await?;
        apart.add(&apart.old, "late", Level::One).await?;
        apart.add(&apart.new, "new", Level::One).await?;
        // By then, all remaining replicas have the writes.
        self.sleep(secs(2)).await;
        apart.judge_answers().await?;
        let accepted = apart.remove_unseen().await?;
        self.heal();
        self.note(format_args!("n{machine} is back"));
        self.until_current(&apart).await?;
        self.settled(CONVERGE_MAX).await?;
        apart.judge_removals(&accepted).await
    }

    /// Cuts off two machines together, of which only one is a replica of a key. A client of the
    /// other machine then reads that key.
    pub(super) async fn reckon_outdated(&self, members: &[usize]) -> Result<(), Violation> {
        let Some((others, &[replica, asker])) = members.split_last_chunk() else {
            return Ok(());
        };
        let there = others.first().and_then(|other| self.mesh(*other));
        let (here, key) = (self.mesh(asker), self.placed_apart(replica, asker));
        let Some(((here, there), old)) = here.zip(there).zip(key) else {
            return Ok(());
        };
        let apart = Apart {
            machine: asker,
            here,
            there,
            new: old.clone(),
            old,
        };
        apart.add(&apart.old, "old", Level::All).await?;
        self.note(format_args!("n{replica} and n{asker} are cut off"));
        self.split(&[others, &[replica, asker]]);
        self.until_doubtful(replica, asker, others, &apart.old)
            .await;
        apart.add(&apart.old, "unseen", Level::One).await?;
        self.sleep(secs(2)).await;
        for level in [Level::Any, Level::Local, Level::One] {
            let found = read(&apart.here, &apart.old, level).await?;
            if found.is_some_and(|found| !found.stale) {
                return Err(apart.outdated(&apart.old));
            }
        }
        self.heal();
        self.note(format_args!("n{replica} and n{asker} are back"));
        self.settled(CONVERGE_MAX).await.map(drop)
    }

    /// A key that has a replica on `replica` and none on `asker`.
    fn placed_apart(&self, replica: usize, asker: usize) -> Option<Key> {
        let inner = self.inner.borrow();
        let names = (KEYS..2 * KEYS).map(|n| n.to_string());
        let mut keys = names.filter_map(|name| Key::new(NAMESPACE, name.as_bytes()).ok());
        keys.find(|key| {
            let replicas = inner.replicas(asker, key);
            let is_apart = replicas.contains(&replica) && !replicas.contains(&asker);
            is_apart && replicas.len() > 2
        })
    }

    /// Waits until two machines have no connection to the others, and the replica among them no
    /// longer considers its copy current. It may notice the loss of a connection seconds after its
    /// peer.
    async fn until_doubtful(&self, replica: usize, asker: usize, others: &[usize], key: &Key) {
        let partition = key.position().partition();
        let is_sure = |inner: &Inner| {
            let process = inner.machines[replica].process.as_ref();
            let is_linked = |other: &usize| {
                let mut group = [replica, asker].into_iter();
                group.any(|machine| inner.network.up(machine, *other).is_some())
            };
            process.is_some_and(|process| process.node.replication().is_current(partition))
                || others.iter().any(is_linked)
                || inner.trusts_resting_link(replica, others)
        };
        let until = self.now() + NOTICED_WITHIN;
        while is_sure(&self.inner.borrow()) && self.now() < until {
            self.sleep(secs(1)).await;
        }
    }

    /// Two keys that have a replica on a machine.
    fn placed_on(&self, machine: usize) -> Option<[Key; 2]> {
        let inner = self.inner.borrow();
        let keys = (0..KEYS).filter_map(|n| Key::new(NAMESPACE, n.to_string().as_bytes()).ok());
        let mut placed = keys.filter(|key| inner.replicas(machine, key).contains(&machine));
        Some([placed.next()?, placed.next()?])
    }

    async fn until_noticed(&self, apart: &Apart) -> Result<(), Violation> {
        let until = self.now() + NOTICED_WITHIN;
        loop {
            let status = apart.here.status().await;
            if status.is_some_and(|status| status.isolated) {
                return Ok(());
            }
            if self.now() > until {
                let machine = apart.machine;
                let late = format!("n{machine} does not notice that it is isolated");
                return Err(Violation::Client(late));
            }
            self.sleep(secs(1)).await;
        }
    }

    /// Checks that the current answers of the machine include the writes that it missed, once it is
    /// connected again.
    async fn until_current(&self, apart: &Apart) -> Result<(), Violation> {
        let period = self.inner.borrow().config.replication.anti_entropy_period;
        if period > secs(60) {
            // Without regular anti-entropy, a node considers itself up to date as soon as it is
            // connected.
            return Ok(());
        }
        let until = self.now() + CONVERGE_MAX;
        loop {
            let found = read(&apart.here, &apart.old, Level::Any).await?;
            match found.filter(|found| !found.stale) {
                Some(found) if holds(&found, "late") => return Ok(()),
                None if self.now() < until => self.sleep(READ_EVERY).await,
                Some(_) | None => return Err(apart.outdated(&apart.old)),
            }
        }
    }
}

impl Inner {
    /// Whether a replica can take a resting link to one of these machines for a contact.
    ///
    /// Without regular anti-entropy, each link counts as a contact. A replica loses its resting links
    /// with its last connection, and gets them back with any new one, so it doubts only for a moment.
    fn trusts_resting_link(&self, replica: usize, others: &[usize]) -> bool {
        let links_rest = self.machines.len() > self.config.links.all_connected_max;
        let compares = self.config.replication.anti_entropy_period <= secs(60);
        let Some(process) = &self.machines[replica].process else {
            return false;
        };

        let is_live = |other: &usize| {
            let member = process.node.member(self.machines[*other].id);
            member.is_some_and(|it| it.state.is_live())
        };
        links_rest && !compares && others.iter().any(is_live)
    }
}

impl Apart {
    async fn add(&self, key: &Key, element: &str, level: Level) -> Result<(), Violation> {
        let set = namespace(&self.there, level)?.set(&name(key));
        let added = set.add(element).await;
        added.map(drop).map_err(|error| failed(&error))
    }

    fn outdated(&self, key: &Key) -> Violation {
        Violation::Outdated {
            machine: self.machine,
            key: key.clone(),
        }
    }

    /// Checks that the isolated node marks none of its answers as current.
    async fn judge_answers(&self) -> Result<(), Violation> {
        for key in [&self.old, &self.new] {
            for level in [Level::Any, Level::Local, Level::One] {
                let found = read(&self.here, key, level).await?;
                if found.is_some_and(|found| !found.stale) {
                    return Err(self.outdated(key));
                }
            }
        }
        let list = List {
            prefix: Prefix::parse(&format!("{NAMESPACE}/")).ok(),
            after: None,
            names_max: usize::MAX,
            level: Level::Any,
            timeout: secs(5),
        };
        let listed = self.here.list(list).await;
        match listed.map_err(|error| failed(&error))?.stale {
            true => Ok(()),
            false => Err(self.outdated(&self.new)),
        }
    }

    async fn remove_unseen(&self) -> Result<Accepted, Violation> {
        let any = namespace(&self.here, Level::Any)?;
        let element = any.set(&name(&self.old)).remove("late").await.is_ok();
        let key = any.set(&name(&self.new)).delete().await.is_ok();
        Ok(Accepted { element, key })
    }

    async fn judge_removals(&self, accepted: &Accepted) -> Result<(), Violation> {
        let element = (&self.old, accepted.element, "late");
        for (key, is_accepted, element) in [element, (&self.new, accepted.key, "new")] {
            let found = read(&self.there, key, Level::Quorum).await?;
            if is_accepted && found.is_some_and(|found| holds(&found, element)) {
                return Err(Violation::NotRemoved {
                    machine: self.machine,
                    key: key.clone(),
                });
            }
        }
        Ok(())
    }
}

/// The answer of a node; `None` if it reports that other members may have the key.
async fn read(mesh: &Mesh, key: &Key, level: Level) -> Result<Option<Found>, Violation> {
    let found = mesh.read(key, CausalContext::new(), Options::level(level));
    match found.await {
        Ok(found) => Ok(Some(found)),
        Err(RequestError::Refused(ReadError::NotHere)) => Ok(None),
        Err(error) => Err(failed(&error)),
    }
}

fn name(key: &Key) -> String {
    String::from_utf8_lossy(key.name()).into_owned()
}

fn holds(found: &Found, element: &str) -> bool {
    let set = found.object.as_set();
    set.is_some_and(|set| set.contains(element.as_bytes()))
}

pub(super) fn namespace(mesh: &Mesh, level: Level) -> Result<Namespace, Violation> {
    let namespace = mesh.namespace(NAMESPACE);
    let namespace = namespace.map_err(|error| failed(&error))?;
    Ok(namespace.with(Options::level(level)))
}

fn failed(error: &impl ToString) -> Violation {
    let error = error.to_string();
    Violation::Client(format!("beside an isolated replica: {error}"))
}
