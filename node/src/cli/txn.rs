//! `meshwork cas` and `meshwork txn`: change strong keys only if they have the expected values.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::strong::{StrongValue, TransactionResult};
use meshwork_sync::Key;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::input::{self, read_file, read_stdin};
use super::key::{self, as_json, to_json};
use super::output;
use super::show;
use super::values::WriteOutput;

#[derive(Debug, Args)]
#[command(after_help = "\
Compare and set: writes the value only if the key has the expected one, with no other write in \
between. Otherwise nothing is written, the present value is reported, and the exit code is 6. The \
namespace must be strong: create it with `meshwork namespace create bank --strong`. A value can \
have up to 256 KiB.

Examples:
  meshwork cas bank/alice --expect 100 70
  meshwork cas bank/alice --absent 100")]
pub(crate) struct CasArgs {
    /// The strong key to write: namespace/name
    key: Key,
    /// Write only if the key has this value
    #[arg(
        long,
        value_name = "VALUE",
        allow_hyphen_values = true,
        required_unless_present = "absent"
    )]
    expect: Option<String>,
    /// Write only if the key does not exist
    #[arg(long, conflicts_with = "expect")]
    absent: bool,
    /// The new value; `-` reads standard input
    #[arg(allow_hyphen_values = true)]
    value: String,
    #[command(flatten)]
    patience: Patience,
    #[command(flatten)]
    answer: WriteOutput,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Fields of the transaction:
  if     conditions, which must all hold: a key has this value (null: it does not exist), a key
         has not changed since this revision, or a lock is held with this token
  then   steps if they hold: get, put with a value, delete
  else   steps if they do not hold
  with   web services that take part: each prepares, and commits if all have prepared and the
         conditions hold; otherwise each aborts
  write  changes of ordinary keys, in the forms of `meshwork op --help`
  id     a name of your choice: a second transaction with the same id does nothing

Prints whether `then` or `else` was done, the revision, and what each step found. The exit code is \
0 in both cases; `succeeded` in the output says whether the conditions held.

With `with` or `write` the transaction continues after --timeout, on any node: `meshwork saga \
show` shows its state under the name that is printed.

Write binary values as {\"base64\": \"...\"}. A value can have up to 256 KiB, a transaction up to \
512 KiB and 128 conditions and steps.

Example:
  meshwork txn - <<'END'
  {\"if\":   [{\"key\": \"bank/alice\", \"value\": \"100\"}, {\"lock\": \"jobs/nightly\", \"token\": 7}],
   \"then\": [{\"put\": \"bank/alice\", \"value\": \"70\"}, {\"put\": \"bank/bob\", \"value\": \"30\"}],
   \"else\": [{\"get\": \"bank/alice\"}, {\"get\": \"bank/bob\"}]}
  END

A transaction with a web service and an ordinary key:
  {\"if\":    [{\"key\": \"bank/alice\", \"value\": \"100\"}],
   \"then\":  [{\"put\": \"bank/alice\", \"value\": \"70\"}],
   \"with\":  [{\"name\": \"card\", \"prepare\": \"https://card.example/holds\",
              \"commit\": \"https://card.example/charges\", \"abort\": \"https://card.example/undo\"}],
   \"write\": [{\"key\": \"receipts/7\", \"do\": {\"op\": \"put\", \"value\": \"30 euros\"}}],
   \"input\": {\"euros\": 30}}")]
pub(crate) struct TxnArgs {
    /// A file with the transaction as JSON; `-` reads standard input
    file: PathBuf,
    #[command(flatten)]
    patience: Patience,
}

/// The timeout of a request to the strong group.
#[derive(Clone, Copy, Debug, Args)]
struct Patience {
    /// How long to wait: up to 60s, or auto for 5s of silence
    #[arg(long, default_value = "auto", value_parser = key::timeout, value_name = "TIME", allow_hyphen_values = true)]
    timeout: Duration,
}

impl Patience {
    fn transact<T: DeserializeOwned>(
        self,
        door: &NodeClient,
        transaction: &str,
    ) -> Result<T, Failure> {
        let path = ApiPath::from("strong/txn").within(self.timeout);
        door.send(Method::POST, path, transaction.as_bytes())
            .inspect(|_| super::losses::warn_of_lone_voter(door, None))
    }
}

pub(crate) fn cas(folder: &Path, args: &CasArgs) -> Result<(), Failure> {
    let value = match args.value.as_str() {
        "-" => read_stdin()?,
        value => value.as_bytes().to_vec(),
    };
    let expected = args.expect.as_deref();
    let transaction = cas_transaction(&args.key, expected, &value).to_string();
    let door = NodeClient::open(folder)?;
    let answer: WithJson<TransactionResult<'_>> = args.patience.transact(&door, &transaction)?;
    match answer.succeeded {
        true if args.answer.json => output::json(&answer),
        true => Ok(()),
        false => {
            let found = answer.found.first().and_then(Option::as_ref);
            Err(Failure::new(Exit::Refused, mismatch(&args.key, found)))
        }
    }
}

fn cas_transaction(key: &Key, expected: Option<&str>, value: &[u8]) -> Json {
    let key = as_json(key);
    json!({
        "if": [{"key": key, "value": expected}],
        "then": [{"put": key, "value": to_json(value)}],
        "else": [{"get": key}],
    })
}

/// Reports the value that the key has instead of the expected one.
fn mismatch(key: &Key, found: Option<&StrongValue<'_>>) -> String {
    match found {
        Some(found) => format!(
            "nothing was written: {key} is {} (revision {})",
            show::text(&found.value),
            found.revision
        ),
        None => format!("nothing was written: {key} does not exist"),
    }
}

pub(crate) fn run(folder: &Path, args: &TxnArgs) -> Result<(), Failure> {
    let transaction = input::json(read_file(&args.file)?, "the transaction")
        .map_err(|failure| failure.hint("`meshwork txn --help` shows an example"))?;
    let door = NodeClient::open(folder)?;
    output::json(&args.patience.transact::<Json>(&door, &transaction)?)
}

#[cfg(test)]
mod tests {
    use meshwork::internals::doors::answers::bytes::Bytes;

    use super::*;

    #[test]
    fn absence_is_expected_as_null() {
        let key = Key::parse("bank/alice").unwrap();
        let absent = cas_transaction(&key, None, b"\xff");
        assert_eq!(
            absent,
            json!({
                "if": [{"key": "bank/alice", "value": null}],
                "then": [{"put": "bank/alice", "value": {"base64": "/w=="}}],
                "else": [{"get": "bank/alice"}],
            })
        );
        let empty = cas_transaction(&key, Some(""), b"x");
        assert_eq!(empty.pointer("/if/0/value"), Some(&json!("")));
    }

    #[test]
    fn what_was_found_is_told_without_its_control_characters() {
        let key = Key::parse("bank/alice").unwrap();
        let found = StrongValue {
            value: Bytes(b"9\x1b5".into()),
            revision: 3,
        };
        assert!(mismatch(&key, Some(&found)).ends_with("bank/alice is 9\\u{1b}5 (revision 3)"));
        assert!(mismatch(&key, None).ends_with("bank/alice does not exist"));
    }
}
