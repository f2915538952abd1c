//! The client for the HTTP API of a running node.

use std::fs;
use std::io;
use std::net::TcpStream;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use meshwork::internals::doors::answers::failures::{FailureAnswer, FailureReason};
use meshwork::internals::shell_word;
use meshwork::internals::store::explained;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value as Json;
use ureq::config::Config;
use ureq::http::request::Builder;
use ureq::http::{Method, Request, Response};
use ureq::{Agent, AsSendBody, Body, BodyReader, SendBody};
use zeroize::Zeroizing;

use super::api_path::ApiPath;
use super::connection::{Dialler, MARGIN};
use super::exit::{Exit, Failure};
use meshwork::internals::platform;

/// A client for the HTTP API of the node that runs on a data folder.
#[derive(Debug)]
pub(crate) struct NodeClient {
    agent: Agent,
    base: String,
    token: Zeroizing<String>,
}

/// A parsed answer, or a part of it, with its JSON. The option `--json` prints the JSON, which also
/// has the fields that only a newer node knows.
#[derive(Clone, Debug)]
pub(crate) struct WithJson<T> {
    pub(crate) parsed: T,
    pub(crate) json: Json,
}

impl<T> Deref for WithJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.parsed
    }
}

impl<T> Serialize for WithJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Json::deserialize(deserializer)?;
        let parsed = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Self { parsed, json })
    }
}

/// The longest silence in large transfers, such as backups.
const LONG: Duration = Duration::from_hours(1);
/// The silence of a stream after which the client checks whether the node is frozen. A node sends
/// a comment every 15 s.
const STREAM_SILENCE: Duration = Duration::from_secs(20);
/// The maximum size of an answer that is read into memory.
const ANSWER_BYTES_MAX: u64 = 256 << 20;
/// Longer bodies are announced first (`Expect: 100-continue`), so that the node can refuse the
/// request before the body is sent.
const ASK_FIRST_BYTES: usize = 64 << 10;

impl NodeClient {
    /// Finds the HTTP API of the node that runs on a data folder.
    pub(crate) fn open(folder: &Path) -> Result<Self, Failure> {
        let base = read(folder, "door.addr")?.ok_or_else(|| not_running(folder))?;
        // If the node was killed, another program may listen on its port. It must not see the
        // token.
        if !holder_is_alive(folder) {
            return Err(stale(folder));
        }
        let token = read(folder, "door.token")?.ok_or_else(|| not_running(folder))?;
        Ok(Self {
            agent: Dialler::default().agent(config()),
            base,
            token: Zeroizing::new(token),
        })
    }

    /// Sends a GET request, and returns the answer.
    pub(crate) fn get<T: DeserializeOwned>(&self, path: impl Into<ApiPath>) -> Result<T, Failure> {
        let path = path.into();
        let request = self.request(Method::GET, &path).body(());
        parse(&read_body(&mut self.run(request, path.timeout)?)?)
    }

    /// Posts JSON, and returns the answer.
    pub(crate) fn post<T: DeserializeOwned>(
        &self,
        path: impl Into<ApiPath>,
        body: &Json,
    ) -> Result<T, Failure> {
        self.send(Method::POST, path, body.to_string().as_bytes())
    }

    /// Sends bytes with any method, and returns the answer.
    pub(crate) fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: impl Into<ApiPath>,
        body: &[u8],
    ) -> Result<T, Failure> {
        parse(&self.exchange(method, &path.into(), body)?)
    }

    /// Posts bytes, and returns the bytes of the answer.
    pub(crate) fn post_bytes(
        &self,
        path: impl Into<ApiPath>,
        body: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        self.exchange(Method::POST, &path.into(), body)
    }

    /// Opens a stream of any length, such as one of server-sent events. A read fails if the node
    /// freezes.
    pub(crate) fn stream(&self, path: impl Into<ApiPath>) -> Result<BodyReader<'static>, Failure> {
        open_stream(
            &self.agent,
            self.request(Method::GET, &path.into()).body(()),
            STREAM_SILENCE,
        )
    }

    /// Opens a stream by which the node grants something, such as a lock, for as long as the stream
    /// is open. It uses a connection of its own, which is returned with it. A frozen node ends the
    /// stream, but not before the `ttl` of the grant.
    pub(crate) fn hold(
        &self,
        path: impl Into<ApiPath>,
        body: &[u8],
        ttl: Option<Duration>,
    ) -> Result<(Option<TcpStream>, BodyReader<'static>), Failure> {
        let dialler = Dialler::default();
        let agent = dialler.agent(config());
        let request = self.request(Method::POST, &path.into()).body(body);
        let stream = open_stream(&agent, request, STREAM_SILENCE.max(ttl.unwrap_or_default()))?;
        Ok((dialler.take(), stream))
    }

    /// Opens a stream of bytes. Also returns their number, if the node reports it.
    pub(crate) fn fetch(
        &self,
        path: impl Into<ApiPath>,
    ) -> Result<(Option<u64>, BodyReader<'static>), Failure> {
        let body = self.run(self.request(Method::GET, &path.into()).body(()), LONG)?;
        Ok((body.content_length(), body.into_reader()))
    }

    /// Posts the given number of bytes, and returns the answer. The node can refuse the request
    /// before the bytes are sent.
    pub(crate) fn upload<T: DeserializeOwned>(
        &self,
        path: impl Into<ApiPath>,
        mut from: impl io::Read,
        bytes: u64,
    ) -> Result<T, Failure> {
        let request = self
            .request(Method::POST, &path.into())
            .header("content-length", bytes)
            .header("expect", "100-continue");
        let request = request.body(SendBody::from_reader(&mut from));
        parse(&read_body(&mut self.run(request, LONG)?)?)
    }

    /// Puts content of the given type and length, and returns the answer. The node can refuse the
    /// request before the content is sent.
    pub(crate) fn put_content<T: DeserializeOwned>(
        &self,
        path: impl Into<ApiPath>,
        content_type: &str,
        (mut from, bytes): (impl io::Read, u64),
    ) -> Result<T, Failure> {
        let request = self.untyped(Method::PUT, &path.into());
        let mut request = request.header("content-length", bytes);
        if !content_type.is_empty() {
            request = request.header("content-type", content_type);
        }
        if bytes > ASK_FIRST_BYTES as u64 {
            request = request.header("expect", "100-continue");
        }
        let request = request.body(SendBody::from_reader(&mut from));
        // The length has no limit, so neither has the time.
        parse(&read_body(&mut accepted(self.agent.run(request?))?)?)
    }

    fn request(&self, method: Method, path: &ApiPath) -> Builder {
        let request = self.untyped(method, path);
        request.header("content-type", "application/json")
    }

    fn untyped(&self, method: Method, path: &ApiPath) -> Builder {
        let authorization = Zeroizing::new(format!("Bearer {}", *self.token));
        Request::builder()
            .method(method)
            .uri(format!("{}/v1/{}", self.base, path.text))
            .header("authorization", authorization.as_str())
    }

    fn exchange(&self, method: Method, path: &ApiPath, body: &[u8]) -> Result<Vec<u8>, Failure> {
        let mut request = self.request(method, path);
        if body.len() > ASK_FIRST_BYTES {
            request = request.header("expect", "100-continue");
        }
        read_body(&mut self.run(request.body(body), path.timeout)?)
    }

    fn run(
        &self,
        request: Result<Request<impl AsSendBody>, ureq::http::Error>,
        timeout: Duration,
    ) -> Result<Body, Failure> {
        let request = request?;
        let query = request.uri().query().unwrap_or_default();
        let has_deadline = query.contains("timeout_ms=");
        let request = self.agent.configure_request(request);
        let request = match has_deadline {
            true => request.timeout_global(Some(timeout + MARGIN)),
            // After this silence, the connection checks whether the node is frozen.
            false => request.timeout_per_read(Some(timeout)),
        };
        let request = request.timeout_per_write(Some(timeout + MARGIN)).build();
        accepted(self.agent.run(request))
    }
}

fn config() -> Config {
    Agent::config_builder()
        .http_status_as_error(false)
        .proxy(None)
        .max_redirects(0)
        .build()
}

fn open_stream(
    agent: &Agent,
    request: Result<Request<impl AsSendBody>, ureq::http::Error>,
    silence: Duration,
) -> Result<BodyReader<'static>, Failure> {
    let request = agent
        .configure_request(request?)
        .timeout_per_read(Some(silence));
    Ok(accepted(agent.run(request.build()))?.into_reader())
}

/// Returns the body of an answer, unless the node refused the request.
fn accepted(response: Result<Response<Body>, ureq::Error>) -> Result<Body, Failure> {
    let response = response.map_err(|error| unreachable(&error))?;
    let (head, mut body) = response.into_parts();
    if head.headers.contains_key("meshwork-lifetime") {
        super::output::note(
            "# the key had a deadline, and now stays for good: see --expires in the help of this command",
        );
    }
    if head.status.is_success() {
        return Ok(body);
    }
    Err(refusal(head.status.as_u16(), &read_body(&mut body)?))
}

/// Reads the body of an error response.
fn refusal(status: u16, body: &[u8]) -> Failure {
    let failure = match serde_json::from_slice::<FailureAnswer>(body) {
        Ok(FailureAnswer { error, answers }) => {
            let failure = told(error, exit(status));
            if let Some(answers) = answers.map(Json::from) {
                return failure.hint(format!(
                    "this node has done the write nevertheless, and returned {answers}"
                ));
            }
            failure
        }
        Err(_) => Failure::new(
            exit(status),
            format!("the node answered with HTTP status {status} and gave no reason"),
        ),
    };
    match status {
        _ if failure.hint.is_some() || failure.exit == Exit::Unknown => failure,
        401 => failure.hint("the running node has another token than the file door.token in this data folder. If the folder is a copy, name the original with --dir"),
        503 if failure.code.as_deref() == Some("not_here") => failure.hint("see which members are offline: `meshwork status`. To read a namespace without a network, mirror it on this node first: `meshwork keep NAMESPACE`"),
        503 | 504 => failure.hint("see which members are offline: `meshwork status`. To use only this node, add `--level local`; to wait longer, add `--timeout 30s`"),
        _ => failure,
    }
}

/// Returns the failure for an error in a response or an event. `otherwise` is the exit code, unless
/// the error's own code implies another one.
pub(crate) fn told(FailureReason { code, message }: FailureReason, otherwise: Exit) -> Failure {
    let (exit, hint) = match &*code {
        "no_strong_group" | "held" | "busy" => (Exit::Unavailable, None),
        "store_stalled" => (
            Exit::Unavailable,
            Some("see how long it hangs: `meshwork status`"),
        ),
        "store_late" => (otherwise, Some(SLOW_DISK)),
        "store_unknown" => (Exit::Unknown, None),
        "filling" | "stalled" => (Exit::Unavailable, Some(SEE_VIEWS)),
        "slow_query" | "behind" => (Exit::Unavailable, Some(WAIT_LONGER)),
        "strong_unavailable" | "no_majority" | "unknown_outcome" => {
            (Exit::Unavailable, Some(SEE_GROUP))
        }
        _ => (otherwise, None),
    };
    Failure {
        exit,
        message,
        hint: hint.map(str::to_owned),
        code: Some(code.into_owned()),
    }
}

const SEE_VIEWS: &str = "see the state of the view: `meshwork view ls`";
const SLOW_DISK: &str = "use another member, or wait longer with `--timeout 30s`";
const WAIT_LONGER: &str = "to wait longer, add `--timeout 60s`";
const SEE_GROUP: &str = "see which voters answer: `meshwork strong status`";

/// The exit code for an HTTP status.
const fn exit(status: u16) -> Exit {
    match status {
        404 => Exit::NotFound,
        408 | 429 | 503 | 504 => Exit::Unavailable,
        400 | 403 | 409 | 412 | 413 | 507 => Exit::Refused,
        _ => Exit::Failed,
    }
}

fn unreachable(error: &ureq::Error) -> Failure {
    let refused =
        matches!(error, ureq::Error::Io(cause) if cause.kind() == io::ErrorKind::ConnectionRefused);
    if refused || matches!(error, ureq::Error::ConnectionFailed) {
        return Failure::new(Exit::NoNode, "the node does not answer at its HTTP address")
            .hint("it may be starting or stopping: try again in a few seconds. If it is stopped, start it: `meshwork up`");
    }
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    const BROKEN: [io::ErrorKind; 4] = [
        BrokenPipe,
        ConnectionAborted,
        ConnectionReset,
        UnexpectedEof,
    ];
    if matches!(error, ureq::Error::Io(cause) if BROKEN.contains(&cause.kind())) {
        return Failure::new(Exit::Failed, "the node stopped before it answered").hint(
            "the command may have taken effect. Start the node with `meshwork up`, and check before you repeat it",
        );
    }
    if matches!(error, ureq::Error::Timeout(_)) {
        return Failure::new(Exit::Unavailable, "timeout: the node does not answer")
            .hint("it is frozen or overloaded, and the command may still take effect");
    }
    Failure::from_error(Exit::Failed, error)
}

fn read_body(body: &mut Body) -> Result<Vec<u8>, Failure> {
    let config = body.with_config().limit(ANSWER_BYTES_MAX);
    config.read_to_vec().map_err(|error| unreachable(&error))
}

pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body).map_err(|error| {
        Failure::new(
            Exit::Failed,
            format!("the node's answer cannot be read: {error}"),
        )
    })
}

fn read(folder: &Path, name: &str) -> Result<Option<String>, Failure> {
    let path = folder.join(name);
    match fs::read_to_string(&path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::new(
            Exit::Failed,
            format!(
                "{} cannot be read: {}",
                path.display(),
                explained(&path, error)
            ),
        )),
    }
}

/// Whether the process with the id in the folder's lock file is alive.
///
/// The lock itself is not tried, because a node that starts at this moment would find it taken.
fn holder_is_alive(folder: &Path) -> bool {
    let text = fs::read_to_string(folder.join(platform::PID_FILE)).unwrap_or_default();
    text.trim().parse().is_ok_and(platform::is_running)
}

fn not_running(folder: &Path) -> Failure {
    let (shown, member) = (folder.display(), folder.join("member").exists());
    if member {
        return Failure::new(Exit::NoNode, format!("the node in {shown} is not running")).hint(
            format!("start it: `meshwork up --dir {}`", shell_word(folder)),
        );
    }
    let hint = match Path::new(SERVICE).is_dir() {
        true => {
            "for the node that runs as a service: `sudo -u meshwork meshwork --dir /var/lib/meshwork status`"
        }
        false => {
            "start a new mesh with `meshwork init --mesh home`, or join one with `meshwork join TICKET`. If the node is in another folder, name it with --dir"
        }
    };
    Failure::new(Exit::NoNode, format!("there is no node in {shown}")).hint(hint)
}

/// The data folder of the node that the Debian package installs.
const SERVICE: &str = "/var/lib/meshwork";

fn stale(folder: &Path) -> Failure {
    let shown = folder.display();
    let message = format!("the node in {shown} is not running: it ended without cleaning up");
    Failure::new(Exit::NoNode, message).hint(format!(
        "no data is lost. Start it again: `meshwork up --dir {}`",
        shell_word(folder)
    ))
}

#[cfg(test)]
mod tests {
    use meshwork::internals::doors::answers::node::NodeStays;

    use super::*;

    #[test]
    fn a_folder_without_a_running_node_is_told_apart() {
        let folder = tempfile::tempdir().unwrap();
        let open = || NodeClient::open(folder.path()).unwrap_err();
        assert_eq!(open().exit, Exit::NoNode);
        assert!(open().hint.unwrap().contains("init"));
        fs::write(folder.path().join("member"), "").unwrap();
        assert!(open().hint.unwrap().contains("meshwork up"));
        fs::write(folder.path().join("door.addr"), "http://127.0.0.1:1\n").unwrap();
        fs::write(
            folder.path().join(platform::PID_FILE),
            format!("{}\n", i32::MAX),
        )
        .unwrap();
        assert!(open().message.contains("without cleaning up"));
    }

    #[test]
    fn fields_of_a_newer_node_are_kept_as_json() {
        let answer: WithJson<NodeStays> = parse(br#"{"stays":true,"later":[1]}"#).unwrap();
        assert!(answer.stays);
        let json = serde_json::to_string(&answer).unwrap();
        assert_eq!(json, r#"{"later":[1],"stays":true}"#);
    }

    #[test]
    fn the_hint_for_a_query_names_no_consistency_level() {
        for (status, code) in [(504, "slow_query"), (503, "behind"), (503, "filling")] {
            let body = format!(r#"{{"error":{{"code":"{code}","message":"late"}}}}"#);
            let hint = refusal(status, body.as_bytes()).hint.unwrap();
            assert!(!hint.contains("--level"), "{hint}");
        }
    }

    #[test]
    fn a_refusal_keeps_the_door_s_words() {
        let failure = refusal(
            409,
            br#"{"error":{"code":"wrong_kind","message":"it is a set"}}"#,
        );
        assert_eq!(
            (failure.exit, &*failure.message),
            (Exit::Refused, "it is a set")
        );
        assert_eq!(failure.code.as_deref(), Some("wrong_kind"));
        let held = br#"{"error":{"code":"held","message":"somebody else holds the lock"}}"#;
        assert_eq!(refusal(409, held).exit, Exit::Unavailable);
        let failure = refusal(502, b"<html>");
        assert_eq!(failure.exit, Exit::Failed);
        assert!(failure.message.contains("502"));
    }
}
