//! An idle strong group sleeps. A request wakes it, also if its leader has failed in its sleep, and
//! a leader that was replaced meanwhile answers no reads.

use std::time::Duration;

use meshwork_membership::Meta;
use meshwork_sync::Key;

use crate::judge::CONVERGE_MAX;
use crate::network::IDLE_TIMEOUT;
use crate::queue::secs;
use crate::reach::Reach;
use crate::violation::Violation;
use crate::workload::linear::Op;
use crate::workload::{Host, StrongOracle, ask_strong, create_strong, settle_strong};
use crate::world::{Inner, World};

/// The longest time until an idle group sleeps. The clients may have left sessions and locks, which
/// end first.
const SLEEPS_WITHIN: Duration = secs(120);
/// The time for which the sleeping group is observed.
const OBSERVED_FOR: Duration = secs(60);
/// The most frames that all machines may send about the group meanwhile. A group that is awake
/// sends more in a second.
const FRAMES_MAX: u64 = 20;
/// The time in which the group must answer without its leader.
const ANSWERS_WITHIN: Duration = secs(10);
/// The time for which a leader is frozen. The others elect another leader meanwhile.
const FROZEN_FOR: Duration = secs(4);

impl World {
    /// Waits until the strong group sleeps. Then its leader fails, a client writes elsewhere, and a
    /// client of the old leader reads.
    pub(super) async fn reckon_asleep(&self, oracle: &StrongOracle) -> Result<(), Violation> {
        let Ok(key) = Key::new("strong", b"asleep") else {
            return Ok(());
        };
        if !self.inner.borrow().can_sleep() {
            return Ok(());
        }
        // If the group was unavailable during the whole load, no client has created the namespace.
        if let Some(mesh) = (0..self.machines()).find_map(|machine| self.mesh(machine)) {
            create_strong(&mesh, key.namespace(), ANSWERS_WITHIN).await;
        }
        let leader = self.until_asleep().await?;
        self.judge_silence().await?;
        let all = 0..self.machines();
        let others: Vec<usize> = all
            .filter(|n| *n != leader && self.mesh(*n).is_some())
            .collect();
        let (Some(other), Some(bridge)) = (others.first(), others.last()) else {
            return Ok(());
        };
        let other = *other;
        // Only a majority of the voters can replace the leader.
        let lost = |n: &&usize| **n != leader && **n != *bridge;
        let voters = self.inner.borrow().voting();
        let majority = voters.len() / 2 + 1;
        if voters.len() - 1 < majority {
            return Ok(());
        }
        let may_bridge = voters.iter().filter(lost).count() >= majority;
        // Links that the leader relays fall silent with it. Their ends connect again only after
        // they have noticed this.
        let patience = match self.inner.borrow().carried_by(leader).is_empty() {
            true => ANSWERS_WITHIN,
            false => ANSWERS_WITHIN + IDLE_TIMEOUT,
        };
        match self.random() % 4 {
            // Through the last member, the leader still vouches for all others.
            2 | 3 if may_bridge => self.cut_off_but_for(leader, *bridge),
            1 => self.pause(leader, FROZEN_FOR),
            _ => self.split(&[&others, &[leader]]),
        }
        let (here, there) = (Reach::new(self, leader), Reach::new(self, other));
        self.write_without(&key, &there, oracle, patience).await?;
        if let Some(mesh) = here.mesh() {
            // The answer may only be an error, or the new value. The oracle checks this.
            drop(ask_strong(oracle, &here, &mesh, (&key, Op::Read), secs(1)).await);
        }
        self.heal();
        let nodes = [(0, &there), (1, &here)];
        settle_strong(oracle, &nodes, secs(60)).await?;
        self.settled(CONVERGE_MAX).await.map(drop)
    }

    /// Blocks all traffic between a machine and all others but one.
    fn cut_off_but_for(&self, machine: usize, bridge: usize) {
        self.note(format_args!("n{machine} reaches only n{bridge}"));
        let all = 0..self.machines();
        let mut inner = self.inner.borrow_mut();
        let cut = all.filter(|other| *other != machine && *other != bridge);
        for other in cut {
            inner.block(machine, other);
            inner.block(other, machine);
        }
    }

    /// Writes a key after the leader has failed.
    pub(super) async fn write_without(
        &self,
        key: &Key,
        there: &Reach,
        oracle: &StrongOracle,
        patience: Duration,
    ) -> Result<(), Violation> {
        let begun = self.now();
        loop {
            let write = Op::Write(oracle.new_value(None));
            if let Some(mesh) = there.mesh()
                && ask_strong(oracle, there, &mesh, (key, write), secs(5))
                    .await
                    .is_ok()
            {
                return Ok(());
            }
            if self.now() - begun > patience {
                let what = "the strong group does not answer without its leader".into();
                return Err(Violation::Unanswered { what });
            }
        }
    }

    /// Waits until all voters sleep, and returns the machine of their leader.
    async fn until_asleep(&self) -> Result<usize, Violation> {
        let begun = self.now();
        loop {
            let leader = self.inner.borrow().sleeping_leader();
            if let Some(leader) = leader {
                self.note(format_args!("the strong group sleeps, led by n{leader}"));
                return Ok(leader);
            }
            if self.now() - begun > SLEEPS_WITHIN {
                return Err(Violation::NotConverged {
                    seconds: SLEEPS_WITHIN.as_secs(),
                    what: "the idle strong group does not sleep".into(),
                });
            }
            self.sleep(secs(1)).await;
        }
    }

    async fn judge_silence(&self) -> Result<(), Violation> {
        let frames = loop {
            let before = self.inner.borrow().strong_frames();
            let on_battery = self.inner.borrow().batteries_in_use();
            self.sleep(OBSERVED_FOR).await;
            let inner = self.inner.borrow();
            // A machine that is plugged in exchanges the roster with its new neighbours.
            if inner.batteries_in_use() == on_battery {
                break inner.strong_frames() - before;
            }
        };
        match frames <= FRAMES_MAX {
            true => Ok(()),
            false => Err(Violation::NotConverged {
                seconds: OBSERVED_FOR.as_secs(),
                what: format!("the sleeping strong group has sent {frames} frames"),
            }),
        }
    }
}

impl Inner {
    /// Whether the strong group must sleep once it is idle: all members run.
    fn can_sleep(&self) -> bool {
        let mut members = self.machines.iter().filter(|machine| !machine.retired);
        self.gone.is_none() && members.all(|it| it.is_up())
    }

    fn batteries_in_use(&self) -> usize {
        let running = self.machines.iter().filter_map(|it| it.process.as_ref());
        running
            .filter(|it| it.node.meta().field(Meta::BATTERY).is_some())
            .count()
    }

    fn strong_frames(&self) -> u64 {
        let machines = self.machines.iter();
        machines.map(|machine| machine.meter.strong_frames()).sum()
    }

    /// The machines with a voter.
    pub(super) fn voting(&self) -> Vec<usize> {
        let all = 0..self.machines.len();
        all.filter(|number| self.votes(*number)).collect()
    }

    /// The machine of the leader, if all voters sleep.
    fn sleeping_leader(&self) -> Option<usize> {
        let mut leader = None;
        for number in self.voting() {
            let process = self.machines[number].process.as_ref()?;
            let status = process.node.status(self.now).strong;
            if !status.asleep {
                return None;
            }
            let leads = status.leader == Some(self.machines[number].id.to_string());
            leader = leader.or_else(|| leads.then_some(number));
        }
        leader
    }
}
