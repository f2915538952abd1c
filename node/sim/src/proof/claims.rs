//! Claims under faults: clients on all machines compete for names, and must see the same winners.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use meshwork_membership::Time;
use meshwork_node::claims::ClaimError;
use meshwork_node::{Mesh, RequestError};
use rand::RngExt;

use crate::judge::CONVERGE_MAX;
use crate::queue::secs;
use crate::violation::Violation;
use crate::world::{World, random_stream};

#[derive(Debug, Default)]
pub(super) struct ClaimBook {
    /// The winners, by the end of the last recovery and by name. A recovery may lose claims.
    winners: RefCell<BTreeMap<(Time, String), Vec<u8>>>,
    /// The values whose claims were answered as not proposed.
    refused: RefCell<BTreeSet<Vec<u8>>>,
}

const NAMESPACE: &str = "claimed";
const CLIENTS: u64 = 6;

impl World {
    pub(super) fn run_claims(&self, seed: u64, lasts: Duration) -> Rc<ClaimBook> {
        let (book, until) = (Rc::new(ClaimBook::default()), self.now() + lasts);
        for client in 0..CLIENTS {
            let (world, book, mut rng) = (
                self.clone(),
                Rc::clone(&book),
                random_stream(seed, 140 + client),
            );
            self.spawn(async move {
                // Each second, the clients race for a new name, or return to an old one.
                while let second = world.now().as_secs() + 1
                    && secs(second + 10) < until
                {
                    world
                        .sleep(
                            secs(second) - world.now()
                                + Duration::from_micros(rng.random_range(0..3_000)),
                        )
                        .await;
                    let name = if rng.random_bool(0.6) {
                        second
                    } else {
                        rng.random_range(0..second)
                    };
                    if let Some(mesh) = world.mesh(rng.random_range(0..world.machines())) {
                        world
                            .claim(
                                &book,
                                &mesh,
                                &name.to_string(),
                                format!("{client} at {second}"),
                            )
                            .await;
                    }
                }
            });
        }
        book
    }

    /// Claims a name, and checks the answer. Returns `None` if there is no decision.
    async fn claim(&self, book: &ClaimBook, mesh: &Mesh, name: &str, value: String) -> Option<()> {
        let (names, begun) = (mesh.claims(NAMESPACE).ok()?, self.inner.borrow().now);
        names.create().await.ok()?;
        let claimed = names.claim(name, value.clone()).await;
        if claimed == Err(RequestError::Refused(ClaimError::Unavailable)) {
            book.refused.borrow_mut().insert(value.into());
        }
        let (seen, recovered) = (claimed.ok()?.value, self.inner.borrow().recovery_until);
        if begun > recovered {
            let mut winners = book.winners.borrow_mut();
            let first = winners
                .entry((recovered, name.into()))
                .or_insert(seen.clone());
            if *first != seen || book.refused.borrow().contains(&seen) {
                let what = format!(
                    "claim {name} was won by {}, which was refused or differs from {}",
                    seen.escape_ascii(),
                    first.escape_ascii()
                );
                self.inner.borrow_mut().violate(Violation::Client(what));
            }
        }
        Some(())
    }

    /// Checks that each winner still wins, and is the only value of its key at each member.
    pub(super) async fn reckon_claims(&self, book: &ClaimBook) -> Result<(), Violation> {
        let meshes: Vec<Mesh> = self
            .members()
            .into_iter()
            .filter_map(|it| self.mesh(it))
            .collect();
        let (mut winners, recovered) = (
            book.winners.borrow().clone(),
            self.inner.borrow().recovery_until,
        );
        winners.retain(|(since, _), _| *since == recovered);
        self.note(format_args!("{} claims were decided", winners.len()));
        for ((_, name), mesh) in winners.keys().zip(meshes.iter().cycle()) {
            let until = self.now() + secs(60);
            while self.claim(book, mesh, name, "last".into()).await.is_none() {
                if self.lacks_acceptors() {
                    return self.found();
                } else if self.now() > until {
                    return Err(Violation::Unanswered {
                        what: format!("claim {name}"),
                    });
                }
                self.sleep(secs(1)).await;
            }
        }
        self.found()?;
        self.settled(CONVERGE_MAX).await?;
        for (((_, name), winner), mesh) in winners.into_iter().zip(meshes.iter().rev().cycle()) {
            let found = mesh
                .namespace(NAMESPACE)
                .expect("it is a name")
                .register(&name)
                .siblings()
                .await;
            if !found.as_ref().is_ok_and(|values| *values == [winner]) {
                return Err(Violation::Client(format!(
                    "claim {name} reads as {found:?}"
                )));
            }
        }
        Ok(())
    }

    /// Whether claims cannot work, because of lost acceptors or members with an older release.
    fn lacks_acceptors(&self) -> bool {
        let inner = self.inner.borrow();
        let nodes = || {
            inner
                .machines
                .iter()
                .filter_map(|it| Some(&it.process.as_ref()?.node))
        };
        let latest = nodes()
            .map(|node| node.claims().epoch())
            .max_by_key(|it| it.number);
        nodes().any(|node| node.check_for_claims(NAMESPACE).is_err())
            || latest.is_some_and(|it| {
                2 * it
                    .acceptors
                    .keys()
                    .filter(|id| inner.has_disk_of(**id))
                    .count()
                    <= it.acceptors.len()
            })
    }
}
