//! Compares the patterns of synced folders with git itself.
#![cfg(unix)]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use meshwork_folder::{FolderPath, IgnoreRules};

/// An unclosed `[` and a CR within a line differ on purpose: they ignore more than in git.
const PARTS: &str = "|a|/|*|**|\\| |!";
const WHOLE: &str = r"[a\-z] [\]] []a] [\!a] [\\] [a-] [--a] [+-\]] [{] [[:digit:]-a] [:digit:] [[\:a] [^]] [a-b-z] [[:punct:]] { {a,b} a?a a[!a]a";
const PATHS: &str = "a|b|d|z|7|-|]|[|!|{|\\| |aa|a |a\r|a\\|[a|!a|a/a|a/b|b/a|a/b/a|b/a/a|aa/a";

#[test]
fn patterns_ignore_the_same_paths_as_in_git() {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("git-{}", std::process::id()));
    if Command::new("git").arg("init").arg(&root).output().is_err() {
        return println!("SKIPPED: git");
    }
    let longer = |start: String| PARTS.split('|').map(move |part| format!("{start}{part}"));
    let patterns = longer(String::new()).flat_map(longer).flat_map(longer);
    let patterns: BTreeSet<_> = patterns
        .chain(WHOLE.split(' ').map(String::from))
        .chain(["a\r", "a\r\r", "a[\r]"].map(String::from))
        .map(|it| it + "\n")
        .collect();
    let mut asked = String::new();
    for (at, pattern) in patterns.iter().enumerate() {
        fs::create_dir_all(root.join(at.to_string())).unwrap();
        fs::write(root.join(format!("{at}/.gitignore")), pattern).unwrap();
        asked.extend(PATHS.split('|').map(|path| format!("{at}/{path}\0")));
    }
    fs::write(root.join("asked"), asked).unwrap();

    // `git init` enables this setting on a disk that ignores case, as on macOS.
    let mut git = Command::new("git");
    git.args(["-c", "core.ignoreCase=false"]);
    git.args("-c core.excludesFile= check-ignore --no-index --stdin -z".split(' '));
    git.current_dir(&root)
        .stdin(File::open(root.join("asked")).unwrap());
    let ignored = String::from_utf8(git.output().unwrap().stdout).unwrap();
    let ignored: BTreeSet<_> = ignored.split('\0').collect();
    fs::remove_dir_all(root).unwrap();
    let differences = patterns.iter().enumerate().filter_map(|(at, pattern)| {
        let rules = IgnoreRules::new(pattern);
        let is_unfinished = pattern.replace(r"\\", "").ends_with("\\\n");
        assert_eq!(rules.problem(None).is_some(), is_unfinished, "{pattern:?}");
        let path = PATHS.split('|').find(|path| {
            rules.ignores(&FolderPath::new(path.as_bytes()).unwrap())
                != ignored.contains(&*format!("{at}/{path}"))
        });
        Some((pattern, path?))
    });
    assert_eq!(differences.collect::<Vec<_>>(), []);
}
