//! Whether the strong group must answer.

use meshwork_membership::Time;
use meshwork_strong::{VoterId, Voters};

use super::machine::Machine;
use super::world::Inner;

impl Inner {
    /// The reason why the strong group need not answer although all faults are over; `None` if it
    /// must.
    ///
    /// It must answer if a majority of its voters still have the disks on which they made their
    /// promises. During a change of voters, this must hold for the previous voters as well. A disk
    /// that was lost or restored belongs to another voter. The node that has applied the latest
    /// change determines the voters. If no node knows the group, it must answer only in a mesh in
    /// which no disk was lost and no member has left.
    pub(crate) fn strong_excuse(&self) -> Option<String> {
        let Some(voters) = self.latest_voters() else {
            let left = self.machines.iter().any(|machine| machine.retired);
            return (left || self.disk_lost > Time::ZERO)
                .then(|| "nobody knows of a strong group, and some that may have are gone".into());
        };
        let mut majorities = voters.majorities.iter().filter(|all| !all.is_empty());
        majorities.find_map(|all| {
            let have_disks = all.iter().filter(|id| self.has_disk_of(**id)).count();
            (2 * have_disks <= all.len()).then(|| {
                let all = all.len();
                format!("of {all} voters of the strong group only {have_disks} have their disks")
            })
        })
    }

    fn latest_voters(&self) -> Option<Voters> {
        let running = self.machines.iter().filter_map(|m| m.process.as_ref());
        let known = running.filter_map(|process| process.node.voters());
        known.max_by_key(|voters| voters.index)
    }

    pub(crate) fn has_disk_of(&self, voter: VoterId) -> bool {
        let mut stay = self.machines.iter().filter(|machine| !machine.retired);
        stay.any(|machine| voter_id(machine) == voter)
    }

    /// Whether a machine votes in the strong group. A node that the group has removed may still
    /// have an old copy, and not know of its removal.
    pub(super) fn votes(&self, machine: usize) -> bool {
        let voter = voter_id(&self.machines[machine]);
        let latest = self.latest_voters();
        latest.is_some_and(|latest| latest.majorities.iter().any(|of| of.contains(&voter)))
    }

    /// Whether the strong group is on the disk of this machine alone. If this disk loses writes, an
    /// operator has to decide how the group continues.
    pub(super) fn is_only_voter(&self, machine: usize) -> bool {
        let latest = self.latest_voters();
        let is_single = |latest: Voters| latest.majorities.iter().any(|of| of.len() == 1);
        self.votes(machine) && latest.is_some_and(is_single)
    }
}

fn voter_id(machine: &Machine) -> VoterId {
    VoterId::from_be_bytes(machine.replica.to_bytes())
}
