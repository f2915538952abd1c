//! An archive in an S3-compatible bucket.

use std::thread::sleep;
use std::time::Duration;

use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use ureq::Agent;
use ureq::http::{Request, StatusCode};

use super::storage::{ListedObject, ObjectStorage};
use crate::cli::exit::{Exit, Failure};
use crate::cli::otlp::trust;

pub(super) struct BucketStorage {
    agent: Agent,
    bucket: Bucket,
    credentials: Credentials,
    /// Empty, or a path that ends with a slash.
    prefix: String,
}

impl BucketStorage {
    /// Takes `bucket/path`, and all else from the environment. It contacts no server.
    pub(super) fn new(place: &str) -> Result<Self, Failure> {
        let usage = |message: &str| Failure::new(Exit::Usage, message);
        let (name, path) = place.split_once('/').unwrap_or((place, ""));
        if name.is_empty()
            || name.contains([':', '@'])
            || place.split('/').any(|it| it == "." || it == "..")
        {
            return Err(usage(
                "write a bucket as s3://bucket/path, and its server in AWS_ENDPOINT_URL",
            ));
        }
        let credentials = Credentials::from_env().ok_or_else(|| {
            usage("a bucket needs the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        })?;
        let region =
            variable(["AWS_REGION", "AWS_DEFAULT_REGION"]).unwrap_or_else(|| "us-east-1".into());
        let endpoint = variable(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        // Amazon's certificates do not cover the host names of buckets with dots.
        let style = match endpoint.is_some() || name.contains('.') {
            true => UrlStyle::Path,
            false => UrlStyle::VirtualHost,
        };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let bucket = endpoint
            .parse()
            .ok()
            .and_then(|url| Bucket::new(url, style, name.to_owned(), region).ok());
        let bucket = bucket.ok_or_else(|| {
            usage("the address of the bucket is not valid: check its name, and write AWS_ENDPOINT_URL like https://s3.example:9000")
        })?;
        // Only silence ends a request, so that a slow link still makes progress.
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections_per_host(8)
            .timeout_connect(Some(Duration::from_secs(10)))
            .timeout_per_read(Some(SILENCE_MAX))
            .timeout_per_write(Some(SILENCE_MAX));
        let config = match bucket.base_url().scheme() {
            "https" => config.tls_config(trust()),
            _ => config.proxy(None),
        };
        let parts = path.split('/').filter(|part| !part.is_empty());
        let prefix = parts.flat_map(|part| [part, "/"]).collect();
        Ok(Self {
            agent: config.build().into(),
            bucket,
            credentials,
            prefix,
        })
    }

    /// Sends a request, with retries. Returns `None` if the object does not exist.
    fn send<'a, A: S3Action<'a>>(
        &self,
        action: &A,
        body: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let mut pauses_ms = [100, 400, 1_000, 3_000].into_iter();
        loop {
            let (exit, reason) = match self.send_once(action, body) {
                Ok((status, answer)) if status.is_success() => return Ok(Some(answer)),
                Ok((status, answer)) => {
                    let answer = String::from_utf8_lossy(&answer);
                    let [code, message] = ["Code", "Message"].map(|name| element(&answer, name));
                    let exit = match (status.as_u16(), code) {
                        (404, "" | "NoSuchKey") if body.is_none() => return Ok(None),
                        (408 | 429 | 500 | 502..=504, _) | (_, "RequestTimeout") => {
                            Exit::Unavailable
                        }
                        _ => Exit::Refused,
                    };
                    let cure = match status.as_u16() {
                        301 | 401 | 403 => {
                            "(check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and the clock)"
                        }
                        _ => "",
                    };
                    (exit, format!("answered {status}: {code} {message} {cure}"))
                }
                Err(error) => (Exit::Unavailable, format!("cannot be reached: {error}")),
            };
            let Some(pause_ms) = pauses_ms.next().filter(|_| exit == Exit::Unavailable) else {
                let message = format!(
                    "the bucket {} {}",
                    self.bucket.base_url(),
                    reason.trim_end_matches([' ', ':'])
                );
                return Err(Failure::new(exit, message));
            };
            sleep(Duration::from_millis(pause_ms));
        }
    }

    fn send_once<'a, A: S3Action<'a>>(
        &self,
        action: &A,
        body: Option<&[u8]>,
    ) -> Result<(StatusCode, Vec<u8>), ureq::Error> {
        let url = action.sign(Duration::from_mins(15));
        let mut request = Request::builder()
            .method(A::METHOD.to_str())
            .uri(url.as_str());
        // A server that refuses a long body closes the connection, and its reason would be lost.
        if body.is_some_and(|body| body.len() > 256 << 10) {
            request = request.header("expect", "100-continue");
        }
        let mut response = match body {
            Some(body) => self.agent.run(request.body(body)?)?,
            None => self.agent.run(request.body(())?)?,
        };
        let answer = response
            .body_mut()
            .with_config()
            .limit(1 << 30)
            .read_to_vec()?;
        Ok((response.status(), answer))
    }

    fn key(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }
}

impl ObjectStorage for BucketStorage {
    fn create(&self) -> Result<(), Failure> {
        Ok(())
    }

    fn put(&self, path: &str, bytes: &[u8]) -> Result<(), Failure> {
        let key = self.key(path);
        self.send(
            &self.bucket.put_object(Some(&self.credentials), &key),
            Some(bytes),
        )
        .map(drop)
    }

    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, Failure> {
        let key = self.key(path);
        self.send(&self.bucket.get_object(Some(&self.credentials), &key), None)
    }

    fn has(&self, path: &str) -> Result<bool, Failure> {
        let key = self.key(path);
        let action = self.bucket.head_object(Some(&self.credentials), &key);
        Ok(self.send(&action, None)?.is_some())
    }

    fn list(&self, folder: &str) -> Result<Vec<ListedObject>, Failure> {
        let prefix = self.key(folder) + "/";
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        action.with_prefix(&prefix);
        let mut listed = Vec::new();
        loop {
            let page = self.send(&action, None)?.unwrap_or_default();
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&page)).map_err(
                |error| {
                    Failure::new(
                        Exit::Failed,
                        format!(
                            "{} does not answer like S3: {error}",
                            self.bucket.base_url()
                        ),
                    )
                },
            )?;
            for object in page.contents {
                let written: jiff::Timestamp = object.last_modified.unwrap_or_default().parse()?;
                let written_ms = written.as_millisecond().try_into().unwrap_or(0);
                let name = object
                    .key
                    .strip_prefix(&prefix)
                    .filter(|it| !it.is_empty() && !it.contains('/'));
                listed.extend(name.map(|name| ListedObject {
                    name: name.to_owned(),
                    written_ms,
                }));
            }
            match page.next_continuation_token {
                Some(token) => action.with_continuation_token(token),
                None => return Ok(listed),
            }
        }
    }

    fn delete(&self, path: &str) -> Result<(), Failure> {
        let key = self.key(path);
        self.send(
            &self.bucket.delete_object(Some(&self.credentials), &key),
            None,
        )
        .map(drop)
    }
}

/// Returns the first of the environment variables that has a value.
fn variable(names: [&str; 2]) -> Option<String> {
    names
        .iter()
        .find_map(|name| std::env::var(name).ok().filter(|it| !it.is_empty()))
}

/// Returns the text of an element in an error document.
fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    let rest = xml.split_once(&format!("<{name}>")).unwrap_or_default().1;
    rest.split('<').next().unwrap_or_default()
}

const SILENCE_MAX: Duration = Duration::from_secs(60);
