//! Runs the steps of sagas.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use meshwork_base::{wall_clock, wall_timer};
use tokio::time::sleep;

use super::definition::StepAction;
use super::handle::{SagaError, Sagas};
use super::held::{HeldSaga, SagaOrders};
use super::plan::{StepEnd, StepWay};
use super::records::SagaId;
use super::step::StepRun;
use super::worker::{RunningSaga, SagaChoice, SagaTurn, SagaWorker, can_do};
use crate::strong::StrongEvent;

/// Performs steps, as functions, commands or requests.
pub trait StepHands: Send + Sync {
    /// Whether this implementation can perform the action.
    fn can(&self, step: &str, way: StepWay, action: &StepAction) -> bool;

    /// Performs an attempt within the timeout of its step.
    fn carry_out(&self, run: StepRun) -> BoxFuture<'static, StepEnd>;
}

/// Maximum number of sagas that one worker runs at the same time.
const AT_ONCE: usize = 64;
/// Interval at which a worker searches for sagas even if no event arrives.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// The same interval while the strong group does not answer.
const AGAIN: Duration = Duration::from_secs(1);
/// Number of sagas that end before old ones are deleted again.
const TIDY_EVERY: u32 = 16;

impl SagaWorker {
    /// Runs sagas until the lease is lost. Other workers then continue them.
    pub(crate) async fn work(&mut self, hands: &dyn StepHands) -> SagaError {
        let mut watch = match self.watch().await {
            Ok(watch) => watch,
            Err(error) => return error.into(),
        };
        let mut at_work = FuturesUnordered::<BoxFuture<'_, Option<RunningSaga>>>::new();
        let lease = self.lease.clone();
        loop {
            let (mut patience, mut due_ms) = (LOOK_EVERY, None);
            while at_work.len() < AT_ONCE {
                let mut over = Vec::new();
                let turn = {
                    let mut turn = pin!(self.turn(wall_clock::now_ms(), hands));
                    // Attempts in progress continue meanwhile.
                    loop {
                        tokio::select! {
                            turn = &mut turn => break turn,
                            Some(ended) = at_work.next(), if !at_work.is_empty() => over.extend(ended),
                        }
                    }
                };
                over.iter().for_each(|running| self.let_go(running));
                match turn {
                    Ok(SagaTurn::Run(held, running)) => {
                        at_work.push(drive(held, hands, running).map(Some).boxed());
                    }
                    Ok(SagaTurn::Nothing(next_ms)) => {
                        due_ms = next_ms;
                        break;
                    }
                    Err(SagaError::Lost) => return SagaError::Lost,
                    Err(error) => {
                        tracing::debug!(%error, "looking for sagas failed, and is tried again");
                        patience = AGAIN;
                        break;
                    }
                }
            }
            let due = async {
                match due_ms {
                    Some(due_ms) => wall_timer::reach(due_ms).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                Some(ended) = at_work.next(), if !at_work.is_empty() => {
                    if let Some(running) = ended {
                        self.let_go(&running);
                        at_work.extend(self.tidy_at_times());
                    }
                }
                event = watch.next() => self.tell(event),
                () = sleep(patience) => {}
                () = due => {}
                () = lease.lost() => return SagaError::Lost,
            }
        }
    }

    /// Deletes old sagas each time some have ended on this worker.
    fn tidy_at_times<T>(&mut self) -> Option<BoxFuture<'static, Option<T>>> {
        self.ended = self.ended.wrapping_add(1);
        let sagas = self.sagas.clone();
        let tidies = async move {
            sagas.tidy(wall_clock::now_ms()).await;
            None
        };
        (self.ended % TIDY_EVERY == 1).then(|| tidies.boxed())
    }

    /// Notifies running sagas that a person may have changed.
    fn tell(&self, event: Option<StrongEvent>) {
        match event {
            Some(StrongEvent::Changed { keys, .. }) => {
                let ids = keys.iter().filter_map(SagaId::of_key);
                ids.filter_map(|id| self.running.get(&id))
                    .for_each(|told| told.notify_one());
            }
            Some(StrongEvent::Missed { .. }) | None => {
                self.running.values().for_each(|told| told.notify_one());
            }
        }
    }
}

/// Runs one saga until it ends, is released, or is lost.
async fn drive(
    mut held: Box<HeldSaga>,
    hands: &dyn StepHands,
    running: RunningSaga,
) -> RunningSaga {
    let can = can_do(hands);
    let mut under_way = FuturesUnordered::new();
    let mut was_told = false;
    loop {
        let next_ms = match held.advance(wall_clock::now_ms(), &*can).await {
            Ok(SagaOrders { is_over: true, .. }) | Err(SagaError::Lost) => return running,
            Ok(SagaOrders {
                steps, until_ms, ..
            }) => {
                for run in steps {
                    let end = match run.action() {
                        Some(StepAction::Write(_)) => held.write_decided().boxed(),
                        _ => hands.carry_out(run.clone()),
                    };
                    under_way.push(async move { (run, end.await) });
                }
                until_ms
            }
            Err(error) => {
                // Results are kept in memory until they are written. No new attempt begins before.
                if !std::mem::replace(&mut was_told, true) {
                    tracing::warn!(saga = %running.0, %error, "the progress of a saga cannot be saved: the node tries again until it succeeds");
                }
                Some(wall_clock::now_ms().saturating_add(1_000))
            }
        };
        let due = async {
            match next_ms {
                Some(next_ms) => wall_timer::reach(next_ms).await,
                None => pending().await,
            }
        };
        tokio::select! {
            Some((run, end)) = under_way.next(), if !under_way.is_empty() => held.note(&run, end),
            () = due => {}
            () = running.1.notified() => {
                if matches!(held.look().await, Err(SagaError::Lost)) {
                    return running;
                }
            }
            () = held.lost() => return running,
        }
    }
}

impl Sagas {
    /// Works under a new lease with this time to live, until it is lost.
    #[doc(hidden)]
    pub async fn work_once(
        &self,
        ttl: Duration,
        lane: &str,
        choice: &SagaChoice,
        hands: &dyn StepHands,
    ) -> SagaError {
        match self.strong.mesh.lease(ttl).await {
            Ok(lease) => {
                SagaWorker::with(self, lane, choice, lease)
                    .work(hands)
                    .await
            }
            Err(error) => error.into(),
        }
    }

    /// Works under one lease after the other, until the node has stopped.
    pub(super) async fn keep_working(
        &self,
        ttl: Duration,
        lane: &str,
        choice: &SagaChoice,
        hands: &dyn StepHands,
    ) -> Result<(), SagaError> {
        loop {
            let ended = self.work_once(ttl, lane, choice, hands).await;
            if ended.is_stopped() {
                return Ok(());
            } else if ended.may_pass() {
                sleep(AGAIN).await;
            } else if !ended.is_lost() {
                return Err(ended);
            }
        }
    }
}
