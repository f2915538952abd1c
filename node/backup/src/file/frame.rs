//! The *frame* of a key: its replicated state without the values that its line shows anyway.

use std::borrow::Cow;
use std::collections::BTreeMap;

use data_encoding::BASE64;
use meshwork_node::internals::backup::{decode, encode};
use meshwork_sync::{Item, Key};
use serde_bytes::ByteBuf;
use serde_json::Value as Json;

/// The hash of the key and its state, pairs of literal bytes and the number of a value, and the rest.
type Frame = ([u8; 8], Vec<(ByteBuf, usize)>, ByteBuf);

/// A reference to a shorter value would save nothing.
const VALUE_BYTES_MIN: usize = 8;

pub(super) fn frame_of(state: &Item, line: &Json) -> Vec<u8> {
    let (values, mut numbers) = (values_of(line), BTreeMap::<&[u8], usize>::new());
    numbers.extend(values.iter().map(|it| &**it).zip(0..));
    let (mut rest, mut pairs, mut literal) = (state.object.as_slice(), Vec::new(), ByteBuf::new());
    while let Some((byte, later)) = rest.split_first() {
        let nearest = numbers.range::<&[u8], _>(..=rest).next_back();
        rest = match nearest.and_then(|(value, number)| Some((rest.strip_prefix(*value)?, *number)))
        {
            Some((later, number)) => {
                pairs.push((std::mem::take(&mut literal), number));
                later
            }
            None => {
                literal.push(*byte);
                later
            }
        };
    }
    let frame: Frame = (hash_of(state), pairs, literal);
    encode(&frame)
}

/// Returns the state, unless the key or a value of the line was edited.
pub(super) fn state_of(key: &Key, frame: &[u8], line: &Json) -> Option<Item> {
    let ((hash, pairs, rest), values): (Frame, _) = (decode(frame)?, values_of(line));
    let mut object = Vec::new();
    for (literal, number) in pairs {
        object.extend_from_slice(&literal);
        object.extend_from_slice(values.get(number)?);
        (object.len() <= super::text::LINE_BYTES_MAX).then_some(())?;
    }
    object.extend_from_slice(&rest);
    Some(Item {
        key: key.clone(),
        object,
    })
    .filter(|it| hash_of(it) == hash)
}

fn hash_of(state: &Item) -> [u8; 8] {
    let hash = blake3::Hasher::new()
        .update(&encode(&state.key))
        .update(&state.object)
        .finalize();
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// Lists the texts and binary values of a line. Their order is part of the format.
fn values_of(line: &Json) -> Vec<Cow<'_, [u8]>> {
    let mut open = Vec::from_iter(
        ["values", "chunks"]
            .into_iter()
            .filter_map(|it| Some((it, line.get(it)?))),
    );
    let mut values = Vec::new();
    while let Some((name, json)) = open.pop() {
        match json {
            Json::String(text) if matches!(name, "base64" | "chunks") => {
                values.extend(BASE64.decode(text.as_bytes()).map(Cow::Owned))
            }
            Json::String(text) => values.push(text.as_bytes().into()),
            Json::Array(elements) => open.extend(elements.iter().map(|it| (name, it))),
            Json::Object(fields) => open.extend(super::checksum::by_name(fields)),
            Json::Null | Json::Bool(_) | Json::Number(_) => {}
        }
    }
    values.retain(|it| it.len() >= VALUE_BYTES_MIN);
    values
}
