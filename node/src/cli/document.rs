//! `meshwork doc`: shows, edits and imports text documents.

use std::io::{self, Write};
use std::path::Path;

use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::documents::DocumentAnswer;
use meshwork_sync::Key;

use meshwork_backup::internals::splices;
use serde_json::{Value as Json, json};
use tempfile::NamedTempFile;

use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::fields;
use super::import::{self, ImportArgs};
use super::input::{self, read_stdin};
use super::key::{self, Reach};
use super::output;
use super::until::StaysUntil;
use super::values::{WriteOutput, is_not_here};
use meshwork::internals::platform::{DEFAULT_EDITOR, editor_command};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Any number of people can edit at the same time, even offline; edits are merged character by \
character. An edit can be up to 16 MiB long, and a document with its history up to 32 MiB.

Examples:
  meshwork doc edit notes/paper                      opens $EDITOR
  meshwork doc edit notes/paper --append 'The end.'
  meshwork doc cat notes/paper
  meshwork doc import notes/paper history.json.gz")]
pub(crate) enum DocCommand {
    /// Edit a document in $VISUAL or $EDITOR, or from a script
    Edit(EditArgs),
    /// Print a document
    #[command(visible_aliases = ["show", "get"])]
    Cat(CatArgs),
    /// Create a document from a recorded editing history
    Import(ImportArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Only your changes are sent, and they are merged with edits that others made in the meantime.

Examples:
  meshwork doc edit notes/paper
  meshwork doc edit notes/paper --append 'The end.'
  meshwork doc edit notes/paper --stdin < paper.txt")]
pub(crate) struct EditArgs {
    /// The document: namespace/name. It is created if it does not exist
    key: Key,
    /// Append this text instead of opening an editor
    #[arg(
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with = "stdin"
    )]
    append: Option<String>,
    /// Replace the text with standard input instead of opening an editor
    #[arg(long)]
    stdin: bool,
    #[command(flatten)]
    until: StaysUntil,
    #[command(flatten)]
    reach: Reach,
    #[command(flatten)]
    answer: WriteOutput,
}

#[derive(Debug, Args)]
pub(crate) struct CatArgs {
    /// The document: namespace/name
    key: Key,
    #[command(flatten)]
    reach: Reach,
    /// Print the text and its version as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, command: &DocCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    match command {
        DocCommand::Edit(args) => edit(&door, args),
        DocCommand::Cat(args) => cat(&door, args),
        DocCommand::Import(args) => import::run(&door, args),
    }
}

fn cat(door: &NodeClient, args: &CatArgs) -> Result<(), Failure> {
    let answer = read(door, &args.key, &args.reach)?;
    if args.json {
        return output::json(&answer);
    }
    match answer.contents.as_ref().filter(|_| answer.text.is_empty()) {
        Some(contents) => output::json(contents),
        None => output::value(answer.text.as_bytes()),
    }
}

fn edit(door: &NodeClient, args: &EditArgs) -> Result<(), Failure> {
    let old = match read_present(door, &args.key, &args.reach) {
        // With `--stdin`, the whole new text would be merged in beside the old one.
        Err(failure) if is_not_here(&failure) && !args.stdin => {
            output::note(
                "# this document is not on this node, and no replica of it can be reached. What you write now is merged with it later",
            );
            DocumentAnswer::default()
        }
        read => read?.unwrap_or_default(),
    };
    // A document that an application created may have fields and no text.
    let fields = old.contents.as_ref();
    if let Some(fields) = fields.filter(|fields| fields.get("text").is_none()) {
        return edit_fields(door, args, fields, &old.heads);
    }
    let new = match &args.append {
        Some(more) => format!("{}{more}", old.text),
        None => typed(args, &old.text)?,
    };
    let mut body = json!({"splices": splices(&old.text, &new)});
    if let Some(body) = body.as_object_mut().filter(|_| !old.heads.is_empty()) {
        body.insert("heads".into(), old.heads.into());
    }
    send(door, args, &new, &body)
}

/// Returns a text as the user has changed it, on standard input or in an editor.
fn typed(args: &EditArgs, old: &str) -> Result<String, Failure> {
    match args.stdin {
        true => changed(old, read_stdin()?),
        false => in_editor(&args.key, old),
    }
}

/// Sends edits. If the mesh does not accept them, a text from an editor is saved.
fn send(door: &NodeClient, args: &EditArgs, new: &str, edits: &Json) -> Result<(), Failure> {
    let is_none = |name| {
        edits
            .get(name)
            .and_then(Json::as_array)
            .is_none_or(Vec::is_empty)
    };
    if is_none("splices") && is_none("fields") {
        output::note("no changes");
        return Ok(());
    }
    let path = args.until.on(args.reach.path("docs", &args.key));
    let answer = door.post(path, edits).map_err(|failure| {
        let is_lost = args.append.is_none() && !args.stdin;
        if is_lost {
            rescue(new, failure)
        } else {
            failure
        }
    })?;
    args.answer.print(door, &args.key, &args.reach, &answer)
}

/// Lets the user edit the fields of an application's document, as JSON.
fn edit_fields(
    door: &NodeClient,
    args: &EditArgs,
    fields: &Json,
    heads: &[String],
) -> Result<(), Failure> {
    let shown = format!("{fields:#}\n");
    if args.append.is_some() {
        let key = &args.key;
        let message = format!("{key} has fields and no text, so --append does not work");
        return Err(Failure::new(Exit::Usage, message));
    }
    let new = typed(args, &shown)?;
    let edits = serde_json::from_str(&new)
        .map_err(|error| format!("the edited text is not valid JSON: {error}"));
    let edits = edits.and_then(|new| {
        let edits = fields::edits(fields, &new);
        edits.map_err(|place| {
            format!("in a document with fields you can change values, but not add, remove or replace fields and lists: {place}")
        })
    });
    let edits = edits.map_err(|problem| rescue(&new, Failure::new(Exit::Usage, problem)))?;
    send(door, args, &new, &json!({"fields": edits, "heads": heads}))
}

fn read(door: &NodeClient, key: &Key, reach: &Reach) -> Result<WithJson<DocumentAnswer>, Failure> {
    let answer: WithJson<DocumentAnswer> = door.get(reach.path("docs", key))?;
    if answer.stale {
        key::note_stale(door);
    }
    if answer.json.get("waiting_edits").is_some() {
        output::note(
            "# some edits are not shown, because they build on absent changes: read the document with --json, and find their text in `waiting_edits`",
        );
    }
    Ok(answer)
}

/// Reads a document. Returns `None` if it does not exist.
pub(crate) fn read_present(
    door: &NodeClient,
    key: &Key,
    reach: &Reach,
) -> Result<Option<DocumentAnswer>, Failure> {
    match read(door, key, reach) {
        Ok(answer) => Ok(Some(answer.parsed)),
        Err(failure) if failure.exit == Exit::NotFound => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Opens a text in the user's editor, and returns the result.
fn in_editor(key: &Key, text: &str) -> Result<String, Failure> {
    // Editors on Windows cannot save a file that this program has open.
    let file = text_file(text)?.into_temp_path();
    let named = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let editor = named("VISUAL").or_else(|| named("EDITOR"));
    let editor = editor.unwrap_or_else(|| DEFAULT_EDITOR.into());
    let status = editor_command(&editor, &file).status()?;
    if !status.success() {
        let message = format!("the editor `{editor}` failed; {key} is unchanged");
        return Err(Failure::new(Exit::Failed, message)
            .hint("use another editor: `EDITOR=nano meshwork doc edit …`"));
    }
    changed(text, std::fs::read(&file)?)
}

/// Creates a temporary file with a text.
fn text_file(text: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new();
    let mut file = file.prefix("meshwork-").suffix(".txt").tempfile()?;
    file.write_all(text.as_bytes())?;
    Ok(file)
}

/// Decodes the new text of a document, as an editor or another tool returned it.
///
/// Unchanged bytes are not decoded. If the tool has converted all line ends to CRLF, they are
/// converted back, because the user did not mean to change every line.
fn changed(old: &str, given: Vec<u8>) -> Result<String, Failure> {
    if given == old.as_bytes() {
        return Ok(old.to_owned());
    }
    let new = input::text(given)?;
    let lines = |text: &str| text.matches('\n').count();
    let turned = lines(&new) > 0 && lines(&new) == new.matches("\r\n").count();
    if turned && lines(old) > 0 && !old.contains('\r') {
        return Ok(new.replace("\r\n", "\n"));
    }
    Ok(new)
}

/// Saves the user's text to a file after the mesh did not accept it.
fn rescue(text: &str, failure: Failure) -> Failure {
    let saved = text_file(text).and_then(|file| Ok(file.keep()?));
    match saved {
        Ok((_, path)) => failure.hint(format!(
            "your text is saved in {}. Try again: `meshwork doc edit --stdin KEY < FILE`",
            path.display()
        )),
        Err(_) => failure,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use meshwork_backup::internals::{SPLICES_MAX, Splice};

    fn apply(text: &str, splices: &[Splice]) -> String {
        let mut chars: Vec<char> = text.chars().collect();
        for splice in splices {
            chars.splice(splice.at..splice.at + splice.delete, splice.insert.chars());
        }
        chars.into_iter().collect()
    }

    #[test]
    fn an_edit_is_as_small_as_what_was_changed() {
        let splices = splices("Größe: 3\nEnde", "Größe: 4\nEnde!");
        let edit = |at, delete, insert: &str| Splice {
            at,
            delete,
            insert: insert.into(),
        };
        assert_eq!(splices, [edit(13, 0, "!"), edit(7, 1, "4")]);
    }

    #[test]
    fn a_tool_s_encoding_and_line_ends_are_no_edit() {
        let back = |old: &str, given: &[u8]| changed(old, given.into()).unwrap();
        assert_eq!(back("a\nb\n", b"\xef\xbb\xbfa\r\nB\r\n"), "a\nB\n");
        assert_eq!(back("a\r\nb", b"a\r\nB"), "a\r\nB");
        assert_eq!(
            back("", b"a\r\nb"),
            "a\r\nb",
            "a new text is as it was given"
        );
        assert_eq!(
            back("a\nb\n", b"a\r\nb\n"),
            "a\r\nb\n",
            "one line is an edit"
        );
        let marked = "\u{feff}a";
        assert_eq!(back(marked, marked.as_bytes()), marked);
        assert!(changed("a", b"caf\xe9".into()).is_err());
    }

    #[test]
    fn a_text_that_is_all_new_is_not_sent_letter_by_letter() {
        let old: String = ('a'..='z').cycle().step_by(7).take(200_000).collect();
        let new: String = old.chars().rev().collect();
        let splices = splices(&old, &new);
        assert!(splices.len() <= SPLICES_MAX, "{}", splices.len());
        assert_eq!(apply(&old, &splices), new);
    }

    proptest! {
        #[test]
        fn edits_make_the_new_text(old in "[abé\n]{0,40}", new in "[abé\n]{0,40}") {
            let splices = splices(&old, &new);
            prop_assert_eq!(apply(&old, &splices), new);
        }
    }
}
