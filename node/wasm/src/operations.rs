//! Operations in the form of the HTTP API, and the updates of records.

use meshwork_crdt::{
    CausalContext, Container, Dot, FieldEdit, Kind, Limits, Op, RecordUpdate, ReplicaId, operations,
};
use meshwork_leaf_core::json::refusal_code;
use meshwork_leaf_core::{Refusal, RejectChange, unwrap_merge, update_of, wrap_merge, wrap_update};

use crate::json::{Arguments, Failure, Json, data, items, list, object};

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
                fields.only(&["op", $(stringify!($value),)? $($(stringify!($field),)+)?])?;
                return Ok(Op::$op
                    $((fields.get::<$of>(stringify!($value))?))?
                    $({$($field: fields.get::<$of_field>(stringify!($field))?,)+})?);
            })+
            if name == "merge_over" && depth == 0 {
                fields.only(&["op", "tag", "payload", "replaces"])?;
                let merge = Op::Merge { tag: fields.get("tag")?, payload: fields.get("payload")? };
                return Ok(wrap_merge(merge, fields.each("replaces").filter_map(Json::read)));
            }
            if name != "field" || depth > DEPTH_MAX {
                let message = format!("a replica cannot apply `{name}`: use `remote.apply`");
                return Err(Failure::new("bad_json", message));
            }
            fields.only(&["op", "name", "kind", "then"])?;
            let op = read(fields.raw("then"), depth + 1)?.into();
            Ok(Op::Field { name: fields.get("name")?, kind: fields.get("kind")?, op })
        }

        fn write(operation: &Op) -> String {
            match unwrap_merge(operation).map_or(operation, |it| it.0) {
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
                Op::Chunk(chunk) | Op::Pack { chunk, .. } => chunk.json(),
                Op::Expire { .. } => "null".into(),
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

/// Returns the operations for `ops`, for the `chunk` or `chunks` of a text, or for the `paths` of an update.
pub(crate) fn operations_of(change: &Arguments<'_>) -> Result<Vec<Op>, Failure> {
    if let Some(chunk) = change.get("chunk")? {
        let packs = change.get::<Vec<u8>>("packs").unwrap_or_default();
        return Ok(vec![
            match CausalContext::decode(&packs, &Limits::DEFAULT) {
                Ok(replaces) => Op::Pack { chunk, replaces },
                Err(_) => Op::Chunk(chunk),
            },
        ]);
    }
    if change.0.contains_key("chunks") {
        return Ok(change
            .each("chunks")
            .filter_map(Json::read)
            .map(Op::Chunk)
            .collect());
    }
    if !change.0.contains_key("paths") {
        return change.each("ops").map(|it| read(it, 0)).collect();
    }
    let edits: Option<_> = change.each("paths").map(FieldEdit::read).collect();
    Ok(vec![wrap_update(&RecordUpdate {
        edits: edits
            .ok_or_else(|| Failure::new("bad_json", "the name of a field is no valid Unicode"))?,
        must_exist: change.raw("mustExist") == "true",
    })])
}

/// Returns the `ops` of a change. An update has a `put` of the whole record, and its `paths`.
pub(crate) fn content_of(operations: &[Op]) -> String {
    if let [Op::Chunk(_) | Op::Pack { .. }, ..] = operations {
        return object(&[
            ("ops", "[]".into()),
            ("chunks", list(operations.iter().map(write))),
        ]);
    }
    match update_of(operations) {
        Some(update) => object(&[
            ("ops", list(operations.last().into_iter().map(write))),
            ("paths", list(update.edits.iter().map(Json::json))),
            ("mustExist", update.must_exist.json()),
        ]),
        None => object(&[("ops", list(operations.iter().map(write)))]),
    }
}

/// A list of strings: the value, and then each step as `.` and a name, or `#` and an element.
impl Json for FieldEdit {
    fn read(json: &str) -> Option<Self> {
        let mut texts = items(json).map(String::read);
        let json = texts.next()??;
        let path = texts.map(|step| match step?.split_at_checked(1)? {
            (".", name) => Some((Container::Object, name.into())),
            ("#", element) => Some((Container::Set, element.into())),
            _ => None,
        });
        Some(Self {
            path: path.collect::<Option<_>>()?,
            json,
        })
    }

    fn json(&self) -> String {
        let steps = self.path.iter().map(|(container, name)| match container {
            Container::Object => format!(".{name}").json(),
            Container::Set => format!("#{name}").json(),
        });
        list([self.json.json()].into_iter().chain(steps))
    }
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
            RejectChange::Apply(error) => Self::new(refusal_code(&error), error),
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
            Refusal::ByteQuota | Refusal::KeyQuota | Refusal::ProjectQuota => {
                Self::new("over_quota", refusal)
            }
            Refusal::DiskFull => Self::new("disk_full", refusal),
            Refusal::Schema => Self::new("schema", refusal),
            Refusal::EarlierRefused => Self::new("earlier_refused", refusal),
            Refusal::CopiedStore => Self::new("outcome_unknown", refusal),
            _ => Self::new("invalid", refusal),
        }
    }
}
