//! Streams that were opened with a token: each ends with its token, on every connected node.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use meshwork_node::Mesh;
use meshwork_node::internals::access::{Access, Authority, known_token, store_token};
use meshwork_sync::{Grant, Prefix, Right, TokenRecord};

use crate::judge::CONVERGE_MAX;
use crate::queue::secs;
use crate::reach::Reach;
use crate::violation::Violation;
use crate::world::{Inner, World};

/// The namespace that the streams watch.
const NAMESPACE: &str = "granted";
/// The longest time for which a stream on a connected node may outlive its token.
const ENDS_WITHIN: Duration = secs(5);
/// The time from the creation of a token to its end.
const VALID_FOR: Duration = secs(10);
/// Machines with clocks that differ by more than this are left out when a token expires.
const CLOCKS_DIFFER_MS: u64 = 2_000;
/// The pause between two writes to the watched namespace.
const WRITE_EVERY: Duration = Duration::from_millis(250);

/// The way in which a token ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenEnding {
    Revoked,
    Expired,
    /// The token is revoked while the last machine is cut off. That machine learns of it after its
    /// return.
    RevokedApart,
}

/// A watch with a token on one machine.
struct GrantedWatch {
    machine: usize,
    /// Set when the authority of the token has ended.
    has_ended: Rc<Cell<bool>>,
    /// The number of changes that the watch delivered.
    delivered: Rc<Cell<u32>>,
}

impl World {
    /// Opens streams with a token on all `members`, ends the token in each way, and checks that the
    /// streams end too.
    pub(super) async fn reckon_tokens(&self, members: &[usize]) -> Result<(), Violation> {
        for ending in [
            TokenEnding::Revoked,
            TokenEnding::Expired,
            TokenEnding::RevokedApart,
        ] {
            self.reckon_token(members, ending).await?;
        }
        self.settled(CONVERGE_MAX).await.map(drop)
    }

    async fn reckon_token(&self, members: &[usize], ending: TokenEnding) -> Result<(), Violation> {
        let Some((&last, others)) = members.split_last() else {
            return Ok(());
        };
        let Some(&first) = others.first() else {
            return Ok(());
        };
        let issuer = self.mesh(first).ok_or_else(|| stopped(first))?;
        let id = format!("{ending:?}").to_lowercase();
        let watches = self.watch_everywhere(members, &issuer, first, &id, ending);
        let watches = watches.await?;
        if ending == TokenEnding::RevokedApart {
            self.split(&[others, &[last]]);
            // Some of the others may have been connected through the last machine only.
            for other in others.iter().filter(|_| others.len() > 1) {
                let near: Vec<usize> = others.iter().copied().filter(|it| it != other).collect();
                self.until_connected(*other, &near).await;
            }
        }
        if ending != TokenEnding::Expired && issuer.revoke_token(&id).await != Some(true) {
            let lost = format!("n{first} has lost token {id}");
            return Err(Violation::Client(lost));
        }
        self.note(format_args!("token {id} ends"));
        self.write_for(ENDS_WITHIN, &issuer).await;
        let is_apart =
            |watch: &GrantedWatch| ending == TokenEnding::RevokedApart && watch.machine == last;
        let (apart, near): (Vec<_>, Vec<_>) = watches.into_iter().partition(is_apart);
        judge(&near, &id)?;
        if !apart.is_empty() {
            self.heal();
            self.until_connected(last, others).await;
            self.write_for(ENDS_WITHIN, &issuer).await;
        }
        judge(&apart, &id)
    }

    /// Creates a token and opens a stream with it on every machine. Each stream must deliver
    /// changes until the token ends.
    async fn watch_everywhere(
        &self,
        members: &[usize],
        issuer: &Mesh,
        first: usize,
        id: &str,
        ending: TokenEnding,
    ) -> Result<Vec<GrantedWatch>, Violation> {
        let created_ms = self.clock_ms(first);
        let token = token(id, created_ms, ending);
        add(issuer, id, token.clone()).await?;
        let is_right = |member: &usize| {
            let differs_ms = self.clock_ms(*member).abs_diff(created_ms);
            ending != TokenEnding::Expired || differs_ms <= CLOCKS_DIFFER_MS
        };
        let mut watches = Vec::new();
        let serving: Vec<usize> = members.iter().copied().filter(is_right).collect();
        for machine in serving {
            watches.push(self.watch_with(machine, id, token.clone()).await?);
        }
        self.write_for(VALID_FOR, issuer).await;
        for watch in &watches {
            let machine = watch.machine;
            let wrong = match watch.delivered.get() {
                0 => "delivers nothing to a stream with a valid token",
                _ if watch.has_ended.get() && ending != TokenEnding::Expired => {
                    "ends a stream with a valid token"
                }
                _ => continue,
            };
            return Err(Violation::Client(format!("n{machine} {wrong}")));
        }
        Ok(watches)
    }

    /// Opens a stream as an API server does: the authority of its token is checked for as long as
    /// the stream is open.
    async fn watch_with(
        &self,
        machine: usize,
        id: &str,
        token: TokenRecord,
    ) -> Result<GrantedWatch, Violation> {
        let mesh = self.mesh(machine).ok_or_else(|| stopped(machine))?;
        // The token reaches every member within moments.
        let until = self.now() + ENDS_WITHIN;
        while known_token(&mesh, id).await.is_none() && self.now() < until {
            self.sleep(WRITE_EVERY).await;
        }
        let keys = watched();
        let (right, within) = (Right::Read, Some(keys.clone()));
        let access = Access::Granted(id.to_owned(), token.into());
        let authority = Authority::new(access, Some(Grant { right, within }), &mesh);
        let changes = mesh.watch(keys).await;
        let mut changes = changes.ok_or_else(|| stopped(machine))?;
        let watch = GrantedWatch {
            machine,
            has_ended: Rc::default(),
            delivered: Rc::default(),
        };
        let (has_ended, delivered) = (Rc::clone(&watch.has_ended), Rc::clone(&watch.delivered));
        let clock = Reach::new(self, machine);
        self.spawn(async move {
            let deliver = async {
                while changes.next().await.is_some() {
                    delivered.set(delivered.get() + 1);
                }
            };
            tokio::select! {
                biased;
                _ = authority.ended_by(&clock) => has_ended.set(true),
                () = deliver => {}
            }
        });
        Ok(watch)
    }

    /// Writes to watched keys for a while.
    async fn write_for(&self, time: Duration, mesh: &Mesh) {
        let until = self.now() + time;
        let Ok(namespace) = mesh.namespace(NAMESPACE) else {
            return;
        };
        while self.now() < until {
            // A write that fails changes nothing, and the next one follows.
            drop(namespace.counter("changes").add(1).await);
            self.sleep(WRITE_EVERY.min(until.saturating_sub(self.now())))
                .await;
        }
    }

    /// Waits until a machine has a connection to one of the others that carries frames.
    async fn until_connected(&self, machine: usize, others: &[usize]) {
        let is_connected = |inner: &Inner| {
            others.iter().any(|&other| {
                let link = inner.network.up(machine, other);
                link.is_some()
                    && link == inner.network.up(other, machine)
                    && inner.network.is_passable(machine, other)
            })
        };
        let until = self.now() + CONVERGE_MAX;
        while !is_connected(&self.inner.borrow()) && self.now() < until {
            self.sleep(WRITE_EVERY).await;
        }
    }
}

fn watched() -> Prefix {
    Prefix::parse(&format!("{NAMESPACE}/")).expect("it names a namespace")
}

fn token(id: &str, created_ms: u64, ending: TokenEnding) -> TokenRecord {
    let valid_ms = u64::try_from(VALID_FOR.as_millis()).unwrap_or(u64::MAX);
    TokenRecord {
        name: id.to_owned(),
        hash: [0; 32],
        created_ms,
        expires_ms: (ending == TokenEnding::Expired).then(|| created_ms + valid_ms),
        grants: vec![Grant {
            right: Right::Read,
            within: Some(watched()),
        }],
    }
}

/// Adds a token like [`Mesh::create_token`], but without the randomness and the clock of the real
/// machine.
async fn add(mesh: &Mesh, id: &str, token: TokenRecord) -> Result<(), Violation> {
    match store_token(mesh, id, token).await {
        Some(Ok(())) => Ok(()),
        Some(Err(error)) => Err(Violation::Client(format!("no token is made: {error}"))),
        None => Err(Violation::Client("no token is made: it has stopped".into())),
    }
}

fn stopped(machine: usize) -> Violation {
    Violation::Client(format!("n{machine} does not run"))
}

/// Checks that all these streams have ended.
fn judge(watches: &[GrantedWatch], token: &str) -> Result<(), Violation> {
    match watches.iter().find(|watch| !watch.has_ended.get()) {
        Some(open) => Err(Violation::OutlivesToken {
            machine: open.machine,
            token: token.to_owned(),
        }),
        None => Ok(()),
    }
}
