//! The keys of an issuer.
//!
//! They are found by discovery, kept for an hour, and fetched again when a token names a new key.
//! The data folder has a copy, because the node may restart while the issuer is unreachable.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{Request, StatusCode, Uri, header};
use bytes::Bytes;
use http_body_util::Full;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use meshwork_base::internals::tasks::spawn;
use meshwork_base::locked::Locked;
use meshwork_base::platform::blocking;
use meshwork_base::wall_clock;
use meshwork_net::web_client::{FailAsk, WebClient};
use meshwork_store::encryption::{DataFile, DataFiles};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::config::{SignInConfig, is_private};

/// The known keys of one issuer.
#[derive(Debug)]
pub(super) struct IssuerKeys {
    issuer: String,
    discovery: Uri,
    web: WebClient,
    file: Option<DataFile>,
    known: Locked<Arc<KnownKeys>>,
    /// Held by the task that fetches the keys.
    fetching: Arc<tokio::sync::Mutex<()>>,
    /// Ends that task.
    pub(super) stop: CancellationToken,
    problem: Arc<IssuerProblem>,
}

/// The failure of the last request to an issuer, with its time, for the status of the node.
#[derive(Debug, Default)]
pub(crate) struct IssuerProblem(Locked<Option<(Instant, String)>>);

impl IssuerProblem {
    /// Only tokens cause requests, so an old failure says nothing about the issuer's present state.
    pub(crate) fn recent(&self) -> Option<String> {
        let (asked, why) = self.0.lock().clone()?;
        (asked.elapsed() < 5 * ASK_EVERY).then_some(why)
    }
}

#[derive(Debug, Default)]
struct KnownKeys {
    keys: Vec<IssuerKey>,
    /// When the issuer last answered, in milliseconds since 1970, and when this run's last request ended.
    fetched: Option<u64>,
    asked: Option<Instant>,
    /// The error of the last request, if it failed.
    problem: Option<String>,
}

#[derive(Clone, Debug)]
struct IssuerKey {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

/// No key was found with which to check a token.
#[derive(Debug)]
pub(super) enum FindKey {
    /// The issuer has no key of that name.
    Unknown,
    /// The issuer has not answered the last request.
    Unreachable(String),
}

/// The discovery document of an issuer.
#[derive(Deserialize)]
struct Discovered {
    issuer: String,
    jwks_uri: String,
}

/// The key set of an issuer. Each key is parsed separately, so that one invalid key does not hide
/// the others.
#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

/// The last key set, as it is in the data folder.
#[derive(Serialize, Deserialize)]
struct StoredKeySet {
    issuer: String,
    fetched_ms: u64,
    keys: Vec<Value>,
}

const FILE: &str = "sign-in-keys.json";
/// How long fetched keys are fresh. A key that the issuer has withdrawn is accepted for at most
/// this long.
const KEPT_FOR: Duration = Duration::from_hours(1);
/// How long the known keys are accepted while the issuer does not answer.
const KEPT_WITHOUT_ANSWER: Duration = Duration::from_hours(24);
/// The shortest pause between two requests to an issuer, whichever keys the tokens name. The second
/// value applies while no keys are accepted.
const ASK_EVERY: Duration = Duration::from_mins(1);
const ASK_FIRST_EVERY: Duration = Duration::from_secs(5);
/// The time limit for each answer of an issuer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(20);
/// How long a client waits for a fetch, which then continues. Clients give up after 15 s.
const CLIENT_WAITS: Duration = Duration::from_secs(10);
/// How long a fetch waits for the disk.
const STORED_WITHIN: Duration = Duration::from_secs(5);
/// The longest answer in bytes, and the largest number of keys.
const ANSWER_BYTES_MAX: usize = 256 << 10;
const KEYS_MAX: usize = 64;

impl IssuerKeys {
    pub(super) fn new(
        config: &SignInConfig,
        folder: Option<&DataFiles>,
        problem: Arc<IssuerProblem>,
    ) -> Self {
        let file = folder.map(|folder| folder.file(FILE));
        let stored = file
            .as_ref()
            .and_then(|file| serde_json::from_slice(&file.read().ok()?).ok());
        let stored = stored.filter(|stored: &StoredKeySet| stored.issuer == config.issuer);
        Self {
            issuer: config.issuer.clone(),
            discovery: config.discovery.clone(),
            web: WebClient::with_proxies(),
            file,
            known: Locked::new(Arc::new(stored.map(KnownKeys::of).unwrap_or_default())),
            fetching: Arc::default(),
            stop: CancellationToken::new(),
            problem,
        }
    }

    /// Returns the key that a token names. An unknown key is fetched from the issuer.
    pub(super) async fn find(
        self: &Arc<Self>,
        id: Option<&str>,
        algorithm: Algorithm,
    ) -> Result<DecodingKey, FindKey> {
        let known = self.known();
        let found = known.find(id, algorithm);
        let has_begun = (found.is_none() || !known.is_fresh()) && self.begin_fetch();
        // One request waits for newer keys. The others use the known keys meanwhile.
        if let Some(key) = found.filter(|_| !has_begun) {
            return Ok(key);
        }

        let is_late = timeout(CLIENT_WAITS, self.fetching.lock()).await.is_err();
        let known = self.known();
        match (known.find(id, algorithm), &known.problem) {
            (Some(key), _) => Ok(key),
            (None, Some(why)) => Err(FindKey::Unreachable(why.clone())),
            (None, None) if is_late => Err(FindKey::Unreachable(
                "it has not answered yet: try again in a few seconds".into(),
            )),
            (None, None) => Err(FindKey::Unknown),
        }
    }

    /// Starts a fetch if one is due. It has its own task, so that it outlasts an impatient client.
    fn begin_fetch(self: &Arc<Self>) -> bool {
        let turn = Arc::clone(&self.fetching).try_lock_owned();
        let Some(turn) = turn.ok().filter(|_| self.known().may_ask()) else {
            return false;
        };

        let keys = Arc::clone(self);
        spawn(async move {
            keys.stop.run_until_cancelled(keys.fetch()).await;
            drop(turn);
        });
        true
    }

    fn known(&self) -> Arc<KnownKeys> {
        Arc::clone(&self.known.lock())
    }

    async fn fetch(&self) {
        let fetched = self.ask().await;
        let asked = Instant::now();
        let before = self.known();
        let known = match fetched {
            Ok(set) => {
                self.store(&set).await;
                KnownKeys {
                    asked: Some(asked),
                    ..KnownKeys::of(set)
                }
            }
            Err(why) => {
                tracing::warn!(
                    issuer = self.issuer,
                    why,
                    "fetching the keys of an identity provider failed"
                );
                KnownKeys {
                    keys: before.keys.clone(),
                    fetched: before.fetched,
                    asked: Some(asked),
                    problem: Some(why),
                }
            }
        };
        *self.problem.0.lock() = known.problem.clone().map(|why| (asked, why));
        *self.known.lock() = Arc::new(known);
    }

    async fn store(&self, set: &StoredKeySet) {
        let text = serde_json::to_vec(set);
        let Some(file) = self.file.clone() else {
            return;
        };

        // Users wait for these keys, so a hanging disk must not hold them up for long.
        let written = timeout(STORED_WITHIN, blocking(move || file.write(&text?))).await;
        if let Ok(Ok(Err(error)) | Err(error)) = written {
            tracing::warn!(%error, "the keys of an identity provider were not stored");
        }
    }

    async fn ask(&self) -> Result<StoredKeySet, String> {
        let found: Discovered = self.get(&self.discovery).await?;
        if found.issuer.contains("{tenantid}") {
            return Err("this address is for all tenants: use that of a single tenant, https://login.microsoftonline.com/TENANT-ID/v2.0".into());
        }
        if found.issuer != self.issuer {
            let issuer = found.issuer.escape_debug();
            return Err(format!(
                "it reports the issuer {issuer}: use this name in the settings"
            ));
        }
        let url: Option<Uri> = found.jwks_uri.parse().ok();
        let is_as_private = |url: &Uri| {
            is_private(url)
                && (url.scheme() == self.discovery.scheme() || url.scheme_str() == Some("https"))
        };
        let url = url
            .filter(is_as_private)
            .ok_or("the address of its keys (`jwks_uri`) is missing or not secure")?;
        let set: KeySet = self.get(&url).await?;
        Ok(StoredKeySet {
            issuer: found.issuer,
            fetched_ms: wall_clock::now_ms(),
            keys: set.keys,
        })
    }

    async fn get<T: DeserializeOwned>(&self, url: &Uri) -> Result<T, String> {
        let place = url.path_and_query().map_or("/", |place| place.as_str());
        let host = url.authority().map_or("", |host| host.as_str());
        let request = Request::builder()
            .uri(place)
            .header(header::HOST, host)
            .header(header::CONNECTION, "close")
            .header(header::ACCEPT, "application/json")
            .body(Full::<Bytes>::default())
            .map_err(|error| error.to_string())?;
        let answer = self
            .web
            .ask(
                (url, request),
                Instant::now() + ANSWERS_WITHIN,
                ANSWER_BYTES_MAX,
            )
            .await;
        let answer = answer.map_err(|error| match error {
            FailAsk::Unreached(why) | FailAsk::Unanswered(why) => why,
            FailAsk::Late => format!("{url} did not answer in time"),
        })?;
        if answer.status != StatusCode::OK {
            return Err(format!("{url} answers {}", answer.status));
        }
        if answer.body.len() > ANSWER_BYTES_MAX {
            return Err(format!(
                "{url} answers with more than {ANSWER_BYTES_MAX} bytes"
            ));
        }
        serde_json::from_slice(&answer.body).map_err(|error| format!("{url}: {error}"))
    }
}

impl KnownKeys {
    fn of(set: StoredKeySet) -> Self {
        let keys = set.keys.into_iter().filter_map(IssuerKey::read);
        Self {
            keys: keys.take(KEYS_MAX).collect(),
            fetched: Some(set.fetched_ms),
            ..Self::default()
        }
    }

    /// Returns the age of the keys. A clock that was set back also makes them old.
    fn age(&self) -> Option<Duration> {
        Some(Duration::from_millis(
            self.fetched?.abs_diff(wall_clock::now_ms()),
        ))
    }

    /// Returns the key with this id. If a token names no key, it must be the only one for the
    /// algorithm.
    fn find(&self, id: Option<&str>, algorithm: Algorithm) -> Option<DecodingKey> {
        let since = self.age()?;
        let mut fit = self.keys.iter().filter(|key| {
            let is_named = id.is_none_or(|id| key.id.as_deref() == Some(id));
            key.algorithm == algorithm && is_named
        });
        let first = fit.next().filter(|_| since < KEPT_WITHOUT_ANSWER)?;
        (id.is_some() || fit.next().is_none()).then(|| first.key.clone())
    }

    fn is_fresh(&self) -> bool {
        self.asked.is_some() && self.age().is_some_and(|age| age < KEPT_FOR)
    }

    fn may_ask(&self) -> bool {
        let pause = match self.age().filter(|age| *age < KEPT_WITHOUT_ANSWER) {
            Some(_) => ASK_EVERY,
            None => ASK_FIRST_EVERY,
        };
        self.asked.is_none_or(|asked| asked.elapsed() >= pause)
    }
}

impl IssuerKey {
    /// Parses a key, if it is for signatures of an accepted algorithm.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "what is not named here is not accepted"
    )]
    fn read(key: Value) -> Option<Self> {
        let key: Jwk = serde_json::from_value(key).ok()?;
        let algorithm = match &key.algorithm {
            AlgorithmParameters::RSA(_) => Algorithm::RS256,
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
                Algorithm::ES256
            }
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
                Algorithm::EdDSA
            }
            _ => return None,
        };
        let signs = matches!(
            key.common.public_key_use,
            None | Some(PublicKeyUse::Signature)
        );
        let of_key = key.common.key_algorithm;
        let fits = of_key.is_none_or(|of_key| of_key == KeyAlgorithm::from(algorithm));
        Some(Self {
            key: DecodingKey::from_jwk(&key).ok().filter(|_| signs && fits)?,
            id: key.common.key_id,
            algorithm,
        })
    }
}
