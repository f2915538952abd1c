//! Machines behind routers of their own. Two of them can connect only through a third machine that
//! both have reached.

use std::time::Duration;

use super::network::{IDLE_TIMEOUT, pair};
use super::queue::ms;
use super::world::Inner;

/// The way in which two machines are connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    Direct,
    /// The connection is relayed by this machine.
    Through(usize),
}

impl Inner {
    /// The way in which two machines can connect, if there is one.
    pub(crate) fn way(&self, a: usize, b: usize) -> Option<Way> {
        if !self.network.are_apart(a, b) {
            return self.network.is_open(a, b).then_some(Way::Direct);
        }
        let reached = |by: usize, relay: usize| {
            let up = self.network.up(by, relay).is_some() && self.network.up(relay, by).is_some();
            up && self
                .network
                .link(by, relay)
                .is_some_and(|link| !link.silent)
                && !self.network.are_apart(by, relay)
        };
        let carries = |relay: &usize| {
            let machine = &self.machines[*relay];
            let is_here = machine.running().is_some() && !machine.is_frozen();
            is_here && reached(a, *relay) && reached(b, *relay)
        };
        let mut relays = (0..self.machines.len()).filter(|relay| *relay != a && *relay != b);
        relays.find(carries).map(Way::Through)
    }

    /// The links that this machine relays: the two ends, and the id of each link.
    pub(crate) fn carried_by(&self, relay: usize) -> Vec<((usize, usize), u64)> {
        let links = self.network.links.iter();
        let carried = links.filter(|(_, link)| link.way == Way::Through(relay));
        carried.map(|(ends, link)| (*ends, link.id)).collect()
    }

    /// Ends the links that a relay carries for one machine, or all of them if `of` is `None`. No
    /// more frames pass, and the ends notice this after a while.
    pub(crate) fn lose_carried(&mut self, relay: usize, of: Option<usize>, after: Duration) {
        for ((a, b), id) in self.carried_by(relay) {
            if of.is_none_or(|machine| machine == a || machine == b) {
                self.lose_both(a, b, id, after);
            }
        }
    }

    fn lose_both(&mut self, a: usize, b: usize, id: u64, after: Duration) {
        if let Some(link) = self.network.links.get_mut(&pair(a, b)) {
            link.dead = true;
        }
        self.lose_later(a, b, id, after);
        self.lose_later(b, a, id, after);
    }

    /// Places machines behind routers. Connections that were direct between two of them are dead.
    pub(crate) fn hide(&mut self, machines: &[usize]) {
        self.network.hide(machines);
        let links = self.network.links.iter();
        let apart = links.filter(|((a, b), link)| match link.way {
            Way::Direct => self.network.are_apart(*a, *b),
            Way::Through(relay) => {
                self.network.are_apart(*a, relay) || self.network.are_apart(*b, relay)
            }
        });
        let apart: Vec<_> = apart.map(|(ends, link)| (*ends, link.id)).collect();
        for ((a, b), id) in apart {
            self.lose_both(a, b, id, IDLE_TIMEOUT);
        }
    }

    /// Takes machines from behind their routers. Direct connections replace relayed ones where that
    /// is possible.
    pub(crate) fn show(&mut self, machines: &[usize]) {
        self.network.show(machines);
        let links = self.network.links.iter();
        let better = links.filter(|((a, b), link)| {
            link.way != Way::Direct && self.way(*a, *b) == Some(Way::Direct)
        });
        let better: Vec<_> = better.map(|(ends, link)| (*ends, link.id)).collect();
        for ((a, b), id) in better {
            self.lose_both(a, b, id, TOLD);
        }
    }
}

/// The time until a relay that ends has told the ends of the links that it carried.
pub(crate) const TOLD: Duration = ms(5);
