//! The runners of a member and of a leaf in Rust.

use anyhow::{Context, Result, bail};
use meshwork::setup::SetupOptions;
use meshwork::{BlockingMesh, RequestError, ValueError};
use meshwork_crdt::{Merges, Object, Op, ReplicaId};
use meshwork_leaf::{Leaf, LeafError};
use meshwork_leaf_core::json::{refusal_code, shown_values};
use meshwork_node::internals::values::bytes::Bytes;
use meshwork_sync::{InvalidKey, WriteError};
use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::{Runner, Words};
use crate::site::PATIENCE;

pub(super) fn member(folder: &str, ticket: &str) -> Runner {
    let options = SetupOptions {
        name: Some("rust".into()),
        listen: "127.0.0.1:0".parse().ok(),
        ..SetupOptions::default()
    };
    let node = BlockingMesh::join(folder, &ticket.parse().unwrap(), &options).unwrap();
    runner(move |call, bytes| node.wait(ask_member(&node, call, bytes)))
}

pub(super) fn leaf(folder: &str, ticket: &str) -> Runner {
    let mut merges = Merges::default();
    merges.register_fn(1, |a, b| match (a, b) {
        ([b'0'..=b'9'], [b'0'..=b'9']) => Ok(a.max(b).into()),
        _ => Err(meshwork_crdt::MergeRefused),
    });
    let leaf = Leaf::options()
        .merges(merges)
        .open_or_join(folder, ticket)
        .unwrap();
    runner(move |call, bytes| ask_leaf(&leaf, call, bytes))
}

/// `ask` receives the first three words as text, and the last word as bytes.
fn runner(ask: impl Fn([&str; 3], &[u8]) -> Result<Words> + Send + 'static) -> Runner {
    Box::new(move |call| {
        let text = |at: usize| str::from_utf8(call.get(at)?).ok();
        let texts = [0, 1, 2].map(|at| text(at).unwrap_or_default());
        ask(texts, call.last().unwrap()).unwrap_or_else(|it| all([format!("!{}", code(&it))]))
    })
}

async fn ask_member(node: &BlockingMesh, call: [&str; 3], bytes: &[u8]) -> Result<Words> {
    let [call, key, text] = call;
    let (namespace, name) = key.split_once('/').unwrap_or((key, ""));
    let keys = node.mesh().namespace(namespace)?;
    let json = serde_json::from_str::<&RawValue>(text);
    Ok(match call {
        "put" => done(keys.register(name).put(bytes).await)?,
        "put_string" => done(keys.put(name, text).await)?,
        "delete" => done(keys.delete(name).await)?,
        "update" => done(keys.register(name).update_json(&json?).await)?,
        "merge" => done(keys.register(name).merge_json(&json?).await)?,
        "apply" => done(keys.write(name, operation(&text.parse()?)?).await)?,
        "counter_add" => done(keys.counter(name).add(text.parse()?).await)?,
        "set_add" => done(keys.set(name).add(bytes).await)?,
        "set_remove" => done(keys.set(name).remove(bytes).await)?,
        "list_push" => done(keys.sequence(name).push(bytes).await)?,
        "list_take" => done(keys.sequence(name).take().await)?,
        "flag_set" => done(keys.flag(name).set(text.parse()?).await)?,
        "map_put" => done(keys.map(name).register(text).put(bytes).await)?,
        "text_append" => done(keys.document(name).push_str(text).await)?,
        "log_append" => done(node.mesh().log(key)?.append(json?).await)?,
        "get_log" => {
            let page = node.mesh().log(key)?.read(Default::default()).await?;
            all(page.entries.iter().map(|it| it.json()))
        }
        "synced" => done(node.mesh().synced(PATIENCE).await)?,
        "get" => found(keys.register(name).latest().await?)?,
        "get_string" => found(keys.get::<String>(name).await?)?,
        "get_counter" => all([keys.counter(name).get().await?.to_string()]),
        "get_set" => all(keys.set(name).elements().await?),
        "get_list" => {
            let elements = keys.sequence(name).elements().await?;
            all(elements.into_iter().map(|it| it.1))
        }
        "get_flag" => all([keys.flag(name).get().await?.to_string()]),
        "get_field" => found(keys.map(name).register(text).latest().await?)?,
        "get_text" => found(keys.document(name).text().await?)?,
        "get_values" => values(&keys.read(name).await?.object, node.mesh().replica()),
        "get_keys" => {
            let (mut names, mut listed) = (keys.names(name), Words::new());
            while let Some(key) = names.next().await? {
                listed.push(BlockingMesh::text_of(&key).into());
            }
            listed
        }
        _ => bail!("lacks"),
    })
}

fn ask_leaf(leaf: &Leaf, [call, key, text]: [&str; 3], bytes: &[u8]) -> Result<Words> {
    let json = serde_json::from_str::<&RawValue>(text);
    Ok(match call {
        "put" => done(leaf.register(key).put(bytes))?,
        "put_string" => done(leaf.put(key, text))?,
        "delete" => done(leaf.delete(key))?,
        "update" => done(leaf.update(key, json?))?,
        "merge" => done(leaf.merge(key, json?))?,
        "apply" => done(leaf.apply(key, [operation(&text.parse()?)?]))?,
        "counter_add" => done(leaf.counter(key).add(text.parse()?))?,
        "set_add" => done(leaf.set(key).insert(bytes))?,
        "set_remove" => done(leaf.set(key).remove(bytes))?,
        "list_push" => done(leaf.list(key).push(bytes))?,
        "flag_set" => done(leaf.flag(key).set(text.parse()?))?,
        "map_put" => done(leaf.map(key).register(text).put(bytes))?,
        "log_append" => done(leaf.log(key).append(json?))?,
        "highest" => done(leaf.custom(key, 1).merge(bytes))?,
        "get_highest" => found(leaf.custom(key, 1).get()?)?,
        "add_together" => {
            done(leaf.transaction(|it| it.counter(key).add(1).and(it.counter(text).add(1))))?
        }
        "put_file" => done(
            leaf.upload_bytes(key, bytes)
                .and_then(|()| leaf.sync(PATIENCE)),
        )?,
        "get_file" => {
            let folder = tempfile::tempdir()?;
            let path = folder.path().join("file");
            leaf.download(key, &path)?;
            all([std::fs::read(path)?])
        }
        "synced" => done(leaf.sync(PATIENCE))?,
        "get" => found(leaf.register(key).latest()?)?,
        "get_string" => found(leaf.get::<String>(key)?)?,
        "get_counter" => all([leaf.counter(key).get()?.to_string()]),
        "get_set" => all(leaf.set(key).get()?),
        "get_list" => all(leaf.list(key).get()?),
        "get_flag" => all([leaf.flag(key).get()?.to_string()]),
        "get_field" => found(leaf.map(key).register(text).latest()?)?,
        "get_values" => values(&leaf.object(key)?, leaf.replica()),
        "get_keys" => all(leaf.keys(key)?),
        _ => bail!("lacks"),
    })
}

fn operation(json: &Json) -> Result<Op> {
    let bytes = |name: &str| Bytes::deserialize(&json[name]).map(|it| it.0.into_owned());
    let text = |name: &str| json[name].to_string().replace('"', "");
    Ok(match text("op").as_str() {
        "max" => Op::Max(text("number").parse()?),
        "min" => Op::Min(text("number").parse()?),
        "increase" => Op::Increase(text("amount").parse()?),
        "deposit" => Op::Deposit(text("amount").parse()?),
        "withdraw" => Op::Withdraw(text("amount").parse()?),
        "switch" => Op::Switch(text("on").parse()?),
        "gather" => Op::Gather(bytes("element")?),
        "admit" => Op::Admit(bytes("element")?),
        "write_element" => Op::WriteElement {
            element: text("element").parse()?,
            value: bytes("value")?,
        },
        "put_fenced" => Op::PutFenced {
            token: text("token").parse()?,
            value: bytes("value")?,
        },
        "merge" => Op::Merge {
            tag: text("tag").parse()?,
            payload: bytes("payload")?,
        },
        "field" => Op::Field {
            name: bytes("name")?,
            kind: text("kind").parse()?,
            op: operation(&json["then"])?.into(),
        },
        other => bail!("add `{other}` to rust.rs"),
    })
}

fn code(error: &anyhow::Error) -> String {
    use {RequestError::Refused, ValueError::Write};
    match (error.downcast_ref(), error.downcast_ref()) {
        _ if error.is::<InvalidKey>() => "bad_key",
        (Some(ValueError::Key(_)), _) | (_, Some(LeafError::Key(_))) => "bad_key",
        (Some(ValueError::WrongKind { .. }), _) => "wrong_kind",
        (Some(Write(Refused(WriteError::Apply(it)))), _) | (_, Some(LeafError::Apply(it))) => {
            refusal_code(it)
        }
        (Some(Write(Refused(WriteError::ValueTooLarge { .. }))), _)
        | (_, Some(LeafError::TooLarge)) => "too_large",
        (_, Some(LeafError::NoFile(_))) => "not_found",
        _ => return error.to_string(),
    }
    .into()
}

fn values(object: &Object, replica: ReplicaId) -> Words {
    let values = shown_values(object, replica);
    all(values.iter().map(|it| serde_json::to_vec(it).unwrap()))
}

fn done<T, E>(result: Result<T, E>) -> Result<Words, E> {
    result.map(|_| Words::new())
}

fn found(value: Option<impl Into<Vec<u8>>>) -> Result<Words> {
    Ok(all([value.context("not_found")?]))
}

fn all(words: impl IntoIterator<Item: Into<Vec<u8>>>) -> Words {
    words.into_iter().map(Into::into).collect()
}
