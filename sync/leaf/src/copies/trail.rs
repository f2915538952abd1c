//! The position of a running program, which reveals a snapshot of its memory.
//!
//! Such a copy continues the run of its original, so its changes and readings look like retries.
//! Each request therefore has a counter and a fresh random number, and members record the last pair.

use serde::{Deserialize, Serialize};

type Nonce = [u8; 4];

/// The requests of a run from the last answered one on. The order of the fields is the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trail {
    run: Nonce,
    /// The counter of the first nonce.
    first: u64,
    nonces: Vec<Nonce>,
}

/// The last request of each of the latest `RUNS` runs of a device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrailEnds<const RUNS: usize>(Vec<TrailEnd>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct TrailEnd {
    /// It is greater than the ranks of all requests that the member knew.
    rank: u64,
    run: Nonce,
    counter: u64,
    nonce: Nonce,
}

const NONCES_MAX: usize = 16;

impl Trail {
    /// Adds a request, and returns the trail to send with it.
    pub(super) fn advance(&mut self, nonce: Nonce) -> Self {
        self.nonces.push(nonce);
        self.keep_last(NONCES_MAX);
        self.clone()
    }

    pub(super) fn keep_last(&mut self, count: usize) {
        let dropped = self.nonces.len().saturating_sub(count);
        self.first += self.nonces.drain(..dropped).len() as u64;
    }

    pub(super) fn begin(run: Nonce) -> Self {
        Self {
            run,
            ..Self::default()
        }
    }

    fn requests(&self) -> impl Iterator<Item = (u64, Nonce)> {
        (self.first..u64::MAX).zip(self.nonces.iter().copied())
    }
}

impl<const RUNS: usize> TrailEnds<RUNS> {
    /// Records a request. Returns `false` instead if its sender lacks a recorded request of its run.
    pub fn follow(&mut self, trail: &Trail) -> bool {
        let mut known = self
            .0
            .iter()
            .filter(|it| it.run == trail.run && it.counter >= trail.first);
        let continues = known.all(|end| trail.requests().any(|it| it == (end.counter, end.nonce)));
        if let Some((counter, nonce)) = trail.requests().last().filter(|_| continues) {
            let rank = self.0.last().map_or(0, |it| it.rank.saturating_add(1));
            self.join(Self(vec![TrailEnd {
                rank,
                run: trail.run,
                counter,
                nonce,
            }]));
        }
        continues
    }

    /// Adds the requests that another member has recorded concurrently, in any order.
    pub fn join(&mut self, other: Self) {
        for theirs in other.0 {
            match self.0.iter_mut().find(|it| it.run == theirs.run) {
                Some(own) => *own = theirs.max(*own),
                None => self.0.push(theirs),
            }
        }
        self.0.sort_unstable();
        self.0.drain(..self.0.len().saturating_sub(RUNS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_requests_and_lost_answers_look_like_no_copy() {
        let (mut trail, mut ends) = (Trail::default(), TrailEnds::<2>::default());
        for request in 0..200 {
            let sent = trail.advance([request; 4]);
            if request % 40 < 9 {
                assert!(ends.follow(&sent));
                trail.keep_last(if request % 3 == 0 { 1 } else { NONCES_MAX });
            }
        }
    }

    #[test]
    fn a_copy_is_found_although_it_has_made_more_requests() {
        let (mut original, mut ends) = (Trail::default(), TrailEnds::<2>::default());
        let mut copy = original.clone();
        assert!(ends.follow(&original.advance([0; 4])));
        assert!((1..9).all(|it| !ends.follow(&copy.advance([it; 4]))));
        assert!(ends.follow(&original.advance([9; 4])));
        assert!((1..9).all(|it| ends.follow(&Trail::begin([it; 4]).advance([0; 4]))));
        assert_eq!(ends.0.len(), 2);
    }
}
