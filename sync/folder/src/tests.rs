//! The entry of a file under the law kit: a register in which a save replaces only the versions
//! that its author had opened, and which a folder shows as one file for each content.

use std::cmp::Reverse;

use meshwork_crdt::laws::proptest::{option, prelude::*};
use meshwork_crdt::laws::{By, Effort, Law, Sketch, Write, hunt};
use meshwork_crdt::{CausalContext, Dot, Merges, Object, Op, ReplicaId};

use crate::trees::shown_versions;
use crate::{Content, FileVersion, ShownVersion, VersionId};

/// Replaces the file that has the content `opened`. Without a new content, it deletes this file.
#[derive(Clone, Debug)]
struct Save {
    opened: u8,
    content: Option<u8>,
}

fn dot(id: &VersionId) -> Dot {
    Dot::new(ReplicaId::from_bytes(id.writer), id.number)
}

fn files(entry: &Object) -> Vec<ShownVersion> {
    let mut values = Vec::from_iter(entry.as_register().into_iter().flat_map(|it| it.siblings()));
    values.sort_by_key(|(dot, hlc, _)| Reverse((*hlc, *dot)));
    let versions = values.into_iter().map(|(dot, _, value)| FileVersion {
        id: VersionId {
            writer: dot.replica.to_bytes(),
            number: dot.counter,
        },
        content: Content {
            hash: value.as_slice().try_into().unwrap(),
            bytes: 1,
        },
        modified_ms: 0,
        executable: false,
    });
    shown_versions(&Vec::from_iter(versions))
}

fn save(entry: &mut Object, by: &By, save: &Save) -> Option<Object> {
    let opened = files(entry)
        .into_iter()
        .find(|it| it.content.hash[0] == save.opened);
    let seen = CausalContext::from_dots(opened.iter().flat_map(|it| &it.ids).map(dot));
    let op = save.content.map_or(Op::Delete, |it| Op::Put(vec![it; 32]));
    let delta = entry
        .apply_over(&by.stamp, &op, &seen, &Merges::default())
        .ok()?;
    entry.join(&delta);
    Some(delta)
}

/// Each content of a live save is one file with all these saves, the latest first.
fn model(entry: &Object, received: &[Write<Save>], all: &[Write<Save>]) -> Result<(), String> {
    let mut live = Write::live(received, all, |later, it| {
        it.op.content == Some(later.op.opened)
    });
    live.retain(|it| it.op.content.is_some());
    live.sort_by_key(|it| Reverse((it.by.stamp.hlc, it.by.stamp.dot)));
    let mut expected = Vec::new();
    while let Some(content) = live.first().and_then(|it| it.op.content) {
        let saves = live.extract_if(.., |it| it.op.content == Some(content));
        expected.push((content, Vec::from_iter(saves.map(|it| it.by.stamp.dot))));
    }
    let described = |it: &ShownVersion| (it.content.hash[0], it.ids.iter().map(dot).collect());
    let found = Vec::from_iter(files(entry).iter().map(described));
    (found == expected)
        .then_some(())
        .ok_or_else(|| format!("{found:?} is not {expected:?}"))
}

#[test]
fn entries_keep_the_laws() {
    let ops = || {
        let parts = (0..3_u8, option::weighted(0.8, 0..3_u8));
        parts
            .prop_map(|(opened, content)| Save { opened, content })
            .boxed()
    };
    let subject = Sketch::<_, _>::new(ops, save, Object::join).judged(model);
    let laws = [Law::JOINS, Law::DELTAS, Law::REPLICAS].concat();
    let effort = Effort {
        histories: 60,
        ..Effort::default()
    };
    hunt(&subject, &laws, &effort).unwrap_or_else(|broken| panic!("{broken}"));
}
