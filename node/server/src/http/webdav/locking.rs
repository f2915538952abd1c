//! `LOCK`, `UNLOCK`, and the checks of locks and conditions in other requests.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use meshwork_base::admission::random;
use meshwork_base::wall_clock;
use meshwork_node::internals::access::RightOrigin;
use meshwork_node::internals::files::FileRule;
use meshwork_node::{FileError, FileInfo};

use super::client::{DavClient, DavTarget};
use super::content::write_bytes;
use super::if_header::{ConditionList, ExpectedState, IfHeader};
use super::locks::{DavChange, DavLock, LockReach, LockScope, RefuseLock, ShownLocks};
use super::place::DavPlace;
use super::properties::PropertyName;
use super::xml::{self, DAV, DECLARATION, bad, content_of, dav_children, escaped, parse};
use super::{DavRefusal, DavResult, short_body, text_of};
use crate::failure::DoorFailure;
use crate::http::conditions::FileState;
use crate::http::headers::{DEPTH, IF, LOCK_TOKEN, TIMEOUT};

/// The kind of lock that a client wants.
#[derive(Debug, PartialEq, Eq)]
struct WantedLock {
    scope: LockScope,
    owner: String,
}

/// The longest time for which a lock lasts without a further request. If a client crashes, its file
/// stays locked for this time.
const LASTS_MAX: Duration = Duration::from_hours(1);
/// Maximum length of the name of a lock's owner.
const OWNER_BYTES_MAX: usize = 4 << 10;

impl DavClient {
    /// Removes the locks above and below a place if the rights of their holders have ended.
    pub(super) async fn drop_ended_locks(&self, place: &DavPlace) {
        let is_in_the_way = |lock: &&DavLock| {
            lock.place.contains(place)
                || place.contains(&lock.place) && self.check_write_below(&lock.place).is_ok()
        };
        let locks = &self.door.webdav.locks;
        let origins = BTreeSet::from_iter(
            locks
                .lock()
                .all()
                .filter(is_in_the_way)
                .filter_map(|it| it.origin.clone()),
        );
        for origin in origins {
            if Box::pin(origin.has_ended(self.mesh(), wall_clock::now_ms())).await {
                locks.lock().remove_from(&origin);
            }
        }
    }

    /// Checks the conditions of a request, and returns the locks that the client has.
    pub(super) async fn shown_locks(
        &self,
        place: &DavPlace,
        headers: &HeaderMap,
    ) -> Result<ShownLocks, DavRefusal> {
        let client = self.access.client().to_owned();
        let Some(field) = headers.get(IF) else {
            return Ok(ShownLocks {
                client,
                ..ShownLocks::default()
            });
        };
        let condition = field.to_str().ok().and_then(IfHeader::parse);
        let condition = condition
            .ok_or_else(|| DoorFailure::bad("bad_condition", "the header If is malformed"))?;
        for list in &condition.0 {
            if self.is_met(place, list).await? {
                return Ok(ShownLocks {
                    client,
                    tokens: condition.tokens(),
                    has_version: condition.has_version(),
                });
            }
        }
        Err(FileError::Changed.into())
    }

    async fn is_met(&self, place: &DavPlace, list: &ConditionList) -> Result<bool, DoorFailure> {
        let place = match &list.about {
            None => place.clone(),
            Some(address) => match self.place_of(address).await {
                Ok(place) => place,
                Err(_elsewhere) => return Ok(false),
            },
        };
        let mut conditions = list.conditions.iter();
        let tag = match conditions.any(|it| matches!(it.state, ExpectedState::Version(_))) {
            true => match self.find(&place).await? {
                DavTarget::File(file) => Some(FileState::for_webdav(&FileInfo::of(&file)).tag()),
                DavTarget::Missing | DavTarget::Value | DavTarget::Folder => None,
            },
            false => None,
        };
        let locks = self.door.webdav.locks.lock();
        let mut conditions = list.conditions.iter();
        Ok(conditions.all(|condition| {
            let is_so = match &condition.state {
                ExpectedState::Lock(token) => locks.has_token(Instant::now(), &place, token),
                ExpectedState::Version(expected) => tag.as_ref() == Some(expected),
            };
            is_so != condition.is_not
        }))
    }

    /// Refuses a change if another client has locked a place that it concerns.
    pub(super) fn check_locks(
        &self,
        place: &DavPlace,
        change: DavChange,
        shown: &ShownLocks,
    ) -> Result<(), DavRefusal> {
        let locks = self.door.webdav.locks.lock();
        let checked = locks.check(Instant::now(), place, change, shown);
        checked.map_err(|locked| {
            let href = locked.href();
            let condition =
                format!("<D:lock-token-submitted><D:href>{href}</D:href></D:lock-token-submitted>");
            DavRefusal::condition(StatusCode::LOCKED, &condition)
        })
    }

    /// Returns the value of the property `lockdiscovery`.
    pub(super) fn locks_at(&self, place: &DavPlace) -> String {
        let locks = self.door.webdav.locks.lock();
        locks.at(Instant::now(), place).map(described).collect()
    }
}

/// Locks a file or folder, or prolongs a lock.
pub(super) async fn lock(
    client: &DavClient,
    place: &DavPlace,
    headers: &HeaderMap,
    body: Body,
) -> DavResult {
    let shown = client.shown_locks(place, headers).await?;
    let body = text_of(short_body(body, xml::BODY_BYTES_MAX).await?)?;
    let lasts = lasts(headers.get(TIMEOUT));
    if body.trim().is_empty() {
        let mut locks = client.door.webdav.locks.lock();
        let refreshed = locks.refresh(Instant::now(), place, &shown, lasts);
        let refreshed = refreshed.ok_or(FileError::Changed)?;
        return Ok(discovered(StatusCode::OK, &refreshed));
    }
    let WantedLock { scope, owner } = WantedLock::of_body(&body)?;
    let reach = match headers.get(DEPTH).map(HeaderValue::as_bytes) {
        Some(b"0") => LockReach::Place,
        Some(_) | None => LockReach::Tree,
    };
    let found = client.find(place).await?;
    match found {
        DavTarget::Folder => client.check_write_below(place)?,
        DavTarget::Value => return Err(FileError::NotAFile.into()),
        DavTarget::File(_) => client.check_write(place)?,
        DavTarget::Missing => {
            client.check_write(place)?;
            client.check_parent(place).await?;
            client.check_locks(place, DavChange::Member, &shown)?;
        }
    }
    let new = DavLock {
        token: new_token()?,
        place: place.clone(),
        reach,
        scope,
        owner,
        client: client.access.client().to_owned(),
        origin: RightOrigin::of(client.mesh(), &client.access, place.below().as_ref()).await?,
        lasts,
        ends: Instant::now() + lasts,
        opened: if let DavTarget::File(file) = &found {
            Some(file.root)
        } else {
            None
        },
    };
    add(client, &new)?;
    if found != DavTarget::Missing {
        return Ok(discovered(StatusCode::OK, &new));
    }
    // The client will write the file soon, and until then others must not take its name.
    if let Err(refused) = write_bytes(client, place, Vec::new(), FileRule::Absent).await {
        let mut locks = client.door.webdav.locks.lock();
        locks.unlock(Instant::now(), place, &new.token);
        return Err(refused.into());
    }
    Ok(discovered(StatusCode::CREATED, &new))
}

fn add(client: &DavClient, new: &DavLock) -> Result<(), DavRefusal> {
    let mut locks = client.door.webdav.locks.lock();
    if let Some(user) = client.door.user() {
        locks
            .check_share(Instant::now(), user)
            .map_err(DoorFailure::from)?;
    }
    locks
        .lock(Instant::now(), new.clone())
        .map_err(|refused| match refused {
            RefuseLock::Conflict(place) => {
                let href = place.href();
                let condition = format!(
                    "<D:no-conflicting-lock><D:href>{href}</D:href></D:no-conflicting-lock>"
                );
                DavRefusal::condition(StatusCode::LOCKED, &condition)
            }
            RefuseLock::TooMany => DoorFailure::busy("too many files are locked").into(),
        })
}

/// Removes a lock.
pub(super) fn unlock(client: &DavClient, place: &DavPlace, headers: &HeaderMap) -> DavResult {
    let token = headers
        .get(LOCK_TOKEN)
        .and_then(|token| token.to_str().ok());
    // Windows may omit the brackets.
    let token = token.map(|token| token.trim().trim_matches(['<', '>']));
    let token = token
        .ok_or_else(|| DoorFailure::bad("bad_token", "the header Lock-Token must be <token>"))?;
    let now = Instant::now();
    let mut locks = client.door.webdav.locks.lock();
    let owner = {
        let mut here = locks.at(now, place);
        let lock = here.find(|lock| lock.token == token);
        lock.map(|lock| lock.client.clone())
    };
    // The owner of the node can remove the lock of a client that has disappeared.
    let me = client.access.client();
    if !me.is_empty() && owner.is_some_and(|owner| owner != me) {
        let message = "another client has this lock";
        return Err(DoorFailure::forbidden("not_owner", message).into());
    }
    match locks.unlock(now, place, token) {
        true => Ok(StatusCode::NO_CONTENT.into_response()),
        false => Err(DavRefusal::condition(
            StatusCode::CONFLICT,
            "<D:lock-token-matches-request-uri/>",
        )),
    }
}

impl WantedLock {
    fn of_body(body: &str) -> Result<Self, DoorFailure> {
        let document = parse(body)?;
        let root = document.root_element();
        if !PropertyName::of(root).is(DAV, "lockinfo") {
            return Err(bad("it must be a lockinfo element"));
        }
        let child = |wanted: &str| {
            let found = dav_children(root).find(|(name, _)| *name == wanted);
            found.map(|(_, child)| child)
        };
        let scope = child("lockscope").and_then(|scope| dav_children(scope).next());
        let scope = match scope.map(|(name, _)| name) {
            Some("exclusive") => LockScope::Exclusive,
            Some("shared") => LockScope::Shared,
            Some(_) | None => return Err(bad("the scope must be exclusive or shared")),
        };
        let owner = child("owner").map(|owner| content_of(owner, OWNER_BYTES_MAX));
        let owner = owner.transpose()?.unwrap_or_default();
        Ok(Self { scope, owner })
    }
}

/// Returns the time for which a lock lasts. The field has forms such as `Second-600, Infinite`.
fn lasts(timeout: Option<&HeaderValue>) -> Duration {
    let wished = timeout.and_then(|timeout| timeout.to_str().ok());
    let mut wishes = wished.unwrap_or_default().split(',').map(str::trim);
    let seconds = wishes.find_map(|wish| wish.strip_prefix("Second-")?.parse().ok());
    let wished = seconds.map_or(LASTS_MAX, Duration::from_secs);
    wished.clamp(Duration::from_secs(1), LASTS_MAX)
}

/// Returns a new token in the form of a random UUID.
fn new_token() -> Result<String, DoorFailure> {
    let random = random::<16>().map_err(DoorFailure::internal)?;
    let id = u128::from_be_bytes(*random);
    // The version 4 and the variant of RFC 9562.
    let id = (id & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
    Ok(format!(
        "urn:uuid:{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        id >> 96,
        (id >> 80) & 0xffff,
        (id >> 64) & 0xffff,
        (id >> 48) & 0xffff,
        id & 0xffff_ffff_ffff
    ))
}

/// Returns the answer to a client that has received a lock.
fn discovered(status: StatusCode, lock: &DavLock) -> Response {
    let lock_text = described(lock);
    let text = format!(
        "{DECLARATION}<D:prop xmlns:D=\"DAV:\"><D:lockdiscovery>{lock_text}</D:lockdiscovery></D:prop>\n"
    );
    let mut response = xml::answer(status, text);
    if let Ok(token) = HeaderValue::try_from(format!("<{}>", lock.token)) {
        response.headers_mut().insert(LOCK_TOKEN, token);
    }
    response
}

/// Describes a lock in XML.
fn described(lock: &DavLock) -> String {
    let scope = match lock.scope {
        LockScope::Exclusive => "exclusive",
        LockScope::Shared => "shared",
    };
    let depth = match lock.reach {
        LockReach::Place => "0",
        LockReach::Tree => "infinity",
    };
    let (owner, seconds) = (&lock.owner, lock.lasts.as_secs());
    let (token, root) = (escaped(&lock.token), lock.place.href());
    format!(
        "<D:activelock><D:locktype><D:write/></D:locktype><D:lockscope><D:{scope}/></D:lockscope>\
         <D:depth>{depth}</D:depth><D:owner>{owner}</D:owner><D:timeout>Second-{seconds}</D:timeout>\
         <D:locktoken><D:href>{token}</D:href></D:locktoken>\
         <D:lockroot><D:href>{root}</D:href></D:lockroot></D:activelock>"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_lasts_as_long_as_the_client_asks_up_to_an_hour() {
        let seconds = |text: &'static str| lasts(Some(&HeaderValue::from_static(text))).as_secs();
        assert_eq!(seconds("Second-600"), 600);
        assert_eq!(seconds("Infinite, Second-4100000000"), 3_600);
        assert_eq!((seconds("Infinite"), seconds("soon")), (3_600, 3_600));
        assert_eq!(lasts(None), LASTS_MAX);
    }

    #[test]
    fn tokens_are_random_uuids() {
        let (one, two) = (new_token().unwrap(), new_token().unwrap());
        assert_ne!(one, two);
        let parts: Vec<&str> = one.strip_prefix("urn:uuid:").unwrap().split('-').collect();
        let lengths: Vec<usize> = parts.iter().map(|part| part.len()).collect();
        assert_eq!(lengths, [8, 4, 4, 4, 12]);
        assert!(parts[2].starts_with('4') && parts[3].starts_with(['8', '9', 'a', 'b']));
    }

    #[test]
    fn the_wish_of_finder_is_understood() {
        let body = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:lockinfo xmlns:D=\"DAV:\">\
            <D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/></D:locktype>\
            <D:owner><D:href>http://www.apple.com/webdav_fs/</D:href></D:owner></D:lockinfo>";
        let wanted = WantedLock::of_body(body).unwrap();
        assert_eq!(wanted.scope, LockScope::Exclusive);
        let owner = "<href xmlns=\"DAV:\">http://www.apple.com/webdav_fs/</href>";
        assert_eq!(wanted.owner, owner);
        assert!(WantedLock::of_body("<lockinfo xmlns=\"DAV:\"/>").is_err());
    }
}
