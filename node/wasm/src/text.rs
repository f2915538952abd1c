//! The calls to the editor of one text, and the chunks that it gets from the replica.

use meshwork_crdt::{CausalContext, Dot, Limits, Object, PlainEditor, ReplicaId};
use meshwork_leaf_core::encode;

use crate::json::{Arguments, Failure, Json, list, object};

/// Encodes the dots of all chunks of a document, and the chunks that an editor has not `read`.
pub(crate) fn chunks_for(found: Option<&Object>, read: &[u8]) -> Vec<u8> {
    let read = CausalContext::decode(read, &Limits::LOCAL).unwrap_or_default();
    let (mut live, mut new) = (CausalContext::new(), Vec::new());
    for (dot, chunk) in found
        .and_then(Object::as_document)
        .iter()
        .flat_map(|it| it.chunks())
    {
        live.insert(dot);
        new.extend((!read.contains(dot)).then_some((dot, chunk)));
    }
    encode(&(live, new))
}

pub(crate) fn call(
    editor: &mut Option<PlainEditor>,
    json: &[u8],
    payload: &[u8],
    out: &mut Vec<u8>,
) -> Result<String, Failure> {
    answer(editor, &Arguments::parse(json)?, payload, out).ok_or_else(|| {
        Failure::new(
            "not_plain_text",
            "the document has marks or other content than a text: use `remote`, or automerge-repo",
        )
    })
}

/// Returns the text of refused `chunks`, together with the present document if that is a plain text.
fn recover(arguments: &Arguments<'_>, payload: &[u8]) -> Option<String> {
    let (_, present): (CausalContext, Vec<(Dot, &[u8])>) = postcard::from_bytes(payload).ok()?;
    let refused: Vec<Vec<u8>> = arguments.each("chunks").filter_map(Json::read).collect();
    let reader = ReplicaId::from_bytes([0; 8]);
    [present, Vec::new()].into_iter().find_map(|mut chunks| {
        chunks.extend(
            (1..)
                .zip(&refused)
                .map(|(at, it)| (Dot::new(reader, at), it.as_slice())),
        );
        let mut editor = PlainEditor::new(reader, &[0; 8], Vec::new())?;
        editor.follow(CausalContext::new(), &chunks, &mut [])?;
        Some(editor.text())
    })
}

fn answer(
    editor: &mut Option<PlainEditor>,
    arguments: &Arguments<'_>,
    payload: &[u8],
    out: &mut Vec<u8>,
) -> Option<String> {
    let number = |name| arguments.raw(name).parse().ok();
    match arguments.get::<String>("call").ok()?.as_str() {
        "open" => {
            let session: Vec<u8> = arguments.get("run").ok()?;
            *editor = PlainEditor::new(arguments.get("replica").ok()?, &session, payload.into());
        }
        "open_template" => {
            *editor = PlainEditor::new(ReplicaId::from_bytes([0; 8]), payload, Vec::new());
        }
        "heads" => *out = editor.as_ref()?.heads().concat(),
        "read" => *out = editor.as_ref()?.chunks_read().encode(),
        "follow" => {
            let (live, new): (_, Vec<(Dot, &[u8])>) = postcard::from_bytes(payload).ok()?;
            let mut carets =
                Vec::from_iter(arguments.each("carets").filter_map(|it| it.parse().ok()));
            let editor = editor.as_mut()?;
            let earlier = editor.visible_spans();
            let has_changed = editor.follow(live, &new, &mut carets)?;
            let splices = match has_changed {
                true => editor.splices_since(earlier)?,
                false => Vec::new(),
            };
            let numbers = |all: &[usize]| list(all.iter().map(usize::to_string));
            return Some(object(&[
                ("hasChanged", has_changed.json()),
                ("carets", numbers(&carets)),
                ("splices", list(splices.iter().map(|it| numbers(it)))),
            ]));
        }
        "recover" => *out = recover(arguments, payload)?.into(),
        "text" => *out = editor.as_ref()?.text().into(),
        "splice" => editor.as_mut()?.splice(
            number("at")?,
            number("remove")?,
            str::from_utf8(payload).ok()?,
        )?,
        "commit" => *out = editor.as_mut()?.commit()?,
        "pack" => {
            if let Some((chunk, packs)) = editor.as_ref()?.pack(payload.into()) {
                return Some(object(&[
                    ("chunk", chunk.json()),
                    ("packs", packs.encode().json()),
                ]));
            }
        }
        _ => return None,
    }
    Some(String::new())
}
