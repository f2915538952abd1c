//! The answer to a request that failed.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The answer to a request that failed or was refused.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Failure"))]
pub struct FailureAnswer<A = Json> {
    /// The reason.
    pub error: FailureReason,
    /// For a list of operations that was carried out, but not acknowledged at the requested
    /// consistency level: the answer of each operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<Vec<A>>,
}

/// The reason of a failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(transform = describe_violation))]
pub struct FailureReason {
    /// The reason for programs, such as `not_found`.
    pub code: Cow<'static, str>,
    /// The reason for people.
    pub message: String,
}

#[cfg(test)]
fn describe_violation(schema: &mut schemars::Schema) {
    let fields = schema
        .get_mut("properties")
        .and_then(Json::as_object_mut)
        .unwrap();
    for (name, about) in [
        ("field", "the path of the field"),
        ("rule", "the broken keyword"),
    ] {
        let about = format!("For a request that fails with the code `schema`: {about}.");
        fields.insert(
            name.into(),
            serde_json::json!({"type": "string", "description": about}),
        );
    }
}
