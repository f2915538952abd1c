//! Patterns for files that are not synced.

use std::collections::BTreeMap;
use std::sync::Arc;

use ::ignore::gitignore::{Gitignore, GitignoreBuilder};
use icu_normalizer::ComposingNormalizerBorrowed;

use crate::{FolderPath, Subfolders};

/// The patterns of a folder and of its directories, with the usual ones for files that no other
/// machine needs.
///
/// Each text has the syntax of a `.gitignore`, and the nearest directory with a fitting pattern
/// decides. The composition of letters does not matter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IgnoreRules {
    top: Arc<Patterns>,
    nested: BTreeMap<FolderPath, Arc<Patterns>>,
    subfolders: Subfolders,
}

/// The patterns of one directory.
#[derive(Debug)]
struct Patterns {
    text: String,
    /// `None` if the patterns are too large. Everything is ignored then.
    matcher: Option<Gitignore>,
    problem: Option<String>,
}

/// The file with the patterns of its directory. It is synced like all others.
pub const IGNORE_FILE: &str = ".meshignore";

/// Files that desktops, editors and systems create for themselves, and unfinished downloads.
const USUAL: &str = "
.DS_Store
._*
.Spotlight-V100/
.Trashes/
.fseventsd/
Thumbs.db
ehthumbs.db
desktop.ini
$RECYCLE.BIN/
System Volume Information/
.Trash-*/
.directory
.nfs*
.fuse_hidden*
lost+found/
~$*
.~lock.*
.*.sw?
*.part
*.crdownload
*.partial
*.tmp
.goutputstream-*
";

/// The longest text of patterns that is read.
pub const IGNORE_BYTES_MAX: u64 = 1 << 20;

impl Default for IgnoreRules {
    fn default() -> Self {
        Self::new("")
    }
}

impl IgnoreRules {
    /// Parses the text of a folder. Its patterns come after the usual ones, and overrule them.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self {
            top: Arc::new(Patterns::new(USUAL, text)),
            nested: BTreeMap::new(),
            subfolders: Subfolders::default(),
        }
    }

    /// Also ignores the subfolders that this machine leaves out. No pattern exempts them.
    #[must_use]
    pub fn with_subfolders(self, subfolders: Subfolders) -> Self {
        Self { subfolders, ..self }
    }

    /// Replaces the patterns of a directory, or with `None` those of the folder itself.
    pub fn set(&mut self, directory: Option<&FolderPath>, text: &str) {
        match directory {
            None => self.top = Arc::new(Patterns::new(USUAL, text)),
            Some(directory) if text.is_empty() => drop(self.nested.remove(directory)),
            Some(directory) => {
                let patterns = Arc::new(Patterns::new("", text));
                self.nested.insert(directory.clone(), patterns);
            }
        }
    }

    /// Returns the reason why a pattern of a directory does not apply. A folder must not send files
    /// then.
    #[must_use]
    pub fn problem(&self, directory: Option<&FolderPath>) -> Option<&str> {
        self.of(directory)?.problem.as_deref()
    }

    /// Returns the text from which the patterns of a directory were parsed.
    #[must_use]
    pub fn text(&self, directory: Option<&FolderPath>) -> &str {
        self.of(directory).map_or("", |it| &it.text)
    }

    /// Returns the directories below the folder that have patterns.
    pub fn directories(&self) -> impl Iterator<Item = &FolderPath> {
        self.nested.keys()
    }

    /// Whether a file is not synced, because of its own name or that of a folder that contains it.
    #[must_use]
    pub fn ignores(&self, path: &FolderPath) -> bool {
        path.parent()
            .is_some_and(|folder| self.ignores_folder(&folder))
            || self.ignores_entry(path, EntryKind::File)
    }

    /// The same for a folder.
    #[must_use]
    pub fn ignores_folder(&self, folder: &FolderPath) -> bool {
        let mut folders = core::iter::successors(Some(folder.clone()), FolderPath::parent);
        folders.any(|folder| self.ignores_entry(&folder, EntryKind::Folder))
    }

    /// Whether the patterns fit an entry of a folder that is itself synced.
    #[must_use]
    pub fn ignores_entry(&self, path: &FolderPath, kind: EntryKind) -> bool {
        if self.subfolders.leaves_out(path, kind) {
            return true;
        }

        let path = path.as_bytes();
        let slashes = (0..path.len())
            .rev()
            .filter(|at| path.get(*at) == Some(&b'/'));
        let mut nested = slashes.filter_map(|at| {
            let patterns = self.nested.get(path.get(..at)?)?;
            patterns.verdict(path.get(at + 1..)?, kind)
        });
        nested.next().or_else(|| self.top.verdict(path, kind)) == Some(true)
    }

    fn of(&self, directory: Option<&FolderPath>) -> Option<&Arc<Patterns>> {
        directory.map_or(Some(&self.top), |it| self.nested.get(it))
    }
}

impl Patterns {
    fn new(usual: &str, text: &str) -> Self {
        let (mut builder, mut problem) = (GitignoreBuilder::new("."), None);
        let lines = usual.lines().chain(text.split('\n').flat_map(split_at_cr));
        for line in lines.filter(|line| !line.starts_with('#')) {
            if line.contains(char::REPLACEMENT_CHARACTER) {
                problem = Some(format!(
                    "the pattern {line} is not UTF-8: save the file as UTF-8"
                ));
            }
            // Git skips such a pattern. Here, that would publish the files that it means.
            if !(line.len() - line.trim_end_matches('\\').len()).is_multiple_of(2) {
                problem = Some(format!(
                    "the pattern {line} ends with a backslash: write / instead"
                ));
            }
            let pattern = as_glob(&COMPOSED.normalize(line)).unwrap_or_default();
            if let Err(error) = builder.add_line(None, &pattern) {
                problem = Some(error.to_string());
            }
        }
        let matcher = builder
            .build()
            .map_err(|error| problem = Some(error.to_string()))
            .ok();
        Self {
            text: text.to_owned(),
            matcher,
            problem,
        }
    }

    /// Returns whether the last pattern that fits a path below the directory ignores it, or `None`
    /// if no pattern fits.
    fn verdict(&self, path: &[u8], kind: EntryKind) -> Option<bool> {
        let Some(matcher) = &self.matcher else {
            return Some(true);
        };
        let is_folder = kind == EntryKind::Folder;
        let path = String::from_utf8_lossy(path);
        let path = COMPOSED.normalize(&path);
        let mut found = matcher.matched(&*path, is_folder);
        if found.is_none() && !path.is_ascii() {
            // The matcher takes `?` for one byte, but it stands for one letter.
            let narrow = path.replace(|letter: char| !letter.is_ascii(), "\x7f");
            found = matcher.matched(narrow, is_folder);
        }
        (!found.is_none()).then(|| found.is_ignore())
    }
}

impl PartialEq for Patterns {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Patterns {}

/// The kind of an entry of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A file, or anything else that contains no entries.
    File,
    /// A folder.
    Folder,
}

/// Splits text whose lines end with CR alone. In `Icon\r\r` and `Icon[\r]`, which name a file of
/// macOS, a CR is a letter.
fn split_at_cr(line: &str) -> impl Iterator<Item = &str> {
    let mut after_cr = line.split('\r').skip(1);
    let ends_lines = after_cr.any(|it| !it.is_empty() && !it.starts_with(']'));
    let line = line.strip_suffix('\r').unwrap_or(line);
    line.split(move |letter| ends_lines && letter == '\r')
}

/// Rewrites the syntax in which the matcher differs from git: braces, classes and runs of stars.
/// Returns `None` for `//` or an unfinished escape, with which git matches nothing.
fn as_glob(line: &str) -> Option<String> {
    let (mut glob, mut letters, mut stars) = (String::new(), line.chars(), 0);
    while let Some(letter) = letters.next() {
        stars = if letter == '*' { stars + 1 } else { 0 };
        match letter {
            '\\' if letters.as_str().trim_end_matches(' ') == "/" => return None,
            '\\' => match letters.next()? {
                // The matcher would drop a backslash before a final slash.
                '\\' => glob += r"[\]",
                escaped => glob.extend([letter, escaped]),
            },
            '{' | '}' => glob.extend(['\\', letter]),
            '[' if as_class(&mut letters.clone()).is_none() => glob += "[[]",
            '[' => glob += &as_class(&mut letters)?,
            '/' if glob.ends_with('/') => return None,
            '*' if stars > 2 => {}
            _ => glob.push(letter),
        }
    }
    Some(glob)
}

/// Rewrites the class after a `[`. The matcher has no escapes there: `]` must be first, and `-` last.
fn as_class(letters: &mut core::str::Chars<'_>) -> Option<String> {
    let not = if letters.as_str().starts_with(['!', '^']) {
        letters.next().map(|_| "!")?
    } else {
        ""
    };
    let unescaped = |letters: &mut core::str::Chars<'_>| match letters.next()? {
        '\\' => letters.next(),
        letter => Some(letter),
    };
    let (mut first, mut ranges, mut last) = ("", String::new(), "");
    loop {
        let rest = letters.as_str();
        if let Some((name, class)) = CLASSES.iter().find(|it| rest.starts_with(it.0)) {
            letters.nth(name.len() - 1);
            ranges += class;
        } else {
            let mut from = unescaped(letters)?;
            let mut to = from;
            if letters.as_str().starts_with('-') && !letters.as_str().starts_with("-]") {
                letters.next();
                to = unescaped(letters)?;
            }
            let is_single = from == to;
            for (end, bracket, dash) in [(&mut from, '^', '.'), (&mut to, '\\', ',')] {
                match *end {
                    ']' => (first, *end) = ("]", bracket),
                    '-' => (last, *end) = ("-", dash),
                    _ => {}
                }
            }
            // A single `[` could begin a named class.
            if !is_single || from == '[' {
                ranges.extend([from, '-', to]);
            } else if from == to {
                ranges.push(from);
            }
        }
        if letters.as_str().starts_with(']') {
            // NUL is in no name, and keeps a `!` from negating the class.
            return letters
                .next()
                .map(|_| format!("[{not}{first}\0{ranges}{last}]"));
        }
    }
}

const COMPOSED: ComposingNormalizerBorrowed<'static> = ComposingNormalizerBorrowed::new_nfc();

const CLASSES: [(&str, &str); 12] = [
    ("[:alnum:]", "0-9A-Za-z"),
    ("[:alpha:]", "A-Za-z"),
    ("[:blank:]", " \t"),
    ("[:cntrl:]", "\x01-\x1f"),
    ("[:digit:]", "0-9"),
    ("[:graph:]", "\"-~!"),
    ("[:lower:]", "a-z"),
    ("[:print:]", " -~"),
    ("[:punct:]", ":-@!-.[-`{-~"),
    ("[:space:]", " \t-\r"),
    ("[:upper:]", "A-Z"),
    ("[:xdigit:]", "0-9A-Fa-f"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn ignores(rules: &str, path: &str) -> bool {
        IgnoreRules::new(rules).ignores(&FolderPath::new(path.as_bytes()).unwrap())
    }

    #[test]
    fn files_of_desktops_and_unfinished_downloads_stay_at_home() {
        for path in [
            ".DS_Store",
            "a/._b.jpg",
            "a/Thumbs.db",
            ".Trash-1000/files/a",
            "~$letter.docx",
            "b/.letter.txt.swp",
            "film.mp4.part",
        ] {
            assert!(ignores("", path), "{path}");
        }
        for path in ["a.txt", ".profile", "partial", "a/.Trash", "c.txt~", "$a"] {
            assert!(!ignores("", path), "{path}");
        }
    }

    #[test]
    fn patterns_mean_the_same_as_for_git() {
        let rules = "# mine\n*.o\nbuild/\n/todo.txt\ndocs/*.pdf\nlogs/**/old\n!keep.o\n!*.tmp\n";
        for (path, is_ignored) in [
            ("a.o", true),
            ("x/y/a.o", true),
            ("x/keep.o", false),
            ("build/a.txt", true),
            ("x/build/y/a.txt", true),
            ("build", false),
            ("todo.txt", true),
            ("x/todo.txt", false),
            ("docs/a.pdf", true),
            ("docs/x/a.pdf", false),
            ("x/docs/a.pdf", false),
            ("logs/old", true),
            ("logs/a/b/old", true),
            ("logs/a/older", false),
            ("a.tmp", false),
            ("# mine", false),
        ] {
            assert_eq!(ignores(rules, path), is_ignored, "{path}");
        }
    }

    #[test]
    fn the_nearest_directory_with_a_fitting_pattern_decides() {
        let path = |text: &str| FolderPath::new(text.as_bytes()).unwrap();
        let mut rules = IgnoreRules::new("*.log\nout/\n");
        rules.set(Some(&path("a")), ".env\n/top\nb/x\n!keep.log\n!*.tmp\n");
        rules.set(Some(&path("a/b")), "!.env\n");
        rules.set(Some(&path("out")), "!*\n");
        for ignored in "a/.env a/c/.env a/top a/b/x a/b/c.log keep.log out/a b.tmp".split(' ') {
            assert!(rules.ignores(&path(ignored)), "{ignored}");
        }
        for synced in ".env ab/.env a/b/.env a/c/top a/c/b/x a/b/keep.log a/b.tmp".split(' ') {
            assert!(!rules.ignores(&path(synced)), "{synced}");
        }
    }

    #[test]
    fn classes_escapes_and_line_ends_are_understood() {
        for (rules, ignored, synced) in [
            ("*.py[cod]", "a.pyc", "a.pyx"),
            ("\\#*\\#", "#a#", "a#"),
            ("log[[:digit:]]", "log7", "logd"),
            ("{a,b}", "{a,b}", "a"),
            ("a\\ ", "a ", "a"),
            ("a\rb\r\n", "b", "c"),
            ("taxes [old", "taxes [old", "taxes o"),
            ("caf\u{e9}", "cafe\u{301}", "cafe"),
            (".env", ".env", "env"),
        ] {
            assert!(
                ignores(rules, ignored) && !ignores(rules, synced),
                "{rules}"
            );
        }
        assert!(IgnoreRules::new("[z-a]").problem(None).is_some());
        assert!(IgnoreRules::new("caf\u{fffd}").problem(None).is_some());
        assert_eq!(IgnoreRules::new("# caf\u{fffd}").problem(None), None);
    }

    #[test]
    fn a_malicious_pattern_takes_little_time() {
        let stars = "*a".repeat(2_000);
        assert!(!ignores(&stars, &"a".repeat(1_000)));
        assert!(ignores("?", "é") && ignores("*", "\u{1f600}"));
    }
}
