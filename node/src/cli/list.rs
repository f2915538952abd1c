//! `meshwork list`: changes and shows lists.

use std::convert::Infallible;
use std::path::Path;
use std::str::FromStr;

use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::keys::ChangeAnswer;
use meshwork::internals::shell_word;
use meshwork_sync::Key;
use serde_json::json;

use super::client::NodeClient;
use super::collections::KeyArgs;
use super::exit::{Exit, Failure};
use super::key::{Reach, to_json};
use super::until::StaysUntil;
use super::values::{apply, is_not_here, read_kind, take};
use super::{output, show};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Name an element by its position, counted from 1, or by its id, which `list show --names` prints. \
Positions shift when others edit the list; an id always means the same element.

Examples:
  meshwork list add tasks/today 'buy tea' 'call home'
  meshwork list add tasks/today 'get up' --at 1
  meshwork list move tasks/today 3 1                 the third element becomes the first
  meshwork list set tasks/today 2 'get up early'
  meshwork list rm tasks/today 1
  meshwork list show tasks/today
  meshwork list take tasks/today                     removes the first element and prints it")]
pub(crate) enum ListCommand {
    /// Add elements
    #[command(visible_aliases = ["append", "push"])]
    Add(ListAdd),
    /// Move an element
    #[command(visible_alias = "mv")]
    Move(ListMove),
    /// Change the value of an element
    Set(ListSet),
    /// Remove elements
    #[command(visible_aliases = ["remove", "delete", "del"])]
    Rm(ListRemove),
    /// Remove the first element and print it
    #[command(visible_aliases = ["pop", "shift"])]
    Take(KeyArgs),
    /// Show the elements, one per line
    #[command(visible_aliases = ["ls", "get"])]
    Show(ListShow),
}

#[derive(Debug, Args)]
pub(crate) struct ListAdd {
    /// The list: namespace/name
    key: Key,
    /// The values; write `--` before the first one that begins with a hyphen
    #[arg(required = true)]
    values: Vec<String>,
    /// Insert the values before this element; at the end by default
    #[arg(long, value_name = "ELEMENT")]
    at: Option<Place>,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    until: StaysUntil,
}

#[derive(Debug, Args)]
pub(crate) struct ListMove {
    /// The list: namespace/name
    key: Key,
    /// The element to move
    element: Place,
    /// Move it to the place of this element; the elements in between shift
    to: Place,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    until: StaysUntil,
}

#[derive(Debug, Args)]
pub(crate) struct ListSet {
    /// The list: namespace/name
    key: Key,
    /// The element to change
    element: Place,
    /// The new value
    #[arg(allow_hyphen_values = true)]
    value: String,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    until: StaysUntil,
}

#[derive(Debug, Args)]
pub(crate) struct ListRemove {
    /// The list: namespace/name
    key: Key,
    /// The elements to remove; positions are those before the command
    #[arg(required = true, value_name = "ELEMENT")]
    elements: Vec<Place>,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    until: StaysUntil,
}

#[derive(Debug, Args)]
pub(crate) struct ListShow {
    /// The list: namespace/name
    key: Key,
    /// Print the id of each element before its value
    #[arg(long)]
    names: bool,
    #[command(flatten)]
    reach: Reach,
    /// Print the list as JSON
    #[arg(long, conflicts_with = "names")]
    json: bool,
}

/// An element of a list, named by its position, from 1, or by its id.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Position(usize),
    Name(String),
}

impl FromStr for Place {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        let position = text.parse().map(Self::Position);
        Ok(position.unwrap_or_else(|_| Self::Name(text.to_owned())))
    }
}

pub(crate) fn run(folder: &Path, command: &ListCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    match command {
        ListCommand::Add(args) => add(&door, args),
        ListCommand::Move(args) => {
            let list = List::read(&door, &args.key, &args.reach)?;
            let after = list.after_move(list.find(&args.element)?, list.find(&args.to)?);
            let element = list.name(&args.element)?;
            let op = json!({"op": "move_after", "element": element, "after": after});
            apply(&door, &args.key, &args.reach, args.until, &op).map(drop)
        }
        ListCommand::Set(args) => {
            let list = List::read(&door, &args.key, &args.reach)?;
            let (element, value) = (list.name(&args.element)?, to_json(args.value.as_bytes()));
            let op = json!({"op": "write_element", "element": element, "value": value});
            apply(&door, &args.key, &args.reach, args.until, &op).map(drop)
        }
        ListCommand::Rm(args) => {
            let list = List::read(&door, &args.key, &args.reach)?;
            let names = args.elements.iter().map(|element| list.name(element));
            let names: Vec<&str> = names.collect::<Result<_, _>>()?;
            names.into_iter().try_for_each(|element| {
                let op = json!({"op": "remove_element", "element": element});
                apply(&door, &args.key, &args.reach, args.until, &op).map(drop)
            })
        }
        ListCommand::Take(args) => take(&door, args),
        ListCommand::Show(args) => show(&door, args),
    }
}

fn add(door: &NodeClient, args: &ListAdd) -> Result<(), Failure> {
    let list = match List::read(door, &args.key, &args.reach) {
        Err(failure) if failure.exit == Exit::NotFound => List::empty(&args.key),
        // The list cannot be read, so the new elements go to its front.
        Err(failure) if is_not_here(&failure) && args.at.is_none() => List::empty(&args.key),
        read => read?,
    };
    let at = match &args.at {
        Some(place) => list.find(place)?,
        None => list.elements.len(),
    };
    let mut after = list.before(at).map(str::to_owned);
    for value in &args.values {
        let value = to_json(value.as_bytes());
        let op = json!({"op": "insert_after", "after": after, "value": value});
        if let ChangeAnswer::One(added) = apply(door, &args.key, &args.reach, args.until, &op)? {
            after = added.element;
        }
    }
    args.until.note_whole_key();
    Ok(())
}

fn show(door: &NodeClient, args: &ListShow) -> Result<(), Failure> {
    let value = read_kind(door, &args.key, &args.reach, "sequence")?;
    if args.json {
        return output::json(&value);
    }
    if !args.names {
        return show::print(&value);
    }
    show::list(&value).iter().try_for_each(|element| {
        let (name, value) = (&element.element, show::text(&element.value));
        output::line(format_args!("{name}  {value}"))
    })
}

/// A list at the start of the command. Operations name elements by their ids, so concurrent edits
/// do no harm.
struct List<'a> {
    key: &'a Key,
    elements: Vec<String>,
}

impl<'a> List<'a> {
    fn read(door: &NodeClient, key: &'a Key, reach: &Reach) -> Result<Self, Failure> {
        let value = read_kind(door, key, reach, "sequence")?;
        let elements = show::list(&value).into_iter();
        Ok(Self {
            key,
            elements: elements.map(|element| element.element).collect(),
        })
    }

    const fn empty(key: &'a Key) -> Self {
        Self {
            key,
            elements: Vec::new(),
        }
    }

    /// Returns the index of an element, from 0.
    fn find(&self, place: &Place) -> Result<usize, Failure> {
        let (found, called) = match place {
            Place::Position(position) => (position.checked_sub(1), position.to_string()),
            Place::Name(name) => {
                let at = self.elements.iter().position(|element| element == name);
                (at, format!("{name:?}"))
            }
        };
        found.filter(|at| *at < self.elements.len()).ok_or_else(|| {
            let (key, len) = (self.key, self.elements.len());
            let message = format!("{key} has {len} elements, and none of them is {called}");
            Failure::new(Exit::NotFound, message).hint(format!(
                "list the elements with their ids: `meshwork list show --names {}`",
                shell_word(key)
            ))
        })
    }

    fn name(&self, place: &Place) -> Result<&str, Failure> {
        let at = self.find(place)?;
        Ok(self.elements.get(at).map_or("", String::as_str))
    }

    /// Returns the element before an index.
    fn before(&self, at: usize) -> Option<&str> {
        let before = at.checked_sub(1)?;
        self.elements.get(before).map(String::as_str)
    }

    /// Returns the new predecessor of an element that moves from one index to another.
    fn after_move(&self, from: usize, to: usize) -> Option<&str> {
        match from < to {
            true => self.before(to + 1),
            false => self.before(to),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_called_by_position_or_name() {
        let key = Key::parse("tasks/today").unwrap();
        let elements = ["r:1", "r:2"].map(str::to_owned).into();
        let list = List {
            key: &key,
            elements,
        };
        for (called, at) in [("1", 0), ("2", 1), ("r:1", 0), ("r:2", 1)] {
            assert_eq!(list.find(&called.parse().unwrap()).unwrap(), at, "{called}");
        }
        for called in ["0", "3", "r:3", "-1", ""] {
            let failure = list.find(&called.parse().unwrap()).unwrap_err();
            assert_eq!(failure.exit, Exit::NotFound, "{called}");
        }
    }

    #[test]
    fn what_is_moved_takes_the_place_of_the_other() {
        let key = Key::parse("tasks/today").unwrap();
        let names = ["a", "b", "c", "d"].map(str::to_owned).to_vec();
        let list = List {
            key: &key,
            elements: names.clone(),
        };
        for from in 0..4 {
            for to in (0..4).filter(|to| *to != from) {
                let mut moved = names.clone();
                let element = moved.remove(from);
                let after = list.after_move(from, to);
                let at = after.map_or(0, |after| {
                    1 + moved.iter().position(|e| e == after).unwrap()
                });
                moved.insert(at, element);
                assert_eq!(moved[to], names[from], "{from} to {to}");
            }
        }
    }
}
