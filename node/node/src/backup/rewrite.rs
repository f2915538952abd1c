//! The requests by which a restore writes keys, claims and settings anew.

use std::time::Duration;

use meshwork_base::wall_clock::now_ms;
use meshwork_crdt::{Object, Op};
use meshwork_sync::{
    Expires, Item, Key, KeyChange, Level, Lifetime, NamespaceSetting, Policy, ReadError,
    WorkFunction,
};
use serde::{Deserialize, Serialize};

use super::import::ImportError;
use super::pages::PATIENT;
use super::request::{decode, encode};
use crate::claims::ClaimError;
use crate::fleet::uplink::QuorumWait;
use crate::mesh::{Mesh, RequestError};
use crate::values::questions::Question;

/// The answer to a restore that asks for its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreTurn {
    Taken,
    /// No other restore is known, but the other side of a split may run one.
    WithoutQuorum,
    Busy,
}

/// The settings of a namespace in their readable form.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedSettings {
    expires_ms: Option<u64>,
    together: Option<bool>,
    copies: Option<u8>,
    history_ms: Option<u64>,
    file_copies: Option<u8>,
}

/// The time after which a turn ends unless it is taken again.
pub const TURN: Duration = Duration::from_secs(30);

/// Announces a restore on a quorum, and then looks for others, so one of two sees the other.
pub(super) async fn take_turn(mesh: &Mesh, run: u64) -> RestoreTurn {
    let is_busy = async || {
        let found = mesh.read_best(&turn_key()).await.unwrap_or_default();
        turns(&found).any(|it| it.0 != run && is_running(it.1))
    };
    if is_busy().await {
        return RestoreTurn::Busy;
    }
    let level = write_turn(mesh, run, Some(now_ms())).await;
    if is_busy().await {
        write_turn(mesh, run, None).await;
        return RestoreTurn::Busy;
    }
    match level == Some(Level::Quorum) {
        true => RestoreTurn::Taken,
        false => RestoreTurn::WithoutQuorum,
    }
}

/// Replaces or removes the announcement of a restore.
pub(super) async fn write_turn(mesh: &Mesh, run: u64, since_ms: Option<u64>) -> Option<Level> {
    let work = WorkFunction::new(move |draft| {
        let own = turns(draft.object())
            .filter(|it| it.0 == run)
            .map(|it| Op::Remove(encode(&it)));
        let ops = Vec::from_iter(own.chain(since_ms.map(|it| Op::Insert(encode(&(run, it))))));
        ops.iter().try_for_each(|op| draft.apply(op).map(drop))
    });
    let expires = Expires::After(Lifetime::new(2 * TURN).ok()?);
    mesh.write_waiting(&turn_key(), work.into(), expires, QuorumWait::UntilStalled)
        .await
        .ok()
}

fn turn_key() -> Key {
    Key::new("meshwork.answers", b"restores").expect("the name is valid")
}

fn turns(object: &Object) -> impl Iterator<Item = (u64, u64)> {
    object
        .as_set()
        .into_iter()
        .flat_map(|it| it.iter())
        .filter_map(|it| decode(it))
}

fn is_running(since_ms: u64) -> bool {
    Duration::from_millis(now_ms().saturating_sub(since_ms)) < TURN
}

/// Returns the present state of a key, and whether a quorum of its replicas is reachable.
pub(super) async fn read_state(mesh: &Mesh, key: Key) -> Result<(Item, bool), ImportError> {
    key.check()
        .map_err(|it| ImportError::Refused(it.to_string()))?;
    let object = match mesh.read_best(&key).await {
        Ok(object) => object,
        Err(RequestError::Refused(
            it @ (ReadError::Strong { .. } | ReadError::NotAllowed { .. }),
        )) => return Err(ImportError::Refused(it.to_string())),
        Err(RequestError::Refused(ReadError::NotHere)) => Object::new(),
        Err(error) => return Err(ImportError::Failed(error.to_string())),
    };
    let has_quorum = mesh.best_level(&key).await == Level::Quorum;
    Ok((
        Item {
            key,
            object: object.encode(),
        },
        has_quorum,
    ))
}

/// Writes operations like a client, with new references for the files among them.
pub async fn write_anew(
    mesh: &Mesh,
    key: Key,
    mut change: Vec<Question>,
    expires: Expires,
    level: Level,
) -> Result<(), ImportError> {
    let references = mesh.renew_references(&key, change.iter_mut().filter_map(Question::op_mut));
    let held = mesh.refer_at_quorum(&key, &references, PATIENT).await?;
    let work = WorkFunction::new(move |draft| {
        change.iter().try_for_each(|question| match question {
            Question::Do(op) => draft.apply(op).map(drop),
            Question::Beside(op) => draft.apply_beside(op).map(drop),
            Question::MergeOver(..) | Question::Take(_) | Question::Expect(..) => Ok(()),
        })
    });
    let written = mesh
        .write_in_session(KeyChange {
            key,
            work: work.into(),
            expires,
            level,
            timeout: PATIENT.timeout,
        })
        .await;
    held.settle_after(written.as_ref());
    let written = written.ok_or(RequestError::<meshwork_sync::WriteError>::Stopped)?;
    Ok(written.map(drop).map_err(RequestError::Refused)?)
}

pub(super) async fn reserve_claims(
    mesh: &Mesh,
    namespace: &str,
) -> Result<(), RequestError<ClaimError>> {
    mesh.claims(namespace)
        .map_err(ClaimError::from)?
        .within(PATIENT.timeout)
        .create()
        .await
        .map(drop)
}

/// Lets the voters decide a claim again, so that it stays won.
pub(super) async fn claim_again(mesh: &Mesh, key: &Key, value: Vec<u8>) -> Result<(), ImportError> {
    let claims = mesh
        .claims(key.namespace())
        .map_err(|it| ImportError::Refused(it.to_string()))?;
    let claimed = claims
        .within(PATIENT.timeout)
        .claim(key.name(), value)
        .await?;
    let lost = || {
        ImportError::Refused(format!(
            "{key} is claimed already: {}",
            String::from_utf8_lossy(&claimed.value)
        ))
    };
    claimed.won.then_some(()).ok_or_else(lost)
}

impl From<RequestError<ClaimError>> for ImportError {
    fn from(error: RequestError<ClaimError>) -> Self {
        use ClaimError::{Busy, Damaged, NoVoter, NotStored, Unavailable, Unknown};
        match matches!(
            error,
            RequestError::Stopped
                | RequestError::Group(_)
                | RequestError::Refused(
                    NoVoter | Unavailable | Unknown | NotStored(_) | Busy | Damaged
                )
        ) {
            true => Self::Unavailable(error.to_string()),
            false => Self::Refused(error.to_string()),
        }
    }
}

impl SavedSettings {
    pub fn of(policy: &Policy) -> Self {
        Self {
            expires_ms: policy.lifetime().map(Lifetime::ms),
            together: (policy.is_together() || policy.copies().is_some())
                .then(|| policy.is_together()),
            copies: policy.copies(),
            history_ms: policy
                .history()
                .and_then(|it| it.as_millis().try_into().ok()),
            file_copies: policy.file_copies(),
        }
    }

    pub(super) async fn set(self, mesh: &Mesh, namespace: &str) -> Result<(), String> {
        let lifetime = self
            .expires_ms
            .map(Lifetime::try_from)
            .transpose()
            .map_err(|it| it.to_string())?;
        let settings = [
            lifetime.map(Some).map(NamespaceSetting::Lifetime),
            self.together.map(NamespaceSetting::Together),
            self.copies.map(Some).map(NamespaceSetting::Copies),
            self.history_ms
                .map(|it| NamespaceSetting::History(Some(Duration::from_millis(it)))),
            self.file_copies.map(Some).map(NamespaceSetting::FileCopies),
        ];
        let settings = Vec::from_iter(settings.into_iter().flatten());
        mesh.set_namespace(namespace, &settings)
            .await
            .map_err(|it| it.to_string())
    }
}
