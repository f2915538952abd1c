//! Users of an identity provider, for which the test process runs a small one.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::map_request;
use axum::response::Json;
use axum::routing::get;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use meshwork_server::http::{AppsConfig, Http, SignInConfig};
use serde_json::{Value, json};

use crate::Home;
use crate::client::{self, Reply, Stream};

/// The public documents of an identity provider.
#[derive(Clone)]
struct Issuer {
    address: SocketAddr,
    keys: Arc<Mutex<Vec<Value>>>,
    asked: Arc<AtomicUsize>,
}

struct IssuerKey {
    id: &'static str,
    algorithm: Algorithm,
    key: EncodingKey,
}

impl IssuerKey {
    fn make(id: &'static str, algorithm: Algorithm) -> Self {
        let key = if algorithm == Algorithm::EdDSA {
            // These bytes precede the 32 bytes of a private key (RFC 8410, section 7).
            let before = b"\x30\x2e\x02\x01\0\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
            EncodingKey::from_ed_der(&[&before[..], &[7; 32]].concat())
        } else {
            let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
            EncodingKey::from_ec_der(&pair.unwrap().serialize_der())
        };
        Self { id, algorithm, key }
    }

    fn public(&self) -> Value {
        let mut key = Jwk::from_encoding_key(&self.key, self.algorithm).unwrap();
        key.common.key_id = Some(self.id.into());
        serde_json::to_value(key).unwrap()
    }

    fn sign(&self, claims: &Value) -> String {
        let mut header = Header::new(self.algorithm);
        header.kid = Some(self.id.into());
        encode(&header, claims, &self.key).unwrap()
    }
}

impl Issuer {
    async fn open(keys: &[&IssuerKey]) -> Self {
        Self::answering_after(Duration::ZERO, keys).await
    }

    async fn answering_after(delay: Duration, keys: &[&IssuerKey]) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = Self {
            address: listener.local_addr().unwrap(),
            keys: Arc::new(Mutex::new(keys.iter().map(|key| key.public()).collect())),
            asked: Arc::default(),
        };
        let discovery = async |State(issuer): State<Self>, fields: axum::http::HeaderMap| {
            if issuer.keys.lock().unwrap().is_empty() || !fields.contains_key("user-agent") {
                return Json(Value::Null);
            }
            let keys = format!("{}/keys", issuer.url());
            Json(json!({"issuer": issuer.url(), "jwks_uri": keys}))
        };
        let keys = async |State(issuer): State<Self>| {
            issuer.asked.fetch_add(1, Ordering::Relaxed);
            let keys = issuer.keys.lock().unwrap().clone();
            Json(json!({ "keys": keys }))
        };
        let routes = Router::new()
            .route("/.well-known/openid-configuration", get(discovery))
            .route("/keys", get(keys))
            .layer(map_request(move |request: Request| async move {
                tokio::time::sleep(delay).await;
                request
            }))
            .with_state(issuer.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        issuer
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the claims of a user with some changes.
    fn claims(&self, changed: &Value) -> Value {
        let mut claims = json!({
            "iss": self.url(),
            "aud": "todo",
            "sub": "ann",
            "exp": now_s() + 60,
            "groups": ["editors"],
        });
        let changed = changed.as_object().unwrap().clone();
        claims.as_object_mut().unwrap().extend(changed);
        claims
    }
}

fn now_s() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap().as_secs()
}

fn open_apps(home: &Home, issuer: &str) -> Http {
    let any = "127.0.0.1:0".parse().unwrap();
    let mut config = AppsConfig::new(home.folder.path().into(), any);
    let grants = ["write users/{sub}/", "write notes/ if groups=editors"];
    config.sign_in = Some(SignInConfig::new(issuer, "todo, phone", &grants).unwrap());
    Http::start_for_apps(&home.mesh, config).unwrap()
}

async fn send(apps: &Http, method: &str, path: &str, token: &str) -> Reply {
    let head = client::head(apps.address(), token, method, path, "");
    client::raw(apps.address(), &head, b"").await
}

#[tokio::test(flavor = "multi_thread")]
async fn users_who_sign_in_do_what_their_claims_allow() {
    let home = Home::open().await;
    let keys = [
        IssuerKey::make("a", Algorithm::ES256),
        IssuerKey::make("b", Algorithm::EdDSA),
    ];
    let issuer = Issuer::open(&[&keys[0], &keys[1]]).await;
    let apps = open_apps(&home, &issuer.url());
    for key in &keys {
        let ann = key.sign(&issuer.claims(&json!({})));
        let bob = key.sign(&issuer.claims(&json!({"sub": "bob/x", "groups": "guests"})));
        for (token, path, status) in [
            (&ann, "/v1/keys/users/ann%2Fa", 200),
            (&ann, "/v1/keys/notes/a", 200),
            (&ann, "/v1/keys/users/anna%2Fa", 403),
            (&ann, "/v1/keys/stats/a", 403),
            (&bob, "/v1/keys/users/bob%252Fx%2Fa", 200),
            (&bob, "/v1/keys/users/bob%2Fx%2Fa", 403),
            (&bob, "/v1/keys/notes/a", 403),
        ] {
            let reply = send(&apps, "PUT", path, token).await;
            assert_eq!(reply.status, status, "{path}");
        }
    }
    // The token is also accepted in an address, because a browser cannot always set a header.
    let ann = keys[0].sign(&issuer.claims(&json!({})));
    let path = format!("/v1/names?prefix=notes/&token={ann}");
    send(&apps, "GET", &path, "").await.good();
    apps.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_token_is_refused_with_the_reason() {
    let home = Home::open().await;
    let key = |id| IssuerKey::make(id, Algorithm::ES256);
    let (key, other) = (key("a"), key("a"));
    let issuer = Issuer::open(&[&key]).await;
    let apps = open_apps(&home, &issuer.url());
    let signed = |changed: Value| key.sign(&issuer.claims(&changed));
    let secret = key.public()["x"].as_str().unwrap().to_owned();
    let mut header = Header::new(Algorithm::HS256);
    header.kid = Some("a".into());
    let hmac = EncodingKey::from_secret(secret.as_bytes()).unwrap();
    let hmac = encode(&header, &issuer.claims(&json!({})), &hmac).unwrap();
    let good = signed(json!({}));
    let parts: Vec<&str> = good.split('.').collect();
    let none = data_encoding::BASE64URL_NOPAD.encode(br#"{"alg":"none","kid":"a"}"#);
    let mut logout = Header::new(Algorithm::ES256);
    (logout.kid, logout.typ) = (Some("a".into()), Some("logout+jwt".into()));
    for (token, why) in [
        (signed(json!({"exp": now_s() - 120})), "expired"),
        (signed(json!({"nbf": now_s() + 120})), "not valid yet"),
        (
            signed(json!({"aud": "other", "client_id": "todo"})),
            "audience \"other\"",
        ),
        (signed(json!({"aud": []})), "audience"),
        (signed(json!({"iss": "https://evil.example"})), "issuer"),
        (signed(json!({"sub": null})), "sub"),
        (other.sign(&issuer.claims(&json!({}))), "signature"),
        (hmac, "RS256"),
        (format!("{none}.{}.", parts[1]), "not valid"),
        (format!("{}.{}.", parts[0], parts[1]), "signature"),
        ("a.b.c".into(), "not valid"),
        (
            encode(&logout, &issuer.claims(&json!({})), &key.key).unwrap(),
            "access token",
        ),
    ] {
        let reply = send(&apps, "GET", "/v1/names?prefix=notes/", &token).await;
        assert_eq!(reply.refusal(), "401 token", "{why}");
        let said = reply.message();
        assert!(said.contains(why), "{why}: {said}");
    }
    apps.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_keys_are_asked_for_at_most_once_a_minute() {
    let home = Home::open().await;
    let key = |id| IssuerKey::make(id, Algorithm::ES256);
    let (first, second) = (key("a"), key("b"));
    let issuer = Issuer::open(&[&first]).await;
    let apps = open_apps(&home, &issuer.url());
    let names =
        async |apps: &Http, token: &str| send(apps, "GET", "/v1/names?prefix=notes/", token).await;
    let status = async |key: &IssuerKey| {
        let token = key.sign(&issuer.claims(&json!({})));
        names(&apps, &token).await.status
    };
    assert_eq!(status(&first).await, 200);
    issuer.keys.lock().unwrap().push(second.public());
    for _ in 0..5 {
        // The issuer was asked a moment ago.
        assert_eq!(status(&second).await, 401);
    }
    assert_eq!(issuer.asked.load(Ordering::Relaxed), 1);
    apps.stop().await;

    // If the provider does not answer, the refusal says so. Tokens of the mesh remain valid.
    let apps = open_apps(&home, "http://127.0.0.1:1");
    let token = first.sign(&issuer.claims(&json!({})));
    let refused = names(&apps, &token).await;
    assert_eq!(refused.refusal(), "503 identity_provider");
    let (token, _) = crate::apps::token(&home, "app", &json!({"read": ["notes/"]})).await;
    names(&apps, &token).await.good();
    apps.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_slow_provider_is_asked_once_and_a_silent_one_holds_up_no_request() {
    let key = IssuerKey::make("a", Algorithm::ES256);
    let statuses = async |delay_s| {
        let home = Home::open().await;
        let issuer = Issuer::answering_after(Duration::from_secs(delay_s), &[&key]).await;
        let apps = open_apps(&home, &issuer.url());
        let token = key.sign(&issuer.claims(&json!({})));
        let ask = async || {
            send(&apps, "GET", "/v1/names?prefix=notes/", &token)
                .await
                .status
        };

        let first = futures::future::join_all((0..20).map(|_| ask())).await;
        let later = ask().await;
        apps.stop().await;
        home.close().await;
        (first, later, issuer.asked.load(Ordering::Relaxed))
    };

    let (slow, slower, silent) = tokio::join!(statuses(3), statuses(7), statuses(3_600));
    assert_eq!(slow, (vec![200; 20], 200, 1));
    assert_eq!(
        (slower.1, slower.2),
        (200, 1),
        "the fetch outlasts its clients"
    );
    assert_eq!(silent, (vec![503; 20], 503, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_the_user_has_to_sign_in_again() {
    let home = Home::open().await;
    let key = IssuerKey::make("a", Algorithm::ES256);
    let issuer = Issuer::open(&[&key]).await;
    let apps = open_apps(&home, &issuer.url());
    let token = key.sign(&issuer.claims(&json!({"exp": now_s() + 2})));
    let request = client::head(
        apps.address(),
        &token,
        "GET",
        "/v1/topics?prefix=notes/",
        "",
    );
    let (status, mut stream) = Stream::open(apps.address(), &request).await;
    assert_eq!(status, 200);
    let mut last = String::new();
    while let Some(event) = stream.until("\n\n").await {
        last = event;
    }
    assert!(last.contains("event: failed"), "{last}");
    apps.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_of_common_providers_pass_also_after_a_restart_without_the_provider() {
    let home = Home::open().await;
    let key = IssuerKey::make("a", Algorithm::ES256);
    let issuer = Issuer::open(&[&key]).await;
    let mut cognito = issuer.claims(&json!({"client_id": "todo"}));
    cognito.as_object_mut().unwrap().remove("aud");
    let google = issuer.claims(&json!({"iss": issuer.address, "aud": "phone"}));
    let keycloak = issuer.claims(&json!({"aud": ["account", "todo"]}));
    for claims in [cognito, google, keycloak] {
        let apps = open_apps(&home, &issuer.url());
        let reply = send(&apps, "PUT", "/v1/keys/notes/a", &key.sign(&claims)).await;
        assert!(reply.head.contains("vary: origin"));
        reply.good();
        apps.stop().await;
        issuer.keys.lock().unwrap().clear();
    }
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_the_dashboard_signs_in_once() {
    let home = Home::open().await;
    assert_eq!(send(&home.http, "GET", "/", "").await.status, 200);
    let link = async |token: &str| send(&home.http, "POST", "/v1/dashboard", token).await;
    let first = link(&home.token).await.good();
    let first = first["url"]
        .as_str()
        .unwrap()
        .split_once("/#token=")
        .unwrap()
        .1;
    let second = link(first).await.good();
    assert_eq!(link(first).await.status, 401);
    send(
        &home.http,
        "GET",
        "/v1/tokens",
        second["token"].as_str().unwrap(),
    )
    .await
    .good();
    let (admin, _) = crate::apps::token(&home, "app", &json!({"admin": true})).await;
    assert_eq!(link(&admin).await.status, 403);
    home.close().await;
}
