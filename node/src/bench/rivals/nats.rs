//! NATS: a key-value bucket of JetStream with three replicas.
//!
//! By default, NATS acknowledges a write before it is on disk. `sync_interval: always` changes this.
//! The leader of the bucket answers the reads, because another replica may lack the last writes.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use async_trait::async_trait;
use data_encoding::BASE64;
use serde_json::{Value as Json, json};

use super::Server;
use crate::bench::load::{self, BenchFailed, Keys, VALUE, expect};
use crate::bench::text_clients::TextClients;

/// The first release in which the log of the replicas is on disk before a write is acknowledged.
pub(super) const DURABLE_SINCE: &str = "2.10.23";

/// Whether a release can wait for the disk.
pub(super) fn is_durable(version: &str) -> bool {
    let numbers = |version: &str| -> Vec<u32> {
        let numbers = version.split(['.', '-']);
        numbers.map_while(|number| number.parse().ok()).collect()
    };
    numbers(version) >= numbers(DURABLE_SINCE)
}

/// Writes the configuration of a server, and returns the arguments that name it.
pub(super) fn arguments(
    server: &Server,
    servers: &[Server],
    home: &Path,
) -> io::Result<Vec<String>> {
    let Server {
        name,
        clients,
        peers,
        ..
    } = server;
    let routes = servers.iter().map(|server| server.peers);
    let routes: Vec<String> = routes.map(|peers| format!("nats://{peers}")).collect();
    // JSON is valid here. The clients do not answer pings.
    let mut configuration = json!({
        "server_name": name,
        "listen": clients,
        "ping_interval": "1h",
        "jetstream": { "store_dir": home.display().to_string(), "sync_interval": "always" },
        "cluster": { "name": "bench", "listen": peers, "routes": routes },
    });
    // An earlier release does not know this setting, and flushes every two minutes.
    if super::Rival::Nats.version().is_err()
        && let Some(Json::Object(jetstream)) = configuration.get_mut("jetstream")
    {
        jetstream.remove("sync_interval");
    }
    let path = home.join("nats.conf");
    fs::write(&path, configuration.to_string())?;
    Ok(vec!["--config".into(), path.display().to_string()])
}

/// A client of the bucket.
#[derive(Debug)]
pub(super) struct NatsKeys {
    clients: TextClients,
}

impl NatsKeys {
    /// Creates the bucket, and lets client 0 use the leader of its replicas.
    pub(super) async fn open(
        servers: &[Server],
        mut nodes: Vec<SocketAddr>,
    ) -> Result<Self, BenchFailed> {
        let bucket = json!({
            "name": "KV_bench",
            "subjects": ["$KV.bench.>"],
            "num_replicas": 3,
            "storage": "file",
            "max_msgs_per_subject": 1,
            "discard": "new",
            "allow_direct": true,
            "allow_rollup_hdrs": true,
            "deny_delete": true,
        });
        let (bucket, any) = (bucket.to_string(), Self::new(nodes.clone()));
        load::until(async || {
            let create = any.ask(0, "$JS.API.STREAM.CREATE.KV_bench", &bucket);
            create.await.map(drop)
        })
        .await?;
        let state = any.ask(0, "$JS.API.STREAM.INFO.KV_bench", "").await?;
        let leader = state.pointer("/cluster/leader").and_then(Json::as_str);
        let place = servers.iter().position(|it| leader == Some(&it.name));
        nodes.rotate_left(place.unwrap_or_default());
        Ok(Self::new(nodes))
    }

    fn new(nodes: Vec<SocketAddr>) -> Self {
        let clients = TextClients::new(nodes, |client| {
            let options =
                r#"{"verbose":false,"pedantic":false,"headers":true,"no_responders":true}"#;
            format!("CONNECT {options}\r\nSUB {} 1\r\n", inbox(client))
        });
        Self { clients }
    }

    /// Sends a message to a subject, and returns the JSON of the answer.
    async fn ask(&self, client: usize, subject: &str, payload: &str) -> Result<Json, BenchFailed> {
        let (inbox, bytes) = (inbox(client), payload.len());
        let request = format!("PUB {subject} {inbox} {bytes}\r\n{payload}\r\n");
        let answer = self.clients.ask(client, &request, message).await?;
        let json: Option<Json> = serde_json::from_str(&answer).ok();
        let json = json.filter(|json| json.get("error").is_none());
        json.ok_or_else(|| BenchFailed(format!("NATS answers {answer:?}")))
    }
}

#[async_trait]
impl Keys for NatsKeys {
    async fn put(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        let subject = format!("$KV.bench.{name}");
        self.ask(client, &subject, VALUE).await.map(drop)
    }

    async fn get(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        let last = format!(r#"{{"last_by_subj":"$KV.bench.{name}"}}"#);
        let answer = self.ask(client, "$JS.API.STREAM.MSG.GET.KV_bench", &last);
        let answer = answer.await?;
        let data = answer.pointer("/message/data").and_then(Json::as_str);
        let value = BASE64.decode(data.unwrap_or_default().as_bytes());
        expect(name, &value.map_err(BenchFailed::new)?)
    }
}

/// The subject to which the answers for a client are sent.
fn inbox(client: usize) -> String {
    format!("_INBOX.bench.{client}")
}

/// The first message in the received text, or an error. Other lines are news about the servers.
fn message(mut received: &str) -> Option<&str> {
    loop {
        let (line, rest) = received.split_once("\r\n")?;
        if line.starts_with("-ERR") {
            return Some(line);
        }
        if line.starts_with("MSG ") || line.starts_with("HMSG ") {
            let bytes: usize = line.rsplit(' ').next()?.parse().ok()?;
            let is_whole = rest.len() >= bytes + "\r\n".len();
            return rest.get(..bytes).filter(|_| is_whole);
        }
        received = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_found_behind_news() {
        let news = "INFO {\"server_name\":\"s1\"}\r\nPING\r\n";
        assert_eq!(message(news), None);
        let answer = format!("{news}MSG _INBOX.bench.1 1 4\r\n{{}}\r\n\r\n");
        assert_eq!(message(&answer), Some("{}\r\n"));
        assert_eq!(message(answer.trim_end()), None);
        assert_eq!(message("-ERR 'Stale'\r\n"), Some("-ERR 'Stale'"));
    }
}
