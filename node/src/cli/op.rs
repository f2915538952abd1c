//! `meshwork op`: any operation on a value of any kind.

use std::path::Path;

use clap::Args;
use meshwork_sync::Key;
use ureq::http::Method;

use super::client::NodeClient;
use super::exit::Failure;
use super::input::{self, read_stdin};
use super::key::Reach;
use super::until::StaysUntil;
use super::values::WriteOutput;

#[derive(Debug, Args)]
#[command(after_help = "\
The first operation on a key decides its type. `meshwork get` shows the value. By type:
  register         {\"op\":\"put\",\"value\":\"tea\"}
                   {\"op\":\"expect\",\"value\":\"tea\"}
                   {\"op\":\"beside\",\"then\":{\"op\":\"put\",\"value\":\"coffee\"}}
  fenced           {\"op\":\"put_fenced\",\"token\":7,\"value\":\"tea\"}
  counter          {\"op\":\"add\",\"amount\":-2}
  g-counter        {\"op\":\"increase\",\"amount\":2}
  bounded-counter  {\"op\":\"deposit\",\"amount\":100}
                   {\"op\":\"withdraw\",\"amount\":1}
                   {\"op\":\"give_rights\",\"to\":\"REPLICA\",\"amount\":10}
  max              {\"op\":\"max\",\"number\":3}
  min              {\"op\":\"min\",\"number\":-3}
  set              {\"op\":\"insert\",\"element\":\"red\"}
                   {\"op\":\"remove\",\"element\":\"red\"}
                   {\"op\":\"take\"}
  g-set            {\"op\":\"gather\",\"element\":\"red\"}
  rw-set           {\"op\":\"admit\",\"element\":\"ann\"}
                   {\"op\":\"ban\",\"element\":\"bob\"}
  flag             {\"op\":\"enable\"}
                   {\"op\":\"disable\"}
  dw-flag          {\"op\":\"switch\",\"on\":true}
  sequence         {\"op\":\"insert_after\",\"value\":\"buy tea\"}
                   {\"op\":\"insert_after\",\"after\":\"ELEMENT\",\"value\":\"drink it\"}
                   {\"op\":\"move_after\",\"element\":\"ELEMENT\"}
                   {\"op\":\"write_element\",\"element\":\"ELEMENT\",\"value\":\"buy milk\"}
                   {\"op\":\"remove_element\",\"element\":\"ELEMENT\"}
  map              {\"op\":\"field\",\"name\":\"n\",\"kind\":\"max\",\"then\":{\"op\":\"max\",\"number\":3}}
                   {\"op\":\"remove_field\",\"name\":\"n\",\"kind\":\"max\"}
  custom:7         {\"op\":\"merge\",\"tag\":7,\"payload\":{\"base64\":\"AQI=\"}}
                   {\"op\":\"merge_over\",\"tag\":7,\"payload\":\"9\",\"replaces\":[{\"base64\":\"AQI=\"}]}
  any              {\"op\":\"delete\"}

Write binary values, elements and names as {\"base64\":\"/w==\"}. To insert at the front of a \
list, leave out \"after\". `meshwork list show --names` prints the ELEMENT ids of a list, and \
`meshwork status --json` the REPLICA id of each member. For documents use `meshwork doc`. A value \
or a list element can have up to 16 MiB, an element of a set and a field name 64 KiB, and all that \
one key holds 32 MiB.

`beside` does an operation as a concurrent writer would: the register keeps its other values, and \
`meshwork get --siblings` shows them all.

A list of up to 500 operations is one write: either all are done, with no other write on this node \
in between, or none. Each prints one line: whether an element was new or existed, the new number, \
or the element that `take` removed. With an `expect`, the other operations are done only if the \
value is this one. For strong keys use `meshwork txn`.

Examples:
  meshwork op seats/hall-1 '{\"op\":\"deposit\",\"amount\":100}'
  meshwork op seats/hall-1 '{\"op\":\"withdraw\",\"amount\":2}' --level local
  meshwork op tags/x '[{\"op\":\"insert\",\"element\":\"a\"},{\"op\":\"insert\",\"element\":\"b\"}]'
  meshwork op door/code '[{\"op\":\"expect\",\"value\":\"1234\"},{\"op\":\"put\",\"value\":\"4321\"}]'")]
pub(crate) struct OpArgs {
    /// The key to change: namespace/name
    key: Key,
    /// The operation, or a list of operations, as JSON (see below); `-` reads standard input
    #[arg(value_name = "OPERATION")]
    op: String,
    #[command(flatten)]
    until: StaysUntil,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    answer: WriteOutput,
}

pub(crate) fn run(folder: &Path, args: &OpArgs) -> Result<(), Failure> {
    let op = match args.op.as_str() {
        "-" => read_stdin()?,
        typed => typed.into(),
    };
    let op = input::json(op, "the operation").map_err(|failure| {
        failure.hint("write it in single quotes; `meshwork op --help` lists all operations")
    })?;
    let path = args.until.on(args.reach.path("keys", &args.key));
    let door = NodeClient::open(folder)?;
    let answer = door.send(Method::POST, path, op.as_bytes())?;
    args.answer.print(&door, &args.key, &args.reach, &answer)
}
