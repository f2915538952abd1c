//! Jobs in the HTTP API.

use meshwork_node::queues::QueueStatus;
use serde_json::{Value, json};

use crate::client::Stream;
use crate::strong::told;
use crate::{Home, until};

async fn worker(home: &Home, queue: &str) -> Stream {
    let path = format!("/v1/queues/{queue}/work?attempts=2");
    let (status, stream) = home.stream("POST", &path).await;
    assert_eq!(status, 200);
    stream
}

/// Returns the payload of a job and the number of the attempt.
fn attempt(job: &Value) -> Value {
    json!([job["payload"], job["attempt"]])
}

async fn end(home: &Home, job: &Value, word: &str) -> crate::Reply {
    let path = format!("/v1/queues/mail/jobs/{}/{word}", job["job"]);
    let verdict = json!({ "token": job["token"], "problem": "no stamps" });
    home.post(&path, &verdict.to_string()).await
}

#[tokio::test]
async fn jobs_are_handed_out_until_they_are_done_or_given_up() {
    let home = Home::voting().await;
    for (number, job) in [(1, "to ann"), (2, "to bob")] {
        let pushed = home.change("/v1/queues/mail", job).await;
        assert_eq!(pushed, json!({ "job": number }));
    }
    let mut stream = worker(&home, "mail").await;
    let first = told(&mut stream, "job").await;
    assert_eq!(attempt(&first), json!(["to ann", 1]));
    let shown = home.read("/v1/queues/mail").await;
    let jobs = json!([shown["waiting"], shown["running"][0]["job"]]);
    assert_eq!(jobs, json!([1, 1]));
    assert_eq!(end(&home, &first, "done").await.good(), json!({}));
    assert_eq!(end(&home, &first, "done").await.refusal(), "409 lost");
    let second = told(&mut stream, "job").await;
    let failed = end(&home, &second, "failed").await.good();
    assert_eq!(failed, json!({ "again_after_ms": 1_000 }));
    let second = told(&mut stream, "job").await;
    assert_eq!(attempt(&second), json!(["to bob", 2]));
    let failed = end(&home, &second, "failed").await.good();
    assert_eq!(failed, json!({ "given_up": true }));
    let shown = home.read("/v1/queues/mail").await;
    let aside = json!([{ "job": 2, "attempts": 2, "problem": "no stamps", "payload": "to bob" }]);
    assert_eq!((&shown["waiting"], &shown["failed"]), (&json!(0), &aside));
    home.change("/v1/queues/mail/jobs/2/retry", "").await;
    let again = told(&mut stream, "job").await;
    assert_eq!((&again["job"], &again["attempt"]), (&json!(2), &json!(1)));
    home.close().await;
}

#[tokio::test]
async fn what_a_worker_had_that_is_gone_another_one_gets() {
    let home = Home::voting().await;
    for job in ["first", "second"] {
        home.change("/v1/queues/mail?group=ann", job).await;
    }
    home.change("/v1/queues/mail?priority=9", "last").await;
    let mut stream = worker(&home, "mail").await;
    let first = told(&mut stream, "job").await;
    assert_eq!(first["payload"], "first");
    // The next job of the same group waits.
    let mut other = worker(&home, "mail").await;
    let last = told(&mut other, "job").await;
    assert_eq!(last["payload"], "last");
    end(&home, &last, "done").await.good();
    drop(stream);
    let again = told(&mut other, "job").await;
    assert_eq!(attempt(&again), json!(["first", 2]));
    assert!(again["token"].as_u64() > first["token"].as_u64());
    assert_eq!(end(&home, &first, "done").await.refusal(), "409 lost");
    end(&home, &again, "done").await.good();
    assert_eq!(told(&mut other, "job").await["payload"], "second");
    home.close().await;
}

#[tokio::test]
async fn a_job_that_is_dropped_is_handed_out_again_while_its_worker_lives() {
    let home = Home::voting().await;
    let mail = home.mesh.queue("mail").unwrap();
    mail.push("to ann").await.unwrap();
    let mut worker = mail.worker().await.unwrap();
    let first = worker.next().await.unwrap();
    let token = first.fencing_token();
    drop(first);
    let again = worker.next().await.unwrap();
    assert_eq!((again.payload(), again.attempt()), (&b"to ann"[..], 2));
    assert!(again.fencing_token() > token);
    again.done().await.unwrap();
    assert_eq!(mail.status().await.unwrap(), QueueStatus::default());
    home.close().await;
}

/// Jobs in packs are done in their order, and after earlier jobs of the same group.
#[tokio::test]
async fn many_jobs_are_pushed_at_once_and_done_in_their_order() {
    let home = Home::voting().await;
    home.change("/v1/queues/mail?group=ann", "first").await;
    let lines: Vec<String> = (0..300).map(|line| format!("line {line}")).collect();
    let text = lines.join("\n") + "\r\n\n";
    let pushed = home.post("/v1/queues/mail/lines?group=ann", &text).await;
    assert_eq!(pushed.good(), json!({ "jobs": 300, "first": 2 }));
    home.change("/v1/queues/mail?group=ann", "last").await;
    home.change("/v1/queues/mail?priority=0", "urgent").await;
    let waiting = async || home.read("/v1/queues/mail").await["waiting"].clone();
    assert_eq!(waiting().await, 303);
    let mail = home.mesh.queue("mail").unwrap();
    let mut worker = mail.worker().await.unwrap();
    let urgent = worker.next().await.unwrap();
    assert_eq!(urgent.payload(), b"urgent");
    urgent.done().await.unwrap();
    let ends = ["first".to_owned()].into_iter().chain(lines);
    for line in ends.chain(["last".to_owned()]) {
        let job = worker.next().await.unwrap();
        assert_eq!(String::from_utf8_lossy(job.payload()), line);
        job.done().await.unwrap();
    }
    assert_eq!(waiting().await, 0);
    let refused = home.send("PUT", "/v1/keys/meshwork.packs/a", "x").await;
    assert_eq!(refused.refusal(), "409 reserved");
    home.close().await;
}

#[tokio::test]
async fn a_full_queue_refuses_jobs_until_some_are_done() {
    let home = Home::voting().await;
    let set = home.send("PUT", "/v1/queues/mail", r#"{"max":2}"#).await;
    assert_eq!(set.good(), json!({}));
    for job in ["a", "b"] {
        home.change("/v1/queues/mail", job).await;
    }
    let refused = home.post("/v1/queues/mail", "c").await;
    assert_eq!(refused.field("retry-after").as_deref(), Some("1"));
    assert_eq!(refused.refusal(), "429 queue_full");
    assert_eq!(home.read("/v1/queues/mail").await["max"], 2);
    let mut stream = worker(&home, "mail").await;
    let first = told(&mut stream, "job").await;
    end(&home, &first, "done").await.good();
    let push = async || home.post("/v1/queues/mail", "c").await.status != 429;
    until("there is no room", push).await;
    let more = home.send("PUT", "/v1/queues/mail", r#"{"max":null}"#).await;
    assert_eq!(more.good(), json!({}));
    home.change("/v1/queues/mail", "d").await;
    home.close().await;
}

#[tokio::test]
async fn what_cannot_be_a_job_is_refused() {
    let home = Home::voting().await;
    let empty = home.read("/v1/queues/none").await;
    assert_eq!(empty["waiting"], 0);
    let long = "x".repeat((64 << 10) + 1);
    let refused = home.post("/v1/queues/mail", &long).await;
    assert_eq!(refused.refusal(), "413 too_large");
    let refused = home.post("/v1/queues/a%2Fb", "x").await;
    assert_eq!(refused.refusal(), "400 bad_queue");
    let refused = home.post("/v1/queues/mail/jobs/7/retry", "").await;
    assert_eq!(refused.refusal(), "404 no_such_job");
    let refused = home.post("/v1/queues/mail/jobs/7/eat", "").await;
    assert_eq!(refused.refusal(), "404 no_such_route");
    home.close().await;
}

#[tokio::test]
async fn a_schedule_has_five_parts_and_a_zone() {
    let home = Home::voting().await;
    for wrong in ["cron=0+3", "cron=*+*+*+*+*+*", "cron=0+3+*+*+*&zone=Berlin"] {
        let path = format!("/v1/queues/tick/work?{wrong}");
        let refused = home.post(&path, "").await;
        assert_eq!(refused.refusal(), "400 bad_schedule", "{wrong}");
    }
    let path = "/v1/queues/tick/work?cron=0+3+*+*+*&zone=Europe/Berlin";
    let (status, stream) = home.stream("POST", path).await;
    assert_eq!(status, 200);
    drop(stream);
    home.close().await;
}
