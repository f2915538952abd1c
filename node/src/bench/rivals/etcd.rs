//! etcd, and clients that use gRPC.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use hyper::Request;
use serde_json::Value as Json;

use super::Server;
use crate::bench::http2::Connections;
use crate::bench::load::{BenchFailed, Keys, VALUE, expect};

pub(super) fn arguments(server: &Server, servers: &[Server], home: &Path) -> Vec<String> {
    let url = |address: SocketAddr| format!("http://{address}");
    let all = servers.iter();
    let all = all.map(|server| format!("{}={}", server.name, url(server.peers)));
    let all = all.collect::<Vec<_>>().join(",");
    [
        ("--name", server.name.clone()),
        ("--data-dir", home.join("data").display().to_string()),
        ("--listen-client-urls", url(server.clients)),
        ("--advertise-client-urls", url(server.clients)),
        ("--listen-peer-urls", url(server.peers)),
        ("--initial-advertise-peer-urls", url(server.peers)),
        ("--initial-cluster", all),
        ("--heartbeat-interval", "100".into()),
        ("--election-timeout", "1000".into()),
        ("--logger", "zap".into()),
        ("--log-level", "error".into()),
    ]
    .into_iter()
    .flat_map(|(option, value)| [option.to_owned(), value])
    .collect()
}

/// The number of the leader, if all members agree.
pub(super) fn leader(servers: &[Server]) -> Option<usize> {
    let told: Option<Vec<(String, String)>> = servers.iter().map(leader_seen_by).collect();
    let told = told?;
    let (_, leader) = told.first()?;
    let agree = told.iter().all(|(_, other)| other == leader);
    let place = told.iter().position(|(id, _)| id == leader);
    place.filter(|_| agree)
}

/// The id of a member, and that of the leader in its view.
fn leader_seen_by(server: &Server) -> Option<(String, String)> {
    let url = format!("http://{}/v3/maintenance/status", server.clients);
    let agent = ureq::Agent::config_builder()
        .proxy(None)
        .timeout_global(Some(Duration::from_secs(1)))
        .build()
        .new_agent();
    let mut answer = agent.post(&url).send("{}").ok()?;
    let body = answer.body_mut().read_to_vec().ok()?;
    let said: Json = serde_json::from_slice(&body).ok()?;
    let text = |at| Some(said.pointer(at)?.as_str()?.to_owned());
    Some((text("/header/member_id")?, text("/leader")?))
}

/// A client of the cluster.
#[derive(Debug)]
pub(super) struct EtcdKeys {
    connections: Connections,
}

impl EtcdKeys {
    pub(super) async fn open(nodes: &[SocketAddr]) -> Result<Self, BenchFailed> {
        let connections = Connections::open(nodes).await?;
        Ok(Self { connections })
    }

    /// Makes a unary call with gRPC over HTTP/2,
    /// <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.
    async fn call(
        &self,
        client: usize,
        method: &str,
        message: &[u8],
    ) -> Result<Bytes, BenchFailed> {
        let mut body = BytesMut::with_capacity(5 + message.len());
        body.put_u8(0);
        body.put_u32(u32::try_from(message.len()).map_err(BenchFailed::new)?);
        body.put(message);
        let request = Request::post(format!("http://etcd/etcdserverpb.KV/{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(body.freeze())
            .map_err(BenchFailed::new)?;
        let mut answer = self.connections.ask(client, request).await?;
        let status = answer.trailers.get("grpc-status");
        if status.is_none_or(|status| status != "0") {
            return Err(BenchFailed(format!(
                "etcd has refused a request: {:?}",
                answer.trailers
            )));
        }
        answer.body.advance(5.min(answer.body.len()));
        Ok(answer.body)
    }
}

#[async_trait]
impl Keys for EtcdKeys {
    async fn claim(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        // A comparison with the target `CREATE` (field 2) and the revision 0 (field 5).
        let [mut absent, mut put, mut step, mut transaction] =
            [vec![2 << 3, 1, 5 << 3, 0], vec![], vec![], vec![]];
        field(&mut absent, 3, name.as_bytes());
        field(&mut put, 1, name.as_bytes());
        field(&mut put, 2, VALUE.as_bytes());
        field(&mut step, 2, &put);
        field(&mut transaction, 1, &absent);
        field(&mut transaction, 2, &step);
        let answer = self.call(client, "Txn", &transaction).await?;
        // `succeeded` (field 2) follows the header.
        let behind = answer
            .get(1)
            .and_then(|header| answer.get(2 + usize::from(*header)..));
        behind
            .filter(|it| it.starts_with(&[2 << 3, 1]))
            .map(drop)
            .ok_or_else(|| BenchFailed(format!("{name} was not created")))
    }

    async fn put(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        let mut message = Vec::new();
        field(&mut message, 1, name.as_bytes());
        field(&mut message, 2, VALUE.as_bytes());
        self.call(client, "Put", &message).await.map(drop)
    }

    async fn get(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        let mut message = Vec::new();
        field(&mut message, 1, name.as_bytes());
        let found = self.call(client, "Range", &message).await?;
        // The answer is short. The value is somewhere between its other fields.
        let mut places = found.windows(VALUE.len());
        let value = places.find(|bytes| *bytes == VALUE.as_bytes());
        expect(name, value.unwrap_or(&found))
    }
}

/// Adds a field of bytes in the encoding of Protocol Buffers. Keys and values here are shorter than
/// 128 bytes.
fn field(message: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    message.push(number << 3 | 2);
    message.push(u8::try_from(bytes.len()).unwrap_or(u8::MAX) & 0x7f);
    message.extend(bytes);
}
