//! `meshwork demo`: a small mesh of real processes on this machine, and the faults that it must
//! survive.
//!
//! The mesh has five nodes, and three copies of each key. Two authors write one document through
//! two of the nodes. One client at each node adds to counters, inserts into sets and writes
//! registers, at different consistency levels. Meanwhile, one node is killed and restarted, the
//! network is split and healed, a sixth node joins, and another one leaves. At the end, every node
//! must show everything that was acknowledged, and nothing that was never written. Then two laptops
//! work on without their servers. At last, all nodes but one server fall asleep, and that server
//! alone must show the same.

mod author;
mod check;
pub(crate) mod commits;
mod ledger;
mod load;
pub(crate) mod node;
mod replay;
mod report;
pub(crate) mod stage;
mod story;
mod train;
mod typing;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use meshwork::internals::traces::Trace;

use crate::cli::exit::{Exit, Failure};
use crate::cli::import::note_unknown;
use crate::cli::output;
use author::{Desk, Script};
use check::{Expected, Findings};
use commits::Commits;
use ledger::Ledger;
use node::{Manner, Node};
use report::{DemoReport, DocumentReport};
use stage::Stage;
use story::{NODES, Story, Times, WRITERS};
use typing::Typist;

#[derive(Debug, Args)]
#[command(after_help = "\
Six nodes run as processes on 127.0.0.1 while two authors type into one document. One node is \
killed, the network is split, a node joins and another leaves. Two laptops then work on without \
their servers. At the end every node must have \
exactly the acknowledged writes, and so must a server after all laptops have fallen asleep: only \
then is the exit code 0. Your own nodes are not touched, and \
all files are in a temporary folder.

Examples:
  meshwork demo
  meshwork demo --trace friendsforever.json.gz")]
pub(crate) struct DemoArgs {
    /// Replay a recorded editing history from github.com/josephg/editing-traces (.json or .json.gz)
    ///
    /// All its authors write through two nodes. Without it, two simulated authors type a short text.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Create the folders and logs of the nodes here, and keep them
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// How long the simulated authors type, in seconds
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=600), conflicts_with = "trace")]
    seconds: u64,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The work of the authors, and the text that results from it.
#[derive(Debug)]
struct Play {
    scripts: [Script; 2],
    authors: usize,
    end: String,
}

/// The folder of the nodes.
#[derive(Debug)]
struct Folder {
    path: PathBuf,
    keep: bool,
}

/// The nodes accept simulated cuts of their links, and notice quickly that another node is gone.
const DEMO: Manner = Manner {
    mesh: "demo",
    set_up: &[],
    up: &["--allow-faults", "--loopback-timing"],
};

/// The time in which the last deltas must reach all nodes, once no client writes any more.
const SETTLE: Duration = Duration::from_secs(30);

pub(crate) fn run(args: &DemoArgs) -> Result<(), Failure> {
    let play = Play::new(args)?;
    let folder = Folder::new(args.keep.as_deref())?;
    let stage = Stage::new();
    let nodes: Vec<Node> = (1..=NODES)
        .map(|number| Node::new(&folder.path, number, DEMO))
        .collect();
    let performed = perform(play, &nodes, &stage);
    stage.close();
    drop(nodes);
    let logs = format!("the nodes' logs are in {}", folder.path.display());
    let report = performed.map_err(|failure| match failure.hint {
        None => failure.hint(logs.clone()),
        Some(_) => failure,
    })?;
    if args.json {
        output::json(&report)?;
    } else {
        output::line(output::plain(&report.text()))?;
    }
    if !report.holds {
        return Err(Failure::new(Exit::Failed, "a node has lost or wrong data").hint(logs));
    }
    folder.close()
}

/// Carries out the whole demo. Returns the findings, good or bad.
fn perform(play: Play, nodes: &[Node], stage: &Stage) -> Result<DemoReport, Failure> {
    let (ledger, commits) = (Ledger::default(), Commits::default());
    let story = Story {
        nodes,
        stage,
        ledger: &ledger,
    };
    story.gather()?;
    let document = story.choose_document()?;
    let expected = Expected {
        document: &document,
        text: &play.end,
        commits: &commits,
    };
    let mut times = work(story, play.scripts, expected)?;
    let quiet = Instant::now();
    stage.tell("all writes are done; comparing the nodes");
    let findings = compare(story, expected)?;
    times.settled_at_the_end = quiet.elapsed().as_secs_f64();
    times.synced_without_servers = story.ride_train()?;
    let alone = check::examine(story.sleep()?, &ledger.books(), expected, "local")?;
    times.total = stage.elapsed().as_secs_f64();
    let written = DocumentReport {
        key: document.clone(),
        characters: play.end.chars().count(),
        authors: play.authors,
        commits: commits.len(),
        arrival_ms_median: commits.arrival_ms(50),
        arrival_ms_p99: commits.arrival_ms(99),
    };
    let books = ledger.books();
    Ok(DemoReport::new(
        nodes, &findings, &alone, &books, written, times,
    ))
}

/// Runs all writers during the faults of the story.
fn work(story: Story<'_>, scripts: [Script; 2], expected: Expected<'_>) -> Result<Times, Failure> {
    let (stage, done) = (story.stage, AtomicBool::new(false));
    thread::scope(|scope| {
        let mut authors = Vec::new();
        for (number, (script, writer)) in scripts.into_iter().zip(WRITERS).enumerate() {
            let desk = Desk {
                number,
                node: story.node(writer)?,
                document: expected.document,
                commits: expected.commits,
                stage,
            };
            authors
                .push(scope.spawn(move || author::run(desk, script).inspect_err(|_| stage.stop())));
        }
        for node in story.nodes {
            let (ledger, done) = (story.ledger, &done);
            scope.spawn(move || load::run(node, ledger, stage, done));
        }
        stage.tell("two authors and five clients write; the sixth waits for its node");
        let played = story.play(expected.document).inspect_err(|_| stage.stop());
        let panicked = |_| Err(Failure::new(Exit::Failed, "an author panicked"));
        let ends = authors.into_iter();
        let mut ends: Vec<_> = ends
            .map(|author| author.join().unwrap_or_else(panicked))
            .collect();
        done.store(true, Ordering::Relaxed);
        let times = most_telling(played, &mut ends)?;
        for end in ends {
            if end? != expected.text {
                return Err(Failure::new(Exit::Failed, "the text of an author is wrong"));
            }
        }
        Ok(times)
    })
}

/// Of several failures, the one that made the other parts stop.
fn most_telling(
    played: Result<Times, Failure>,
    ends: &mut Vec<Result<String, Failure>>,
) -> Result<Times, Failure> {
    let is_cause = |failure: &Failure| failure.message != stage::interrupted().message;
    match played {
        Err(failure) if !is_cause(&failure) => {
            let cause = ends.drain(..).filter_map(Result::err).find(is_cause);
            Err(cause.unwrap_or(failure))
        }
        other => other,
    }
}

/// Waits until every node shows the right data at level `one`, and then reads once more at level
/// `all`.
fn compare(story: Story<'_>, expected: Expected<'_>) -> Result<Vec<(usize, Findings)>, Failure> {
    let (books, open) = (story.ledger.books(), story.open());
    let examine = |level: &str| -> Result<Vec<(usize, Findings)>, Failure> {
        let one = |node: &&Node| Ok((node.number, check::examine(node, &books, expected, level)?));
        open.iter().map(one).collect()
    };
    let mut tell_at = Instant::now() + PATIENT;
    // The findings of each node include the differences that remain at the end.
    let settled = story
        .stage
        .until("all nodes show what was acknowledged", SETTLE, || {
            let all = examine("one").ok()?;
            let first = all.first().map(|(_, findings)| findings.shown.clone())?;
            let differ = all.iter().any(|(_, findings)| findings.shown != first);
            let of_node = |(number, findings): &(usize, Findings)| {
                let all = findings.complaints().into_iter();
                all.map(|complaint| format!("n{number} {complaint}"))
                    .collect::<Vec<_>>()
            };
            let complaints: Vec<String> = all.iter().flat_map(of_node).collect();
            if complaints.is_empty() && !differ {
                return Some(());
            }
            if Instant::now() > tell_at {
                tell_at = Instant::now() + PATIENT;
                story.stage.tell(format_args!(
                    "the nodes still differ: {}",
                    complaints.join("; ")
                ));
            }
            None
        });
    match settled {
        Ok(()) => examine("all"),
        Err(failure) if story.stage.stopped() => Err(failure),
        Err(_) => examine("one"),
    }
}

impl Play {
    fn new(args: &DemoArgs) -> Result<Self, Failure> {
        let Some(path) = &args.trace else {
            return Ok(Self::typing(Duration::from_secs(args.seconds)));
        };
        let refuse = |error: &dyn std::error::Error| {
            Failure::from_error(Exit::Refused, error)
                .hint(format!("the file is {}", path.display()))
        };
        let (trace, unknown) = Trace::open_whole(path).map_err(|error| refuse(&error))?;
        note_unknown(&unknown);
        let [first, second] = replay::parts(&trace, ORIGIN).map_err(|error| refuse(&error))?;
        Ok(Self {
            scripts: [Script::Replay(first), Script::Replay(second)],
            authors: trace.agents,
            end: trace.end,
        })
    }

    fn typing(time: Duration) -> Self {
        let scripts = [0, 1].map(|number| {
            let typist = Typist::new(number, SEED);
            let strokes = u32::try_from(typist.left()).unwrap_or(u32::MAX).max(1);
            Script::Type {
                typist,
                period: time / strokes,
            }
        });
        Self {
            scripts,
            authors: 2,
            end: typing::TEXT.to_owned(),
        }
    }
}

/// The time after which the demo tells its users why it still waits.
const PATIENT: Duration = Duration::from_secs(2);

/// The origin of the replayed history. The document of the demo is the only one in its mesh that is
/// made from this history.
const ORIGIN: [u8; 4] = *b"demo";
/// The seed that decides where the authors make typing errors.
const SEED: u64 = 7;

impl Folder {
    fn new(keep: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = keep else {
            let folder = tempfile::Builder::new()
                .prefix("meshwork-demo-")
                .tempdir()?;
            let (path, keep) = (folder.keep(), false);
            return Ok(Self { path, keep });
        };
        let open = || {
            fs::create_dir_all(path)?;
            Ok((
                meshwork::internals::platform::real_path(path)?,
                fs::read_dir(path)?.next().is_none(),
            ))
        };
        let shown = path.display();
        let (path, is_empty) = open().map_err(|error: io::Error| {
            Failure::new(Exit::Failed, format!("{shown} cannot be used: {error}"))
        })?;
        if !is_empty {
            let message = format!("{shown} is not empty");
            return Err(Failure::new(Exit::Refused, message));
        }
        Ok(Self { path, keep: true })
    }

    /// Removes the folder, unless it should be kept. After a failure, the folder remains for an
    /// investigation.
    fn close(self) -> Result<(), Failure> {
        if self.keep {
            return Ok(());
        }
        fs::remove_dir_all(&self.path).map_err(|error| {
            let path = self.path.display();
            Failure::new(Exit::Failed, format!("{path} cannot be removed: {error}"))
        })
    }
}
