//! The loss of all voters but one: an operator continues the strong group from one copy, and the
//! old voters return.

use std::time::Duration;

use meshwork_strong::RecoverStrong;

use crate::queue::secs;
use crate::world::Inner;

/// The time for which the remaining voter is cut off before the others die. Its copy lacks the
/// commands that they agree on meanwhile.
const CUT_OFF_FOR: Duration = secs(3);
/// The time after which the operator concludes that no other voter will return.
const RECOVERED_AFTER: Duration = secs(8);
/// The pause before the operator tries again, if the node does not know yet which voters answer.
const AGAIN: Duration = secs(1);

impl Inner {
    /// Cuts a voter off. Then all other voters die.
    pub(super) fn lose_voters(&mut self, machine: usize, lasts: Duration) {
        if !self.votes(machine) || self.recovery_until > self.now {
            return self.note(format_args!(
                "n{machine} does not vote, or another recovery is under way"
            ));
        }
        self.recovery_until = self.now + CUT_OFF_FOR + RECOVERED_AFTER + lasts;
        self.split(&[machine], CUT_OFF_FOR);
        self.later(CUT_OFF_FOR, move |inner| inner.lose_all_but(machine, lasts));
    }

    /// Kills all machines but one. They return long after the operator has given them up.
    fn lose_all_but(&mut self, machine: usize, lasts: Duration) {
        for other in (0..self.machines.len()).filter(|other| *other != machine) {
            self.kill(other);
            self.machines[other].given_up = true;
            let back = move |inner: &mut Self| inner.return_after(other, machine);
            self.later(RECOVERED_AFTER + lasts, back);
        }
        self.later(RECOVERED_AFTER, move |inner| inner.recover(machine));
    }

    /// Starts a machine that was dead during the recovery, once the recovered voter can tell it of
    /// the new group. Without that voter, the old ones would continue the old group.
    fn return_after(&mut self, machine: usize, recovered: usize) {
        let voter = &self.machines[recovered];
        // The voter reports the new group only once that is on its disk.
        let tells = voter.is_up()
            && voter.paused == 0
            && !voter.disk.is_stalled
            && self.network.is_open(machine, recovered)
            && !self.network.are_apart(machine, recovered);
        match tells {
            true => {
                self.machines[machine].given_up = false;
                self.start(machine);
            }
            false => self.later(AGAIN, move |inner| inner.return_after(machine, recovered)),
        }
    }

    /// Continues the strong group from the copy of one machine, as an operator does.
    fn recover(&mut self, machine: usize) {
        let now = self.now;
        let recovered = self.on(machine, |process| {
            let copy = process.node.copy_strong(now)?;
            process.node.recover_strong(now, copy.id, &[])
        });
        match recovered {
            Some(Ok(())) => {
                self.note(format_args!(
                    "the strong group continues from the copy of n{machine}"
                ));
                if let Some(oracle) = &self.strong_oracle {
                    oracle.recovered(now.since(meshwork_membership::Time::ZERO));
                }
            }
            Some(Err(RecoverStrong::Early { .. })) => {
                self.later(AGAIN, move |inner| inner.recover(machine));
            }
            Some(Err(error)) => self.note(format_args!("no recovery on n{machine}: {error}")),
            None => self.note(format_args!("no recovery: n{machine} does not run")),
        }
    }
}
