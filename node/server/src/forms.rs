//! Schemas of JSON that no Rust type describes, because it is parsed or written by hand.
//!
//! Only tests contain this module: `openapi.json` is written by them.

#![expect(dead_code, reason = "only the schemas are used")]

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;

use meshwork_crdt::Kind;
use meshwork_node::internals::values::bytes::DataForm;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

/// A field that may be `null`. Unlike an `Option`, it is also required, unless it has a default.
pub(super) struct OrNull<T>(PhantomData<T>);

impl<T: JsonSchema> JsonSchema for OrNull<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        Option::<T>::schema_name()
    }

    fn json_schema(schemas: &mut SchemaGenerator) -> Schema {
        let mut schema = Option::<T>::json_schema(schemas);
        schema.insert(MAY_BE_NULL.into(), true.into());
        schema
    }
}

/// Marks the schema of a field that may be `null`.
pub(super) const MAY_BE_NULL: &str = "x-null";

/// A parameter that is 0 or 1.
pub(super) struct ZeroOrOne;

impl JsonSchema for ZeroOrOne {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "ZeroOrOne".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "integer", "enum": [0, 1]})
    }
}

/// The name of a kind of values.
pub(super) struct KindForm;

impl JsonSchema for KindForm {
    fn schema_name() -> Cow<'static, str> {
        "Kind".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names: Vec<&str> = Kind::NAMED.iter().map(|row| row.2).collect();
        let pattern = format!("^({}|custom:[0-9]{{1,5}})$", names.join("|"));
        json_schema!({"type": "string", "pattern": pattern})
    }
}

/// The id of a store.
pub(super) struct ReplicaForm;

impl JsonSchema for ReplicaForm {
    fn schema_name() -> Cow<'static, str> {
        "Replica".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "pattern": "^[0-9a-f]{16}$",
            "description": "The `replica` of a member, as in `/v1/status`.",
        })
    }
}

/// The id of an element in a list. It stays the same when the element is moved.
pub(super) struct ElementForm;

impl JsonSchema for ElementForm {
    fn schema_name() -> Cow<'static, str> {
        "Element".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "pattern": "^[0-9a-f]{16}:[1-9][0-9]*$",
            "description": "The id of an element in a list. It stays the same when the element is moved.",
        })
    }
}

/// The answer of an operation.
#[derive(JsonSchema)]
#[schemars(rename = "OperationAnswer", untagged)]
pub(super) enum OperationAnswerForm {
    None,
    Changed(bool),
    Number(i128),
    Taken(DataForm),
}

/// A number of milliseconds, or `never`.
#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub(super) enum LifetimeForm {
    For(#[schemars(range(min = 1_000))] u64),
    Never(#[schemars(extend("enum" = ["never", "keep"]))] String),
}

/// A condition of a transaction.
#[derive(JsonSchema)]
#[schemars(rename = "Condition", untagged, deny_unknown_fields)]
pub(super) enum ConditionForm {
    /// The key has this value; null: there is no such key.
    Value {
        /// The key: `namespace/name`.
        key: DataForm,
        value: OrNull<DataForm>,
    },
    /// The key has not changed after this revision; 0: there is no such key.
    Unchanged {
        /// The key: `namespace/name`.
        key: DataForm,
        revision: u64,
    },
    /// The lock is held with this fencing token.
    Held {
        /// The lock: `namespace/name`.
        lock: DataForm,
        token: u64,
    },
}

/// A step of a transaction.
#[derive(JsonSchema)]
#[schemars(rename = "Step", untagged, deny_unknown_fields)]
pub(super) enum StepForm {
    /// Reads a key.
    Get {
        /// The key: `namespace/name`.
        get: DataForm,
    },
    /// Writes a key.
    Put {
        /// The key: `namespace/name`.
        put: DataForm,
        value: DataForm,
        /// The key is deleted when the lease in `lease` ends.
        #[schemars(default)]
        leased: bool,
    },
    /// Deletes a key.
    Delete {
        /// The key: `namespace/name`.
        delete: DataForm,
    },
}

/// A request that nodes make.
#[derive(JsonSchema)]
#[schemars(rename = "ServiceCall", untagged, deny_unknown_fields)]
pub(super) enum CallForm {
    /// An address to which nodes send a POST request.
    Url(String),
    Request(ServiceRequestForm),
}

/// Any request.
#[derive(JsonSchema)]
#[schemars(rename = "ServiceRequest", deny_unknown_fields)]
pub(super) struct ServiceRequestForm {
    url: String,
    #[schemars(default = "post")]
    method: String,
    #[schemars(default)]
    headers: BTreeMap<String, String>,
}

fn post() -> String {
    "POST".into()
}

/// An operation within another one, in the form of `Op`. `openapi-python-client` cannot read a
/// union that contains itself.
pub(super) struct InnerOpForm;

impl JsonSchema for InnerOpForm {
    fn schema_name() -> Cow<'static, str> {
        "FieldOp".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object",
            "properties": {"op": {"type": "string"}},
            "required": ["op"],
            "description": "An operation within another one, in the form of `Op`.",
        })
    }
}
