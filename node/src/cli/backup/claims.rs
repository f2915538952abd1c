//! Restores claims. The voters decide them again, so that they stay won.

use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork_sync::Key;
use serde_json::{Value as Json, json};

use super::REACH;
use super::rewrite::unwritable;
use crate::cli::api_path::ApiPath;
use crate::cli::claim;
use crate::cli::client::NodeClient;
use crate::cli::exit::Failure;

/// Reserves a namespace for claims.
pub(super) fn reserve(door: &NodeClient, name: &str) -> Result<(), Failure> {
    let path = ApiPath::from("claims").within(REACH.timeout);
    door.post::<Json>(path, &json!({"name": name})).map(drop)
}

pub(super) fn claim_again(door: &NodeClient, key: &Key, line: &Json) -> Result<(), Failure> {
    let value = line
        .pointer("/values/0/value")
        .cloned()
        .ok_or_else(unwritable)?;
    let Bytes(value) = serde_json::from_value(value)?;
    claim::check_won(key, &claim::claim(door, key, &value, REACH.timeout)?)
}
