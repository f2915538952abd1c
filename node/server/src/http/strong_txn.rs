//! `/v1/strong/txn`: reads and changes several keys at one revision.

use axum::response::{IntoResponse, Response};
use meshwork_node::strong::{
    Branch, Condition, KeyOp, Outcome, Owner, Request, Revision, Token, Transaction,
};
use meshwork_sync::Key;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::ops::Data;
use super::strong_request::{StrongOptions, strong_value, unexpected};
use super::two_phase::{self, JsonParticipant, JsonWrite};
use super::{Door, DoorFailure, Json, Parsed};
use crate::answers::strong::TransactionResult;

/// A transaction as a client writes it.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Transaction"))]
#[serde(default, deny_unknown_fields)]
pub(super) struct JsonTransaction {
    /// The conditions.
    #[serde(rename = "if")]
    #[cfg_attr(test, schemars(with = "Vec<crate::forms::ConditionForm>"))]
    conditions: Vec<JsonCondition>,
    /// The steps if all conditions hold.
    #[cfg_attr(test, schemars(with = "Vec<crate::forms::StepForm>"))]
    then: Vec<JsonStep>,
    /// The steps if a condition does not hold.
    #[serde(rename = "else")]
    #[cfg_attr(test, schemars(with = "Vec<crate::forms::StepForm>"))]
    otherwise: Vec<JsonStep>,
    /// Services that take part. Each is asked to prepare. If all have prepared and all conditions
    /// hold, `then` is carried out and the services commit. Otherwise all abort.
    pub(super) with: Vec<JsonParticipant>,
    /// Changes of ordinary keys, made after the decision to commit: put, add, insert, remove and
    /// delete.
    pub(super) write: Vec<JsonWrite>,
    /// With `with` or `write`: the input for the services.
    pub(super) input: Value,
    /// With `with` or `write`: the id of the transaction. Repeated requests with the same id carry
    /// it out only once.
    pub(super) id: Option<String>,
}

/// `{"key":…,"value":…|null}`, `{"key":…,"revision":…}` or `{"lock":…,"token":…}`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct JsonCondition {
    key: Option<Data>,
    #[serde(deserialize_with = "given")]
    value: Option<Option<Data>>,
    revision: Option<u64>,
    lock: Option<Data>,
    token: Option<u64>,
}

/// `{"get":…}`, `{"put":…,"value":…}` or `{"delete":…}`. With `"leased":true`, a key that is put is
/// deleted at the end of the given lease.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct JsonStep {
    get: Option<Data>,
    put: Option<Data>,
    value: Option<Data>,
    leased: bool,
    delete: Option<Data>,
}

pub(super) async fn transact(
    door: Door,
    wishes: StrongOptions,
    Parsed(transaction): Parsed<JsonTransaction>,
) -> Result<Response, DoorFailure> {
    if !transaction.with.is_empty() || !transaction.write.is_empty() {
        return two_phase::transact(&door, &wishes, transaction).await;
    }
    if transaction.id.is_some() || !transaction.input.is_null() {
        let message = "`id` and `input` need a transaction with services or ordinary keys: add `with` or `write`";
        return Err(DoorFailure::bad("bad_step", message));
    }
    let transaction = Transaction::try_from(transaction)?;
    let mut steps = transaction.then.iter().chain(&transaction.otherwise);
    if wishes.lease.is_none() && steps.any(is_leased) {
        let message = "a step writes a leased key, but the request names no lease: add ?lease=…";
        return Err(DoorFailure::bad("bad_step", message));
    }
    let transact = Request::Transact(transaction);
    let Outcome::Done {
        revision,
        branch,
        found,
    } = wishes.act(&door, transact).await?
    else {
        return Err(unexpected());
    };
    let answer = TransactionResult {
        succeeded: branch == Branch::Then,
        revision: revision.0,
        found: found.into_iter().map(|it| it.map(strong_value)).collect(),
    };
    Ok(Json(answer).into_response())
}

fn is_leased(step: &KeyOp) -> bool {
    matches!(
        step,
        KeyOp::Put {
            owner: Owner::Session,
            ..
        }
    )
}

impl TryFrom<JsonTransaction> for Transaction {
    type Error = DoorFailure;

    fn try_from(json: JsonTransaction) -> Result<Self, DoorFailure> {
        Ok(Self {
            conditions: all(json.conditions)?,
            then: all(json.then)?,
            otherwise: all(json.otherwise)?,
        })
    }
}

impl TryFrom<JsonCondition> for Condition {
    type Error = DoorFailure;

    fn try_from(json: JsonCondition) -> Result<Self, DoorFailure> {
        match json {
            JsonCondition {
                key: Some(key),
                value: Some(value),
                revision: None,
                lock: None,
                token: None,
            } => Ok(Self::Value {
                key: parse(&key)?,
                value: value.map(|Data(value)| value),
            }),
            JsonCondition {
                key: Some(key),
                value: None,
                revision: Some(revision),
                lock: None,
                token: None,
            } => Ok(Self::Unchanged {
                key: parse(&key)?,
                since: Revision(revision),
            }),
            JsonCondition {
                key: None,
                value: None,
                revision: None,
                lock: Some(lock),
                token: Some(token),
            } => Ok(Self::Held {
                lock: parse(&lock)?,
                token: Token(token),
            }),
            _ => Err(DoorFailure::bad(
                "bad_condition",
                "a condition must have a key and either a value or a revision, or a lock and a token",
            )),
        }
    }
}

impl TryFrom<JsonStep> for KeyOp {
    type Error = DoorFailure;

    fn try_from(json: JsonStep) -> Result<Self, DoorFailure> {
        let JsonStep {
            get,
            put,
            value,
            leased,
            delete,
        } = json;
        match (get, put, value, delete) {
            (Some(key), None, None, None) if !leased => Ok(Self::Get { key: parse(&key)? }),
            (None, Some(key), Some(Data(value)), None) => Ok(Self::Put {
                key: parse(&key)?,
                value,
                owner: if leased {
                    Owner::Session
                } else {
                    Owner::Nobody
                },
            }),
            (None, None, None, Some(key)) if !leased => Ok(Self::Delete { key: parse(&key)? }),
            _ => Err(DoorFailure::bad(
                "bad_step",
                "a step must be one of get, put with a value (which may be leased), and delete",
            )),
        }
    }
}

fn all<T: TryInto<U, Error = DoorFailure>, U>(parts: Vec<T>) -> Result<Vec<U>, DoorFailure> {
    parts.into_iter().map(T::try_into).collect()
}

/// Parses a key in JSON: `namespace/name`, in base64 if it is not valid UTF-8.
pub(super) fn parse(Data(text): &Data) -> Result<Key, DoorFailure> {
    let slash = text.iter().position(|byte| *byte == b'/');
    let (namespace, name) = text.split_at(slash.unwrap_or(text.len()));
    let namespace = String::from_utf8_lossy(namespace);
    Ok(Key::new(&namespace, name.get(1..).unwrap_or_default())?)
}

/// Distinguishes `null` from an absent field.
fn given<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<Data>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<Transaction, String> {
        let parsed: JsonTransaction = serde_json::from_str(json).map_err(|e| e.to_string())?;
        parsed.try_into().map_err(|failure| format!("{failure:?}"))
    }

    #[test]
    fn every_condition_and_step_is_read() {
        let json = r#"{"if":[{"key":"n/a","value":"1"},{"key":"n/a","value":null},{"key":"n/a","revision":3},
            {"lock":"n/a","token":4}],"then":[{"get":"n/a"},{"put":"n/a","value":{"base64":"/w=="}},
            {"put":"n/a","value":"","leased":true}],"else":[{"delete":"n/a"}]}"#;
        let key = Key::parse("n/a").unwrap();
        let value = |value: Option<&[u8]>| Condition::Value {
            key: key.clone(),
            value: value.map(<[u8]>::to_vec),
        };
        let held = Condition::Held {
            lock: key.clone(),
            token: Token(4),
        };
        let unchanged = Condition::Unchanged {
            key: key.clone(),
            since: Revision(3),
        };
        let put = KeyOp::Put {
            key: key.clone(),
            value: vec![0xff],
            owner: Owner::Nobody,
        };
        let leased = KeyOp::Put {
            key: key.clone(),
            value: vec![],
            owner: Owner::Session,
        };
        let get = KeyOp::Get { key: key.clone() };
        let wanted = Transaction {
            conditions: vec![value(Some(b"1")), value(None), unchanged, held],
            then: vec![get, put, leased],
            otherwise: vec![KeyOp::Delete { key: key.clone() }],
        };
        assert_eq!(read(json), Ok(wanted));
        assert_eq!(read("{}"), Ok(Transaction::default()));
    }

    #[test]
    fn what_means_two_things_or_none_is_refused() {
        for condition in [
            r#"{"key":"n/a"}"#,
            r#"{"value":"1"}"#,
            r#"{"key":"n/a","value":"1","revision":1}"#,
            r#"{"key":"n/a","token":1}"#,
            r#"{"lock":"n/a"}"#,
            r#"{"lock":"n/a","token":null}"#,
            r#"{"key":"no-slash","value":"1"}"#,
            r#"{"key":"n/a","value":1}"#,
            r#"{"key":"n/a","values":"1"}"#,
        ] {
            assert!(
                read(&format!(r#"{{"if":[{condition}]}}"#)).is_err(),
                "{condition}"
            );
        }
        for step in [
            r#"{}"#,
            r#"{"put":"n/a"}"#,
            r#"{"put":"n/a","value":null}"#,
            r#"{"get":"n/a","delete":"n/a"}"#,
            r#"{"get":"n/a","value":"1"}"#,
            r#"{"delete":"n/"}"#,
            r#"{"delete":"n/a","leased":true}"#,
            r#"{"get":"n/a","leased":true}"#,
        ] {
            assert!(read(&format!(r#"{{"then":[{step}]}}"#)).is_err(), "{step}");
        }
    }
}
