//! Runs the console sessions in a document, and compares their output with that in the document.
//!
//! A block that begins with ```` ```console ```` is a session. Further words on that line name the
//! machines on which it is typed. Each machine has its own home directory. A session for several
//! machines runs on one after the other.
//!
//! * `$ ` begins a command, `^C` interrupts the node that was started last on that machine, and
//!   other lines are output.
//! * A line `...` stands for any number of lines. Ids, tickets, ports, times and sizes may differ,
//!   and so may the order of lines.
//! * Messages on standard error can be left out.
//!
//! With `MESHWORK_WRITE_DOCUMENTS=1`, the output of this run is written to the document instead.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::site::PATIENCE;

/// Runs all sessions in a file of the repository.
pub(crate) fn run(document: &str) {
    run_after(&[], document);
}

/// Runs some commands that the document takes for granted, and then its sessions.
pub(crate) fn run_after(commands: &[&str], document: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .join(document);
    let text = fs::read_to_string(&path).unwrap();
    let sessions = sessions(&text);
    assert!(!sessions.is_empty(), "{document} has no console session");
    let is_writing = std::env::var_os("MESHWORK_WRITE_DOCUMENTS").is_some();
    let mut machines = Machines::new(if is_writing { PATIENCE / 10 } else { PATIENCE });
    for command in commands {
        machines.take("here", command, &["...".to_owned()]).unwrap();
    }
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    // The last replacement comes first, so that the line numbers of the others stay valid.
    let mut replaced = Vec::new();
    for session in sessions {
        for machine in &session.machines {
            for step in &session.steps {
                let expected: Vec<String> = step
                    .output
                    .iter()
                    .map(|line| line.replace(&session.machines[0], machine))
                    .collect();
                let Err(printed) = machines.take(machine, &step.input, &expected) else {
                    continue;
                };
                assert!(
                    is_writing,
                    "{document}:{}: `{}` on {machine:?} printed\n{}\nand not\n{}\nMESHWORK_WRITE_DOCUMENTS=1 writes it down",
                    step.line,
                    step.input,
                    printed.join("\n"),
                    expected.join("\n")
                );
                if *machine == session.machines[0] {
                    replaced.push((step.line, step.output.len(), abridged(&expected, &printed)));
                }
            }
        }
    }
    for (line, count, printed) in replaced.into_iter().rev() {
        lines.splice(line..line + count, printed);
    }
    if is_writing {
        fs::write(path, lines.join("\n") + "\n").unwrap();
    }
}

/// A console block of a document.
struct Session {
    machines: Vec<String>,
    steps: Vec<Step>,
}

/// A command and its output.
struct Step {
    /// The line number of the command, from 1. It is also the index of the first line of output.
    line: usize,
    input: String,
    output: Vec<String>,
}

fn sessions(text: &str) -> Vec<Session> {
    let mut sessions: Vec<Session> = Vec::new();
    let mut is_open = false;
    for (line, content) in (1..).zip(text.lines()) {
        if let Some(machines) = content.strip_prefix("```console") {
            let named: Vec<String> = machines.split_whitespace().map(str::to_owned).collect();
            let machines = if named.is_empty() {
                vec!["here".to_owned()]
            } else {
                named
            };
            sessions.push(Session {
                machines,
                steps: Vec::new(),
            });
            is_open = true;
        } else if content.starts_with("```") {
            is_open = false;
        } else if is_open {
            let steps = &mut sessions.last_mut().unwrap().steps;
            let input = content
                .strip_prefix("$ ")
                .or((content == INTERRUPT).then_some(INTERRUPT));
            match input {
                Some(input) => steps.push(Step {
                    line,
                    input: input.to_owned(),
                    output: Vec::new(),
                }),
                None => steps.last_mut().unwrap().output.push(content.to_owned()),
            }
        }
    }
    sessions
}

const INTERRUPT: &str = "^C";
/// Commands of the program that run until they are stopped.
const LASTING: [&str; 3] = ["up", "watch", "--live"];
/// Commands that are repeated until the output is correct, because changes may still be on their
/// way.
const READING: [&str; 8] = [
    "get", "show", "status", "ls", "members", "where", "cat", "history",
];

/// The machines of a document, and the processes that run on them.
struct Machines {
    root: tempfile::TempDir,
    running: BTreeMap<String, Vec<Running>>,
    /// The command that printed the last ticket, and its machine.
    invited: Option<(String, String)>,
    started: usize,
    /// How long to wait until the output is that of the document.
    patience: Duration,
}

struct Running {
    child: Child,
    files: [PathBuf; 2],
}

impl Machines {
    fn new(patience: Duration) -> Self {
        let machines = Self {
            patience,
            root: tempfile::tempdir().unwrap(),
            running: BTreeMap::new(),
            invited: None,
            started: 0,
        };
        let built = env!("CARGO_BIN_EXE_meshwork");
        let program = std::env::var("MESHWORK_TEST_PROGRAM").unwrap_or(built.into());
        // Nodes listen only on loopback, at free ports, and have the names of their machines.
        machines.add_command(
            "meshwork",
            &format!(
                r#"case " $* " in *" init "*|*" join "*)
    case " $* " in *" --name "*) ;; *) set -- "$@" --name "$MACHINE" ;; esac
    set -- "$@" --listen 127.0.0.1:0 --http 127.0.0.1:0 ;;
*" --apps "*) set -- "$@" 127.0.0.1:0 ;; esac
exec '{program}' "$@""#
            ),
        );
        machines
    }

    /// Runs a line of a session. Returns the output if it differs from that in the document.
    fn take(&mut self, machine: &str, input: &str, expected: &[String]) -> Result<(), Vec<String>> {
        if input == INTERRUPT {
            let mut node = self
                .running
                .get_mut(machine)
                .and_then(Vec::pop)
                .expect("nothing runs there that could be interrupted");
            let before = node.printed()[1].len();
            node.signal("-INT");
            node.child.wait().unwrap();
            let [_, mut notes] = node.printed();
            let after = [Vec::new(), notes.split_off(before)];
            let is_shown = is_same(expected, &with_notes(expected, &after, CommandEnd::Good));
            return if is_shown {
                Ok(())
            } else {
                Err(after.concat())
            };
        }
        if input.starts_with("cargo install ") {
            return Ok(());
        }
        if let Some((name, command)) = input
            .strip_prefix("alias ")
            .and_then(|alias| alias.split_once('='))
        {
            self.add_command(name, &format!("exec {} \"$@\"", command.trim_matches('\'')));
            return Ok(());
        }
        let words: Vec<&str> = input.split_whitespace().collect();
        let is_any_of = |names: &[&str]| words.iter().any(|word| names.contains(word));
        if words.contains(&"invite") {
            self.invited = Some((machine.to_owned(), input.to_owned()));
        }
        let command = self.with_ticket(input);
        let deadline = Instant::now() + self.patience;
        loop {
            let lasts = is_any_of(&LASTING).then_some(expected);
            let (printed, end) = self.execute(machine, &command, lasts);
            let shown = with_notes(expected, &printed, end);
            if is_same(expected, &shown) {
                return Ok(());
            }
            if !is_any_of(&READING) || Instant::now() > deadline {
                return Err(printed.concat());
            }
            sleep(Duration::from_millis(100));
        }
    }

    /// Runs a command until it ends. A command that `lasts` until it is stopped continues after it
    /// has printed this output.
    fn execute(
        &mut self,
        machine: &str,
        command: &str,
        lasts: Option<&[String]>,
    ) -> ([Vec<String>; 2], CommandEnd) {
        let mut running = self.start(machine, command);
        let deadline = Instant::now() + self.patience.max(PATIENCE / 4);
        loop {
            if let Some(status) = running.child.try_wait().unwrap() {
                let end = match status.success() {
                    true => CommandEnd::Good,
                    false => CommandEnd::Failed,
                };
                return (running.printed(), end);
            }
            let printed = running.printed();
            let is_late = Instant::now() > deadline;
            let is_up = |expected| !printed[0].is_empty() && is_same(expected, &printed[0]);
            if lasts.is_some_and(|expected| is_late || is_up(expected)) {
                self.running
                    .entry(machine.to_owned())
                    .or_default()
                    .push(running);
                return (printed, CommandEnd::Good);
            }
            assert!(!is_late, "`{command}` does not end");
            sleep(Duration::from_millis(10));
        }
    }

    fn start(&mut self, machine: &str, command: &str) -> Running {
        let home = self.root.path().join("homes").join(machine);
        fs::create_dir_all(&home).unwrap();
        self.started += 1;
        let files = ["out", "notes"].map(|name| home.join(format!("{name}-{}", self.started)));
        let [out, notes] = files.each_ref().map(|file| File::create(file).unwrap());
        let path = std::env::var("PATH").unwrap();
        let child = Command::new("sh")
            .args(["-c", command])
            .current_dir(self.root.path())
            .env("PATH", format!("{}:{path}", self.commands().display()))
            .env("HOME", &home)
            .env("XDG_DATA_HOME", &home)
            .env("MACHINE", machine)
            .env_remove("MESHWORK_DIR")
            .env_remove("MESHWORK_LOG")
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(notes)
            .process_group(0)
            .spawn()
            .unwrap();
        Running { child, files }
    }

    /// Replaces the ticket in a command by one that is still valid.
    fn with_ticket(&mut self, input: &str) -> String {
        let Some(shown) = input
            .split_whitespace()
            .find(|word| word.starts_with(TICKET))
        else {
            return input.to_owned();
        };
        let (machine, invite) = self.invited.clone().expect("no ticket was printed before");
        let (printed, _) = self.execute(&machine, &invite, None);
        input.replace(shown, printed[0].first().unwrap())
    }

    fn commands(&self) -> PathBuf {
        self.root.path().join("commands")
    }

    fn add_command(&self, name: &str, script: &str) {
        fs::create_dir_all(self.commands()).unwrap();
        let path = self.commands().join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
}

impl Running {
    /// The lines on standard output, and those on standard error.
    fn printed(&self) -> [Vec<String>; 2] {
        self.files.each_ref().map(|file| {
            let text = String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
            text.lines().map(str::to_owned).collect()
        })
    }

    fn signal(&self, signal: &str) {
        let group = format!("-{}", self.child.id());
        let sent = Command::new("kill").args([signal, "--", &group]).status();
        assert!(sent.unwrap().success());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.signal("-KILL");
            drop(self.child.wait());
        }
    }
}

/// How a command ended. One that still runs as intended counts as good.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommandEnd {
    Good,
    Failed,
}

const TICKET: &str = "meshwork:";
/// The first characters of tickets and tokens.
const SECRETS: [&str; 2] = [TICKET, "mwt_"];
const ANY_LINES: &str = "...";

/// The output, with those messages on standard error that the document shows. The reason of a
/// failure is always included.
fn with_notes(expected: &[String], printed: &[Vec<String>; 2], end: CommandEnd) -> Vec<String> {
    let [out, notes] = printed;
    let is_shown = |note: &String| {
        expected
            .iter()
            .any(|line| comparable(line) == comparable(note))
    };
    let notes = notes.iter().enumerate();
    let notes =
        notes.filter(|(place, note)| is_shown(note) || end == CommandEnd::Failed && *place == 0);
    out.iter()
        .chain(notes.map(|(_, note)| note))
        .cloned()
        .collect()
}

/// Whether the output equals that in the document.
fn is_same(expected: &[String], printed: &[String]) -> bool {
    let mut expected: Vec<String> = expected.iter().map(|line| comparable(line)).collect();
    let mut printed: Vec<String> = printed.iter().map(|line| comparable(line)).collect();
    if matches(&expected, &printed) {
        return true;
    }
    expected.sort();
    printed.sort();
    expected == printed
}

fn matches(expected: &[String], printed: &[String]) -> bool {
    match (expected, printed) {
        ([], printed) => printed.is_empty(),
        ([any, rest @ ..], printed) if any == ANY_LINES => {
            (0..=printed.len()).any(|skipped| matches(rest, &printed[skipped..]))
        }
        ([first, expected @ ..], [line, printed @ ..]) => {
            first == line && matches(expected, printed)
        }
        (_, []) => false,
    }
}

/// A line without its spacing, and with placeholders for all parts that differ between two runs.
fn comparable(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    let mut plain = Vec::new();
    for (place, word) in words.iter().enumerate() {
        let unit = words.get(place + 1).map_or("", |next| bare(next));
        let name = place.checked_sub(1).map_or("", |last| bare(words[last]));
        let core = bare(word);
        let sign = if SECRETS.iter().any(|secret| core.starts_with(secret)) {
            "SECRET"
        } else if core.len() >= 12 && core.chars().all(|c| c.is_ascii_hexdigit()) {
            "ID"
        } else if is_date(core) {
            "DATE"
        } else if is_number(core) && (UNITS.contains(&unit) || COUNTS.contains(&name)) {
            "NUMBER"
        } else if let Some((host, port)) = core.rsplit_once(':')
            && is_number(port.trim_end_matches('/'))
        {
            host
        } else {
            core
        };
        plain.push(word.replace(core, sign).replace('…', ""));
    }
    plain.join(" ")
}

fn bare(word: &str) -> &str {
    word.trim_matches(|c: char| "(),;…".contains(c))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_digit() || c == '.')
}

fn is_date(text: &str) -> bool {
    let digits = text.chars().filter(char::is_ascii_digit).count();
    digits >= 4 && text.starts_with(|c: char| c.is_ascii_digit()) && text.contains(['-', ':'])
}

/// The numbers after these words depend on how often a request was sent.
const COUNTS: [&str; 2] = ["revision", "token"];
const UNITS: [&str; 9] = [
    "ms", "s", "B", "KiB", "MiB", "bytes", "seconds", "minutes", "ago",
];

/// New output for a document. It has as many lines as the old output had before `...`. Lines that
/// are still correct stay unchanged, and ids and tickets are shortened.
fn abridged(before: &[String], printed: &[String]) -> Vec<String> {
    let shorten = |line: &String| {
        if let Some(kept) = before
            .iter()
            .find(|old| comparable(old) == comparable(line))
        {
            return kept.clone();
        }
        let mut line = line.clone();
        for word in line.clone().split_whitespace().map(bare) {
            let is_id = word.chars().all(|c| c.is_ascii_hexdigit());
            if word.len() > 40 && (is_id || SECRETS.iter().any(|secret| word.starts_with(secret))) {
                line = line.replace(word, &format!("{}…", &word[..if is_id { 12 } else { 20 }]));
            }
        }
        line
    };
    let count = match before.last() {
        Some(last) if last == ANY_LINES => before.len() - 1,
        _ => printed.len(),
    };
    let mut lines: Vec<String> = printed.iter().take(count).map(shorten).collect();
    if count < printed.len() {
        lines.push(ANY_LINES.to_owned());
    }
    lines
}
