//! Sagas in the HTTP API: steps that nodes call, and commands that clients run.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::{TcpListener, TcpStream};

use crate::apps::Apps;
use crate::strong::told;
use crate::{Home, Http, HttpConfig, Settings};

/// A request to a service: the path, the head in lower case, and the body.
type Asked = (String, String, Value);

/// A service that answers by the path of a request, and records its requests.
pub(crate) struct Service {
    at: SocketAddr,
    asked: Arc<Mutex<Vec<Asked>>>,
}

impl Service {
    pub(crate) async fn open() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (at, asked) = (listener.local_addr().unwrap(), Arc::default());
        let service = Self {
            at,
            asked: Arc::clone(&asked),
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, Arc::clone(&asked)));
            }
        });
        service
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.at)
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        let asked = self.asked.lock().unwrap();
        asked.iter().map(|(path, ..)| path.clone()).collect()
    }
}

async fn answer(stream: TcpStream, asked: Arc<Mutex<Vec<Asked>>>) {
    let mut stream = BufStream::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(stream.read_u8().await.unwrap()));
    }
    let head = head.to_lowercase();
    let length = head.split("content-length: ").nth(1).unwrap();
    let length: usize = length.split("\r\n").next().unwrap().parse().unwrap();
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.unwrap();
    let path = head.split(' ').nth(1).unwrap().trim_matches('/').to_owned();
    let body = serde_json::from_slice(&body).unwrap();
    asked.lock().unwrap().push((path.clone(), head, body));
    let (status, answer) = match path.as_str() {
        "pay" => ("200 OK", "{\"payment\": 3}".to_owned()),
        "full" => ("409 Conflict", "no stock".to_owned()),
        "silent" => std::future::pending().await,
        "endless" => {
            let head = "HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n";
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            // The service writes until the client closes the connection.
            while stream.write_all(&[b'x'; 4_096]).await.is_ok() {}
            return;
        }
        _ => ("204 No Content", String::new()),
    };
    let length = answer.len();
    let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\n\r\n{answer}");
    // The service sends the answer twice, although it received one request.
    let answer = answer.repeat(2);
    stream.write_all(answer.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

async fn begin(home: &Home, run: &str, steps: Value) {
    let definition = json!({ "name": "order", "steps": steps });
    let body = json!({ "definition": definition, "input": { "euros": 30 }, "run": run });
    let begun = home.post("/v1/sagas/order", &body.to_string()).await;
    assert_eq!(begun.good(), json!({ "saga": format!("order/{run}") }));
}

/// Returns the state of a saga after its end.
async fn end(home: &Home, run: &str) -> Value {
    let mut seen = json!(0);
    loop {
        let path = format!("/v1/sagas/order/runs/{run}?after={seen}");
        let status = home.read(&path).await;
        if ["done", "undone"].contains(&status["state"].as_str().unwrap()) {
            return status;
        }
        seen = status["revision"].clone();
    }
}

#[tokio::test]
async fn a_saga_calls_the_api_of_its_node_only_if_the_settings_allow_it() {
    let home = Home::voting().await;
    let apps = Apps::open(&home);
    let call = |url: String| json!([{ "name": "ask", "do": { "url": url, "method": "GET" } }]);
    let (port, apps_port) = (home.http.address().port(), apps.0.address().port());
    let places = [
        format!("127.0.0.1:{port}"),
        format!("localhost:{port}"),
        format!("127.0.0.1:{apps_port}"),
    ];
    for (run, place) in places.iter().enumerate() {
        begin(
            &home,
            &run.to_string(),
            call(format!("http://{place}/health")),
        )
        .await;
        let status = end(&home, &run.to_string()).await;
        let why = status["undone_because"].as_str().unwrap_or_default();
        assert!(why.contains("`sagas_call_own_api = true`"), "{status}");
    }
    apps.0.stop().await;
    home.http.stop().await;

    let folder = home.folder.path();
    let text = std::fs::read_to_string(Settings::path(folder)).unwrap();
    std::fs::write(
        Settings::path(folder),
        format!("sagas_call_own_api = true\n{text}"),
    )
    .unwrap();
    Settings::read(folder).unwrap().write(folder).unwrap();
    let config = HttpConfig {
        folder: folder.into(),
        listen: "127.0.0.1:0".parse().unwrap(),
        faults: false,
    };
    let http = Http::start(home.mesh.clone(), config).unwrap();
    let home = Home { http, ..home };
    begin(
        &home,
        "allowed",
        call(format!("{}/health", home.http.url())),
    )
    .await;
    assert_eq!(end(&home, "allowed").await["state"], "done");
    home.close().await;
}

#[tokio::test]
async fn nodes_call_services_and_have_them_undo_what_they_did() {
    let home = Home::voting().await;
    let service = Service::open().await;
    let pay = json!({ "name": "pay", "do": service.url("pay"), "undo": service.url("refund") });
    let pack =
        json!({ "name": "pack", "do": service.url("endless"), "undo": service.url("unpack") });
    let ship = json!({ "name": "ship", "do": service.url("full"), "undo": service.url("back") });
    begin(&home, "7", json!([pay, pack, ship])).await;
    let status = end(&home, "7").await;
    assert_eq!(status["state"], "undone", "{status}");
    let why = "ship: the answer was 409 Conflict: no stock";
    assert_eq!(status["undone_because"], why);
    let kept = status["steps"][1]["result"]["cut_off"]
        .as_str()
        .unwrap()
        .len();
    assert!((1_000..=4_096).contains(&kept), "{kept}");
    let paths = ["pay", "endless", "full", "unpack", "refund"];
    assert_eq!(service.paths(), paths);
    let asked = service.asked.lock().unwrap().clone();
    let (_, head, body) = &asked[4];
    let key = "idempotency-key: order/7/pay/undo\r\n";
    assert!(head.contains(key), "{head}");
    assert!(head.contains("fencing-token: "), "{head}");
    assert_eq!(body["key"], "order/7/pay");
    assert_eq!(body["input"], json!({ "euros": 30 }));
    assert_eq!(body["results"]["pay"], json!({ "payment": 3 }));
    let listed = home.read("/v1/sagas").await;
    assert_eq!(listed["open"], json!([]));
    assert_eq!(listed["ended"][0]["undone_because"], why);
    home.close().await;
}

#[tokio::test]
async fn a_service_that_does_not_answer_may_have_done_it() {
    let home = Home::voting().await;
    let service = Service::open().await;
    let pay = json!({ "name": "pay", "do": service.url("silent"), "undo": service.url("refund"), "timeout": "100ms", "attempts": 1 });
    begin(&home, "7", json!([pay])).await;
    let status = end(&home, "7").await;
    let why = "pay: it was not done within 100ms";
    assert_eq!(status["undone_because"], why);
    assert_eq!(service.paths(), ["silent", "refund"]);
    // If no service listens at the address, the step was certainly not carried out.
    let nobody = json!({ "name": "pay", "do": "http://127.0.0.1:1/", "undo": service.url("refund"), "attempts": 1 });
    begin(&home, "8", json!([nobody])).await;
    let status = end(&home, "8").await;
    let why = status["undone_because"].as_str().unwrap();
    assert!(why.contains("cannot be reached"), "{why}");
    assert_eq!(service.paths().len(), 2);
    home.close().await;
}

#[tokio::test]
async fn commands_go_to_a_client_that_has_them_and_then_to_another() {
    let home = Home::voting().await;
    let steps = json!([
        { "name": "pack", "do": ["./pack.sh", "--now"], "undo": ["./unpack.sh"] },
        { "name": "look", "ask": "is it right?" },
    ]);
    begin(&home, "7", steps.clone()).await;
    let work = async |steps: &Value| {
        let definition = json!({ "name": "order", "steps": steps });
        let body = json!({ "definitions": [definition] }).to_string();
        let length = format!("Content-Length: {}\r\n", body.len());
        let request = home.head("POST", "/v1/sagas/order/work", &length) + &body;
        crate::Stream::open(home.http.address(), &request).await.1
    };
    let mut other = work(&json!([{ "name": "pack", "do": ["./other.sh"] }])).await;
    let mut first = work(&steps).await;
    let step = told(&mut first, "step").await;
    assert_eq!(step["run"], json!(["./pack.sh", "--now"]));
    let attempt = |step: &Value| json!([step["key"], step["attempt"]]);
    assert_eq!(attempt(&step), json!(["order/7/pack", 1]));
    drop(first);
    let mut second = work(&steps).await;
    let again = told(&mut second, "step").await;
    assert_eq!(attempt(&again), json!(["order/7/pack", 2]));
    assert!(again["token"].as_u64() > step["token"].as_u64());
    let ended = async |step: &Value| {
        let verdict = json!({ "step": "pack", "attempt": step["attempt"], "token": step["token"], "end": "done", "said": "packed\n" });
        home.post("/v1/sagas/order/runs/7/ended", &verdict.to_string())
            .await
    };
    assert_eq!(ended(&step).await.refusal(), "409 lost");
    ended(&again).await.good();
    let begun = std::time::Instant::now();
    let asks = loop {
        let status = home.read("/v1/sagas/order/runs/7").await;
        // Between two steps, the saga may briefly wait for a worker.
        let is_between = status["waits_for"].to_string().contains("a worker");
        if status["state"] == "waiting" && !is_between {
            break status;
        }
        assert!(begun.elapsed().as_secs() < 60, "{status}");
    };
    assert_eq!(asks["waits_for"], "a person: is it right?");
    assert_eq!(asks["steps"][0]["result"], "packed");
    home.change("/v1/sagas/order/runs/7/resume", "").await;
    assert_eq!(end(&home, "7").await["state"], "done");
    let nothing = tokio::time::timeout(std::time::Duration::from_millis(50), other.until("event"));
    assert!(nothing.await.is_err(), "it has another command");
    home.close().await;
}

#[tokio::test]
async fn what_cannot_be_a_saga_is_refused_before_anything_begins() {
    let home = Home::voting().await;
    let post = async |path: &str, body: Value| home.post(path, &body.to_string()).await.refusal();
    let steps = json!([{ "name": "pay", "do": "http://127.0.0.1:1/", "after": ["pay"] }]);
    let ring = json!({ "definition": { "name": "order", "steps": steps } });
    assert_eq!(post("/v1/sagas/order", ring.clone()).await, "400 bad_saga");
    let steps = json!([{ "name": "look", "ask": "?" }]);
    let other = json!({ "definition": { "name": "other", "steps": steps } });
    assert_eq!(post("/v1/sagas/order", other).await, "400 bad_saga");
    let long =
        json!({ "definition": { "name": "order", "steps": steps }, "input": "x".repeat(70_000) });
    assert_eq!(post("/v1/sagas/order", long).await, "413 too_large");
    begin(&home, "7", steps).await;
    let steps = json!([{ "name": "look", "ask": "really?" }]);
    let same = json!({ "definition": { "name": "order", "steps": steps }, "run": "7" });
    assert_eq!(post("/v1/sagas/order", same).await, "409 saga_exists");
    let none = home.get("/v1/sagas/order/runs/8").await;
    assert_eq!(none.refusal(), "404 no_such_saga");
    let eaten = home.post("/v1/sagas/order/runs/7/eat", "").await;
    assert_eq!(eaten.refusal(), "404 no_such_route");
    home.change("/v1/sagas/order/runs/7/undo", "").await;
    assert_eq!(end(&home, "7").await["state"], "undone");
    let over = home.post("/v1/sagas/order/runs/7/resume", "").await;
    assert_eq!(over.refusal(), "409 saga_over");
    home.close().await;
}
