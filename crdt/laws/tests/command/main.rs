//! The program with adapters in other processes.
#![cfg(all(unix, feature = "program"))]
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a test"
)]

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

#[path = "../../files/cart.rs"]
#[expect(dead_code, reason = "only the test of this template runs")]
mod cart;

const PROGRAM: &str = env!("CARGO_BIN_EXE_meshwork-laws");

/// A folder with the templates and their helpers.
struct Project(TempDir);

impl Project {
    fn needing(tool: &str) -> Option<Self> {
        let probe: &[&str] = match tool {
            "node" => &[
                "-e",
                "process.exitCode = +(parseInt(process.versions.node) < 26)",
            ],
            "python3" => &["-c", "{} | {}"],
            _ => &["-c", ""],
        };
        if !Command::new(tool)
            .args(probe)
            .output()
            .is_ok_and(|it| it.status.success())
        {
            println!(
                "SKIPPED: this adapter needs {}",
                if tool == "node" {
                    "Node.js 26"
                } else {
                    "Python 3.9"
                }
            );
            return None;
        }
        let project = Self(TempDir::new().unwrap());
        for name in ["new cart.mjs", "new cart.py"] {
            project.expect(name, 0, "meshwork-laws check --");
        }
        Some(project)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), content).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .current_dir(&self.0)
            .env("MESHWORK_PROGRAM", PROGRAM)
            .stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str, code: i32, text: &str) -> String {
        let mut child = self
            .shell(&format!("exec {line} >printed 2>&1"))
            .spawn()
            .unwrap();
        if !within(Duration::from_mins(5), || {
            child.try_wait().unwrap().is_some()
        }) {
            child.kill().unwrap();
        }

        let status = child.wait().unwrap();
        let printed = self.read("printed");
        assert!(
            status.code() == Some(code) && printed.contains(text),
            "{line}: {status}\n{printed}"
        );
        printed
    }

    /// Waits until the process in the file `pid` has ended.
    fn await_end(&self) {
        eventually(|| {
            let state = self.shell("ps -o stat= -p $(cat pid)").output().unwrap();
            state
                .stdout
                .trim_ascii()
                .first()
                .is_none_or(|it| *it == b'Z')
        });
    }

    fn expect(&self, arguments: &str, code: i32, text: &str) -> String {
        self.run(
            &format!("\"$MESHWORK_PROGRAM\" laws {arguments}"),
            code,
            text,
        )
    }
}

#[track_caller]
fn eventually(is_done: impl Fn() -> bool) {
    assert!(within(Duration::from_mins(1), is_done));
}

fn within(time: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + time;
    while !is_done() {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    true
}

/// Returns the code blocks of a page that are in this language.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let page = fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../docs")
            .join(page),
    )
    .unwrap();
    let blocks = page.split("```").skip(1).step_by(2);
    blocks
        .filter_map(|it| it.strip_prefix(language)?.strip_prefix('\n'))
        .map(Into::into)
        .collect()
}

#[test]
#[ignore = "long"]
fn the_guide_shows_the_real_reports_and_its_repair_passes() {
    let Some(project) = Project::needing("node") else {
        return;
    };
    let (code, reports) = (blocks("merges.md", "js"), blocks("merges.md", "text"));
    project.write("wrong.mjs", &code[0]);
    let printed = project.expect("check --histories 60 -- node wrong.mjs", 1, &reports[0]);
    let replay = printed
        .split("meshwork-laws ")
        .nth(1)
        .unwrap()
        .lines()
        .next()
        .unwrap();
    project.expect(replay, 1, &reports[0]);
    assert_eq!(code[1], project.read("cart.mjs"));
    project.expect(&replay.replace("wrong", "cart"), 0, "PASSED");
    project.expect(
        "check --histories 100 -- node cart.mjs",
        0,
        "PASSED: All laws hold in 100 histories",
    );
    let counter = code.iter().find(|it| it.contains("sales")).unwrap();
    project.write("counter.mjs", counter);
    project.expect(
        "check --histories 20 -- node counter.mjs",
        1,
        "`check` returns false",
    );
    project.write(
        "shop.mjs",
        code.iter().find(|it| it.contains("\"records\"")).unwrap(),
    );
    project.expect(
        "check --histories 20 -- node shop.mjs",
        1,
        reports.last().unwrap(),
    );
}

#[test]
#[ignore = "long"]
fn the_helper_works_in_node_test() {
    let Some(project) = Project::needing("node") else {
        return;
    };
    project.write("helper.test.mjs", include_str!("helper.test.mjs"));
    project.run("node --test helper.test.mjs", 0, "fail 0");
}

#[test]
#[ignore = "long"]
fn the_helper_works_in_a_python_test() {
    let Some(project) = Project::needing("python3") else {
        return;
    };
    project.write("test_helper.py", include_str!("test_helper.py"));
    project.run("python3 -m unittest test_helper", 0, "OK");
    project.write("raw.py", &blocks("merge-adapters.md", "python")[0]);
    project.expect("check --histories 60 -- python3 raw.py", 0, "PASSED");
    project.write(
        "raw.py",
        project.read("raw.py").replace("\"once\"", "\"any\""),
    );
    project.expect(
        "check --histories 60 -- python3 raw.py",
        1,
        "2  o  A receives step 1 again",
    );
}

#[test]
#[ignore = "long"]
fn two_versions_that_pass_alone_can_fail_side_by_side() {
    let Some(project) = Project::needing("python3") else {
        return;
    };
    project.expect(
        "check --histories 60 --old 'python3 cart.py' -- python3 cart.py",
        0,
        "PASSED",
    );
    project.write(
        "new.py",
        project
            .read("cart.py")
            .replace("pick.tag()", "'item:' + pick.tag()")
            .replace("{item for", "{item[5:] for"),
    );
    project.expect("check --histories 60 -- python3 new.py", 0, "PASSED");
    let report = project.expect(
        "check --json --histories 20 --old 'python3 cart.py' -- python3 new.py",
        1,
        "A (old)",
    );
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["passed"], json!(false));
    let stored: Value =
        serde_json::from_str(&project.read(report["replay_files"][0].as_str().unwrap())).unwrap();
    assert_eq!(stored, report["failures"][0]["history"]);
    project.expect(
        &format!("replay {} -- python3 new.py", report["replay_files"][0]),
        10,
        "add --old",
    );
}

#[test]
#[ignore = "long"]
fn an_error_is_reported_although_it_ends_the_process_later() {
    let Some(project) = Project::needing("node") else {
        return;
    };
    let damage = "read: (cart) => globalThis.damaged ? process.exit(1) : cart, merge() { globalThis.damaged = true; null.field; } });";
    project.write("panic.mjs", project.read("cart.mjs").replace("});", damage));
    project.expect(
        "check --histories 1 -- node panic.mjs",
        1,
        "`receive` fails: TypeError",
    );
}

#[test]
#[ignore = "long"]
fn a_crash_and_a_hang_are_shrunk_and_hide_no_other_bug() {
    let Some(project) = Project::needing("python3") else {
        return;
    };
    for (call, law) in [("os._exit(3)", "no_crash"), ("time.sleep(600)", "no_hang")] {
        let operation = format!(
            "\"count\": lambda cart, pick: {call} if pick.between(1, 2) == len(cart) == 2 else pick.refuse(), \"remove\""
        );
        let code = project
            .read("cart.py")
            .replace("\"remove\"", &operation)
            .replace(" or b.get(item)", "");
        project.write("bad.py", format!("import os, time\n{code}"));
        let report = project.expect(
            "check --json --histories 60 --timeout 3 -- python3 bad.py",
            1,
            "no_return",
        );
        let report: Value = serde_json::from_str(&report).unwrap();
        assert_eq!(report["exercised"]["histories"], 60);
        let at = report["failures"]
            .as_array()
            .unwrap()
            .iter()
            .position(|it| it["law"] == law);
        let file = &report["replay_files"][at.unwrap()];
        project.expect(
            &format!("replay {file} --timeout 3 -- python3 bad.py"),
            1,
            "3  o  A writes count(2)",
        );
    }
}

#[test]
#[ignore = "long"]
fn printed_panics_are_told_apart_after_a_trap_and_after_a_crash() {
    let Some(project) = Project::needing("node") else {
        return;
    };
    for ending in ["throw new Error('unreachable')", "process.exit(101)"] {
        let operation = format!(
            "move: (_, pick) => {{
              console.error(`panicked at src/tree.rs:1:1:\\nno ${{pick.of(['parent', 'child'])}}`);
              {ending};
            }}, remove:"
        );
        project.write(
            "bad.mjs",
            project.read("cart.mjs").replace("remove:", &operation),
        );

        let report = project.expect("check --histories 30 -- node bad.mjs", 1, "no parent");
        assert!(report.contains("no child"), "{report}");
    }
}

#[test]
#[ignore = "long"]
fn exceptions_are_told_apart_by_their_places_and_causes() {
    let Some(project) = Project::needing("node") else {
        return;
    };
    let functions = "
        function invariant(holds) { if (!holds) throw new Error('unexpected'); }
        function split() { invariant(false); }
        function join() { invariant(false); }
        function wrap(cause) { throw new Error('failed', { cause }); }";

    for (body, expected) in [
        ("[split, join][pick.int(2)]()", ["split (", "join ("]),
        (
            "wrap(pick.of([RangeError, URIError])())",
            ["Caused by: RangeError", "Caused by: URIError"],
        ),
        (
            "throw new AggregateError([pick.of([RangeError, URIError])()])",
            ["Caused by: RangeError", "Caused by: URIError"],
        ),
        (
            "throw { code: pick.of(['FULL', 'GONE']) }",
            ["FULL: {", "GONE: {"],
        ),
    ] {
        let operation = format!("move: (_, pick) => {{ {body}; }}, remove:");
        let adapter = project.read("cart.mjs").replace("remove:", &operation);
        project.write("bad.mjs", adapter + functions);

        let report = project.expect("check --histories 30 -- node bad.mjs", 1, expected[0]);
        assert!(report.contains(expected[1]), "{report}");
    }
}

/// Starts a further process, answers the greeting, and receives the next request.
const BEGIN: &str = "sleep 600 >&- & echo $! >pid; read -r line; echo {}; read -r line";

#[test]
fn a_bad_adapter_is_named_and_leaves_no_process() {
    let project = Project::needing("sh").unwrap();
    for (fault, timeout, cause) in [
        ("sleep 600", 3, "hangs: it did not answer `open` within 3s"),
        (
            "echo oops >&2; exit 3",
            60,
            "exit status: 3, during `open`\noops",
        ),
        (
            "echo debugging; sleep 600",
            60,
            "printed to standard output:\n  debugging",
        ),
        (r#"yes '{"items":1}'"#, 60, "unknown field `items`"),
        ("yes {}", 60, "lacks \"value\""),
        ("cat /dev/zero", 60, "exceeds 16 MiB"),
        (r#"echo '{"error":"no disk"}'"#, 60, "cannot open a replica"),
    ] {
        project.write("bad.sh", format!("{BEGIN}; {fault}"));
        project.expect(
            &format!("check --timeout {timeout} -- sh bad.sh"),
            10,
            cause,
        );
        project.await_end();
    }
    project.expect("check -- ./missing", 10, "./missing does not start");
}

#[test]
fn a_killed_check_leaves_no_process() {
    let project = Project::needing("sh").unwrap();
    project.write("bad.sh", format!("{BEGIN}; sleep 600"));
    let mut check = project
        .shell("exec \"$MESHWORK_PROGRAM\" laws check --timeout 5m -- sh bad.sh")
        .spawn()
        .unwrap();
    eventually(|| project.read("pid").ends_with('\n'));
    check.kill().unwrap();
    check.wait().unwrap();
    project.await_end();
}

#[test]
fn files_are_read_as_editors_save_them_and_are_never_replaced() {
    let Some(project) = Project::needing("python3") else {
        return;
    };
    let history = "\u{feff}{\"format\":1,\r\n\"steps\":[{\"replica\":0,\"write\":{\"number\":1,\"text\":\"é\"}}]}";
    for (bytes, code, text) in [
        (history.into(), 0, "A writes add"),
        (
            Vec::from_iter(history.encode_utf16().flat_map(u16::to_le_bytes)),
            0,
            "A writes add",
        ),
        (history.replace("mat\":1", "mat\":2").into(), 6, "upgrade"),
        (
            history.replace("ca\":0", "ca\":255").into(),
            6,
            "replicas 0 to 4",
        ),
        (Vec::new(), 6, "no replay file"),
    ] {
        project.write("history.json", bytes);
        project.expect("replay history.json -- python3 cart.py", code, text);
    }
    project.write("mine.rs", "mine");
    project.expect("new mine.rs", 6, "exists already");
    assert_eq!(project.read("mine.rs"), "mine");
}
