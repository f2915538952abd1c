//! `meshwork view`: the SQL views of namespaces.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::queries::ViewList;
use meshwork::internals::platform::distinct_name;
use meshwork::{ViewInfo, ViewState};
use serde_json::json;
use ureq::http::Method;

use super::client::{NodeClient, WithJson};
use super::exit::Failure;
use super::keep::namespace;
use super::output;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A view is a table in an SQLite file. Each node that mirrors the namespace keeps it up to date, and \
`meshwork query` reads it. `meshwork view create` mirrors the namespace on this node. The columns \
and indexes are a setting of the namespace, which all members know. Run the command again to change \
them.

Any program that reads SQLite can open the files, in the folder `views` of the data folder.

Examples:
  meshwork view create notes
  meshwork view create notes --column due='$.due' --index owner,due --search title
  meshwork view ls
  meshwork view rm notes")]
pub(crate) enum ViewCommand {
    /// Create or change the view of a namespace
    Create(ViewArgs),
    /// List the views, and their states on this node
    Ls {
        /// Print the views as JSON
        #[arg(long)]
        json: bool,
    },
    /// Remove the view of a namespace from all nodes; the keys stay
    Rm {
        /// The namespace
        #[arg(value_parser = namespace, value_name = "NAMESPACE")]
        namespace: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ViewArgs {
    /// The namespace
    #[arg(value_parser = namespace, value_name = "NAMESPACE")]
    namespace: String,
    /// A column with a field of the value, such as due='$.due' or city='$.address.city'; can be
    /// repeated
    #[arg(long, value_parser = column, value_name = "NAME=PATH")]
    column: Vec<(String, String)>,
    /// An index of these columns, such as owner,due; can be repeated. A column that is not defined
    /// is the field with the same name
    #[arg(long, value_name = "COLUMNS")]
    index: Vec<String>,
    /// Columns for full-text search, such as title,text. `value` stands for all texts in the value
    #[arg(long, value_delimiter = ',', value_name = "COLUMNS")]
    search: Vec<String>,
}

pub(crate) fn run(folder: &Path, command: &ViewCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    match command {
        ViewCommand::Create(args) => create(&door, args),
        ViewCommand::Ls { json } => {
            let list: WithJson<ViewList> = door.get("views")?;
            match json {
                true => output::json(&list),
                false => show(&list, folder),
            }
        }
        ViewCommand::Rm { namespace } => {
            door.send::<Done>(Method::DELETE, format!("views/{namespace}"), b"")?;
            Ok(())
        }
    }
}

fn create(door: &NodeClient, args: &ViewArgs) -> Result<(), Failure> {
    let columns: BTreeMap<&String, &String> = args
        .column
        .iter()
        .map(|(name, path)| (name, path))
        .collect();
    let indexes = args.index.iter();
    let indexes: Vec<Vec<&str>> = indexes.map(|index| index.split(',').collect()).collect();
    let body = json!({"columns": columns, "indexes": indexes, "search": args.search});
    let namespace = &args.namespace;
    let path = format!("views/{namespace}");
    door.send::<Done>(Method::PUT, path, body.to_string().as_bytes())?;
    let mut used = indexes
        .iter()
        .flatten()
        .copied()
        .chain(args.search.iter().map(String::as_str));
    if let Some(name) = used.find(|name| ["name", "id", "kind", "version"].contains(name)) {
        output::note(format_args!(
            "# `{name}` is a column of every view, and no field of the value. For the field, add and use --column its_{name}='$.{name}'"
        ));
    }
    output::person(format_args!(
        "now: meshwork query {namespace} 'SELECT * FROM {} LIMIT 10'",
        table_name(namespace)
    ));
    Ok(())
}

fn show(list: &ViewList, folder: &Path) -> Result<(), Failure> {
    let mut table = output::table(["VIEW", "STATE", "COLUMNS", "INDEXES", "FILE"]);
    for view in &list.views {
        let definition = &view.definition;
        let columns: Vec<&str> = definition.columns.keys().map(String::as_str).collect();
        let mut indexes: Vec<String> = definition.indexes.iter().map(|it| it.join(",")).collect();
        if !definition.search.is_empty() {
            indexes.push(format!("words of {}", definition.search.join(",")));
        }

        let name = distinct_name(&view.namespace) + ".db";
        let file = folder.join("views").join(name);
        table.add_row([
            view.namespace.clone(),
            state(view),
            columns.join(", "),
            indexes.join("; "),
            match view.state == ViewState::Absent {
                true => String::new(),
                false if meshwork::encryption::is_encrypted(folder) => "in memory".into(),
                false => file.display().to_string(),
            },
        ]);
    }
    match table.is_empty() {
        true => Ok(()),
        false => output::line(table.trim_fmt()),
    }
}

fn state(view: &ViewInfo) -> String {
    let members: Vec<String> = view.members.iter().map(|it| output::one_line(it)).collect();
    match view.state {
        ViewState::Current if view.skipped.is_empty() => "current".into(),
        ViewState::Current => format!(
            "current; skipped as too long or too deep: {}",
            output::one_line(&view.skipped.join(", "))
        ),
        ViewState::Filling => {
            let keys = view.keys.unwrap_or_default();
            format!("being filled: {} so far", output::counted(keys, "key"))
        }
        ViewState::Stalled => {
            let reason = view.reason.as_deref().unwrap_or_default();
            format!("stalled: {}", output::one_line(reason))
        }
        ViewState::Absent if members.is_empty() => "on no reachable member".into(),
        ViewState::Absent => format!("on {}", members.join(", ")),
        _ => "unknown to this program".into(),
    }
}

/// Returns the name of a view as SQL needs it.
fn table_name(namespace: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let begins = namespace.starts_with(|first: char| !first.is_ascii_digit());
    match begins && namespace.chars().all(is_plain) {
        true => namespace.to_owned(),
        false => format!("\"{namespace}\""),
    }
}

/// Parses a column, such as `due=$.due`.
fn column(text: &str) -> Result<(String, String), String> {
    let (name, path) = text
        .split_once('=')
        .ok_or_else(|| format!("write the column as NAME=PATH, such as {text}='$.{text}'"))?;
    Ok((name.to_owned(), path.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_tables_are_quoted_where_sql_needs_it() {
        assert_eq!(table_name("notes_2"), "notes_2");
        assert_eq!(table_name("my-notes"), "\"my-notes\"");
        assert_eq!(table_name("2026"), "\"2026\"");
    }

    #[test]
    fn a_column_without_a_path_is_explained() {
        let parsed = column("due=$.due").unwrap();
        assert_eq!(parsed, ("due".to_owned(), "$.due".to_owned()));
        assert!(column("due").unwrap_err().contains("due='$.due'"));
    }
}
