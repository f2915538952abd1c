//! Response times of peers.
//!
//! The next question goes to a peer that is near, and its timeout follows from that peer's usual
//! response time.
//!
//! Source: Jacobson, "Congestion Avoidance and Control" (SIGCOMM 1988), as in RFC 6298. Where we
//! differ: only one question at a time is measured on each link. Its answer counts however late it
//! arrives, even if another peer was faster. The response time of a peer that is never the first is
//! thus known, too.

use core::time::Duration;

use meshwork_membership::Time;

/// The response time of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pace {
    usual: Option<UsualPace>,
    /// The question that is being measured, and the time at which it was sent.
    timed: Option<(u64, Time)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct UsualPace {
    mean: Duration,
    deviation: Duration,
}

/// Peers that answer within this time are equally near. Placement spreads the load among them.
const NEAR: Duration = Duration::from_millis(10);

/// Time after which an unanswered question counts as lost, so that the next question is measured.
const LOST: Duration = Duration::from_secs(30);

impl Pace {
    pub(crate) fn asked(&mut self, id: u64, now: Time) {
        let is_timed = |(_, since): &(u64, Time)| now.since(*since) < LOST;
        self.timed = self.timed.filter(is_timed).or(Some((id, now)));
    }

    pub(crate) fn answered(&mut self, id: u64, now: Time) {
        let Some((_, since)) = self.timed.take_if(|(timed, _)| *timed == id) else {
            return;
        };
        let took = now.since(since);
        self.usual = Some(match self.usual {
            None => UsualPace {
                mean: took,
                deviation: took / 2,
            },
            Some(UsualPace { mean, deviation }) => UsualPace {
                mean: (mean * 7 + took) / 8,
                deviation: (deviation * 3 + mean.abs_diff(took)) / 4,
            },
        });
    }

    /// The time within which nearly all answers arrive. `None` until the first answer.
    pub(super) fn most(&self) -> Option<Duration> {
        let UsualPace { mean, deviation } = self.usual?;
        Some(mean + deviation * 4)
    }

    /// The expected response time. It is zero for a peer that was never asked, so that its response
    /// time soon becomes known. It grows while a peer is silent for longer than usual.
    pub(crate) fn expected(&self, now: Time) -> Duration {
        let mean = self.usual.map_or(Duration::ZERO, |usual| usual.mean);
        let silent = self.timed.map(|(_, since)| now.since(since));
        let silent = silent.filter(|silent| Some(*silent) > self.most());
        mean.max(silent.unwrap_or_default())
    }

    /// The distance of a peer, in steps that each double the expected response time.
    pub(super) fn steps_away(&self, now: Time, round_trip: Duration) -> u32 {
        let nears = self.expected(now).max(round_trip).as_micros() / NEAR.as_micros();
        u128::BITS - nears.leading_zeros()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn what_is_usual_follows_the_answers() {
        let mut pace = Pace::default();
        assert_eq!((pace.most(), pace.steps_away(Time::ZERO, ms(0))), (None, 0));
        let mut now = Time::ZERO;
        for id in 0..40 {
            pace.asked(id, now);
            // Only one question at a time is measured.
            pace.asked(id + 1_000, now + ms(1));
            now = now + ms(200);
            pace.answered(id + 1_000, now);
            pace.answered(id, now);
        }
        let most = pace.most().unwrap();
        assert!(most >= ms(200) && most < ms(210), "{most:?}");
        assert_eq!(pace.steps_away(now, ms(0)), 5);
        for id in 0..40 {
            pace.asked(id, now);
            now = now + ms(2);
            pace.answered(id, now);
        }
        assert_eq!(pace.steps_away(now, ms(0)), 0);
        pace.asked(7, now);
        assert_eq!(pace.steps_away(now + ms(10_000), ms(0)), 10);
    }
}
