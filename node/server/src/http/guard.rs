//! The checks that each request passes before it is routed.

use std::borrow::Cow;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, Uri, Version, header};
use axum::response::{IntoResponse, Response};
use data_encoding::BASE64;
use hyper::body::{Body as HttpBody, Incoming};
use hyper::rt::Executor;
use meshwork_node::internals::access::{Access, check_node};
use meshwork_node::internals::driver::{FREE_BYTES, PoolPermit, Taken};
use meshwork_node::internals::mesh::set_user;
use meshwork_node::internals::schemas::set_writer;
use meshwork_sync::Right;

use super::answer::{AnswerBody, until_sent};
use super::connection_tasks::OfConnection;
use super::dispatch::Next;
use super::needs::need;
use super::request::patience;
use super::rest::{Rest, Sent, throw_away};
use super::routes::{self, ApiRoute};
use super::tally::RouteClass;
use super::users::UserWrite;
use super::{Door, DoorFailure, folders, links, projects, webdav};
use crate::failure::FailureClass;
use crate::link_line::STREAM_PATH;

/// The client of a connection.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) beside: OfConnection,
    pub(super) address: IpAddr,
}

/// Checks the origin of a request, the rights of its token and the number of open requests, and
/// counts the request.
///
/// The HTTP library copies this future several times for each request. Large futures within it that
/// only some requests need are therefore boxed.
pub(super) async fn guard(
    mut door: Door,
    caller: Caller,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let route = routes::find(request.method(), request.uri().path()).map(|(route, _)| route);
    let class = route.map_or(RouteClass::Other, |route| route.class);
    let began = Instant::now();
    let (rest, mut taken) = (Rest::default(), Taken::of(&door.limits().room));
    let waits =
        request.version() < Version::HTTP_2 && request.headers().contains_key(header::EXPECT);
    let from_page = request.headers().get(header::ORIGIN).cloned();
    let from_page = from_page.filter(|_| door.gate.check(request.uri(), request.headers()).is_ok());
    let mut request = request.map(|body| rest.of(body));
    let mut write = None;
    let mut response = match admit(&door, route, &caller, &request, &mut write).await {
        Ok(Admitted::Answered(response)) => response,
        Ok(Admitted::In(access, permits)) => {
            let user = user_with_shares(&access).map(Arc::<str>::from);
            set_user(&mut door.mesh, user.clone());
            set_writer(&mut door.mesh, access.writer());
            taken = taken.by(user);
            request.extensions_mut().insert(taken.clone());
            let open = permits.as_ref().and_then(|it| it.open.clone());
            if let Some(open) = &open {
                request.extensions_mut().insert(Arc::clone(open));
            }
            request.extensions_mut().insert(access);
            if class == RouteClass::WebDav {
                request.extensions_mut().insert(caller.address);
            }
            hide_token(request.uri_mut());
            let next = Next::new(door.clone(), route);
            open_until_sent(open, next.run(request.map(body_of)).await)
        }
        Err(failure) => {
            // An idle connection of a user beyond its share would keep other users out.
            let closes = failure.code == "over_quota" && request.version() < Version::HTTP_2;
            drop(request);
            (closes.then_some([(header::CONNECTION, "close")]), failure).into_response()
        }
    };
    if let Some(write) = write {
        write.note_answer(&door, &response);
    }
    match rest.take() {
        // It is unknown whether a client that waits for "100 Continue" sends its body after a
        // refusal, and so where its next request would begin.
        Some((_, false)) if waits => {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        Some((body, _)) => caller.beside.execute(throw_away(body)),
        None => {}
    }
    door.gate.show(from_page, &mut response);
    if class == RouteClass::WebDav && door.gate.has_page() {
        webdav::complete(&mut response);
    }
    door.tally.note(class, response.status(), began.elapsed());
    Ok(until_sent(taken, response))
}

/// Returns a body as the handlers read it. Most requests have none, and need no memory for it.
fn body_of(sent: Sent) -> Body {
    match sent.is_end_stream() {
        true => Body::empty(),
        false => Body::new(sent),
    }
}

/// Returns the name of a signed-in user, unless that user is an administrator.
fn user_with_shares(access: &Access) -> Option<&str> {
    let has_shares =
        matches!(access, Access::SignedIn(_, token, ..) if !token.allows(Right::Admin, None));
    has_shares.then(|| access.client())
}

/// Counts a stream or a long answer as an open request until its last byte was sent.
fn open_until_sent(open: Option<Arc<PoolPermit>>, response: Response) -> Response {
    let is_long = || {
        response
            .body()
            .size_hint()
            .upper()
            .is_none_or(|it| it > FREE_BYTES as u64)
    };
    match open.filter(|_| is_long()) {
        Some(open) => response.map(|body| Body::new(AnswerBody::new(body, open))),
        None => response,
    }
}

/// The permits of an admitted request.
struct RequestPermits {
    /// Only the requests of users are counted as open.
    open: Option<Arc<PoolPermit>>,
    _under_way: PoolPermit,
}

/// The result of the checks.
enum Admitted {
    In(Access, Option<RequestPermits>),
    Answered(Response),
}

/// Checks a request. It sets `write` as soon as the user is known, and so before most refusals.
async fn admit<B>(
    door: &Door,
    route: Option<&ApiRoute>,
    caller: &Caller,
    request: &Request<B>,
    write: &mut Option<UserWrite>,
) -> Result<Admitted, DoorFailure> {
    let class = route.map_or(RouteClass::Other, |route| route.class);
    let (uri, headers) = (request.uri(), request.headers());
    check_length(uri, headers)?;
    match door.gate.check(uri, headers) {
        Err(refused) if class == RouteClass::Socket && door.gate.has_page() => {
            // A browser hides the details of a refused handshake from the page, so the client is
            // refused on the open socket.
            return Ok(Admitted::In(Access::Nobody(refused.message), None));
        }
        from => from?,
    }
    if let Some(answer) = door.gate.answer_browser(request.method(), headers) {
        return Ok(Admitted::Answered(answer));
    }
    let is_open = matches!(
        class,
        RouteClass::Health | RouteClass::Ready | RouteClass::Page
    );
    if is_open || webdav::is_open(class, request.method()) {
        let why = "this path needs no token, and grants no access to data";
        return Ok(Admitted::In(Access::Nobody(why.into()), None));
    }
    let shown = shown_token(class, headers);
    let mut access = match access(door, caller, uri, shown.as_deref()).await {
        // A WebSocket client is refused on the open socket. After a refused handshake it would
        // reconnect for ever.
        Err(refused) if class == RouteClass::Socket => Access::Nobody(refused.message),
        access => access?,
    };
    let path = route.map_or("", |it| it.path);
    folders::check_token(door, path, shown.as_deref())?;
    super::unread_headers::check(path, request)?;
    door.users.note(&access);
    *write = route.and_then(|route| UserWrite::of(&access, route, request));
    let refusal = |refused| DoorFailure::no_permit(refused, "open requests");
    // Sockets have a share of their own.
    let has_share = |_: &&str| class != RouteClass::Socket;
    let open = user_with_shares(&access)
        .filter(has_share)
        .map(|user| door.limits().open.try_take(Some(user)));
    let open = open.transpose().map_err(refusal)?.map(Arc::new);
    // The routes of projects read the records themselves, and must outlast their own changes.
    if access.projects().is_some() && !uri.path().starts_with(projects::PATH) {
        Box::pin(access.add_projects(&door.mesh, &need(route, uri)?)).await?;
    }
    // The owner of the node may do everything, and the handler parses the address anyway.
    if class != RouteClass::Socket && !matches!(access, Access::Everything) {
        access.check(&need(route, uri)?)?;
    }
    // The handler reports a malformed address.
    if let Some(Ok(Some(need))) = route.map(|it| it.need_of_node(uri))
        && let Err(refused) = Box::pin(check_node(&door.mesh, &need)).await
    {
        return Err(match need.right == Right::Invite {
            true => DoorFailure::forbidden("may_not_admit", refused),
            false => refused.into(),
        });
    }
    if class == RouteClass::Metrics {
        return Ok(Admitted::In(access, None));
    }
    let under_way = door
        .limits()
        .begin_request(user_with_shares(&access).filter(has_share), patience(uri));
    let _under_way = under_way.await.map_err(refusal)?;
    Ok(Admitted::In(
        access,
        Some(RequestPermits { open, _under_way }),
    ))
}

/// Returns the access that the token of a request grants.
async fn access(
    door: &Door,
    caller: &Caller,
    uri: &Uri,
    shown: Option<&str>,
) -> Result<Access, DoorFailure> {
    let is_apps = door.gate.takes_tokens_in_addresses();
    if (caller.address.is_loopback() || !is_apps)
        && shown.is_some_and(|shown| door.tokens.is_owner(shown))
    {
        return Ok(Access::Everything);
    }
    if let Some(shown) = shown.or(in_address(uri).filter(|_| is_apps))
        && let Some(access) = Box::pin(door.tokens.access(shown, &door.mesh)).await?
    {
        return links::confine(access, uri.path());
    }
    if uri.path() == STREAM_PATH {
        // A node that has stopped knows no tokens, and a refusal would stop the link.
        Box::pin(door.status()).await?;
    }
    let message = match is_apps {
        true => "the token is missing or not valid: create one with `meshwork token create`",
        false => {
            "the token is missing or not valid: send the one in the data folder's file door.token, as Authorization: Bearer <token>"
        }
    };
    Err(DoorFailure::new(FailureClass::NoToken, "token", message))
}

/// Returns the token in the headers of a request.
pub(super) fn shown_token(class: RouteClass, headers: &HeaderMap) -> Option<Cow<'_, str>> {
    let shown = headers.get(header::AUTHORIZATION)?.as_bytes();
    if let Some(token) = bearer(shown) {
        return core::str::from_utf8(token).ok().map(Cow::Borrowed);
    }
    // WebDAV clients can only ask their users for a name and a password.
    let shown = (class == RouteClass::WebDav).then_some(shown);
    password(shown?).map(Cow::Owned)
}

/// Returns the token in an address. Tokens consist of letters and digits, which need no encoding.
fn in_address(uri: &Uri) -> Option<&str> {
    let mut pairs = uri.query()?.split('&');
    pairs.find_map(|pair| pair.strip_prefix("token="))
}

/// Removes the token from the address, so that it appears in no message and no log.
fn hide_token(uri: &mut Uri) {
    if in_address(uri).is_none() {
        return;
    }
    let pairs = uri.query().into_iter().flat_map(|query| query.split('&'));
    let left: Vec<&str> = pairs.filter(|pair| !pair.starts_with("token=")).collect();
    let hidden = format!("{}?{}", uri.path(), left.join("&"));
    let hidden = hidden.trim_end_matches('?').parse();
    *uri = hidden.unwrap_or_default();
}

/// Returns the token in the value of an `Authorization` header.
fn bearer(authorization: &[u8]) -> Option<&[u8]> {
    let (scheme, shown) = authorization.split_at_checked(SCHEME.len())?;
    scheme
        .eq_ignore_ascii_case(SCHEME)
        .then(|| shown.trim_ascii())
}

const SCHEME: &[u8] = b"Bearer ";

/// Returns the password in the value of an `Authorization` header, or the name if there is no
/// password. The name does not matter otherwise.
fn password(authorization: &[u8]) -> Option<String> {
    let (scheme, encoded) = authorization.split_at_checked(BASIC.len())?;
    let is_basic = scheme.eq_ignore_ascii_case(BASIC);
    let encoded = is_basic.then_some(encoded.trim_ascii())?;
    let pair = String::from_utf8(BASE64.decode(encoded).ok()?).ok()?;
    let (name, password) = pair.split_once(':')?;
    let shown = if password.is_empty() { name } else { password };
    Some(shown.trim().to_owned())
}

const BASIC: &[u8] = b"Basic ";

/// Checks the length of the address and headers. The HTTP library refuses longer ones as well, but
/// does not report which part is too long.
fn check_length(uri: &Uri, headers: &HeaderMap) -> Result<(), DoorFailure> {
    let lines = headers.iter();
    let lines = lines.map(|(name, value)| name.as_str().len() + value.len() + 4);
    let bytes = uri.path().len() + uri.query().map_or(0, str::len) + lines.sum::<usize>();
    if bytes <= HEAD_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "address and headers have {bytes} bytes, and at most {HEAD_BYTES_MAX} are allowed: a name can have up to 1024, and longer data belongs in the body"
    );
    let code = "head_too_large";
    Err(DoorFailure::new(FailureClass::HeadTooLarge, code, message))
}

/// The longest head of a request in bytes: enough for the longest key with percent-encoding, and
/// much more.
const HEAD_BYTES_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_taken_out_of_the_address() {
        for (shown, hidden) in [
            ("/automerge?token=mwt_a", "/automerge"),
            (
                "/v1/watch?prefix=a/&token=mwt_a&values=1",
                "/v1/watch?prefix=a/&values=1",
            ),
            ("/v1/status", "/v1/status"),
        ] {
            let mut uri = Uri::from_static(shown);
            hide_token(&mut uri);
            assert_eq!(uri, hidden);
        }
    }
    use crate::token::Token;

    #[test]
    fn only_webdav_clients_show_a_token_as_a_password() {
        let shown = |class, value: &str| {
            let headers = [(header::AUTHORIZATION, value.parse().unwrap())];
            let headers = HeaderMap::from_iter(headers);
            shown_token(class, &headers).map(Cow::into_owned)
        };
        let basic = |pair: &str| format!("basic {}", BASE64.encode(pair.as_bytes()));
        let token = || Some("mwt_a".to_owned());
        for pair in ["ann:mwt_a", ":mwt_a", "mwt_a:"] {
            assert_eq!(shown(RouteClass::WebDav, &basic(pair)), token(), "{pair}");
            assert_eq!(shown(RouteClass::Keys, &basic(pair)), None);
        }
        assert_eq!(shown(RouteClass::WebDav, "Bearer mwt_a"), token());
        for wrong in ["", "Basic", "Basic ?", &basic("mwt_a"), "Digest mwt_a"] {
            assert_eq!(shown(RouteClass::WebDav, wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_token_is_shown_as_a_bearer_and_in_no_other_way() {
        let folder = tempfile::tempdir().unwrap();
        let token = Token::load_or_make(folder.path()).unwrap();
        let text = std::fs::read_to_string(folder.path().join("door.token")).unwrap();
        let opens = |shown: &str| bearer(shown.as_bytes()).is_some_and(|shown| token.opens(shown));
        assert!(opens(&format!("bearer  {text}")));
        for wrong in [
            "",
            "Bearer ",
            "Bearer",
            &text,
            &format!("Basic {text}"),
            &format!("Bearer {text}0"),
        ] {
            assert!(!opens(wrong), "{wrong}");
        }
    }
}
