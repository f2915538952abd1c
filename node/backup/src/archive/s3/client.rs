//! Signed requests to a bucket, with retries and the renewal of keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::thread::sleep;
use std::time::Duration;

use data_encoding::BASE64;
use md5::{Digest, Md5};
use meshwork_base::locked::Locked;
use rusty_s3::{Bucket, Credentials, Method, signing};
use ureq::Agent;
use ureq::http::{Request, Response};

use super::credentials;
use super::variables::BucketVariables;
use super::xml::element;
use crate::archive::storage::{OBJECT_BYTES_MAX, foreign_object};
use crate::error::{BackupError, FailureKind};
use crate::web_agent::web_agent;

pub(super) struct BucketClient {
    name: String,
    folder: Option<PathBuf>,
    /// The address of the first write. Later variables cannot split a backup between servers.
    address: OnceLock<Bucket>,
    session: Locked<Option<Arc<BucketSession>>>,
}

pub(super) struct BucketRequest<'a> {
    pub(super) method: Method,
    /// Empty for the bucket itself.
    pub(super) key: String,
    pub(super) query: BTreeMap<&'static str, String>,
    pub(super) body: Option<&'a [u8]>,
}

/// The result of reading the variables once.
struct BucketSession {
    agent: Agent,
    bucket: Bucket,
    credentials: Credentials,
}

impl BucketRequest<'_> {
    pub(super) const fn new(method: Method, key: String) -> Self {
        Self {
            method,
            key,
            query: BTreeMap::new(),
            body: None,
        }
    }
}

impl BucketClient {
    pub(super) fn new(name: &str, folder: Option<&Path>) -> Self {
        Self {
            name: name.to_owned(),
            folder: folder.map(Path::to_path_buf),
            address: OnceLock::new(),
            session: Locked::default(),
        }
    }

    /// Sends a request, with retries. Returns `None` if the object does not exist.
    ///
    /// A refused key is read again from its source, so expiry does not depend on the local clock.
    pub(super) fn send(
        &self,
        request: &BucketRequest<'_>,
    ) -> Result<Option<Response<Vec<u8>>>, BackupError> {
        let mut pauses_ms = [100, 400, 1_000, 3_000].into_iter();
        let (mut session, mut may_renew) = (self.session()?, true);
        loop {
            let error = match session.send(request) {
                Ok(answer) => {
                    if request.body.is_some() {
                        self.address.get_or_init(|| session.bucket.clone());
                    }
                    return Ok(answer);
                }
                Err(error) => error,
            };
            let is_transient = error.kind == FailureKind::Unavailable;
            if is_transient && let Some(pause_ms) = pauses_ms.next() {
                sleep(Duration::from_millis(pause_ms));
                continue;
            }
            self.session.lock().take_if(|it| Arc::ptr_eq(it, &session));
            if is_transient || !may_renew {
                return Err(error);
            }
            let renewed = self.session()?;
            if renewed.credentials == session.credentials {
                return Err(error);
            }
            (session, may_renew) = (renewed, false);
        }
    }

    /// Reads a part of the bucket's configuration. It is empty if it cannot be read.
    pub(super) fn configuration(&self, name: &'static str) -> String {
        let mut request = BucketRequest::new(Method::Get, String::new());
        request.query.insert(name, String::new());
        let answer = self
            .session()
            .and_then(|it| it.send(&request))
            .ok()
            .flatten();
        String::from_utf8_lossy(answer.unwrap_or_default().body()).into_owned()
    }

    fn session(&self) -> Result<Arc<BucketSession>, BackupError> {
        // The lock lets parallel requests share one renewal.
        let mut current = self.session.lock();
        if let Some(session) = &*current {
            return Ok(Arc::clone(session));
        }
        let variables = BucketVariables::read(self.folder.as_deref())?;
        let bucket = self
            .address
            .get()
            .cloned()
            .map_or_else(|| variables.bucket(&self.name), Ok)?;
        // Only silence ends a request, so that a slow link still makes progress.
        let config = Agent::config_builder()
            .max_redirects(0)
            .max_idle_connections_per_host(8)
            .timeout_resolve(Some(Duration::from_secs(10)))
            .timeout_connect(Some(Duration::from_secs(10)))
            .timeout_per_read(Some(SILENCE_MAX))
            .timeout_per_write(Some(SILENCE_MAX));
        let session = BucketSession {
            agent: web_agent(bucket.base_url().as_str(), config, variables.trusted()),
            bucket,
            credentials: credentials::current(&variables)?,
        };
        Ok(Arc::clone(current.insert(Arc::new(session))))
    }

    /// Reports an answer that is not from S3. The next request reads the variables again.
    pub(super) fn not_s3(&self, reason: &str) -> BackupError {
        *self.session.lock() = None;
        let message = format!(
            "the server of the bucket does not answer like S3: {reason} (check AWS_ENDPOINT_URL)"
        );
        BackupError::new(FailureKind::Failed, message)
    }
}

impl BucketSession {
    fn send(&self, request: &BucketRequest<'_>) -> Result<Option<Response<Vec<u8>>>, BackupError> {
        let address = self.bucket.base_url();
        let (kind, reason) = match self.exchange(request) {
            Ok(answer) if answer.status().is_success() => return Ok(Some(answer)),
            Ok(answer) => {
                let (status, text) = (answer.status(), String::from_utf8_lossy(answer.body()));
                let [code, message] = ["Code", "Message"].map(|name| element(&text, name));
                let kind = match (status.as_u16(), code) {
                    (404, "" | "NoSuchKey") if request.body.is_none() => return Ok(None),
                    (408 | 429 | 500 | 502..=504, _) | (_, "RequestTimeout" | "BadDigest") => {
                        FailureKind::Unavailable
                    }
                    _ => FailureKind::Refused,
                };
                let cure = cure(status.as_u16(), code);
                (
                    kind,
                    format!("answered {status}: {code} {message:.300} {cure}"),
                )
            }
            Err(ureq::Error::BodyExceedsLimit(OBJECT_BYTES_MAX)) => {
                return Err(foreign_object(&format!("{address}{}", request.key)));
            }
            Err(ureq::Error::BodyExceedsLimit(_)) => (
                FailureKind::Failed,
                "sends too long an answer (check AWS_ENDPOINT_URL)".to_owned(),
            ),
            Err(error) if error.to_string().contains("certificate") => (
                FailureKind::Unavailable,
                format!("is not trusted: {error} (name its certificate in SSL_CERT_FILE)"),
            ),
            Err(error) => (
                FailureKind::Unavailable,
                format!("cannot be reached: {error}"),
            ),
        };
        let reason = reason.trim_end_matches([' ', ':']);
        Err(BackupError::new(
            kind,
            format!("the bucket {address} {reason}"),
        ))
    }

    fn exchange(&self, request: &BucketRequest<'_>) -> Result<Response<Vec<u8>>, ureq::Error> {
        // Object Lock needs a checksum, and more servers know this one than any other.
        let checksum = request.body.map(|body| BASE64.encode(&Md5::digest(body)));
        let headers = checksum.iter().map(|it| ("content-md5", it.as_str()));
        let url = signing::sign(
            &jiff::Timestamp::now(),
            request.method,
            self.bucket.object_url(&request.key),
            self.credentials.key(),
            self.credentials.secret(),
            self.credentials.token(),
            self.bucket.region(),
            Duration::from_mins(15).as_secs(),
            request
                .query
                .iter()
                .map(|(name, value)| (*name, value.as_str())),
            headers.clone(),
        );
        let head = Request::builder()
            .method(request.method.to_str())
            .uri(url.as_str());
        let mut head = headers.fold(head, |head, (name, value)| head.header(name, value));
        // A server that refuses a long body closes the connection, and its reason would be lost.
        if request.body.is_some_and(|body| body.len() > 256 << 10) {
            head = head.header("expect", "100-continue");
        }
        let (head, mut body) = match request.body {
            Some(body) => self.agent.run(head.body(body)?)?.into_parts(),
            None => self.agent.run(head.body(())?)?.into_parts(),
        };
        let is_object =
            request.method == Method::Get && !request.key.is_empty() && head.status.is_success();
        let limit = if is_object {
            OBJECT_BYTES_MAX
        } else {
            ANSWER_BYTES_MAX
        };
        if is_object && body.content_length() > Some(limit) {
            return Err(ureq::Error::BodyExceedsLimit(limit));
        }
        Ok(Response::from_parts(
            head,
            body.with_config().limit(limit).read_to_vec()?,
        ))
    }
}

fn cure(status: u16, code: &str) -> &'static str {
    match (status, code) {
        (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden") => {
            "(set MESHWORK_BUCKET_STYLE=virtual)"
        }
        (_, "ExpiredToken") => "(renew the key, or use a role: docs/buckets.md)",
        (301 | 401 | 403, _) => {
            "(check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, MESHWORK_BUCKET_STYLE and the clock)"
        }
        _ => "",
    }
}

const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The limit for listings and error documents.
const ANSWER_BYTES_MAX: u64 = 16 << 20;
