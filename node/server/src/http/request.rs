//! The parameters in the address of a request: key, consistency level and deadline.

use std::borrow::Cow;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use axum::http::{Method, Uri};
use meshwork_crdt::{ApplyOp, CausalContext, Draft, Object, Op};
use meshwork_node::internals::access::Access;
use meshwork_node::internals::driver::{FREE_BYTES, Taken};
use meshwork_node::internals::files::{HeldReferences, may_write_value};
use meshwork_node::internals::mesh::{client_limits, responds, user_of};
use meshwork_node::internals::values::{Question, VisiblePast};
use meshwork_node::{Answered, Appended, ChangeError, EventLog, Mesh, Options, RequestError};
use meshwork_store::file_value::FileValue;
use meshwork_sync::{Expires, Found, Grant, Key, Level, ReadError, Right, Silence, Written};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::answer::taken_by;
use super::seen_values::SeenValues;
use super::session::SessionMesh;
use super::{Door, DoorFailure, routes};
use crate::failure::FailureClass;

/// A key, with the options of its request.
#[derive(Debug)]
pub(super) struct KeyRequest {
    pub(super) key: Key,
    options: Options,
    /// The lifetime of the written value.
    expires: Expires,
    /// When the node began to work on the request, after its body had arrived.
    begun: OnceLock<Instant>,
    /// The time in milliseconds that this machine has spent on its own computations. It does not
    /// count towards `timeout_ms`, which limits the wait for other nodes.
    worked_ms: AtomicU64,
    /// `raw=1`.
    pub(super) raw: bool,
    pub(super) part: Part,
    /// The path of a field in a document.
    pub(super) path: Option<String>,
    pub(super) seen: Option<SeenValues>,
    /// The memory that the request has reserved for large bodies and answers.
    pub(super) taken: Taken,
    /// The handle on the node, which carries the client's session if there is one.
    pub(super) mesh: Mesh,
    /// The history that the client may see, or `None` if it may read all keys.
    past: Option<VisiblePast>,
}

/// The options of a request for one or several keys.
#[derive(Clone, Debug)]
pub(super) struct KeylessRequest {
    options: Options,
    expires: Expires,
    raw: bool,
    taken: Taken,
    mesh: Mesh,
    past: Option<VisiblePast>,
}

/// The part of a document that a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Whole,
    /// Changes from an automerge editor, at `…/chunks`.
    Chunks,
    /// The changes that the caller lacks, at `…/missing`.
    Missing,
}

/// The parameters in the query of an address.
pub(super) struct Parameters<T>(pub(super) T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Parameters<T> {
    type Rejection = DoorFailure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, DoorFailure> {
        query(&parts.uri).map(Self)
    }
}

pub(super) fn query<T: DeserializeOwned>(uri: &Uri) -> Result<T, DoorFailure> {
    let query = Query::try_from_uri(uri);
    query
        .map(|Query(query)| query)
        .map_err(|error| DoorFailure::bad("bad_query", error.body_text()))
}

/// The parameters in the path of a request: one, or a tuple of them.
pub(super) struct Path<T>(pub(super) T);

/// Parameters that a path contains, in the order of its route.
pub(super) trait InPath: Sized {
    /// Parses the next parameters, or returns `None` if they are not valid.
    fn next(parameters: &mut dyn Iterator<Item = &str>) -> Option<Self>;
}

impl InPath for String {
    fn next(parameters: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        let decoded = percent_decode_str(parameters.next()?).decode_utf8();
        decoded.ok().map(Cow::into_owned)
    }
}

impl InPath for u64 {
    fn next(parameters: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        parameters.next()?.parse().ok()
    }
}

impl<A: InPath, B: InPath> InPath for (A, B) {
    fn next(parameters: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        Some((A::next(parameters)?, B::next(parameters)?))
    }
}

impl<A: InPath, B: InPath, C: InPath> InPath for (A, B, C) {
    fn next(parameters: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        let first = A::next(parameters)?;
        Some((first, B::next(parameters)?, C::next(parameters)?))
    }
}

impl<S: Sync, T: InPath> FromRequestParts<S> for Path<T> {
    type Rejection = DoorFailure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, DoorFailure> {
        let route = routes::find(&parts.method, parts.uri.path());
        let found = route.and_then(|(route, place)| T::next(&mut route.parameters(place)));
        found.map(Self).ok_or_else(|| {
            let message = "the path is not valid: names must be UTF-8, and job ids numbers";
            DoorFailure::bad("bad_path", message)
        })
    }
}

/// The key at the end of a path.
pub(super) struct KeyPath(pub(super) Key);

impl<S: Sync> FromRequestParts<S> for KeyPath {
    type Rejection = DoorFailure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, DoorFailure> {
        key_of(parts.uri.path()).map(Self)
    }
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct KeyQuery {
    level: Option<String>,
    timeout_ms: Option<u64>,
    /// `1` returns the latest value of a register as bytes.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    raw: Option<u8>,
    expires_ms: Option<String>,
    /// The path of a field as a JSON Pointer, such as `/items/0/title`. The answer then has only its
    /// `value`.
    path: Option<String>,
    /// The time of the change in milliseconds since 1970, and the hashes (FNV-1a, 32 bits) of the
    /// values that its author has seen, with dots between them. Other values of a register stay.
    seen: Option<String>,
    /// `1` reads the body as a JSON Merge Patch (RFC 7396): inner objects name inner fields, and
    /// `null` removes a field.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    pub(super) merge: Option<u8>,
    /// `0` refuses the update if the record does not exist.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    pub(super) create: Option<u8>,
}

/// Returns the consistency level and time limit that a client requests.
pub(super) fn options(
    level: Option<&str>,
    timeout_ms: Option<u64>,
) -> Result<Options, DoorFailure> {
    let level = level.map_or(Ok(Level::Auto), |level| {
        level.parse().map_err(|_wrong| {
            DoorFailure::bad(
                "bad_level",
                "level must be auto, any, local, one, quorum or all",
            )
        })
    })?;
    let timeout = timeout(timeout_ms)?.unwrap_or(Options::default().timeout);
    Ok(Options { level, timeout })
}

impl FromRequestParts<Door> for KeyRequest {
    type Rejection = DoorFailure;

    async fn from_request_parts(parts: &mut Parts, door: &Door) -> Result<Self, DoorFailure> {
        let Ok(SessionMesh(mesh)) = SessionMesh::from_request_parts(parts, door).await;
        let path = parts.uri.path();
        let is_document = path.starts_with("/v1/docs/");
        let (path, part) = match is_document && parts.method == Method::POST {
            true => split_part(path),
            false => (path, Part::Whole),
        };
        let mut wishes: KeyQuery = query(&parts.uri)?;
        let field = wishes
            .path
            .take_if(|_| is_document && parts.method.is_safe());
        let replaces = || {
            path.starts_with("/v1/keys/") && matches!(parts.method, Method::PUT | Method::DELETE)
        };
        let seen = wishes.seen.take_if(|_| replaces());
        let key = key_of(path)?;
        Ok(Self {
            part,
            path: field,
            seen: seen.as_deref().map(SeenValues::parse).transpose()?,
            ..KeylessRequest::of(&wishes, parts, mesh)?.into_request(key)
        })
    }
}

impl FromRequestParts<Door> for KeylessRequest {
    type Rejection = DoorFailure;

    async fn from_request_parts(parts: &mut Parts, door: &Door) -> Result<Self, DoorFailure> {
        let Ok(SessionMesh(mesh)) = SessionMesh::from_request_parts(parts, door).await;
        Self::of(&query(&parts.uri)?, parts, mesh)
    }
}

impl KeylessRequest {
    fn of(wishes: &KeyQuery, parts: &Parts, mesh: Mesh) -> Result<Self, DoorFailure> {
        if wishes.seen.is_some() {
            return Err(DoorFailure::bad(
                "bad_query",
                "use `seen` with PUT or DELETE /v1/keys/KEY",
            ));
        }
        let updates = || parts.method == Method::PATCH && parts.uri.path().starts_with("/v1/keys/");
        if wishes.merge.or(wishes.create).is_some() && !updates() {
            let message = "use `merge` and `create` with PATCH /v1/keys/KEY";
            return Err(DoorFailure::bad("bad_query", message));
        }
        if wishes.path.is_some() {
            let message = "`path` selects a field of a document: use it with GET /v1/docs/KEY";
            return Err(DoorFailure::bad("bad_query", message));
        }
        let all_keys = Grant {
            right: Right::Read,
            within: None,
        };
        let access = parts.extensions.get::<Access>();
        Ok(Self {
            past: access.filter(|it| !it.allows(&all_keys)).map(Access::past),
            options: options(wishes.level.as_deref(), wishes.timeout_ms)?,
            expires: expires(wishes.expires_ms.as_deref())?,
            raw: is_one("raw", wishes.raw)?,
            taken: taken_by(&parts.extensions),
            mesh,
        })
    }

    /// Returns the request for a key. Its time begins with its first use.
    pub(super) fn into_request(self, key: Key) -> KeyRequest {
        KeyRequest {
            key,
            options: self.options,
            expires: self.expires,
            begun: OnceLock::new(),
            worked_ms: AtomicU64::new(0),
            raw: self.raw,
            part: Part::Whole,
            path: None,
            seen: None,
            taken: self.taken,
            mesh: self.mesh,
            past: self.past,
        }
    }
}

impl KeyRequest {
    /// Reads the key.
    pub(super) async fn read(&self) -> Result<Found, DoorFailure> {
        self.read_since(CausalContext::default()).await
    }

    /// Reads the changes since a version. A long value waits until there is memory for it.
    pub(super) async fn read_since(&self, since: CausalContext) -> Result<Found, DoorFailure> {
        let (mesh, options) = (&self.mesh, self.options());
        let short = mesh.read_up_to(&self.key, since.clone(), options, FREE_BYTES);
        match self.in_time(short).await? {
            Err(RequestError::Refused(ReadError::TooLong { bytes })) => {
                let copies = if self.raw { 2 } else { COPIES };
                self.taken.take(copies * bytes, self.left()).await?;
                let all = mesh.read(&self.key, since, self.options());
                Ok(self.in_time(all).await??)
            }
            found => Ok(found?),
        }
    }

    /// Reads the key, which must be there.
    pub(super) async fn read_present(&self) -> Result<Found, DoorFailure> {
        let found = self.read().await?;
        if !found.object.shows_value() {
            return Err(match found.stale {
                true => DoorFailure::not_found_stale(),
                false => DoorFailure::not_found(),
            });
        }
        Ok(found)
    }

    /// Reads the key for a change that only adds to it. Such a change is also possible if this node
    /// has no copy and reaches no replica.
    pub(super) async fn read_to_add_to(&self) -> Result<Object, DoorFailure> {
        let since = CausalContext::default();
        match self.mesh.read(&self.key, since, self.options).await {
            Err(RequestError::Refused(ReadError::NotHere)) => Ok(Object::new()),
            found => Ok(found?.object),
        }
    }

    /// Refuses the value of a file with a content that the client may not read.
    pub(super) async fn check_content(&self, op: &Op) -> Result<(), DoorFailure> {
        if let (Some(past), Op::Put(value)) = (&self.past, op)
            && let Some(file) = FileValue::decode(&self.key, value)
            && !Box::pin(may_write_value(&self.mesh, past, &self.key, &file)).await?
        {
            let message = "this value names the content of another file, or a content that no reachable member has: send the content with PUT /v1/files/KEY, or copy the file with WebDAV";
            return Err(DoorFailure::forbidden("not_granted", message));
        }
        Ok(())
    }

    /// Changes the key.
    pub(super) async fn write(&self, op: Op) -> Result<Written, DoorFailure> {
        self.check_content(&op).await?;
        let (expires, options) = (self.expires, self.options());
        let write = self.mesh.write_until(&self.key, op, expires, options);
        let written = self.in_time(write).await??;
        super::lifetimes::note(&self.mesh, &written);
        Ok(written)
    }

    /// Appends an entry to the stream with the name of the key.
    pub(super) async fn append(&self, value: Box<RawValue>) -> Result<Appended, DoorFailure> {
        let log = EventLog::new(self.mesh.clone(), &self.key)?;
        let log = log.with(self.options()).expiring(self.expires);
        Ok(self.in_time(log.append(value)).await??)
    }

    /// Adds the references of files that the next change of the key writes.
    pub(super) async fn refer(
        &self,
        questions: &mut [Question],
    ) -> Result<HeldReferences, DoorFailure> {
        for question in &mut *questions {
            if let Some(op) = question.op_mut() {
                self.check_content(op).await?;
            }
        }
        let ops = questions.iter_mut().filter_map(Question::op_mut);
        let references = self.mesh.renew_references(&self.key, ops);
        let options = self.options();
        let referred = self.mesh.refer_at_quorum(&self.key, &references, options);
        Ok(self.in_time(referred).await??)
    }

    /// Changes the key by a function of its value.
    pub(super) async fn change<T: Send + 'static>(
        &self,
        function: impl Fn(&mut Draft<'_>) -> Result<T, ApplyOp> + Send + Sync + 'static,
    ) -> Result<Result<Answered<T>, ChangeError<T>>, DoorFailure> {
        let (expires, options) = (self.expires, self.options());
        let change = self
            .mesh
            .change_until(&self.key, function, expires, options);
        let changed = self.in_time(change).await?;
        if let Ok(Answered {
            written: Some(written),
            ..
        }) = &changed
        {
            super::lifetimes::note(&self.mesh, written);
        }
        Ok(changed)
    }

    /// Runs a computation that keeps a thread busy.
    pub(super) async fn busy_work<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, DoorFailure> {
        let began = Instant::now();
        let patience = self.left().max(WORK_TIMEOUT);
        let done = tokio::time::timeout(
            patience,
            client_limits(&self.mesh).busy_work(user_of(&self.mesh), work),
        )
        .await;
        let worked_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.worked_ms.fetch_add(worked_ms, Ordering::Relaxed);
        Ok(done.map_err(|_late| too_late())??)
    }

    pub(super) fn left(&self) -> Duration {
        if Silence::is_limited_by(self.options.timeout) {
            return self.options.timeout;
        }
        let begun = self.begun.get_or_init(Instant::now);
        let worked = Duration::from_millis(self.worked_ms.load(Ordering::Relaxed));
        (self.options.timeout + worked).saturating_sub(begun.elapsed())
    }

    /// The options of the client with the time that is left.
    fn options(&self) -> Options {
        Options {
            timeout: self.left(),
            ..self.options
        }
    }

    /// Waits for work with a time limit. The node itself keeps to the deadline, and then reports
    /// its progress, so this limit only applies if the node cannot.
    async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T, DoorFailure> {
        let overdue = async {
            tokio::time::sleep(self.left()).await;
            if !Silence::is_limited_by(self.options.timeout) {
                return tokio::time::sleep(GRACE).await;
            }
            let probe = || Box::pin(tokio::time::timeout(GRACE, responds(&self.mesh)));
            while probe().await == Ok(true) {
                tokio::time::sleep(self.left()).await;
            }
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = overdue => Err(too_late()),
        }
    }
}

fn too_late() -> DoorFailure {
    let message = "the request took longer than its timeout (at most 60 s), and a change may still be made: read the key before you try again";
    DoorFailure::new(FailureClass::Late, "timeout", message)
}

/// Parses the lifetime of a key: a number of milliseconds, `never` or `keep`.
fn expires(text: Option<&str>) -> Result<Expires, DoorFailure> {
    let text = match text {
        None => return Ok(Expires::default()),
        Some("never") => return Ok(Expires::Never),
        Some("keep") => return Ok(Expires::KEEP),
        Some(text) => text,
    };
    let ms: u64 = text.parse().map_err(|_no_number| {
        let message = "expires_ms must be a number of milliseconds from now, never or keep";
        DoorFailure::bad("bad_expiry", message)
    })?;
    Ok(Expires::After(ms.try_into()?))
}

/// Parses a parameter that is 0 or 1.
pub(super) fn is_one(name: &str, wish: Option<u8>) -> Result<bool, DoorFailure> {
    match wish {
        None | Some(0) => Ok(false),
        Some(1) => Ok(true),
        Some(_) => {
            let message = format!("{name} must be 0 or 1");
            Err(DoorFailure::bad("bad_query", message))
        }
    }
}

/// Returns the time limit that a client gives a request.
pub(super) fn timeout(timeout_ms: Option<u64>) -> Result<Option<Duration>, DoorFailure> {
    let timeout = timeout_ms.map(Duration::from_millis);
    if timeout.is_some_and(|timeout| timeout > TIMEOUT_MAX) {
        let message = "timeout_ms must be at most 60000";
        return Err(DoorFailure::bad("bad_timeout", message));
    }
    Ok(timeout)
}

/// Returns how long a request may wait for its turn and for memory before its work begins: the time
/// that its client allows, and at least 30 s.
pub(super) fn patience(uri: &Uri) -> Duration {
    let mut pairs = uri.query().into_iter().flat_map(|query| query.split('&'));
    let given = pairs.find_map(|pair| pair.strip_prefix("timeout_ms="));
    let given = given
        .and_then(|ms| ms.parse().ok())
        .map(Duration::from_millis);
    given.unwrap_or_default().clamp(PATIENCE_MIN, TIMEOUT_MAX)
}

/// Parses the key at the end of a path such as `/v1/keys/bank/alice` or
/// `/v1/strong/locks/bank/alice`.
fn key_of(path: &str) -> Result<Key, DoorFailure> {
    let before = if path.starts_with("/v1/strong/") {
        4
    } else {
        3
    };
    key_at(path.splitn(before + 1, '/').nth(before).unwrap_or_default())
}

/// Parses the key `namespace/name` in a path. Both parts are percent-encoded, and the first `/`
/// that is not encoded ends the namespace.
pub(super) fn key_at(place: &str) -> Result<Key, DoorFailure> {
    let (namespace, name) = place.split_once('/').unwrap_or((place, ""));
    let namespace = percent_decode_str(namespace).decode_utf8_lossy();
    let name: Vec<u8> = percent_decode_str(name).collect();
    Ok(Key::new(&namespace, &name)?)
}

/// Splits the name of a document's part from a path. If the name of a document itself ends in this
/// way, its slash is written as `%2F`.
fn split_part(place: &str) -> (&str, Part) {
    match place.rsplit_once('/') {
        Some((document, "chunks")) => (document, Part::Chunks),
        Some((document, "missing")) => (document, Part::Missing),
        Some(_) | None => (place, Part::Whole),
    }
}

/// The time for the delivery of an answer that was made before the deadline.
const GRACE: Duration = Duration::from_millis(500);

/// The least time for a computation. It also applies if the client has set a shorter limit, because
/// building a long document can take some seconds on a small machine.
const WORK_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of copies of a value in memory until its answer was sent: the value as it was read,
/// and its JSON, both alone and within the answer.
const COPIES: usize = 4;

const TIMEOUT_MAX: Duration = Duration::from_secs(60);
const PATIENCE_MIN: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_hold_slashes_and_any_bytes() {
        let key = key_at("notes/2026/a%2Fb%FF%00").unwrap();
        assert_eq!(key.namespace(), "notes");
        assert_eq!(key.name(), b"2026/a/b\xff\0");
        assert!(key_at("notes").is_err());
        assert!(key_at("no%2Ftes/x").is_err());
    }

    #[test]
    fn keys_are_at_the_end_of_all_paths() {
        let key = Key::parse("bank/a/b c").unwrap();
        for kind in ["keys", "topics", "strong/keys", "strong/locks"] {
            let path = format!("/v1/{kind}/bank/a%2Fb%20c");
            assert_eq!(key_of(&path).unwrap(), key);
            assert!(key_of(&format!("/v1/{kind}/bank")).is_err());
        }
    }

    #[test]
    fn a_request_waits_for_memory_as_long_as_its_client_gives_it() {
        let waits = |uri| patience(&Uri::from_static(uri)).as_secs();
        assert_eq!(waits("/v1/keys/n/a?level=one&timeout_ms=45000"), 45);
        assert_eq!(waits("/v1/keys/n/a?timeout_ms=900000"), 60);
        for usual in [
            "/v1/keys/n/a",
            "/v1/keys/n/a?timeout_ms=10",
            "/?timeout_ms=x",
        ] {
            assert_eq!(waits(usual), 30, "{usual}");
        }
    }

    #[test]
    fn a_document_may_be_named_like_a_part_of_one() {
        assert_eq!(split_part("n/a/chunks"), ("n/a", Part::Chunks));
        assert_eq!(split_part("n/a/missing"), ("n/a", Part::Missing));
        assert_eq!(split_part("n/a%2Fchunks"), ("n/a%2Fchunks", Part::Whole));
    }
}
