//! Authority that lasts: everything that a token has opened ends with the token.
//!
//! The API server checks a request when it arrives. Streams, sockets, locks, leases and workers
//! outlive that check, so each of them holds an [`Authority`] and ends when the authority ends.
//! Every API server of a node uses this module.
#![allow(missing_docs, reason = "internal")]

use std::future::pending;
use std::time::Duration;

use meshwork_base::wall_clock;
use meshwork_sync::Right;

use super::origin::RightOrigin;
use super::rights::{Access, AccessDenied, Need, check_node};
use super::tokens::known_token;
use crate::fleet::projects::follow::{JoinedProjects, ProjectWatch};
use crate::fleet::projects::user::deletion_key;
use crate::mesh::{Mesh, RequestError};

/// The rights that an open stream depends on: those of its token, and those of this node.
#[derive(Clone, Debug)]
pub struct Authority {
    access: Access,
    /// The right that the stream requires, if it is known.
    need: Need,
    mesh: Mesh,
    /// Whether a new right in a project also ends the stream.
    follows_gains: bool,
}

/// The clock by which tokens expire: the clock of the machine, or that of a simulated machine.
pub trait DeadlineClock {
    /// The time of day, in milliseconds since 1970.
    fn now_ms(&self) -> u64;

    /// Sleeps for this time.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;
}

/// The clock of this machine.
#[derive(Debug)]
pub struct SystemClock;

impl DeadlineClock for SystemClock {
    fn now_ms(&self) -> u64 {
        wall_clock::now_ms()
    }

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
        tokio::time::sleep(time)
    }
}

/// How often the deadline is compared with the wall clock, which may be set while a stream is open.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// How often the rights in projects are read although no change was reported.
const PROJECTS_EVERY: Duration = Duration::from_secs(30);

impl Authority {
    pub fn new(access: Access, need: Need, mesh: &Mesh) -> Self {
        Self {
            access,
            need,
            mesh: mesh.clone(),
            follows_gains: false,
        }
    }

    /// Also ends a stream over all keys of a user when the user gains a right in a project, or one
    /// of its projects gets another owner, so that the client reconnects.
    #[must_use]
    pub fn following_gains(mut self) -> Self {
        self.follows_gains = self.need.is_none();
        self
    }

    /// Whether the stream only reads.
    pub fn is_for_reading(&self) -> bool {
        let need = self.need.as_ref();
        need.is_none_or(|need| need.right == Right::Read)
    }

    /// Completes with the reason as soon as a new request of the same kind would be refused: the
    /// token was revoked or has expired, its user has lost a right in a project, or this node was
    /// limited. It never completes because the node stops.
    pub async fn ended(&self) -> AccessDenied {
        self.ended_by(&SystemClock).await
    }

    /// Does the same as [`Authority::ended`] by another clock.
    pub async fn ended_by(&self, clock: &impl DeadlineClock) -> AccessDenied {
        let revoked = async {
            let Some(mut changes) = self.mesh.setting_changes().await else {
                return pending().await;
            };
            loop {
                changes.borrow_and_update();
                if let Some(refusal) = self.refusal().await {
                    return refusal;
                }
                if changes.changed().await.is_err() {
                    return pending().await;
                }
            }
        };
        tokio::select! {
            // A fixed order, because simulated runs must be repeatable.
            biased;
            refusal = revoked => refusal,
            () = self.expired(clock) => over(),
            why = Box::pin(self.projects_changed(clock)) => AccessDenied::RightsChanged(why),
            Some(why) = Box::pin(self.own_project_deleted(clock)) => AccessDenied::RightsChanged(why),
        }
    }

    /// Completes with the reason when a project is deleted in which its owner holds a lock. Returns
    /// `None` at once for other streams.
    async fn own_project_deleted(&self, clock: &impl DeadlineClock) -> Option<String> {
        let keys = self
            .need
            .as_ref()
            .filter(|_| !self.is_for_reading())?
            .within
            .as_ref();
        let origin = RightOrigin::of(&self.mesh, &self.access, keys)
            .await
            .ok()??;
        let RightOrigin::Ownership { project, .. } = &origin else {
            return None;
        };
        let watch = ProjectWatch::new(&self.mesh, vec![deletion_key(project)]).await;
        let mut pause = LOOK_EVERY;
        while !origin.has_ended(&self.mesh, clock.now_ms()).await {
            pause = next_look(&watch, clock, pause).await;
        }
        Some("the project was deleted".into())
    }

    /// Completes with the reason when the rights in projects have changed, or cannot be read.
    async fn projects_changed(&self, clock: &impl DeadlineClock) -> String {
        let before = self.access.projects();
        let Some(before) = before.filter(|it| self.follows_gains || !it.rights.is_empty()) else {
            return pending().await;
        };
        let (watch, mut pause) = (before.watch(&self.mesh).await, LOOK_EVERY);
        loop {
            match JoinedProjects::read(&self.mesh, &before.user, self.need.as_ref()).await {
                Ok(now) if now.rights == before.rights => {}
                Ok(now) if !self.follows_gains && now.include(before) => {}
                Ok(_) => return "the user's rights in projects have changed".into(),
                Err(RequestError::Stopped) => return pending().await,
                Err(error) => return format!("the user's projects cannot be read: {error}"),
            }
            pause = next_look(&watch, clock, pause).await;
        }
    }

    /// Returns the reason for which a new request would be refused at this moment.
    async fn refusal(&self) -> Option<AccessDenied> {
        if let Access::Granted(id, granted) = &self.access {
            let known = known_token(&self.mesh, id).await;
            // A new token may have taken over the id.
            let is_valid = known
                .is_some_and(|known| known.hash == granted.hash && known.grants == granted.grants);
            if !is_valid {
                return Some(over());
            }
        }
        let reads = self.need.as_ref().filter(|_| self.is_for_reading())?;
        check_node(&self.mesh, reads).await.err()
    }

    /// Completes when the wall clock reaches the deadline of the token.
    async fn expired(&self, clock: &impl DeadlineClock) {
        let expires_ms = match &self.access {
            Access::Granted(_, token) | Access::SignedIn(_, token, ..) => token.expires_ms,
            Access::Everything | Access::Nobody(_) => None,
        };
        let Some(expires_ms) = expires_ms else {
            return pending().await;
        };
        loop {
            let left_ms = expires_ms.saturating_sub(clock.now_ms());
            if left_ms == 0 {
                return;
            }
            let left = Duration::from_millis(left_ms);
            clock.sleep(LOOK_EVERY.min(left)).await;
        }
    }
}

/// Waits until the records of projects should be read again, and returns the next pause.
async fn next_look(watch: &ProjectWatch, clock: &impl DeadlineClock, pause: Duration) -> Duration {
    tokio::select! {
        biased;
        // One replica reports a change before a majority has it, so a second read follows.
        () = watch.changed() => LOOK_EVERY,
        () = clock.sleep(pause) => PROJECTS_EVERY,
    }
}

fn over() -> AccessDenied {
    AccessDenied::NoToken("the token has expired or was revoked".into())
}
