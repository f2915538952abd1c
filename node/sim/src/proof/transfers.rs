//! Transactions under faults. Coins move from a vault, which is a strong key, to a till outside the
//! mesh, and an ordinary key counts them. At the end, no coin is lost or duplicated.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_node::internals::sagas::{
    HeldSaga, NewSaga, StepAction, StepEnd, StepWay, TransactionParts, TransactionPhases,
};
use meshwork_node::sagas::{Decision, SagaDefinition, SagaId, StepRun};
use meshwork_node::strong::{Condition, KeyOp, Owner, Transaction};
use meshwork_node::{Mesh, Options};
use meshwork_sync::{Key, Level};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::clients::OpenClients;
use crate::queue::secs;
use crate::violation::Violation;
use crate::world::{World, random_stream};

/// The transfers that were begun, and the messages that the till received.
#[derive(Debug, Default)]
pub(super) struct TransferBook(RefCell<KnownTransfers>);

#[derive(Debug, Default)]
struct KnownTransfers {
    /// The number of transfers that clients tried to begin.
    count: u32,
    begun: BTreeSet<SagaId>,
    till: BTreeMap<SagaId, TillStanding>,
}

impl KnownTransfers {
    fn committed(&self) -> i128 {
        let told = self.till.values();
        let committed = told.filter(|told| **told == TillStanding::Committed);
        committed.map(|_| 1).sum()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TillStanding {
    Prepared,
    Committed,
    Aborted,
}

const NAME: &str = "transfer";
const BANK: &str = "transfers";
const COINS: i128 = 1_000;
/// The time in which all transfers must end after the faults.
const OVER_MAX: Duration = secs(600);

fn key(text: &str) -> Key {
    Key::parse(text).expect("it is one")
}

/// A transfer of one coin, on condition that the vault contains exactly `coins`.
fn transfer(coins: i128) -> SagaDefinition {
    let vault = key("transfers/vault");
    let value = |coins: i128| coins.to_string().into_bytes();
    let told = || StepAction::call(Value::from("http://till")).expect("it is an address");
    let parts = TransactionParts {
        participants: vec![TransactionPhases {
            name: "till".into(),
            prepare: told(),
            commit: told(),
            abort: told(),
        }],
        strong: Transaction {
            conditions: vec![Condition::Value {
                key: vault.clone(),
                value: Some(value(coins)),
            }],
            then: vec![KeyOp::Put {
                key: vault,
                value: value(coins - 1),
                owner: Owner::Nobody,
            }],
            otherwise: vec![],
        },
        writes: vec![(key("tally/coins"), Op::Add(1))],
    };
    parts.definition(NAME, None).expect("it is one")
}

async fn coins_of(mesh: &Mesh) -> Option<i128> {
    let found = mesh.strong(BANK).ok()?.get("vault").await.ok()??;
    String::from_utf8(found.value).ok()?.parse().ok()
}

impl World {
    /// Starts a client that begins transfers through changing machines, and runners on two
    /// machines. `open` counts them until they end, because a running transfer writes an ordinary
    /// key, which the final checks compare between the nodes.
    pub(super) fn run_transfers(
        &self,
        seed: u64,
        lasts: Duration,
        open: &OpenClients,
    ) -> Rc<TransferBook> {
        let book = Rc::new(TransferBook::default());
        let until = self.now() + lasts;
        for stream in 0..3 {
            let (world, known) = (self.clone(), Rc::clone(&book));
            let mut rng = random_stream(seed, 110 + stream);
            open.spawn(self, async move {
                while world.now() < until {
                    world.sleep(rng.random_range(secs(0)..secs(4))).await;
                    let machine = match stream {
                        0 => rng.random_range(0..world.machines()),
                        worker => usize::try_from(worker).unwrap_or_default(),
                    };
                    match world.mesh(machine) {
                        Some(mesh) if stream == 0 => world.begin_transfer(&known, &mesh).await,
                        Some(mesh) => {
                            let carry = async |held| {
                                world.carry_transfer(&known, held, &mut rng, until).await
                            };
                            world.work_on(&mesh, &transfer(1), until, carry).await;
                        }
                        None => {}
                    }
                }
            });
        }
        book
    }

    async fn begin_transfer(&self, book: &TransferBook, mesh: &Mesh) {
        let Some(coins) = coins_of(mesh).await else {
            // The first client opens the vault, which can happen only once.
            if let Ok(bank) = mesh.strong(BANK)
                && bank.create().await.is_ok()
            {
                let opened = bank.compare_and_set("vault", None, COINS.to_string());
                drop(opened.await);
            }
            return;
        };
        let run = {
            let mut known = book.0.borrow_mut();
            known.count += 1;
            known.count.to_string()
        };
        let Ok(new) = NewSaga::new(transfer(coins), &json!(null), Some(&run)) else {
            return;
        };
        let sagas = mesh.sagas();
        let begun = sagas.begin_with(&new, None, self.true_ms()).await;
        book.0.borrow_mut().begun.extend(begun);
    }

    /// Sends the messages of a transfer to the till one after the other. The runner forgets the
    /// whole transfer by chance, or at the time `until`.
    async fn carry_transfer(
        &self,
        book: &TransferBook,
        mut held: HeldSaga,
        rng: &mut ChaCha8Rng,
        until: Duration,
    ) {
        let mut steps: Vec<StepRun> = Vec::new();
        while self.now() < until && rng.random_range(0..30) != 0 {
            match held.advance(self.true_ms(), &|_, _| true).await {
                Ok(orders) if orders.is_over => return,
                Ok(orders) => steps.extend(orders.steps),
                Err(error) if error.is_lost() => return,
                Err(_) => {}
            }
            self.sleep(rng.random_range(secs(0)..secs(2))).await;
            if let Some(run) = steps.pop() {
                let end = match run.action() {
                    Some(StepAction::Write(_)) => held.write_decided().await,
                    _ => self.tell_till(book, &run, rng.random_range(0..20)),
                };
                held.note(&run, end);
            }
        }
    }

    fn tell_till(&self, book: &TransferBook, run: &StepRun, chance: u32) -> StepEnd {
        if chance == 0 {
            return StepEnd::NotDone("by chance".into());
        }
        let mut known = book.0.borrow_mut();
        let before = known.till.get(run.saga()).copied();
        let told = match (run.way(), run.step()) {
            (StepWay::Undo, _) => TillStanding::Aborted,
            (StepWay::Do, "till.commit") => TillStanding::Committed,
            (StepWay::Do, _) => TillStanding::Prepared,
        };
        match (before, told) {
            (Some(TillStanding::Committed), TillStanding::Aborted)
            | (Some(TillStanding::Aborted) | None, TillStanding::Committed) => {
                let what = format!("is {before:?} at the till, which is told {told:?}");
                self.wrong_saga(run.saga(), &what);
            }
            // A late message changes nothing.
            (Some(TillStanding::Committed | TillStanding::Aborted), _) => {}
            (Some(TillStanding::Prepared) | None, told) => {
                known.till.insert(run.saga().clone(), told);
            }
        }
        match chance {
            1 => StepEnd::Unclear("by chance".into()),
            _ => StepEnd::Done("null".into()),
        }
    }

    /// Completes the remaining transfers, and counts the coins.
    pub(super) async fn reckon_transfers(&self, book: &TransferBook) -> Result<(), Violation> {
        let until = self.now() + OVER_MAX;
        let mut rng = random_stream(7, 0);
        while !self.count_coins(book, &mut rng).await.unwrap_or_default() {
            if self.now() > until {
                let (saga, what) = (NAME.into(), "does not end".into());
                return Err(Violation::WrongSaga { saga, what });
            }
            self.sleep(secs(2)).await;
        }
        self.found()
    }

    /// Returns whether all transfers are over, and checks the coins if they are. `None` while some
    /// nodes do not answer.
    async fn count_coins(&self, book: &TransferBook, rng: &mut ChaCha8Rng) -> Option<bool> {
        let mut machines = 0..self.machines();
        let mesh = machines.find_map(|machine| self.mesh(machine))?;

        let complete = async |held| self.carry_transfer(book, held, rng, Duration::MAX).await;
        let takes_until = self.now() + secs(5);
        self.work_on(&mesh, &transfer(1), takes_until, complete)
            .await;

        let sagas = mesh.sagas();
        let (open, _) = sagas.list(None).await.ok()?;
        if !open.is_empty() {
            return Some(false);
        }
        let begun = book.0.borrow().begun.clone();
        for saga in &begun {
            let decision = sagas.decision(saga).await.ok()?;
            let at_till = book.0.borrow().till.get(saga).copied();
            let is_there = at_till == Some(TillStanding::Committed);
            if (decision == Decision::Committed) != is_there {
                let what = format!("is {decision:?}, and {at_till:?} at the till");
                self.wrong_saga(saga, &what);
            }
        }
        let committed = book.0.borrow().committed();
        let left = match coins_of(&mesh).await {
            Some(left) => left,
            None if begun.is_empty() => return Some(true),
            None => return None,
        };
        let options = Options::level(Level::Quorum);
        let tally = mesh.namespace("tally").ok()?.with(options);
        let counted = tally.counter("coins").get().await.ok()?;
        if [COINS - left, counted] != [committed; 2] {
            let what = format!(
                "took {} coins from the vault, put {committed} into the till, and counted {counted}",
                COINS - left
            );
            let saga = NAME.to_owned();
            let wrong = Violation::WrongSaga { saga, what };
            self.inner.borrow_mut().violate(wrong);
        }
        Some(true)
    }
}
