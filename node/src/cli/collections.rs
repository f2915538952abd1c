//! The commands for sets, maps and flags.

use std::path::Path;

use clap::{Args, Subcommand, ValueEnum};
use meshwork::internals::doors::answers::keys::KeyValue;
use meshwork::internals::shell_word;
use meshwork_crdt::Draft;
use meshwork_sync::Key;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::key::{Reach, to_json};
use super::until::StaysUntil;
use super::values::{apply, read_kind, take};
use super::{output, show};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
If one node adds an element while another removes it, the element stays. `take` never gives the \
same element to two commands on one node, but two nodes may take the same one at the same time. \
For work that must be done once, use `meshwork queue`.

Examples:
  meshwork set add tags/trip sea hills
  meshwork set rm tags/trip hills
  meshwork set show tags/trip
  meshwork set take jobs/open       removes one element and prints it")]
pub(crate) enum SetCommand {
    /// Add elements
    #[command(visible_alias = "insert")]
    Add(SetChange),
    /// Remove elements
    #[command(visible_aliases = ["remove", "delete", "del"])]
    Rm(SetChange),
    /// Remove one element and print it
    #[command(visible_alias = "pop")]
    Take(KeyArgs),
    /// Show the elements, one per line
    #[command(visible_aliases = ["ls", "get"])]
    Show(Show),
}

/// The arguments of commands that need only a key.
#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// The key: namespace/name
    pub(crate) key: Key,
    #[command(flatten)]
    pub(crate) reach: Reach,
    #[command(flatten)]
    pub(crate) until: StaysUntil,
}

#[derive(Debug, Args)]
pub(crate) struct SetChange {
    /// The set: namespace/name
    key: Key,
    /// The elements; write `--` before the first one that begins with a hyphen
    #[arg(required = true)]
    elements: Vec<String>,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    until: StaysUntil,
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// The key to show: namespace/name
    key: Key,
    #[command(flatten)]
    reach: Reach,
    /// Print the value as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  meshwork map set profile/me city Lisbon
  meshwork map set profile/me visits 3 --kind counter    adds 3 to the counter `visits`
  meshwork map get profile/me city
  meshwork map show profile/me
  meshwork map rm profile/me city")]
pub(crate) enum MapCommand {
    /// Write a field
    #[command(visible_alias = "put")]
    Set(MapSet),
    /// Show a field
    Get(MapGet),
    /// Remove a field
    #[command(visible_aliases = ["remove", "delete", "del"])]
    Rm(MapRemove),
    /// Show all fields, one per line
    #[command(visible_alias = "ls")]
    Show(Show),
}

#[derive(Debug, Args)]
pub(crate) struct MapSet {
    /// The map: namespace/name
    key: Key,
    /// The field's name
    field: String,
    /// The value. For a counter: the number to add. For a set: the element to insert. For a flag: `on` or `off`
    #[arg(allow_hyphen_values = true)]
    value: String,
    /// The type of the field
    #[arg(long, value_enum, default_value_t = FieldKind::Register)]
    kind: FieldKind,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    until: StaysUntil,
}

#[derive(Debug, Args)]
pub(crate) struct MapGet {
    /// The map: namespace/name
    key: Key,
    /// The field's name
    field: String,
    #[command(flatten)]
    reach: Reach,
    /// Print the value as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct MapRemove {
    /// The map: namespace/name
    key: Key,
    /// The field's name
    field: String,
    /// The type of the field: fields with the same name and different types are separate fields
    #[arg(long, value_enum, default_value_t = FieldKind::Register)]
    kind: FieldKind,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    until: StaysUntil,
}

/// The kinds of values that a field of a map can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FieldKind {
    /// One value, the last one written
    Register,
    /// A number that every node can add to
    Counter,
    /// A set of elements
    Set,
    /// `on` or `off`
    Flag,
}

#[derive(Debug, Subcommand)]
#[command(after_help = "\
If one node turns a flag on while another turns it off, the flag is on.

Examples:
  meshwork flag on lights/porch
  meshwork flag off lights/porch
  meshwork flag show lights/porch")]
pub(crate) enum FlagCommand {
    /// Turn the flag on
    On(KeyArgs),
    /// Turn the flag off
    Off(KeyArgs),
    /// Print `on` or `off`
    #[command(visible_alias = "get")]
    Show(Show),
}

pub(crate) fn set(folder: &Path, command: &SetCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let change = |args: &SetChange, op: &str| {
        let op = |element: &String| json!({"op": op, "element": to_json(element.as_bytes())});
        // All elements are one write, unless they exceed its maximum number of operations.
        let mut writes = args.elements.chunks(Draft::OPERATIONS_MAX);
        writes.try_for_each(|elements| {
            let ops = elements.iter().map(op).collect();
            apply(&door, &args.key, &args.reach, args.until, &ops).map(drop)
        })
    };
    match command {
        SetCommand::Add(args) => change(args, "insert").map(|()| args.until.note_whole_key()),
        SetCommand::Rm(args) => change(args, "remove"),
        SetCommand::Take(args) => take(&door, args),
        SetCommand::Show(args) => show_kind(&door, args, "set"),
    }
}

pub(crate) fn map(folder: &Path, command: &MapCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    match command {
        MapCommand::Set(args) => {
            let op = json!({
                "op": "field",
                "name": to_json(args.field.as_bytes()),
                "kind": args.kind.name(),
                "then": args.kind.op(&args.value)?,
            });
            apply(&door, &args.key, &args.reach, args.until, &op)
                .map(|_| args.until.note_whole_key())
        }
        MapCommand::Get(args) => {
            let map = read_kind(&door, &args.key, &args.reach, "map")?;
            let fields = map.value.as_ref();
            let field = fields.and_then(|fields| fields.get(&args.field));
            let field = field.ok_or_else(|| {
                let (key, field) = (&args.key, &args.field);
                Failure::new(Exit::NotFound, format!("{key} has no field {field:?}")).hint(format!(
                    "list its fields: `meshwork map show {}`",
                    shell_word(key)
                ))
            })?;
            if args.json {
                output::json(field)
            } else {
                show::print(&KeyValue::deserialize(field).unwrap_or_default())
            }
        }
        MapCommand::Rm(args) => {
            let op = json!({
                "op": "remove_field",
                "name": to_json(args.field.as_bytes()),
                "kind": args.kind.name(),
            });
            apply(&door, &args.key, &args.reach, args.until, &op).map(drop)
        }
        MapCommand::Show(args) => show_kind(&door, args, "map"),
    }
}

pub(crate) fn flag(folder: &Path, command: &FlagCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let change = |args: &KeyArgs, op: &str| {
        apply(
            &door,
            &args.key,
            &args.reach,
            args.until,
            &json!({"op": op}),
        )
        .map(drop)
    };
    match command {
        FlagCommand::On(args) => change(args, "enable"),
        FlagCommand::Off(args) => change(args, "disable"),
        FlagCommand::Show(args) => show_kind(&door, args, "flag"),
    }
}

fn show_kind(door: &NodeClient, args: &Show, kind: &str) -> Result<(), Failure> {
    let value = read_kind(door, &args.key, &args.reach, kind)?;
    if args.json {
        output::json(&value)
    } else {
        show::print(&value)
    }
}

impl FieldKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Counter => "counter",
            Self::Set => "set",
            Self::Flag => "flag",
        }
    }

    /// The operation that sets a field of this kind to a value.
    fn op(self, value: &str) -> Result<Json, Failure> {
        let wrong = |wanted: &str| {
            let name = self.name();
            Failure::new(
                Exit::Usage,
                format!("a field of type {name} takes {wanted}, not {value:?}"),
            )
        };
        Ok(match self {
            Self::Register => json!({"op": "put", "value": to_json(value.as_bytes())}),
            Self::Set => json!({"op": "insert", "element": to_json(value.as_bytes())}),
            Self::Counter => {
                let amount: i64 = value.parse().ok().ok_or_else(|| wrong("a number"))?;
                json!({"op": "add", "amount": amount})
            }
            Self::Flag => match value {
                "on" => json!({"op": "enable"}),
                "off" => json!({"op": "disable"}),
                _ => return Err(wrong("`on` or `off`")),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_takes_what_its_kind_takes() {
        assert_eq!(
            FieldKind::Counter.op("-3").unwrap(),
            json!({"op": "add", "amount": -3})
        );
        assert_eq!(FieldKind::Flag.op("off").unwrap(), json!({"op": "disable"}));
        for (kind, value) in [(FieldKind::Counter, "three"), (FieldKind::Flag, "maybe")] {
            assert_eq!(kind.op(value).unwrap_err().exit, Exit::Usage);
        }
    }
}
