//! The calls of one tab to its copy of the replica.

use std::mem::take;

use meshwork_crdt::{ApplyOp, Merges, Object};
use meshwork_leaf_core::internals::{TAG_BIT, WriteOrigin, is_unexpired, tag_record};
use meshwork_leaf_core::{
    DeviceClocks, LeafCore, LeafId, LinkEnd, QueuedChange, Record, RefusedChange, RejectChange,
    Replica, ReplicaSetup, StagedTransaction, decode, encode,
};
use meshwork_sync::{Grant, Key, Prefix, Right};

use crate::json::{Arguments, Failure, Json, list, object};
use crate::operations::{content_of, operations_of};
use crate::retries::Retries;
use crate::text::chunks_for;
use crate::values::push_entry;

pub(crate) struct Tab {
    core: LeafCore,
    /// The time of day for reads. It stands still within a transaction.
    day_ms: u64,
    /// The new states of changes, in JSON.
    events: Vec<String>,
    staged: Option<StagedTransaction>,
    retries: Retries,
    /// The hash of a file, for which the client opens an empty replica.
    hasher: blake3::Hasher,
}

const QUEUE_BYTES_MAX: usize = 128 << 20;
/// A browser may write before it notices that its connection is broken.
const RUN_PAUSE_MS: u64 = 10_000;

pub(crate) fn call(
    tab: &mut Option<Tab>,
    json: &[u8],
    payload: &[u8],
    out: &mut Vec<u8>,
) -> Result<String, Failure> {
    let arguments = Arguments::parse(json)?;
    if let Some(tab) = tab {
        return tab.call(&arguments, payload, out);
    }
    let setup = ReplicaSetup {
        run: arguments
            .get::<Vec<u8>>("run")?
            .try_into()
            .or(Err(unreadable()))?,
        merges: Merges::default(),
        queue_bytes_max: QUEUE_BYTES_MAX,
        identify: LeafId::of_secret,
    };
    let mut rest = payload;
    let core = LeafCore::new(Replica::open(setup, records(&mut rest)));
    tab.insert(Tab {
        core,
        day_ms: 0,
        events: Vec::new(),
        staged: None,
        retries: Retries::default(),
        hasher: blake3::Hasher::new(),
    })
    .report_all();
    rest.is_empty().then(String::new).ok_or_else(unreadable)
}

impl Tab {
    fn call(
        &mut self,
        arguments: &Arguments<'_>,
        payload: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<String, Failure> {
        let now_ms = self.follow_clocks(arguments)?;
        let call: String = arguments.get("call")?;
        if call == "prepare" || call == "begin" {
            let wall_ms = self.day_ms;
            self.core
                .review_run(DeviceClocks { now_ms, wall_ms }, RUN_PAUSE_MS);
        }
        let replica = &mut self.core.replica;
        let own = replica.identity().id.replica(replica.writer());
        match call.as_str() {
            "create" => replica.become_leaf(payload.try_into().or(Err(unreadable()))?),
            "secret" => out.extend(replica.identity().secret),
            "keep" => out.extend(encode(&self.grants_for(arguments)?)),
            "dismiss" => out.extend(encode(&Record::Dismissed(arguments.get("number")?))),
            "prepare" => {
                replica.mark_sent(arguments.get("sent").unwrap_or(0));
                return Ok(self.prepare_all(arguments, out));
            }
            "begin" => {
                let keys = Vec::from_iter(arguments.each("keys").filter_map(Key::read));
                self.staged = Some(StagedTransaction::begin(replica, &keys));
            }
            "stage" => return self.stage(arguments),
            "end" => {
                let staged = self.staged.take().ok_or_else(unreadable)?;
                staged
                    .end(replica)
                    .iter()
                    .for_each(|it| push_change(out, it, arguments));
            }
            "hash" => out.extend(self.hasher.update(payload).finalize().as_bytes()),
            "foreign" => return Ok(self.core.next_foreign_change().json()),
            "unsaved" => return Ok(self.unsaved(out)),
            "snapshot" => replica.snapshot().for_each(|it| out.extend(encode(&it))),
            "stored" => self.handle_stored(payload)?,
            "receive" => self
                .core
                .handle_message(now_ms, decode(payload).ok_or(LinkEnd::Malformed)?)?,
            "poll" => {
                out.extend(self.core.poll_message(now_ms)?.iter().flat_map(encode));
                return Ok(self
                    .core
                    .poll_timeout()
                    .map(|at| at.saturating_sub(now_ms))
                    .json());
            }
            "is_current" => return Ok(self.core.is_current().json()),
            "refresh" => self.core.refresh(),
            "retry" => self.core.retry_blocked(),
            "is_refused" => return Ok(replica.is_refused(arguments.get("number")?).json()),
            "origin" => out.extend(self.origin_now(arguments)?.iter().flat_map(encode)),
            "disconnected" => self.core.handle_disconnected(),
            "check" => drop(arguments.get::<Key>("key")?),
            "get" => self.push_key(&arguments.get("key")?, out),
            "list" => replica
                .objects(&arguments.get("prefix")?)
                .filter(|it| is_unexpired(it.1, self.day_ms))
                .for_each(|(key, it)| push_entry(out, key, it, own)),
            "replica" => return Ok(own.json()),
            "chunks" => *out = chunks_for(self.shown(&arguments.get("key")?), payload),
            "news" => return Ok(self.news(arguments, out)),
            other => return Err(Failure::new("client", other)),
        }
        Ok(String::new())
    }

    fn handle_stored(&mut self, mut log: &[u8]) -> Result<(), Failure> {
        for record in records(&mut log) {
            self.retries.handle_stored(&record);
            self.report(&record);
            self.core.handle_stored(record);
        }
        log.is_empty().then_some(()).ok_or_else(unreadable)
    }

    /// Sets the time of day, and returns the time of the clock that does not jump.
    fn follow_clocks(&mut self, clocks: &Arguments<'_>) -> Result<u64, Failure> {
        let now_ms = clocks.get("now")?;
        if self.staged.is_none() {
            self.day_ms = self.core.day_ms(now_ms, clocks.get("wall")?);
            self.core.handle_day(self.day_ms);
        }
        Ok(now_ms)
    }

    fn shown(&self, key: &Key) -> Option<&Object> {
        let found = self.core.replica.get(key);
        found.filter(|it| is_unexpired(it, self.day_ms))
    }

    fn push_key(&self, key: &Key, out: &mut Vec<u8>) {
        let replica = &self.core.replica;
        let own = replica.identity().id.replica(replica.writer());
        push_entry(out, key, self.shown(key).unwrap_or(&Object::new()), own);
    }

    /// Returns the grants within `keep`. An `added` prefix is writable until a node says otherwise.
    fn grants_for(&self, arguments: &Arguments<'_>) -> Result<Record, Failure> {
        let writable = |name| {
            let grants = arguments.each(name).map(|it| {
                Some(Grant {
                    right: Right::Write,
                    within: Some(Prefix::read(it)?),
                })
            });
            grants
                .collect::<Option<Vec<_>>>()
                .ok_or_else(|| Failure::new("bad_key", "a prefix in `keep` is too long"))
        };
        let mut grants = writable("added")?;
        for kept in writable("keep")? {
            for grant in self.core.replica.grants() {
                let covers =
                    |outer: &Grant, inner: &Grant| outer.allows(Right::Read, inner.within.as_ref());
                let narrow = if covers(&kept, grant) { grant } else { &kept };
                let common = Grant {
                    right: grant.right,
                    within: narrow.within.clone(),
                };
                if covers(grant, &common) && !grants.contains(&common) {
                    grants.push(common);
                }
            }
        }
        Ok(Record::Grants(grants))
    }

    /// Computes changes of different keys without applying them, and returns their numbers.
    fn prepare_all(&mut self, arguments: &Arguments<'_>, out: &mut Vec<u8>) -> String {
        let mut reverting = None;
        let answers = list(arguments.each("changes").map(
            |json| match self.prepare(arguments, json) {
                Ok(change) => {
                    reverting.get_or_insert(self.core.replica.reserve(&change));
                    let number = change.number().json();
                    push_change(out, &Record::Queued(change), arguments);
                    number
                }
                Err(failure) => failure.json(),
            },
        ));
        reverting
            .into_iter()
            .for_each(|it| self.core.replica.apply(it));
        answers
    }

    /// Adds a change to the transaction, and returns its number.
    fn stage(&mut self, arguments: &Arguments<'_>) -> Result<String, Failure> {
        let change = self.prepare(arguments, arguments.raw("change"))?;
        let (number, staged) = (
            change.number(),
            self.staged.as_mut().ok_or_else(unreadable)?,
        );
        match staged.add(&mut self.core.replica, change) {
            Ok(()) => Ok(number.json()),
            Err(_) => Err(Failure::new(
                "too_large",
                "a transaction can have at most 255 changes and 1 MiB: split it",
            )),
        }
    }

    fn prepare(&mut self, clocks: &Arguments<'_>, json: &str) -> Result<QueuedChange, Failure> {
        let change = Arguments::parse(json.as_bytes())?;
        let retried: Option<u64> = change.get("replaces")?;
        if retried.is_some_and(|number| !self.core.replica.is_refused(number)) {
            return Err(Failure::new(
                "withdrawn",
                "another tab has retried or dismissed the change",
            ));
        }
        let key = change.get("key")?;
        let operations = operations_of(&change)?;
        let must_exist = change.raw("mustExist") == "true";
        if must_exist && !self.shown(&key).is_some_and(Object::has_value) {
            return Err(RejectChange::Apply(ApplyOp::MissingRecord).into());
        }

        let stored = retried.and_then(|it| self.core.replica.origin_of(it).cloned());
        let origin = stored.or_else(|| decode(&change.get::<Vec<u8>>("origin").ok()?));
        // A record that has arrived after the refusal is the one that the update meant.
        let Some(mut origin) = origin.filter(|it| !must_exist || it.seen.has_value()) else {
            let hlc = self
                .core
                .timestamp(&key, clocks.get("now")?, clocks.get("wall")?);
            return Ok(self.core.replica.prepare(key, operations, hlc)?);
        };

        self.retries.complete(&key, &mut origin);
        let replica = &mut self.core.replica;
        let prepared = replica.prepare_on(key, operations, origin.hlc, Some(&origin.seen))?;
        self.retries.note(origin, &prepared);
        Ok(prepared)
    }

    /// Returns the origin of a write that is refused before the replica has it.
    fn origin_now(&mut self, arguments: &Arguments<'_>) -> Result<Option<WriteOrigin>, Failure> {
        let change = Arguments::parse(arguments.raw("change").as_bytes())?;
        let key = change.get("key")?;
        let operations = operations_of(&change)?;

        let (now_ms, wall_ms) = (arguments.get("now")?, arguments.get("wall")?);
        let hlc = self.core.timestamp(&key, now_ms, wall_ms);
        let seen = || self.core.replica.get(&key).cloned().unwrap_or_default();
        Ok(WriteOrigin::of(&operations, seen, hlc))
    }

    /// Returns the records of the sync, and whether they may also follow records of other tabs.
    fn unsaved(&mut self, out: &mut Vec<u8>) -> String {
        let unsaved = self.core.replica.take_unsaved();
        for record in &unsaved.records {
            self.report(record);
            out.extend(encode(record));
        }
        if unsaved.needs_snapshot {
            self.report_all();
        }
        let commutes = |it: &Record| {
            matches!(
                it,
                Record::Joined(..) | Record::Held(_) | Record::Saved(_) | Record::Position(_)
            )
        };
        object(&[
            ("needsSnapshot", unsaved.needs_snapshot.json()),
            ("commutes", unsaved.records.iter().all(commutes).json()),
        ])
    }

    fn report(&mut self, record: &Record) {
        self.events.extend(match record {
            Record::Queued(change) => {
                let folded = self.core.replica.folded_by(change);
                queued(
                    change,
                    &self.core.replica,
                    list(folded.map(|it| it.number().json())),
                )
            }
            Record::Refused(change) => Some(refused(change, &self.core.replica)),
            Record::Saved(number) => Some(object(&[("saved", number.json())])),
            Record::Dismissed(number @ ..TAG_BIT) => Some(object(&[("dismissed", number.json())])),
            _ => None,
        });
    }

    fn report_all(&mut self) {
        let replica = &self.core.replica;
        let all = replica
            .queued()
            .filter_map(|it| queued(it, replica, "[]".into()))
            .chain(replica.refused().map(|it| refused(it, replica)));
        self.events.push(object(&[("all", list(all))]));
    }

    /// Returns the state of the sync, and lists the changed keys under the `watched` prefixes.
    fn news(&mut self, arguments: &Arguments<'_>, out: &mut Vec<u8>) -> String {
        let watched = Vec::from_iter(arguments.each("watched").filter_map(Prefix::read));
        let changed = self.core.take_changed();
        let has_changed = !changed.is_empty();
        for key in changed {
            if watched.iter().any(|it| it.covers(&key)) {
                self.push_key(&key, out);
            }
        }
        let grant = |it: &Grant| {
            object(&[
                ("prefix", it.within.json()),
                ("write", (it.right == Right::Write).json()),
            ])
        };
        let blocked = self
            .core
            .blocked_after(arguments.get("blocked").unwrap_or(0));
        let blocked = blocked.map(|(number, reason)| {
            list([number.json(), Failure::from(reason).json()].into_iter())
        });
        let obstacle = self.core.replica.obstacle().map(Failure::from);
        object(&[
            ("blocked", list(blocked)),
            (
                "obstacle",
                obstacle.map_or_else(|| "null".into(), |it| it.json()),
            ),
            ("events", list(take(&mut self.events).into_iter())),
            ("hasChanged", has_changed.json()),
            ("dayMs", self.day_ms.json()),
            ("waitMs", self.core.deadline_wait_ms().json()),
            ("caughtUp", self.core.is_current().json()),
            ("grants", list(self.core.replica.grants().iter().map(grant))),
            (
                "oversized",
                list(self.core.oversized().iter().map(Json::json)),
            ),
        ])
    }
}

/// Encodes a new change, with the tag that the caller has drawn.
fn push_change(out: &mut Vec<u8>, change: &Record, arguments: &Arguments<'_>) {
    out.extend(encode(change));
    if let Ok(Ok(tag)) = arguments.get::<Vec<u8>>("tag").map(TryInto::try_into) {
        out.extend(encode(&tag_record(u32::from_le_bytes(tag))));
    }
}

fn transaction_of(number: u64, replica: &Replica) -> String {
    replica.transaction_of(number).map(|it| *it.start()).json()
}

fn queued(change: &QueuedChange, replica: &Replica, folded: String) -> Option<String> {
    let operations = Some(change.operations()).filter(|it| !it.is_empty())?;
    Some(object(&[
        ("number", change.number().json()),
        ("key", change.key().json()),
        ("content", content_of(&operations)),
        ("folded", folded),
        ("transaction", transaction_of(change.number(), replica)),
    ]))
}

fn refused(change: &RefusedChange, replica: &Replica) -> String {
    object(&[
        ("number", change.number.json()),
        ("key", change.key.json()),
        ("content", content_of(&change.operations())),
        ("transaction", transaction_of(change.number, replica)),
        ("uncertain", change.is_uncertain.json()),
        ("error", Failure::from(change.reason).json()),
    ])
}

/// Takes records from the start of a log, up to the first that is unreadable.
fn records(log: &mut &[u8]) -> impl Iterator<Item = Record> {
    std::iter::from_fn(|| {
        let (record, rest) = postcard::take_from_bytes(log).ok()?;
        *log = rest;
        Some(record)
    })
}

fn unreadable() -> Failure {
    Failure::new(
        "outdated",
        "the stored replica is damaged, or from a later release: reload the page",
    )
}

impl From<LinkEnd> for Failure {
    fn from(end: LinkEnd) -> Self {
        Self::new("unavailable", end)
    }
}
