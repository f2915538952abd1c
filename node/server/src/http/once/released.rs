//! The memory of requests that members with protocol 2 use: the strong group, under names that
//! include the whole address.
//!
//! While the mesh has such a member, and for a day afterwards, that member may have carried out a
//! request, or may receive its repetition. So this node also uses the strong group. In a mesh
//! without a group, those members have no memory that other nodes could read.

use std::time::{Duration, Instant};

use meshwork_node::internals::strong::records;
use meshwork_node::{Mesh, OnceBegun, OnceTurn};
use meshwork_protocol::Status;
use tokio::time::sleep;

use super::given::{GivenAnswer, StoredAnswer};
use super::{Recorded, RequestIdentity};

/// Whether members with protocol 2 may have carried out a request.
#[derive(Debug)]
pub(super) struct ReleasedMembers {
    /// When this node last saw such a member, or `None` if there was none.
    last: Option<Instant>,
    looked: Option<Instant>,
}

/// The result of asking the memory of the strong group.
#[derive(Debug)]
pub(super) enum ReleasedMemory {
    /// No other member uses this memory, or this node is the first with the request.
    Free(Option<OnceTurn>),
    Recorded(Recorded),
}

const STRONG_NAMESPACE: &str = "meshwork.once";
/// How long to ask the group after the last such member has gone. The group stores answers for a
/// day.
const KEPT_FOR: Duration = Duration::from_hours(25);
const LOOK_AT_MEMBERS_EVERY: Duration = Duration::from_secs(10);
/// The time limit for the strong group.
const PATIENCE: Duration = Duration::from_secs(2);
const LOOKS: u32 = 10;
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The number of attempts to report an answer to the group. Each pause between them is longer than
/// the previous one.
const TRIES: u32 = 8;

impl Default for ReleasedMembers {
    fn default() -> Self {
        Self {
            last: Some(Instant::now()),
            looked: None,
        }
    }
}

impl ReleasedMembers {
    /// Whether the strong group may know of requests that the records lack.
    pub(super) async fn may_have_answered(&mut self, mesh: &Mesh) -> bool {
        let is_new = |looked: &Instant| looked.elapsed() < LOOK_AT_MEMBERS_EVERY;
        if self.looked.as_ref().is_none_or(|looked| !is_new(looked))
            && let Some(status) = mesh.status().await
        {
            self.looked = Some(Instant::now());
            let memory = status.strong.namespaces.iter();
            let is_there = memory.into_iter().any(|name| name == STRONG_NAMESPACE);
            if has_released_member(&status) {
                self.last = Some(Instant::now());
            } else if !is_there {
                // No member of this mesh has ever used this memory.
                self.last = None;
            }
        }
        self.last.is_some_and(|last| last.elapsed() < KEPT_FOR)
    }
}

fn has_released_member(status: &Status) -> bool {
    let has_group = status.strong.group.is_some();
    let mut members = status.members.iter();
    has_group
        && members.any(|member| !member.me && member.state == "alive" && !member.keeps_records)
}

/// Asks the strong group whether a request was carried out.
///
/// # Errors
/// Returns the reason for which the group could not be asked.
pub(super) async fn begin(
    mesh: &Mesh,
    identity: &RequestIdentity,
) -> Result<ReleasedMemory, String> {
    let memory = mesh.once().map_err(|error| error.to_string())?;
    let memory = memory.within(PATIENCE);
    for _ in 0..LOOKS {
        let begun = memory.begin(&identity.released_name).await;
        match begun.map_err(|error| error.to_string())? {
            OnceBegun::New(turn) => return Ok(ReleasedMemory::Free(Some(turn))),
            OnceBegun::Done(answer) => {
                let answer: Option<StoredAnswer> = records::decode(&answer);
                let given = answer.map(|answer| GivenAnswer {
                    request: identity.request,
                    body: None,
                    answer: Some(answer),
                });
                let recorded = given.map_or(Recorded::Unknown, Recorded::Given);
                return Ok(ReleasedMemory::Recorded(recorded));
            }
            OnceBegun::UnderWay => sleep(LOOK_EVERY).await,
            OnceBegun::Unknown => return Ok(ReleasedMemory::Recorded(Recorded::Unknown)),
            _ => unreachable!("the layers have the same version"),
        }
    }
    Ok(ReleasedMemory::Recorded(Recorded::UnderWay))
}

/// Reports the result of a request to the group, or that it was not carried out if `given` is
/// `None`.
pub(super) async fn end(turn: &OnceTurn, given: Option<&GivenAnswer>) {
    let answer = given.and_then(|given| given.answer.as_ref());
    for tried in 0..TRIES {
        let told = match (given, answer) {
            (None, _) => turn.not_done().await,
            (Some(_), Some(answer)) => turn.done(&records::encode(answer)).await,
            // The request remains marked as begun, so that no member carries it out again.
            (Some(_), None) => return,
        };
        match told {
            Ok(()) => return,
            Err(error) => {
                tracing::debug!(%error, "reporting an answer to the strong group failed, and is tried again")
            }
        }
        sleep(LOOK_EVERY * (1 << tried)).await;
    }
}
