//! Transactions with external participants, which are carried out completely or not at all,
//! whichever node is killed at any moment.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use meshwork::Mesh;
use meshwork::sagas::{
    Decision, Participant, SagaState, SagaStatus, StepFailure, StepRun, TwoPhase,
};
use meshwork::strong::{Condition, KeyOp, Owner};
use meshwork_crdt::Op;

use crate::members::{join, key, until};
use crate::strong::{create_strong, group_of};

/// A participant that records for each transaction whether it is prepared, committed or aborted.
#[derive(Clone, Default)]
struct Till {
    known: Arc<Mutex<BTreeMap<String, Standing>>>,
    /// The number of messages up to the one that is never answered. With 0, all are answered.
    left: Arc<AtomicUsize>,
    refuses: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Standing {
    Prepared,
    Committed,
    Aborted,
}

impl Till {
    async fn hear(&self, step: StepRun, what: Standing) -> Result<(), StepFailure> {
        let name = step.saga().to_string();
        if what == Standing::Prepared && self.refuses {
            return Err(StepFailure::refused("the till is closed"));
        }
        {
            let mut known = self.known.lock().unwrap();
            let before = known.get(&name).copied();
            let fits = match what {
                Standing::Prepared => before != Some(Standing::Committed),
                Standing::Committed => before.is_some() && before != Some(Standing::Aborted),
                Standing::Aborted => before != Some(Standing::Committed),
            };
            assert!(fits, "{name} is {before:?}, and told {what:?}");
            if before != Some(Standing::Aborted) {
                known.insert(name, what);
            }
        }
        let less = |left: usize| left.checked_sub(1);
        let left = self
            .left
            .try_update(Ordering::SeqCst, Ordering::SeqCst, less);
        if left == Ok(1) {
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    fn standing(&self, name: &str) -> Option<Standing> {
        self.known.lock().unwrap().get(name).copied()
    }
}

impl Participant for Till {
    async fn prepare(&self, step: StepRun) -> Result<(), StepFailure> {
        self.hear(step, Standing::Prepared).await
    }

    async fn commit(&self, step: StepRun) -> Result<(), StepFailure> {
        self.hear(step, Standing::Committed).await
    }

    async fn abort(&self, step: StepRun) -> Result<(), StepFailure> {
        self.hear(step, Standing::Aborted).await
    }
}

/// Takes a coin from the vault if it holds `coins`, gives it to the tills, and counts the payment.
fn payment(mesh: &Mesh, coins: u64, tills: &[&Till]) -> TwoPhase {
    let vault = key("bank/vault");
    let mut payment = mesh.two_phase("payment");
    for (number, till) in tills.iter().enumerate() {
        payment = payment.participant(&format!("till-{number}"), (*till).clone());
    }
    payment
        .only_if(Condition::Value {
            key: vault.clone(),
            value: Some(coins.to_string().into_bytes()),
        })
        .then(KeyOp::Put {
            key: vault,
            value: (coins - 1).to_string().into_bytes(),
            owner: Owner::Nobody,
        })
        .write(&key("stats/payments"), Op::Add(1))
}

async fn coins(mesh: &Mesh) -> String {
    let vault = mesh.strong("bank").unwrap().get("vault").await.unwrap();
    String::from_utf8(vault.unwrap().value).unwrap()
}

async fn payments(mesh: &Mesh) -> i128 {
    let stats = mesh.namespace("stats").unwrap();
    stats.counter("payments").get().await.unwrap()
}

async fn open_bank(mesh: &Mesh, coins: &str) {
    let bank = create_strong(mesh, "bank").await;
    bank.put("vault", coins).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_of_it_is_done_or_nothing() {
    let members = group_of(1).await;
    let mesh = &members[0].mesh;
    open_bank(mesh, "9").await;
    let (one, other) = (Till::default(), Till::default());
    let committed = payment(mesh, 9, &[&one, &other]).run_as("1", &1);
    let committed = committed.await.unwrap();
    assert_eq!(committed.state, SagaState::Done);
    assert_eq!((coins(mesh).await.as_str(), payments(mesh).await), ("8", 1));
    for till in [&one, &other] {
        assert_eq!(till.standing("payment/1"), Some(Standing::Committed));
    }
    let again = payment(mesh, 9, &[&one, &other]).run_as("1", &1);
    assert_eq!(again.await.unwrap().revision, committed.revision);

    let aborted = |end: SagaStatus, why: &str| {
        assert_eq!(end.state, SagaState::Undone);
        let because = end.undone_because.unwrap();
        assert!(because.contains(why), "{because}");
    };
    let end = payment(mesh, 9, &[&one, &other]).run_as("2", &1);
    aborted(end.await.unwrap(), "a condition does not hold");
    assert_eq!(one.standing("payment/2"), Some(Standing::Aborted));
    let closed = Till {
        refuses: true,
        ..Till::default()
    };
    let end = payment(mesh, 8, &[&one, &closed]).run_as("3", &1);
    aborted(end.await.unwrap(), "the till is closed");
    assert_eq!(one.standing("payment/3"), Some(Standing::Aborted));
    assert_eq!(closed.standing("payment/3"), None, "it has nothing to undo");
    assert_eq!((coins(mesh).await.as_str(), payments(mesh).await), ("8", 1));

    let sagas = mesh.sagas();
    for (run, decision) in [
        ("1", Decision::Committed),
        ("2", Decision::Aborted),
        ("unheard-of", Decision::Aborted),
    ] {
        let id = format!("payment/{run}").parse().unwrap();
        assert_eq!(sagas.decision(&id).await.unwrap(), decision, "{run}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_an_ordinary_key_cannot_take_aborts_all() {
    let members = group_of(1).await;
    let mesh = &members[0].mesh;
    open_bank(mesh, "9").await;
    let till = Till::default();
    for (name, op, why) in [
        ("bank/vault", Op::Put(b"7".to_vec()), "strong key"),
        ("stats/name", Op::Add(1), "register"),
        ("meshwork.x/name", Op::Add(1), "reserved"),
    ] {
        let stats = mesh.namespace("stats").unwrap();
        stats.register("name").put("a text").await.unwrap();
        let end = payment(mesh, 9, &[&till]).write(&key(name), op).run(&());
        let end = end.await.unwrap();
        let because = end.undone_because.unwrap();
        assert!(because.contains(why), "{because}");
        assert_eq!(
            till.standing(&end.saga.to_string()),
            Some(Standing::Aborted)
        );
    }
    let enable = payment(mesh, 9, &[&till]).write(&key("stats/on"), Op::Enable);
    let error = enable.run(&()).await.unwrap_err().to_string();
    assert!(error.contains("can only put, add, insert"), "{error}");
    assert_eq!(coins(mesh).await, "9");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_goes_on_after_whatever_message_was_the_last() {
    let mut members = group_of(1).await;
    members.push(join(&members[0].mesh, "n1").await);
    let meshes = [members[0].mesh.clone(), members[1].mesh.clone()];
    open_bank(&meshes[0], "100").await;
    let (one, other) = (Till::default(), Till::default());
    let works = payment(&meshes[0], 1, &[&one, &other]);
    let works = tokio::spawn(async move { works.work().await });
    let mut left = 100;
    // Both participants receive a message to prepare and one to commit, so the fifth run is not
    // interrupted.
    for message in 1..=5 {
        // Both share one counter, so that each message is the last one in one of the runs.
        let counter = Arc::new(AtomicUsize::new(message));
        let [one, other] = [&one, &other].map(|till| Till {
            left: Arc::clone(&counter),
            ..till.clone()
        });
        let first = payment(&meshes[1], left, &[&one, &other]);
        let run = message.to_string();
        let first = tokio::spawn(async move { first.run_as(&run, &1).await });
        until("the message is there, or all is over", || async {
            counter.load(Ordering::SeqCst) == 0 || first.is_finished()
        })
        .await;
        first.abort();
        let id = format!("payment/{message}").parse().unwrap();
        let end = meshes[0].sagas().ended(&id).await.unwrap();
        let standing = match end.decision() {
            Decision::Committed => {
                left -= 1;
                Standing::Committed
            }
            Decision::Aborted | Decision::Open => Standing::Aborted,
        };
        for till in [&one, &other] {
            assert_eq!(till.standing(&id.to_string()), Some(standing), "{message}");
        }
        assert_eq!(coins(&meshes[0]).await, left.to_string(), "{message}");
        let paid = i128::from(100 - left);
        assert_eq!(payments(&meshes[0]).await, paid, "{message}");
    }
    assert_eq!(left, 95, "nothing stood in the way");
    works.abort();
}
