//! Sessions that a client carries from the API of one node to that of another.

use crate::Home;
use crate::client::{self, Reply};

impl Home {
    /// Sends a request in a session. Returns the answer and the new token of the session.
    pub(crate) async fn within(
        &self,
        method: &str,
        path: &str,
        body: &str,
        session: &str,
    ) -> (Reply, String) {
        let length = body.len();
        let more = format!("Meshwork-Session: {session}\r\nContent-Length: {length}\r\n");
        let head = self.head(method, path, &more);
        let reply = client::raw(self.http.address(), &head, body.as_bytes()).await;
        let session = reply.field("meshwork-session").unwrap_or_default();
        (reply, session)
    }
}

#[tokio::test]
async fn a_session_includes_keys_that_are_read_together() {
    let home = Home::open().await;
    home.put("/v1/keys/notes/a", "7").await;
    let read = async |keys: &str| home.within("POST", "/v1/keys", keys, "new").await;
    let (_, empty) = read(r#"{"keys":[]}"#).await;
    let (found, session) = read(r#"{"keys":["notes/a"]}"#).await;
    assert_eq!(found.good()["found"][0]["values"][0]["value"], "7");
    assert!(session.len() > empty.len(), "the session lacks the key");
    home.close().await;
}

#[tokio::test]
async fn what_was_written_at_one_door_is_read_at_another_at_once() {
    let one = Home::open().await;
    let other = one.joined().await;
    let mut session = "new".to_owned();
    for n in 0..20 {
        let key = format!("/v1/keys/notes/{n}?level=local");
        let mut homes = [&one, &other];
        homes.rotate_left(n % 2);
        let (written, after) = homes[0].within("PUT", &key, "7", &session).await;
        written.good();
        session = after;
        let (found, after) = homes[1].within("GET", &key, "7", &session).await;
        assert_eq!(found.good()["values"][0]["value"], "7");
        session = after;
        if n % 3 == 0 {
            // The key is written again at one node, and deleted at the other, which may not have
            // the write yet.
            let (_, after) = homes[0].within("PUT", &key, "7", &session).await;
            let (deleted, after) = homes[1].within("DELETE", &key, "7", &after).await;
            deleted.good();
            let (gone, after) = homes[0].within("GET", &key, "7", &after).await;
            assert_eq!(gone.refusal(), "404 not_found");
            session = after;
        }
    }
    assert!(session.len() <= 2_000);
    let (reply, _) = one.within("GET", "/v1/keys/notes/1", "7", "what?").await;
    assert_eq!(reply.refusal(), "400 bad_session");
    let stranger = Home::open().await;
    let (reply, _) = stranger
        .within("GET", "/v1/keys/notes/1", "7", &session)
        .await;
    assert_eq!(reply.refusal(), "400 bad_session");
    let plain = one.get("/v1/keys/notes/1").await;
    assert_eq!(plain.field("meshwork-session"), None);
    for home in [one, other, stranger] {
        home.close().await;
    }
}
