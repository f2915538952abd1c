//! Writes the readings of a batch into bundles, or under their own keys beside release 0.2.0.

use std::mem::take;
use std::sync::Arc;

use futures::future::join_all;
use meshwork_base::locked::Locked;
use meshwork_crdt::{Hlc, Op, ReplicaId};
use meshwork_leaf_core::{Denial, Outcome, Refusal, encode};
use meshwork_sync::internals::{
    BUNDLE_ENTRIES_MAX, BundledEntry, NotBundled, add_to_bundle, bundle_span, bundles_around,
    deadline_of_new, entry_origin, may_bundle,
};
use meshwork_sync::{EntryId, Expires, Key, Level, WorkFunction, WriteError};
use serde_json::json;

use super::announcements::NewReading;
use super::records::unwritten;
use super::uplink::QuorumWait;
use crate::mesh::schemas::SchemaWriter;
use crate::mesh::{Mesh, RequestError};

struct ReadingWriter {
    mesh: Mesh,
    stream: Key,
    wait: QuorumWait,
    expires_ms: Option<u64>,
}

/// The level of a write, and the readings that its key has not taken.
type PlacedReadings = Result<(Level, Vec<(NewReading, NotBundled)>), RequestError<WriteError>>;

const KEYS_AT_ONCE: usize = 128;
/// The end of the log with the readings that a schema has refused.
const REFUSED: &[u8] = b"/@refused";
/// A depth at which there are no bundles.
const OWN_KEY: usize = 64;

impl Mesh {
    /// Writes readings, except for those that were deleted.
    pub(super) async fn write_readings(
        &self,
        stream: &Key,
        mut readings: Vec<NewReading>,
        wait: QuorumWait,
    ) -> Result<Outcome, Denial> {
        let mut refused = Vec::new();
        let has_schemas = !self.schemas().is_empty();
        readings.retain(|(id, json)| {
            let key = has_schemas.then(|| id.key_in(stream).ok()).flatten();
            let violation =
                key.and_then(|it| self.rules_for(&it)?.judge_value(&it, None, json).err());
            violation.is_none_or(|it| {
                let reading = String::from_utf8_lossy(json.trim_ascii_end());
                refused.push((
                    *id,
                    json!({"refused": it.message, "reading": reading})
                        .to_string()
                        .into_bytes(),
                ));
                false
            })
        });
        let mut logs = vec![(stream.name().to_vec(), readings)];
        if !refused.is_empty() {
            tracing::warn!(
                count = refused.len(),
                "a schema refuses readings, which are in the log {stream}/@refused"
            );
            logs.push(([stream.name(), REFUSED].concat(), refused));
        }
        let mut outcome = Outcome::Saved;
        for (name, readings) in logs {
            let is_valid = |it: &Key| {
                readings
                    .first()
                    .is_none_or(|first| first.0.key_in(it).is_ok())
            };
            let Some(stream) = Key::new(stream.namespace(), &name).ok().filter(is_valid) else {
                return Ok(Outcome::Refused(Refusal::Invalid));
            };
            let mesh = self.writing_as(SchemaWriter::Judged);
            match (ReadingWriter {
                mesh,
                stream,
                wait,
                expires_ms: None,
            })
            .write(readings)
            .await
            {
                Ok(Level::Quorum) => {}
                Ok(_) => outcome = Outcome::Held,
                Err(RequestError::Refused(WriteError::Busy | WriteError::NoClock)) => {
                    return Ok(Outcome::Later { wait_ms: 1_000 });
                }
                Err(RequestError::Refused(WriteError::OverQuota(_))) => {
                    return Ok(Outcome::Later { wait_ms: 60_000 });
                }
                Err(RequestError::Refused(
                    WriteError::Strong { .. }
                    | WriteError::Claims { .. }
                    | WriteError::Erased { .. },
                )) => return Ok(Outcome::Refused(Refusal::NotAllowed)),
                Err(error) => return Err(unwritten(error)),
            }
        }
        Ok(outcome)
    }
}

impl ReadingWriter {
    async fn write(
        mut self,
        mut readings: Vec<NewReading>,
    ) -> Result<Level, RequestError<WriteError>> {
        let stream = self.stream.clone();
        let terms = self.mesh.call(move |node, _| {
            let engine = node.replication();
            (
                may_bundle(engine, stream.namespace()),
                deadline_of_new(engine, &stream),
            )
        });
        let (bundles, expires_ms) = terms.await.ok_or(RequestError::Stopped)?;
        self.expires_ms = expires_ms?;
        // In a bundle, an empty value would be a tombstone.
        let bundles = bundles && readings.iter().all(|it| !it.1.is_empty());
        let mut least = Level::Quorum;
        // Two copies of a running program can give different readings the same id. The second
        // reading then gets an id from its value.
        for _ in 0..2 {
            let (mut depth, mut renamed) = (if bundles { 0 } else { OWN_KEY }, Vec::new());
            while !readings.is_empty() {
                let (due, span) = (take(&mut readings), |it: &NewReading| {
                    bundle_span(it.0, depth)
                });
                let groups = Vec::from_iter(
                    due.chunk_by(|one, next| span(one).is_some() && span(one) == span(next))
                        .flat_map(|it| it.chunks(BUNDLE_ENTRIES_MAX)),
                );
                for groups in groups.chunks(KEYS_AT_ONCE) {
                    let writes = Vec::from_iter(groups.iter().map(|it| self.place(it, depth)));
                    for placed in join_all(writes).await {
                        let (level, left) = placed?;
                        least = least.min(level);
                        for (reading, reason) in left {
                            match reason {
                                NotBundled::Full => readings.push(reading),
                                NotBundled::OtherValue => renamed.push(named_by_value(reading)),
                            }
                        }
                    }
                }
                depth += 1;
            }
            readings = renamed;
        }
        Ok(least)
    }

    /// Writes readings into their bundle, or one reading under its own key.
    async fn place(&self, readings: &[NewReading], depth: usize) -> PlacedReadings {
        let first = readings.first().expect("no group is empty");
        let key = first
            .0
            .key_in(&self.stream)
            .expect("the stream was checked");
        let Some(bundle) = bundles_around(key.namespace(), key.name()).nth(depth) else {
            return self.place_alone(&key, first).await;
        };
        let all_full = || Vec::from_iter((0..readings.len()).map(|it| (it, NotBundled::Full)));
        let left = Arc::new(Locked::new(Vec::new()));
        let (new, result, expires_ms) = (readings.to_vec(), Arc::clone(&left), self.expires_ms);
        let work = WorkFunction::new(move |draft| {
            let entries = new.iter().map(|(id, json)| BundledEntry {
                id: *id,
                expires_ms,
                json,
                written: Hlc::default(),
            });
            *result.lock() = add_to_bundle(draft, entries)?;
            Ok(())
        });
        let (level, left) = match self
            .mesh
            .write_waiting(&bundle, work.into(), Expires::Never, self.wait)
            .await
        {
            // A client has misused the key of the bundle.
            Err(RequestError::Refused(
                WriteError::Apply(_) | WriteError::ObjectTooLarge { .. },
            )) => (Level::Quorum, all_full()),
            level => (level?, take(&mut *left.lock())),
        };
        let left = left
            .into_iter()
            .filter_map(|it| Some((readings.get(it.0)?.clone(), it.1)));
        Ok((level, left.collect()))
    }

    /// Writing an entry again repeats its value with its first mark.
    async fn place_alone(&self, key: &Key, reading: &NewReading) -> PlacedReadings {
        let json = reading.1.clone();
        let work = WorkFunction::new(move |draft| {
            let known = draft.object().as_register().and_then(|it| it.latest());
            let known = known.filter(|it| it.trim_ascii_end() == json.trim_ascii_end());
            let put = Op::Put(known.unwrap_or(&json).clone());
            match draft.object().is_deleted() {
                true => Ok(()),
                false => draft.apply(&put).map(drop),
            }
        });
        match self
            .mesh
            .write_waiting(key, work.into(), Expires::AsItsNamespace, self.wait)
            .await
        {
            Err(RequestError::Refused(WriteError::Apply(_))) => Ok((Level::Quorum, Vec::new())),
            Err(RequestError::Refused(WriteError::WrittenOnce)) => Ok((
                Level::Quorum,
                vec![(reading.clone(), NotBundled::OtherValue)],
            )),
            level => Ok((level?, Vec::new())),
        }
    }
}

fn named_by_value((id, json): NewReading) -> NewReading {
    let hash = blake3::hash(&encode(&(id, json.trim_ascii_end())));
    // The first half is the number, which orders the readings of one millisecond.
    let ([a, b, c, d, ..], [e, f, g, h, ..]) = (entry_origin(id).to_bytes(), *hash.as_bytes());
    let replica = [a, b, c, d, e, f, g, h];
    (EntryId::new(id.at(), ReplicaId::from_bytes(replica)), json)
}
