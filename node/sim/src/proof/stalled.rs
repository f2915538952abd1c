//! A healthy majority makes progress while one voter hangs: its disk ends no flush, or its node
//! answers only probes.

use std::time::Duration;

use meshwork_node::Mesh;
use meshwork_sync::{Key, Level, Terms};

use super::fault::Fault;
use super::isolated::namespace;
use crate::judge::CONVERGE_MAX;
use crate::queue::secs;
use crate::reach::Reach;
use crate::violation::Violation;
use crate::workload::{Host, StrongOracle, create_strong, settle_strong};
use crate::world::{Inner, World};

/// The time in which strong writes and quorum puts must succeed again.
const RESUMES_WITHIN: Duration = secs(10);
/// The length of the fault. It outlasts all checks, so that its end cannot pass for progress.
const HANGS_FOR: Duration = secs(40);

impl World {
    /// Lets the leader of the strong group hang, and writes at another voter.
    pub(super) async fn reckon_stalled(&self, oracle: &StrongOracle) -> Result<(), Violation> {
        let voters = self.inner.borrow().voters_with_one_to_spare();
        let Ok(key) = Key::new("strong", b"stalled") else {
            return Ok(());
        };
        let Some(mesh) = voters.first().and_then(|it| self.mesh(*it)) else {
            return Ok(());
        };
        // If the group was unavailable during the whole load, no client has created the namespace.
        create_strong(&mesh, key.namespace(), RESUMES_WITHIN).await;

        let Some(machine) = self.inner.borrow().leader_among(&voters) else {
            return Ok(());
        };
        let Some(&healthy) = voters.iter().find(|it| **it != machine) else {
            return Ok(());
        };
        let lasts = HANGS_FOR;
        let ends_at = self.now() + lasts;
        self.inflict(match self.random() % 4 {
            0 => Fault::OnlyProbes { machine, lasts },
            _ => Fault::StalledDisk { machine, lasts },
        });

        let there = Reach::new(self, healthy);
        self.write_without(&key, &there, oracle, RESUMES_WITHIN)
            .await?;
        if let Some(mesh) = there.mesh() {
            self.put_at_quorum(&mesh).await?;
        }

        // After the load, no planned step ends a fault.
        self.sleep(ends_at.saturating_sub(self.now())).await;
        self.inner.borrow_mut().machines[machine].disk.is_stalled = false;

        // The voter must return by itself.
        let here = Reach::new(self, machine);
        settle_strong(oracle, &[(0, &there), (1, &here)], secs(60)).await?;
        self.settled(CONVERGE_MAX).await.map(drop)
    }

    async fn put_at_quorum(&self, mesh: &Mesh) -> Result<(), Violation> {
        let register = namespace(mesh, Level::Quorum)?.register("stalled");
        let begun = self.now();
        while let Err(error) = register.put("1").await {
            if self.now() - begun > RESUMES_WITHIN {
                let what = format!("a quorum put fails while only one member hangs: {error}");
                return Err(Violation::Unanswered { what });
            }
            self.sleep(secs(1)).await;
        }
        Ok(())
    }
}

impl Inner {
    /// Returns the voters if a majority remains without one of them, and otherwise none. Leaders
    /// of earlier releases do not notice their disk.
    fn voters_with_one_to_spare(&self) -> Vec<usize> {
        let mut members = self.machines.iter().filter(|machine| !machine.retired);
        let are_current = members.all(|it| it.is_up() && it.protocol == Terms::NEWEST.version);
        let voters = self.voting();
        match are_current && self.gone.is_none() && voters.len() >= 3 {
            true => voters,
            false => Vec::new(),
        }
    }

    fn leader_among(&self, voters: &[usize]) -> Option<usize> {
        voters.iter().copied().find(|number| {
            let machine = &self.machines[*number];
            let process = machine.process.as_ref();
            let leader = process.and_then(|it| it.node.status(self.now).strong.leader);
            leader == Some(machine.id.to_string())
        })
    }
}
