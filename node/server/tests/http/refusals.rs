//! Requests that the HTTP API refuses.

use meshwork_server::http::{Http, HttpConfig, StartHttp};
use serde_json::Value;

use crate::Home;
use crate::client::{Http2, Stream, raw};

const VALUE_BYTES_MAX: usize = 16 << 20;
const BODY_BYTES_MAX: usize = 24 << 20;

#[tokio::test]
async fn without_the_token_only_health_and_readiness_are_told() {
    let home = Home::open().await;
    let address = home.http.address();
    let get = async |path: &str, more: &str| {
        let head =
            format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{more}\r\n");
        raw(address, &head, b"").await
    };
    let right = format!("Bearer {}", home.token);
    let basic = right.replace("Bearer", "Basic");
    for shown in ["", "Bearer ", "Bearer 00", &basic, &right[..70]] {
        let shown = format!("Authorization: {shown}\r\n");
        for path in [
            "/v1/status",
            "/metrics",
            "/v1/keys/n/a",
            "/v1/watch?prefix=n/",
            "/v1/openapi.json",
            "/nowhere",
        ] {
            let reply = get(path, &shown).await;
            assert_eq!(reply.refusal(), "401 token", "{path} {shown}");
            assert!(reply.head.contains("www-authenticate: bearer"));
        }
    }
    for path in ["/health", "/ready"] {
        assert_eq!(get(path, "").await.status, 200);
    }
    home.close().await;
}

#[tokio::test]
async fn web_pages_and_other_names_are_refused_even_with_the_token() {
    let home = Home::open().await;
    let (address, token) = (home.http.address(), &home.token);
    let host = format!("Host: {address}\r\n");
    for (headers, refusal) in [
        (
            format!("{host}Origin: http://127.0.0.1:1\r\n"),
            "403 origin",
        ),
        (format!("{host}Origin: null\r\n"), "403 origin"),
        ("Host: evil.example\r\n".into(), "403 host"),
        ("Host: evil.example:80\r\n".into(), "403 host"),
        ("Host:\r\n".into(), "403 host"),
        (format!("{host}Host: evil.example\r\n"), "403 host"),
        (String::new(), "403 host"),
    ] {
        let more = format!("{headers}Connection: close\r\nAuthorization: Bearer {token}\r\n");
        for path in ["/v1/status", "/health"] {
            let head = format!("GET {path} HTTP/1.1\r\n{more}\r\n");
            let reply = raw(address, &head, b"").await;
            assert_eq!(reply.refusal(), refusal, "{headers}");
        }
    }
    let head = format!(
        "GET http://evil.example/health HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
    );
    assert_eq!(raw(address, &head, b"").await.refusal(), "403 host");
    home.close().await;
}

#[tokio::test]
async fn mistakes_are_told_apart() {
    let home = Home::open().await;
    let add = r#"{"op":"add","amount":1}"#;
    home.change("/v1/keys/n/counter", add).await;
    let refused = [
        ("PUT /v1/keys/n/counter", "x", "409 wrong_kind"),
        ("GET /v1/keys/n/counter?raw=1", "", "409 wrong_kind"),
        ("POST /v1/keys/n/a", "{", "400 bad_json"),
        ("POST /v1/keys/n/a", "", "400 bad_json"),
        ("POST /v1/keys/n/a", r#"{"op":"explode"}"#, "400 bad_json"),
        ("GET /v1/keys/n/a?level=most", "", "400 bad_level"),
        ("GET /v1/keys/n/a?timeout_ms=60001", "", "400 bad_timeout"),
        ("GET /v1/keys/n/a?timeout_ms=soon", "", "400 bad_query"),
        ("GET /v1/keys/n/a?levle=one", "", "400 bad_query"),
        ("GET /v1/keys/n", "", "400 bad_key"),
        ("GET /v1/keys/n/", "", "400 bad_key"),
        ("GET /v1/keys/n%20n/a", "", "400 bad_key"),
        ("GET /v1/watch", "", "400 bad_query"),
        ("GET /v1/watch?prefix=n", "", "400 bad_key"),
        ("GET /v1/watch?prefix=n/%FF", "", "400 bad_key"),
        (
            "POST /v1/invites",
            r#"{"valid_for_s":0}"#,
            "400 bad_duration",
        ),
        (
            "POST /v1/leave",
            r#"{"patience_s":99999}"#,
            "400 bad_duration",
        ),
        ("POST /v1/faults/cut", r#"{"nodes":[]}"#, "403 faults_off"),
        ("GET /v1/nothing", "", "404 no_such_route"),
        ("PATCH /v1/status", "", "405 wrong_method"),
    ];
    home.refuses(&refused).await;
    let wrong_method = home.send("PATCH", "/v1/status", "").await;
    assert_eq!(wrong_method.field("allow").as_deref(), Some("GET,HEAD"));
    let long = format!("/v1/keys/n/{}", "x".repeat(1025));
    assert_eq!(home.get(&long).await.refusal(), "400 bad_key");
    home.close().await;
}

#[tokio::test]
async fn bodies_beyond_the_limits_are_refused_before_they_are_held() {
    let home = Home::open().await;
    let address = home.http.address();
    // The body is announced and never sent. The server does not wait for it.
    let length = format!("Content-Length: {}\r\n", BODY_BYTES_MAX + 1);
    let announced = home.head("PUT", "/v1/keys/n/a", &length);
    let refused = raw(address, &announced, b"").await;
    assert_eq!(refused.refusal(), "413 too_large");
    // The length of this body is not announced.
    let chunked = home.head("PUT", "/v1/keys/n/a", "Transfer-Encoding: chunked\r\n");
    let mut body = format!("{:x}\r\n", BODY_BYTES_MAX + 1).into_bytes();
    body.resize(body.len() + BODY_BYTES_MAX + 1, b'x');
    let refused = raw(address, &chunked, &body).await;
    assert_eq!(refused.refusal(), "413 too_large");
    // The API would accept this value, but the mesh does not.
    let large = vec![b'x'; VALUE_BYTES_MAX + 1];
    let refused = home.send("PUT", "/v1/keys/n/a", large).await;
    assert_eq!(refused.refusal(), "413 too_large");
    home.put("/v1/keys/n/a", vec![b'x'; VALUE_BYTES_MAX]).await;
    let kept = home.get("/v1/keys/n/a?raw=1").await.body;
    assert_eq!(kept.len(), VALUE_BYTES_MAX);
    home.close().await;
}

#[tokio::test]
async fn heads_beyond_the_limit_are_refused() {
    let home = Home::open().await;
    let get = |kib: usize| {
        let header = format!("X: {}\r\n", "x".repeat(kib << 10));
        home.head("GET", "/health", &header)
    };
    let refused = raw(home.http.address(), &get(20), b"").await;
    assert_eq!(refused.refusal(), "431 head_too_large");
    let mut stream = Stream::open(home.http.address(), &get(100)).await;
    assert_eq!(stream.0, 431);
    assert_eq!(stream.1.until("never").await, None);
    home.close().await;
}

/// The limits depend on the memory and the file descriptors of the machine, and have their own
/// tests.
#[tokio::test]
async fn many_event_streams_and_requests_at_once_are_served() {
    let home = Home::open().await;
    let mut streams = Vec::new();
    for _ in 0..100 {
        let (status, stream) = home.watch("n/").await;
        assert_eq!(status, 200);
        streams.push(stream);
    }
    let requests = (0..200).map(|_| home.get("/v1/status"));
    for reply in futures::future::join_all(requests).await {
        assert_eq!(reply.status, 200);
    }
    home.put("/v1/keys/n/a", "tea").await;
    for stream in &mut streams {
        assert!(stream.until("n/a").await.is_some());
    }
    home.close().await;
}

#[tokio::test]
async fn a_port_in_use_is_named_and_nothing_is_left_behind() {
    let home = Home::open().await;
    let folder = tempfile::tempdir().unwrap();
    let listen = home.http.address();
    let config = HttpConfig {
        folder: folder.path().to_path_buf(),
        listen,
        faults: false,
    };
    let error = Http::start(home.mesh.clone(), config).unwrap_err();
    assert!(matches!(error, StartHttp::InUse { address } if address == listen));
    assert!(error.to_string().contains("another program"));
    assert!(!folder.path().join("door.addr").exists());
    home.close().await;
}

#[tokio::test]
#[ignore = "long"]
async fn every_route_is_described_and_nothing_else_is() {
    let home = Home::open().await;
    let described = home.read("/v1/openapi.json").await;
    let paths = described["paths"].as_object().unwrap();
    // The route that stops the node is tested last.
    let mut order: Vec<(&String, &Value)> = paths.iter().collect();
    order.sort_by_key(|(path, _)| *path == "/v1/stop");
    for (path, methods) in order {
        let names = [("{namespace}", "n"), ("{name}", "a"), ("{word}", "undo")];
        let at = names
            .iter()
            .fold(path.clone(), |at, (name, value)| at.replace(name, value));
        for method in ["GET", "PUT", "POST", "DELETE", "PATCH"] {
            let body = match path.as_str() {
                "/v1/leave" => r#"{"patience_s":9999999}"#,
                _ => "{}",
            };
            let known = match (path.as_str(), method) {
                // These streams have no end.
                ("/v1/watch" | "/v1/strong/elections/{namespace}/{name}", "GET") => true,
                _ => {
                    let body = String::from_utf8(home.send(method, &at, body).await.body).unwrap();
                    !body.contains("wrong_method") && !body.contains("no_such_route")
                }
            };
            // The parts of a document have routes only for POST. Other methods take such a path for
            // the name of a document.
            let is_part = path.ends_with("/chunks") || path.ends_with("/missing");
            let is_name = is_part && matches!(method, "GET" | "PATCH");
            let wanted = methods.get(method.to_lowercase()).is_some() || is_name;
            assert_eq!(known, wanted, "{method} {path}");
        }
    }
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_over_http_2_pass_the_same_guard() {
    let home = Home::open().await;
    let address = home.http.address();
    let mut client = Http2::open(address).await;
    let other = format!("evil.example:{}", address.port());
    for (host, token, status) in [
        (&address.to_string(), home.token.as_str(), 200),
        (&address.to_string(), "wrong", 401),
        (&other, &home.token, 403),
    ] {
        let url = format!("http://{host}/v1/status");
        let answered = client.send("GET", &url, token, bytes::Bytes::new()).await;
        assert_eq!(answered.0, status, "{host}");
    }
    home.close().await;
}
