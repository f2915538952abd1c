//! Connects the core of claims to the strong group, which records the epoch, and to the policies.

use core::time::Duration;

use meshwork_claims::internals::{handle_rollback, suspended};
use meshwork_claims::{ClaimError, ClaimRequest, Claims, ClaimsOutput, GroupView, RecordAnswer};
use meshwork_membership::Time;
use meshwork_strong::internals::{is_forked, take_rollback};
use meshwork_strong::{
    Condition, Finding, KeyOp, Lane, Outcome, Owner, Query, Refusal, Request, StrongDone,
    StrongError, StrongRequest, Transaction,
};
use meshwork_sync::{Expires, Key, KeyChange, Level, RequestId, WorkFunction, is_own};

use super::batches::Whose;
use super::class::Class;
use super::links::spoken_version;
use super::node::{Node, Output};

/// The strong namespace with the record of the epoch.
pub const EPOCH_NAMESPACE: &str = "meshwork.claims";
/// The id of the one open request for this record. Applications count their ids from 1.
pub(super) const EPOCH_REQUEST: RequestId = RequestId::MAX;
const EPOCH_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    pub const fn claims(&self) -> &Claims {
        &self.claims
    }

    /// Begins a request about claims. [`Output::Claim`] answers it within `timeout`.
    pub fn ask_claims(
        &mut self,
        now: Time,
        id: RequestId,
        request: ClaimRequest,
        timeout: Duration,
    ) {
        let policies = self.replication.policies();
        let error = match &request {
            ClaimRequest::Claim(key, ..) if !policies.has_claims(key.namespace()) => {
                Some(ClaimError::NoNamespace(key.namespace().into()))
            }
            ClaimRequest::Claim(key, ..) if policies.may_claim(&self.me, key) => None,
            ClaimRequest::Open | ClaimRequest::Recover if !self.is_limited() => None,
            ClaimRequest::Claim(..) | ClaimRequest::Open | ClaimRequest::Recover => {
                Some(ClaimError::NotAllowed(policies.may_in_words(&self.me)))
            }
        };
        match error {
            Some(error) => self.outputs.push_back(Output::Claim {
                id,
                result: Err(error),
            }),
            None => self.claims.request(now, id, request, timeout),
        }
    }

    /// Checks whether a namespace without keys can be reserved for claims.
    pub fn check_for_claims(&self, namespace: &str) -> Result<(), ClaimError> {
        if self.is_limited() {
            return Err(ClaimError::NotAllowed(
                self.replication.policies().may_in_words(&self.me),
            ));
        }
        if is_own(namespace) || self.replication.policies().policy(namespace).is_strong() {
            return Err(ClaimError::InUse(namespace.into()));
        }
        Ok(())
    }

    /// Returns the name of a voter or learner that does not speak a version of the protocol.
    pub fn voter_before(&self, version: u16) -> Option<String> {
        let group = self.strong.status().members;
        let mut older = self
            .present_members()
            .filter(|it| spoken_version(&it.meta) < version);
        let voter = older.find(|it| group.iter().any(|voter| voter.node == it.id.to_string()));
        voter.map(|it| it.meta.name.clone())
    }

    /// Returns the next output of claims, or one of the strong group that follows from it.
    pub(super) fn poll_claims(&mut self) -> Option<Output> {
        self.follow_roster();
        if take_rollback(&mut self.strong) {
            handle_rollback(&mut self.claims);
        }
        *suspended(&mut self.claims) = is_forked(&self.strong);
        loop {
            let request = match self.claims.poll_output()? {
                ClaimsOutput::Send(to, frame) => {
                    return Some(Output::Send {
                        to,
                        class: class_of(Lane::of(frame.len(), self.replication.flow(to))),
                        frame,
                    });
                }
                ClaimsOutput::Store(batch) => {
                    let batch = batch.into();
                    let id = self.batches.hand_over(Whose::Claims, &batch);
                    return Some(Output::Store { id, batch });
                }
                ClaimsOutput::Done(id, result) => return Some(Output::Claim { id, result }),
                ClaimsOutput::Publish(id, key, value) => {
                    self.publish_claim(id, key, value);
                    continue;
                }
                ClaimsOutput::ReadRecord => StrongRequest::Read(Query::Get(vec![epoch_key()])),
                ClaimsOutput::SwapRecord { old, new } => swap(old, new),
            };
            self.strong
                .request(self.links.now, EPOCH_REQUEST, request, EPOCH_TIMEOUT);
            if let Some(output) = self.poll_strong() {
                return Some(output);
            }
        }
    }

    fn publish_claim(&mut self, id: RequestId, key: Key, value: Vec<u8>) {
        if !self.replication.reaches(&key, Level::Quorum) {
            return self.claims.handle_published(id, value, None);
        }
        let change = KeyChange {
            key,
            work: WorkFunction::decision(value.clone()).into(),
            expires: Expires::Never,
            level: Level::Quorum,
            timeout: EPOCH_TIMEOUT,
        };
        self.publishing.insert(id, value);
        let clock = (self.links.now, self.replication.administer().wall_ms());
        self.replication
            .write_after(clock, id, change, Default::default());
    }

    /// Passes the result of such a write to the core of claims. Returns `false` for other outputs.
    pub(super) fn ends_publishing(&mut self, output: &Output) -> bool {
        if let Output::Replication(meshwork_sync::Output::Written { id, result }) = output
            && let Some(value) = self.publishing.remove(id)
        {
            let write = result.as_ref().ok().map(|it| it.dot);
            self.claims.handle_published(*id, value, write);
            return true;
        }
        false
    }

    pub(super) fn handle_epoch_record(&mut self, result: Result<StrongDone, StrongError>) {
        self.follow_roster();
        let answer = match result {
            Ok(
                StrongDone::Found(Finding::Got { mut found, .. })
                | StrongDone::Done(Outcome::Done { mut found, .. }),
            ) => RecordAnswer::Found(found.pop().flatten().map(|it| it.value)),
            // The swap is repeated after the namespace was created.
            Err(StrongError::Refused(Refusal::NoNamespace { namespace }))
                if self.claims.is_swapping() =>
            {
                let create = StrongRequest::Do(Request::Create { namespace });
                return self
                    .strong
                    .request(self.links.now, EPOCH_REQUEST, create, EPOCH_TIMEOUT);
            }
            Err(StrongError::Refused(Refusal::NoNamespace { .. })) => RecordAnswer::Found(None),
            Ok(_) | Err(_) => RecordAnswer::Failed,
        };
        self.claims.handle_record(self.links.now, answer);
    }

    fn follow_roster(&mut self) {
        let Some(stamp) = self
            .strong
            .roster_stamp()
            .filter(|it| Some(*it) != self.roster)
        else {
            return;
        };
        self.roster = Some(stamp);
        let view = GroupView {
            group: stamp.group.0,
            era: stamp.era,
            voters: self.strong.voter_nodes(),
            own_id: stamp.own_id,
            leads: stamp.leads,
            has_record: self
                .replication
                .policies()
                .policy(EPOCH_NAMESPACE)
                .is_strong(),
        };
        self.claims.handle_view(self.links.now, view);
    }
}

pub(super) const fn class_of(lane: Lane) -> Class {
    match lane {
        Lane::Urgent => Class::Data,
        Lane::Bulk => Class::Bulk,
    }
}

/// Whether a request would change the record of the epoch, which no application may do.
pub(super) fn changes_epoch(request: &StrongRequest) -> bool {
    let (StrongRequest::Do(Request::Transact(change))
    | StrongRequest::In(_, Request::Transact(change))) = request
    else {
        return false;
    };
    let mut ops = change.then.iter().chain(&change.otherwise);
    ops.any(|op| {
        matches!(op, KeyOp::Put { key, .. } | KeyOp::Delete { key }
            if key.namespace() == EPOCH_NAMESPACE)
    })
}

fn swap(old: Option<Vec<u8>>, value: Vec<u8>) -> StrongRequest {
    let get = KeyOp::Get { key: epoch_key() };
    StrongRequest::Do(Request::Transact(Transaction {
        conditions: vec![Condition::Value {
            key: epoch_key(),
            value: old,
        }],
        then: vec![
            KeyOp::Put {
                key: epoch_key(),
                value,
                owner: Owner::Nobody,
            },
            get.clone(),
        ],
        otherwise: vec![get],
    }))
}

fn epoch_key() -> Key {
    Key::new(EPOCH_NAMESPACE, b"epoch").expect("both names are valid")
}
