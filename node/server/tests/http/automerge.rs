//! Clients of `automerge-repo`, which use its published protocol.

use std::collections::BTreeMap;
use std::time::Duration;

use ciborium::value::Value as Cbor;
use futures::{SinkExt, StreamExt};
use meshwork_crdt::automerge::sync::{Message as SyncMessage, State, SyncDoc};
use meshwork_crdt::automerge::transaction::Transactable;
use meshwork_crdt::automerge::{Automerge, ChangeHash, ROOT, ReadDoc};
use serde_json::json;
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use crate::Home;
use crate::apps::{Apps, token};

/// The id of a document: 16 bytes in base58 with a checksum.
const ID: &str = "4NMNnkMhL8jXrdJ9jamS58PAVdXu";
const PATIENCE: Duration = Duration::from_secs(20);

/// A client with one document.
pub(crate) struct Client {
    socket: WebSocketStream<TcpStream>,
    name: &'static str,
    doc: Automerge,
    state: State,
}

type Said = BTreeMap<String, Cbor>;

impl Client {
    pub(crate) async fn dial(apps: &Apps, name: &'static str, path: &str) -> Self {
        let address = apps.0.address();
        let stream = TcpStream::connect(address).await.unwrap();
        let uri = format!("ws://{address}{path}");
        let (socket, _) = tokio_tungstenite::client_async(uri, stream).await.unwrap();
        let mut client = Self {
            socket,
            name,
            doc: Automerge::new(),
            state: State::new(),
        };
        let versions = ("supportedProtocolVersions", Cbor::Array(vec!["1".into()]));
        client.say("join", vec![versions]).await;
        client
    }

    async fn say(&mut self, kind: &str, more: Vec<(&str, Cbor)>) {
        let mut fields = vec![
            ("type".into(), kind.into()),
            ("senderId".into(), self.name.into()),
            ("somethingNew".into(), Cbor::Array(vec![Cbor::Null])),
        ];
        fields.extend(more.into_iter().map(|(name, value)| (name.into(), value)));
        let mut bytes = Vec::new();
        ciborium::into_writer(&Cbor::Map(fields), &mut bytes).unwrap();
        let sent = self.socket.send(Message::Binary(bytes.into())).await;
        sent.unwrap();
    }

    /// Sends a message with data about a document.
    async fn say_of(&mut self, id: &str, kind: &str, data: Vec<u8>) {
        let fields = vec![("documentId", id.into()), ("data", Cbor::Bytes(data))];
        self.say(kind, fields).await;
    }

    /// Returns the next message, or `None` if the server closes the connection.
    async fn hear(&mut self) -> Option<Said> {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            let heard = tokio::time::timeout_at(deadline, self.socket.next()).await;
            match heard.unwrap()? {
                Ok(Message::Binary(bytes)) => {
                    let said: Cbor = ciborium::from_reader(&*bytes).unwrap();
                    let fields = said.into_map().unwrap().into_iter();
                    let fields = fields.map(|(name, it)| (name.into_text().unwrap(), it));
                    return Some(fields.collect());
                }
                Ok(Message::Ping(_) | Message::Pong(_)) => {}
                Ok(Message::Close(_)) | Err(_) => return None,
                Ok(other) => panic!("{other:?}"),
            }
        }
    }

    pub(crate) async fn hear_type(&mut self, kind: &str) -> Said {
        loop {
            let said = self.hear().await.unwrap_or_else(|| panic!("no {kind}"));
            if said["type"].as_text() == Some(kind) {
                return said;
            }
        }
    }

    async fn sync(&mut self, kind: &str) {
        if let Some(message) = self.doc.generate_sync_message(&mut self.state) {
            self.say_of(ID, kind, message.encode()).await;
        }
    }

    /// Applies the changes in a message, and answers it. Returns the heads that the node has.
    async fn receive(&mut self, said: &Said) -> Vec<ChangeHash> {
        let message = SyncMessage::decode(said["data"].as_bytes().unwrap()).unwrap();
        let heads = message.heads.clone();
        let received = self.doc.receive_sync_message(&mut self.state, message);
        received.unwrap();
        self.sync("sync").await;
        heads
    }

    /// Exchanges messages until the document satisfies a condition.
    async fn until(&mut self, wanted: impl Fn(&Automerge) -> bool) {
        self.sync("sync").await;
        while !wanted(&self.doc) {
            let said = self.hear_type("sync").await;
            assert_eq!(said["documentId"].as_text(), Some(ID));
            assert_eq!(said["targetId"].as_text(), Some(self.name));
            self.receive(&said).await;
        }
    }

    pub(crate) async fn writes(&mut self) {
        self.edit().await;
        let own = self.doc.get_heads()[0];
        loop {
            let said = self.hear_type("sync").await;
            if self.receive(&said).await.contains(&own) {
                return;
            }
        }
    }

    pub(crate) async fn cannot_write(&mut self) {
        self.until(|doc| !doc.get_heads().is_empty()).await;
        self.edit().await;
        // After a false positive of its Bloom filter, the node first has to ask for the change.
        loop {
            let said = self.hear().await.expect("no error");
            match said["type"].as_text() {
                Some("error") => return,
                Some("sync") => drop(self.receive(&said).await),
                _ => {}
            }
        }
    }

    pub(crate) async fn is_refused(&mut self) {
        self.sync("request").await;
        self.hear_type("error").await;
    }

    async fn edit(&mut self) {
        self.put(&self.doc.get_actor().to_string(), 1);
        self.sync("sync").await;
    }

    /// Waits until the node reports that it has the whole document.
    async fn saved(&mut self) {
        let heads = self.doc.get_heads();
        self.sync("sync").await;
        loop {
            let said = self.hear_type("sync").await;
            if self.receive(&said).await == heads {
                return;
            }
        }
    }

    fn put(&mut self, name: &str, value: i64) {
        self.doc
            .transact(|edit| edit.put(ROOT, name, value))
            .unwrap();
    }
}

fn has(doc: &Automerge, name: &str) -> bool {
    doc.get(ROOT, name).unwrap().is_some()
}

/// The API shows and edits the fields of an application's document, and adds none to its data.
async fn edit_from_outside(home: &Home, bob: &mut Client) {
    let listed = home.read("/v1/names?prefix=automerge/&values=1").await;
    for shown in [
        &home.read(&format!("/v1/keys/automerge/{ID}")).await,
        &listed["found"][0],
    ] {
        assert_eq!(shown["values"][0]["value"], json!({"done": 1, "title": 1}));
    }
    let docs = format!("/v1/docs/automerge/{ID}");
    let splice = json!({"splices": [{"at": 0, "insert": "tea"}]}).to_string();
    let refused = home.post(&docs, &splice).await;
    assert_eq!(refused.refusal(), "409 no_text");
    let new = json!({"fields": [{"path": ["text"], "value": "tea"}]}).to_string();
    assert_eq!(home.post(&docs, &new).await.refusal(), "409 no_field");
    let edit = json!({"fields": [{"path": ["title"], "value": 2}]}).to_string();
    home.change(&docs, &edit).await;
    let is_edited = |doc: &Automerge| {
        let title = doc.get(ROOT, "title").unwrap();
        title.is_some_and(|(title, _)| title.as_i64() == Some(2))
    };
    bob.until(is_edited).await;
    assert!(!has(&bob.doc, "text"));
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_on_two_nodes_share_a_document_of_the_mesh() {
    let home = Home::open().await;
    let other = home.joined().await;
    let doors = [Apps::open(&home), Apps::open(&other)];
    let (token, _) = token(&home, "todo", &json!({"write": ["automerge/"]})).await;
    let path = format!("/automerge?token={token}");
    let mut ann = Client::dial(&doors[0], "ann", &path).await;
    let welcome = ann.hear_type("peer").await;
    assert_eq!(welcome["selectedProtocolVersion"].as_text(), Some("1"));
    let storage = welcome["peerMetadata"].as_map().unwrap();
    let storage = storage
        .iter()
        .find(|(name, _)| name.as_text() == Some("storageId"));
    assert_eq!(
        storage.unwrap().1.as_text(),
        Some(home.mesh.id().to_string().as_str())
    );

    ann.put("title", 1);
    ann.saved().await;
    let key = format!("/v1/keys/automerge/{ID}");
    assert_eq!(home.get(&key).await.status, 200);

    let shown = home.read(&format!("/v1/docs/automerge/{ID}")).await;
    assert_eq!(shown["contents"], json!({"title": 1}));

    // The other node learns of new tokens a moment later.
    let mut bob = loop {
        let mut bob = Client::dial(&doors[1], "bob", &path).await;
        if bob.hear().await.unwrap()["type"].as_text() == Some("peer") {
            break bob;
        }
    };
    bob.sync("request").await;
    bob.until(|doc| has(doc, "title")).await;
    bob.put("done", 1);
    bob.saved().await;
    ann.until(|doc| has(doc, "done")).await;

    edit_from_outside(&home, &mut bob).await;

    let count = Cbor::Float(1.0);
    let here = vec![
        ("documentId", ID.into()),
        ("data", Cbor::Bytes(vec![7])),
        ("count", count),
    ];
    ann.say("ephemeral", here).await;
    let heard = bob.hear_type("ephemeral").await;
    assert_eq!(heard["senderId"].as_text(), Some("ann"));
    assert_eq!(heard["targetId"].as_text(), Some("bob"));
    assert_eq!(heard["data"].as_bytes().unwrap(), &[7]);
    for door in doors {
        door.0.stop().await;
    }
    other.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_nobody_has_or_may_see_is_unavailable_and_a_deleted_document_stays_deleted() {
    let home = Home::open().await;
    let apps = Apps::open(&home);
    let (writer, id) = token(&home, "writer", &json!({"write": ["notes/"]})).await;
    let (reader, _) = token(&home, "reader", &json!({"read": ["notes/"]})).await;
    let path = |token| format!("/automerge/notes?token={token}");
    let mut ann = Client::dial(&apps, "ann", &path(&writer)).await;
    ann.sync("request").await;
    ann.hear_type("doc-unavailable").await;
    let mut stranger = Client::dial(&apps, "eve", &format!("/automerge?token={writer}")).await;
    stranger.sync("request").await;
    stranger.hear_type("doc-unavailable").await;
    for wrong in ["", "no id", "4NMNnkMhL8jXrdJ9jamS58PAVdXv"] {
        ann.say_of(wrong, "request", vec![0x42]).await;
        let said = ann.hear_type("doc-unavailable").await;
        assert_eq!(said["documentId"].as_text(), Some(wrong));
    }

    let mut bob = Client::dial(&apps, "bob", &path(&reader)).await;
    bob.sync("request").await;
    bob.hear_type("doc-unavailable").await;
    ann.put("title", 1);
    ann.saved().await;
    // The document appears later. Bob's token only allows reading.
    bob.until(|doc| has(doc, "title")).await;
    bob.put("not allowed", 1);
    bob.sync("sync").await;
    ann.put("last", 1);
    ann.saved().await;
    bob.until(|doc| has(doc, "last")).await;
    assert!(!has(&ann.doc, "not allowed"));

    home.delete(&format!("/v1/keys/notes/{ID}")).await;
    ann.hear_type("doc-unavailable").await;
    ann.put("again", 1);
    ann.sync("sync").await;
    ann.hear_type("doc-unavailable").await;
    assert_eq!(home.get(&format!("/v1/keys/notes/{ID}")).await.status, 404);

    home.delete(&format!("/v1/tokens/{id}")).await;
    let said = ann.hear_type("error").await;
    assert!(said["message"].as_text().unwrap().contains("revoked"));
    assert!(ann.hear().await.is_none());
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_ends_a_connection_with_a_word_and_nothing_else() {
    let home = Home::open().await;
    let apps = Apps::open(&home);
    let (token, _) = token(&home, "todo", &json!({"write": ["automerge/"]})).await;
    let path = format!("/automerge?token={token}");
    let mut without = Client::dial(&apps, "eve", "/automerge").await;
    let said = without.hear_type("error").await;
    assert!(said["message"].as_text().unwrap().contains("token"));
    let mut good = Client::dial(&apps, "ann", &path).await;
    good.hear_type("peer").await;
    for garbage in [
        Message::Binary(vec![0xff; 100].into()),
        Message::Text("hello".into()),
        Message::Binary(vec![0; (16 << 20) + 1].into()),
    ] {
        let mut client = Client::dial(&apps, "eve", &path).await;
        client.hear_type("peer").await;
        // The server may close the connection before all bytes were sent.
        drop(client.socket.send(garbage).await);
        while client.hear().await.is_some() {}
    }
    let mut client = Client::dial(&apps, "eve", &path).await;
    client.say_of(ID, "sync", vec![9; 100]).await;
    client.hear_type("error").await;
    good.put("title", 1);
    good.saved().await;
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_below_a_prefix_belong_to_the_user_of_this_prefix() {
    let home = Home::open().await;
    let apps = Apps::open(&home);
    let (anns, _) = token(&home, "ann", &json!({"write": ["users/a%7Cnn/"]})).await;
    let (bobs, _) = token(&home, "bob", &json!({"write": ["users/bob/"]})).await;
    let path = |user, token| format!("/automerge/users/{user}/notes?token={token}");
    let mut ann = Client::dial(&apps, "ann", &path("a%257Cnn", &anns)).await;
    ann.put("title", 1);
    ann.saved().await;
    let stored = home
        .get(&format!("/v1/docs/users/a%257Cnn/notes/{ID}"))
        .await;
    assert_eq!(stored.status, 200);
    for user in ["a%257Cnn", "bob", "bob/%2E%2E/a%257Cnn"] {
        let mut bob = Client::dial(&apps, "bob", &path(user, &bobs)).await;
        bob.sync("request").await;
        bob.hear_type("doc-unavailable").await;
    }
    apps.0.stop().await;
    home.close().await;
}
