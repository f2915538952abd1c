//! Messages about the content of files, which any member can send, and the values of files.

#[path = "../../../node/node/src/transfer/message.rs"]
#[expect(dead_code, reason = "only the decoders are called here")]
mod message;

/// The node's file of this name needs the rest of the node, so the fields are repeated here.
mod figures {
    #[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
    pub(crate) struct RoomUsage {
        kept_bytes: u64,
        cached_bytes: u64,
        room_bytes: u64,
        cache_bytes: u64,
        disk_free_bytes: u64,
        short: u64,
        reads: u64,
        warm_reads: u64,
    }
}

use bytes::Bytes;
use meshwork_sync::Key;

use meshwork_store::content::{ContentId, GroupRanges};
use meshwork_store::file_value::{FileBody, FileReference, FileValue, ReferenceId, sealed};
use message::{ContentAnswer, ContentRequest, KeepAnswer, KeepWish};

/// Bytes are refused, or decode to a request or an answer that encodes to an equal one.
pub fn content_message(bytes: &[u8]) {
    if let Ok(request) = ContentRequest::decode(bytes) {
        assert_eq!(ContentRequest::decode(&request.encode()), Ok(request));
    }
    let bytes = Bytes::copy_from_slice(bytes);
    let Ok(answer) = ContentAnswer::decode(&bytes) else {
        return;
    };
    let again = Bytes::from(answer.encode());
    assert_eq!(ContentAnswer::decode(&again).as_ref(), Ok(&answer));
    if let ContentAnswer::Held(held) = answer {
        for ranges in held {
            let groups = GroupRanges::of_untrusted(ranges, 1_000);
            let mut ranges = groups.iter();
            assert!(ranges.all(|range| range.start < range.end && range.end <= 1_000));
        }
    }
}

/// The body of a value is refused, or is a file that encodes to an equal one. A new reference
/// changes nothing else.
pub fn file_value(body: &[u8]) {
    let key = file_key();
    let value = sealed(&key, body);
    let Some(file) = FileValue::decode(&key, &value) else {
        return;
    };
    let again = FileValue::decode(&key, &file.encode(&key));
    assert_eq!(again.as_ref(), Some(&file));
    let id = ReferenceId([9; 16]);
    let Some((reference, renewed)) = FileValue::renewed(&key, &value, id) else {
        return assert_eq!(file.reference(), None);
    };
    assert_eq!(
        reference,
        FileReference {
            root: file.root,
            id
        }
    );
    let renewed = FileValue::decode(&key, &renewed);
    let body = FileBody::Stored(id);
    assert_eq!(renewed, Some(FileValue { body, ..file }));
}

/// Returns seeds for the two targets: real messages, and the bodies of real values.
pub fn seeds() -> [Vec<Vec<u8>>; 2] {
    let id = ContentId {
        root: [7; 32],
        bytes: 100_000,
    };
    let reference = ReferenceId([5; 16]);
    let requests = [
        ContentRequest::Held(vec![id]),
        ContentRequest::Keep(vec![(id, KeepWish::Take)]),
        ContentRequest::Refer(
            file_key(),
            FileReference {
                root: id.root,
                id: reference,
            },
        ),
    ];
    let answers = [
        ContentAnswer::Held(vec![vec![(0, 7)]]),
        ContentAnswer::Groups(vec![7; 40].into()),
        ContentAnswer::Keep(vec![KeepAnswer::Keeps]),
    ];
    let requests = requests.iter().map(ContentRequest::encode);
    let messages = requests.chain(answers.iter().map(ContentAnswer::encode));
    let bodies = [FileBody::Inline(vec![7; 40]), FileBody::Stored(reference)];
    let bodies = bodies.map(|body| {
        let bytes = match &body {
            FileBody::Inline(content) => content.len() as u64,
            FileBody::Stored(_) => id.bytes,
        };
        let file = FileValue {
            root: id.root,
            bytes,
            modified_ms: -5,
            executable: true,
            content_type: "image/png".into(),
            properties: Vec::new(),
            body,
        };
        postcard::to_vec(&file).expect("all parts have known lengths")
    });
    [messages.collect(), bodies.to_vec()]
}

fn file_key() -> Key {
    Key::parse("photos/a.png").expect("it is a key")
}
