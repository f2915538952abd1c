//! `meshwork files`: copies, lists and deletes files of any size.

use std::path::Path;

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::files::{FilePlaces, FilesPage, ListedFile};
use meshwork::internals::doors::answers::keys::Acknowledged;
use meshwork_sync::Prefix;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::files_get::{self, FilesGetArgs};
use super::files_put::{self, FilesPutArgs};
use super::files_uploads::{self, FilesUploadsArgs};
use super::key::{self, Reach, prefix_bytes};
use super::ls;
use super::{output, show};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A file is a key, so all nodes that have the keys of a namespace know its files. Content of more than \
64 KiB is on two or three members that offer room for it, and on those that have used it.

Examples:
  meshwork files put photos/ holiday.mp4 ./album/
  meshwork files ls photos/ --long
  meshwork files get photos/holiday.mp4 -o .
  meshwork files rm photos/holiday.mp4")]
pub(crate) enum FilesCommand {
    /// Copy files and folders into the mesh
    Put(FilesPutArgs),
    /// Copy files and folders to this machine
    Get(FilesGetArgs),
    /// List files, and where their content is
    Ls(FilesLsArgs),
    /// Delete files
    #[command(visible_aliases = ["del", "delete", "remove"])]
    Rm(FilesRmArgs),
    /// List or discard the unfinished uploads on this node
    Uploads(FilesUploadsArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
With --long, a line shows the size, the time of the last change, the place of the content, and the \
name. A short file is `in the key`, and thus on each replica of it. Content that is `nowhere \
reachable` is on members that are offline.

Examples:
  meshwork files ls photos/
  meshwork files ls photos/2026/ --long
  meshwork files ls photos/ --json | jq -r .hash")]
pub(crate) struct FilesLsArgs {
    /// A namespace, such as photos/, or the first letters of names, such as photos/2026
    #[arg(value_parser = ls::prefix, value_name = "PREFIX")]
    prefix: String,
    /// Show size, time and place of each file
    #[arg(long, short)]
    long: bool,
    #[command(flatten)]
    reach: Reach,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
`meshwork undelete` restores a deleted file for 30 days.

Examples:
  meshwork files rm photos/holiday.mp4
  meshwork files rm photos/album/ --recursive")]
pub(crate) struct FilesRmArgs {
    /// Files, such as photos/cat.jpg, or folders, such as photos/album/
    #[arg(required = true, value_parser = ls::prefix, value_name = "FILE")]
    files: Vec<String>,
    /// Delete folders with all files below them
    #[arg(long, short)]
    recursive: bool,
    #[command(flatten)]
    reach: Reach,
}

pub(crate) fn run(folder: &Path, command: &FilesCommand) -> Result<(), Failure> {
    match command {
        FilesCommand::Put(args) => files_put::run(folder, args),
        FilesCommand::Get(args) => files_get::run(folder, args),
        FilesCommand::Ls(args) => list(folder, args),
        FilesCommand::Rm(args) => remove(folder, args),
        FilesCommand::Uploads(args) => files_uploads::run(folder, args),
    }
}

/// The listing of files to request.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileSearch<'a> {
    pub(super) door: &'a NodeClient,
    pub(super) reach: &'a Reach,
    /// Whether to ask for the places of the contents.
    pub(super) with_places: bool,
}

impl FileSearch<'_> {
    /// Passes all files under a prefix to a function, in the order of their names. Warns if some
    /// may be missing.
    pub(super) fn each(
        self,
        prefix: &[u8],
        mut take: impl FnMut(ListedFile) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (mut after, mut is_stale) = (None::<Vec<u8>>, false);
        loop {
            let path = ApiPath::from("files").with("prefix", prefix);
            let path = path.with_some("after", after.as_ref());
            let path = path.with_some("places", self.with_places.then_some("1"));
            let page: FilesPage = self.door.get(self.reach.on(path))?;
            is_stale |= page.stale;
            page.files.into_iter().try_for_each(&mut take)?;
            after = page.next.map(|Bytes(next)| next.into_owned());
            if after.is_none() {
                break;
            }
        }
        if is_stale {
            output::note(
                "# list may be incomplete: too few replicas can be reached. See which members are offline: `meshwork status`",
            );
        }
        Ok(())
    }

    /// Returns the file with this name, if it exists. Fails if too few replicas can tell.
    pub(super) fn one(self, name: &[u8]) -> Result<Option<ListedFile>, Failure> {
        let page = self.first_page(name)?;
        let file = page.files.into_iter().find(|it| it.key.0.as_ref() == name);
        if file.is_some() || !page.stale {
            return Ok(file);
        }

        let name = String::from_utf8_lossy(name);
        let message = format!("{name} is not on this node, and too few replicas can be reached");
        Err(Failure::new(Exit::Unavailable, message)
            .hint("`meshwork status` shows the offline members. After `meshwork keep`, other mirrors supply the names"))
    }

    /// Returns the first file under a prefix.
    pub(super) fn first(self, prefix: &[u8]) -> Result<Option<ListedFile>, Failure> {
        Ok(self.first_page(prefix)?.files.into_iter().next())
    }

    fn first_page(self, prefix: &[u8]) -> Result<FilesPage, Failure> {
        let path = ApiPath::from("files")
            .with("prefix", prefix)
            .with("limit", "1");
        self.door.get(self.reach.on(path))
    }
}

fn list(folder: &Path, args: &FilesLsArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let search = FileSearch {
        door: &door,
        reach: &args.reach,
        with_places: args.long,
    };
    search.each(args.prefix.as_bytes(), |file| {
        let name = show::text(&file.key);
        match (args.json, args.long) {
            (true, _) => output::json(&file),
            (false, false) => output::line(name),
            (false, true) => {
                let (size, time) = (
                    HumanBytes(file.bytes).to_string(),
                    output::date(file.modified_ms),
                );
                let place = place(file.bytes, file.places.unwrap_or_default());
                output::line(format_args!("{size:>10}  {time}  {place:<20}  {name}"))
            }
        }
    })
}

/// Describes the place of a content.
fn place(bytes: u64, places: FilePlaces) -> String {
    if places.in_key {
        return "in the key".to_owned();
    }
    let others = match places.members {
        0 => String::new(),
        1 => "on 1 other".to_owned(),
        members => format!("on {members} others"),
    };
    let here = match places.here_bytes {
        0 => String::new(),
        here if here >= bytes => "here".to_owned(),
        here => format!(
            "{} % here",
            u128::from(here) * 100 / u128::from(bytes.max(1))
        ),
    };
    match (here.is_empty(), others.is_empty()) {
        (true, true) => "nowhere reachable".to_owned(),
        (true, false) => others,
        (false, true) => here,
        (false, false) => format!("{here}, {others}"),
    }
}

fn remove(folder: &Path, args: &FilesRmArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let search = FileSearch {
        door: &door,
        reach: &args.reach,
        with_places: false,
    };
    let mut acknowledged = Vec::new();
    for name in &args.files {
        let mut keys = Vec::new();
        if !name.ends_with('/') {
            keys.push(Bytes(name.clone().into_bytes().into()));
        } else if args.recursive {
            search.each(name.as_bytes(), |file| {
                keys.push(file.key);
                Ok(())
            })?;
        } else {
            let message = format!("{name} is a folder");
            return Err(Failure::new(Exit::Refused, message)
                .hint("to delete it with all files below it, add --recursive"));
        }
        for key in keys.iter().filter_map(key::of_bytes) {
            let path = args.reach.path("files", &key);
            let deleted: Acknowledged = door.send(Method::DELETE, path, b"")?;
            acknowledged.push(deleted.acknowledged);
        }
    }
    args.reach.tell(&door, None, acknowledged.into_iter().min());
    Ok(())
}

/// Parses a namespace, a folder in it, or the name of a file.
pub(super) fn place_of(text: &str) -> Result<Prefix, meshwork_sync::InvalidKey> {
    ls::prefix(text)?.parse()
}

/// Whether a place is a folder or a whole namespace.
pub(super) fn is_folder(place: &Prefix) -> bool {
    place.name.is_empty() || place.name.ends_with(b"/")
}

/// Returns the last part of the name of a place, or the namespace.
pub(super) fn last_part(place: &Prefix) -> Vec<u8> {
    let whole = prefix_bytes(place);
    let whole = whole.strip_suffix(b"/").unwrap_or(&whole);
    let last = whole.rsplit(|byte| *byte == b'/').next();
    last.unwrap_or_default().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_of_a_content_is_told_in_words() {
        let told = |here_bytes, members| {
            let in_key = false;
            place(
                1_000,
                FilePlaces {
                    in_key,
                    here_bytes,
                    members,
                },
            )
        };
        assert_eq!(told(1_000, 0), "here");
        assert_eq!(told(1_000, 2), "here, on 2 others");
        assert_eq!(told(124, 1), "12 % here, on 1 other");
        assert_eq!(told(0, 3), "on 3 others");
        assert_eq!(told(0, 0), "nowhere reachable");
    }

    #[test]
    fn the_last_part_of_a_place_names_its_copy() {
        for (text, last, folder) in [
            ("photos", "photos", true),
            ("photos/", "photos", true),
            ("photos/a/b/", "b", true),
            ("photos/a/b.png", "b.png", false),
        ] {
            let place = place_of(text).unwrap();
            assert_eq!(last_part(&place), last.as_bytes(), "{text}");
            assert_eq!(is_folder(&place), folder, "{text}");
        }
    }
}
