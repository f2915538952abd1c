//! Operations in the form of the HTTP API, and the updates of records.

use meshwork_crdt::{ApplyOp, Dot, Kind, Object, Op, ReplicaId, operations};
use meshwork_leaf_core::{RecordFields, Refusal, RejectChange, edited_fields, is_edit};

use crate::json::{Arguments, Failure, Json, data, list, object};

type OpBytes = Vec<u8>;
type OpElement = Dot;
type OpKind = Kind;
type OpReplica = ReplicaId;

macro_rules! json_form {
    ($(
        $(#[$_about:meta])+
        $op:ident
            $(($(#[$_about_value:meta])+ $value:ident: $of:ty))?
            $({$($(#[$_about_field:meta])+ $field:ident: $of_field:ty,)+})?
            $(=> $_kind:ident)?;
    )+) => {
        fn read(json: &str, depth: usize) -> Result<Op, Failure> {
            let fields = Arguments::parse(json.as_bytes())?;
            let name: String = fields.get("op")?;
            $(if name == snake_case(stringify!($op)) {
                return Ok(Op::$op
                    $((fields.get::<$of>(stringify!($value))?))?
                    $({$($field: fields.get::<$of_field>(stringify!($field))?,)+})?);
            })+
            if name != "field" || depth > DEPTH_MAX {
                let message = format!("a replica cannot apply `{name}`: use `remote.apply`");
                return Err(Failure::new("bad_json", message));
            }
            let op = read(fields.raw("then"), depth + 1)?.into();
            Ok(Op::Field { name: fields.get("name")?, kind: fields.get("kind")?, op })
        }

        fn write(operation: &Op) -> String {
            match operation {
                $(Op::$op $(($value))? $({$($field),+})? => object(&[
                    ("op", snake_case(stringify!($op)).json()),
                    $((stringify!($value), $value.json()),)?
                    $($((stringify!($field), $field.json()),)+)?
                ]),)+
                Op::Field { name, kind, op } => object(&[
                    ("op", data(b"field")),
                    ("name", name.json()),
                    ("kind", kind.json()),
                    ("then", write(op)),
                ]),
                Op::Chunk(_) | Op::Pack { .. } | Op::Expire { .. } => "null".into(),
            }
        }
    };
}

operations!(json_form);

/// Protects the stack. The limit of maps is lower.
const DEPTH_MAX: usize = 100;

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

/// Returns the operations for `ops`, or for `edits`: the JSON of each field, as a string.
pub(crate) fn operations_of(change: &Arguments<'_>, before: &Object) -> Result<Vec<Op>, Failure> {
    if !change.0.contains_key("edits") {
        return change.each("ops").map(|it| read(it, 0)).collect();
    }
    let fields = Arguments::parse(change.raw("edits").as_bytes())?;
    let edits = fields
        .0
        .keys()
        .map(|name| fields.get::<String>(name))
        .collect::<Result<Vec<_>, _>>()?;
    let record = RecordFields::of(before).ok_or(RejectChange::Apply(ApplyOp::NoRecord))?;
    Ok(record.update(fields.0.into_keys().zip(edits.iter().map(String::as_bytes))))
}

/// Returns the `ops` and the `edits` of a change.
pub(crate) fn content_of(operations: &[Op]) -> String {
    let plain = operations.iter().filter(|it| !is_edit(it));
    let mut fields = vec![("ops", list(plain.map(write)))];
    if let Some(edits) = edited_fields(operations) {
        let edits = Vec::from_iter(edits.into_iter().map(|(name, it)| (name, data(it))));
        fields.push(("edits", object(&edits)));
    }
    object(&fields)
}

impl From<RejectChange> for Failure {
    fn from(rejected: RejectChange) -> Self {
        match rejected {
            RejectChange::NotAllowed => Refusal::NotAllowed.into(),
            RejectChange::QueueFull => Self::new(
                "queue_full",
                "too many changes wait: sync, or dismiss refused ones",
            ),
            RejectChange::TooLarge => Self::new(
                "too_large",
                "a change can have at most 256 KiB, and updated fields count twice: use several keys, or a file",
            ),
            RejectChange::Unsupported => Self::new("bad_json", "a change needs an operation"),
            RejectChange::Apply(error) => {
                let code = match error {
                    ApplyOp::WrongKind { .. } | ApplyOp::NoRecord => "wrong_kind",
                    ApplyOp::TooLarge { .. } | ApplyOp::TooMany { .. } => "too_large",
                    ApplyOp::FencedOff(_) => "fenced_off",
                    ApplyOp::NoRights(_) => "no_rights",
                    ApplyOp::Sequence(_) => "no_element",
                    _ => "invalid",
                };
                Self::new(code, error)
            }
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotAllowed => Self::new(
                "not_granted",
                "the token may not write this key, or its namespace is a strong one",
            ),
            Refusal::TooLarge => Self::new("too_large", refusal),
            Refusal::EarlierRefused => Self::new("earlier_refused", refusal),
            Refusal::CopiedStore => Self::new("outcome_unknown", refusal),
            _ => Self::new("invalid", refusal),
        }
    }
}
