//! Starts the runners. Those in other languages are processes, with the arguments
//! `CLIENT FOLDER TICKET` or `CLIENT URL TOKEN`.
//!
//! A call and its answer are lists of words. A word is its length on a line, and then its bytes.
//! The line `-1` ends the list.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};

use super::{CLIENTS, HERE, Runner, Words, rust};
use crate::site::Site;

/// Returns the runner of a client, or the tool that is missing.
pub(super) fn start(client: &str, site: &Site) -> Result<Runner, &'static str> {
    let (scratch, prefixes) = (site.root.path(), CLIENTS.map(|it| format!("{it}/")));
    let rights = Vec::from_iter(prefixes.iter().flat_map(|it| ["--write", it]));
    let granted = |command: &[&str]| site.ok(&[command, &rights].concat()).trim().to_owned();
    let folder = scratch.join(client).display().to_string();
    let url = std::fs::read_to_string(site.folder().join("apps.addr")).unwrap();
    let [place, secret] = match client {
        "rust" | "python" | "c" => [folder, site.invite()],
        "leaf" | "c-leaf" => [folder, granted(&["invite", "--leaf"])],
        _ => [url, granted(&["token", "create", client])],
    };
    let library = |binding| {
        let built = crate::artifacts::artifact(&format!("meshwork-{binding}"));
        built.ok_or("its library, which the tests of the whole workspace build")
    };
    let (mut command, tool) = match client {
        "rust" => return Ok(rust::member(&place, &secret)),
        "leaf" => return Ok(rust::leaf(&place, &secret)),
        "c" | "c-leaf" => {
            let program = scratch.join(format!("run-{client}"));
            let mut cc = Command::new("cc");
            cc.args(["-Wall", "-Werror", "-I../../../c/include", "runner.c", "-o"])
                .arg(&program);
            cc.arg(library("c")?).current_dir(HERE);
            assert!(cc.status().or(Err("cc"))?.success());
            (Command::new(program), "cc")
        }
        "js" | "replica" => {
            if !crate::javascript::is_node_recent() {
                return Err("Node.js 26");
            }
            let mut node = crate::javascript::node_to_kill();
            node.args(["--no-warnings", "runner.mjs"])
                .env("KEEP", prefixes.join(" "));
            (node, "node")
        }
        _ => {
            if client == "python" {
                let module = scratch.join("meshwork.abi3.so");
                std::os::unix::fs::symlink(library("python")?, module).unwrap();
            }
            let mut python = Command::new("python3");
            python
                .arg("runner.py")
                .env("PYTHONPATH", scratch)
                .env("MESHWORK_DIR", site.folder());
            python.env("MESHWORK_PROGRAM", site.command(&[]).get_program());
            (python, "python3")
        }
    };
    command.args([client, &place, &secret]).current_dir(HERE);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = Process(command.spawn().or(Err(tool))?);
    // An empty list says that the client is ready.
    process.answer();
    Ok(Box::new(move |call| process.ask(call)))
}

struct Process(Child);

impl Process {
    fn ask(&mut self, call: &Words) -> Words {
        let input = self.0.stdin.as_mut().unwrap();
        for word in call {
            writeln!(input, "{}", word.len()).unwrap();
            input.write_all(word).unwrap();
        }
        writeln!(input, "-1").unwrap();
        self.answer()
    }

    fn answer(&mut self) -> Words {
        let mut output = BufReader::new(self.0.stdout.as_mut().unwrap());
        Vec::from_iter(std::iter::from_fn(|| {
            let line = output.by_ref().lines().next().expect("the runner is alive");
            let mut word = vec![0; line.unwrap().parse().ok()?];
            output.read_exact(&mut word).unwrap();
            Some(word)
        }))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
