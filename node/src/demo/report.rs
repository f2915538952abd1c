//! The result of the demo, as a table for people and as JSON for programs.

use indicatif::HumanBytes;
use serde::Serialize;

use super::check::{Finding, Findings};
use super::ledger::Books;
use super::node::{Node, Traffic};
use super::story::{LEAVER, NEWCOMER, SERVER, Times, VICTIM, WRITERS};
use crate::cli::output;

/// The findings of the demo.
#[derive(Debug, Serialize)]
pub(super) struct DemoReport {
    /// Whether all data is as it should be.
    pub(super) holds: bool,
    /// Whether the server showed all data while the other nodes were asleep.
    pub(super) server_has_all: bool,
    pub(super) nodes: Vec<NodeFindings>,
    pub(super) document: DocumentReport,
    pub(super) writes: WritesReport,
    pub(super) seconds: Times,
}

/// The findings about one node.
#[derive(Debug, Serialize)]
pub(super) struct NodeFindings {
    pub(super) name: String,
    /// The role of the node in the demo.
    pub(super) part: &'static str,
    /// Whether each kind of data was as it should be. `None` for the node that left.
    pub(super) document: Option<bool>,
    pub(super) counters: Option<bool>,
    pub(super) sets: Option<bool>,
    pub(super) registers: Option<bool>,
    pub(super) bytes_in: u64,
    pub(super) bytes_out: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct DocumentReport {
    pub(super) key: String,
    pub(super) characters: usize,
    pub(super) authors: usize,
    pub(super) commits: usize,
    /// Time from the acknowledgement of a commit by the node of its author until the other author
    /// received it from its own node.
    pub(super) arrival_ms_median: f64,
    pub(super) arrival_ms_p99: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct WritesReport {
    pub(super) acknowledged: u64,
    /// Writes that were answered with an error, or not at all, and may have happened.
    pub(super) unknown: u64,
    /// Acknowledged writes, including commits of the document, that a node did not show at the end.
    /// This is the greatest number of all nodes.
    pub(super) lost: u64,
    /// Whether all nodes showed exactly the same values.
    pub(super) all_nodes_agree: bool,
}

impl DemoReport {
    /// Compares the findings, which have the numbers of the nodes.
    pub(super) fn new(
        nodes: &[Node],
        findings: &[(usize, Findings)],
        server: &Findings,
        books: &Books,
        document: DocumentReport,
        seconds: Times,
    ) -> Self {
        let nodes = nodes.iter().map(|node| NodeFindings::new(node, findings));
        let findings = || findings.iter().map(|(_, findings)| findings);
        let first = findings().next().map(|first| &first.shown);
        let all_nodes_agree = findings().all(|findings| Some(&findings.shown) == first);
        let good = first.is_some() && findings().all(Findings::is_good);
        let server_has_all = server.is_good() && Some(&server.shown) == first;
        Self {
            server_has_all,
            holds: good && server_has_all && all_nodes_agree && books.acknowledged > 0,
            nodes: nodes.collect(),
            document,
            writes: WritesReport {
                acknowledged: books.acknowledged,
                unknown: books.unknown,
                lost: findings().map(Findings::lost).max().unwrap_or(0),
                all_nodes_agree,
            },
            seconds,
        }
    }

    /// The report as text for people.
    pub(super) fn text(&self) -> String {
        let Self {
            document,
            writes,
            seconds,
            ..
        } = self;
        let agree = if writes.all_nodes_agree {
            "all nodes are equal"
        } else {
            "NODES DIFFER"
        };
        let lines = [
            self.table(),
            String::new(),
            format!(
                "document      {}: {} characters, {} commits, authors: {}; a commit reached the other author's node {:.1} ms after its acknowledgement (99%: {:.0} ms)",
                document.key,
                document.characters,
                document.commits,
                document.authors,
                document.arrival_ms_median,
                document.arrival_ms_p99
            ),
            format!(
                "other writes  {} acknowledged, {} with unknown outcome; {agree}",
                writes.acknowledged, writes.unknown
            ),
            format!("lost          {} acknowledged writes", writes.lost),
            format!(
                "kill -9       noticed by the first node after {:.2} s, by all after {:.2} s",
                seconds.death_noticed_by_first, seconds.death_noticed_by_all
            ),
            format!(
                "split         converged {:.2} s after it healed",
                seconds.converged_after_split
            ),
            format!(
                "join, leave   the new node had its data after {:.2} s, the old one had handed over after {:.2} s",
                seconds.joined_and_filled, seconds.handed_over_and_left
            ),
            format!(
                "train         two laptops without servers had each other's writes after {:.2} s",
                seconds.synced_without_servers
            ),
            format!(
                "laptops       asleep; the server n{SERVER} alone {}",
                if self.server_has_all {
                    "still has everything"
                } else {
                    "LACKS DATA"
                }
            ),
            format!("total time    {:.1} s", seconds.total),
        ];
        lines.join("\n")
    }

    fn table(&self) -> String {
        let mut table = output::table([
            "node",
            "part",
            "document",
            "counters",
            "sets",
            "registers",
            "received",
            "sent",
        ]);
        for node in &self.nodes {
            table.add_row([
                node.name.clone(),
                node.part.to_owned(),
                mark(node.document),
                mark(node.counters),
                mark(node.sets),
                mark(node.registers),
                HumanBytes(node.bytes_in).to_string(),
                HumanBytes(node.bytes_out).to_string(),
            ]);
        }
        output::align_right(&mut table, [6, 7]);
        output::spaced(table)
    }
}

impl NodeFindings {
    fn new(node: &Node, findings: &[(usize, Findings)]) -> Self {
        let found = findings.iter().find(|(number, _)| *number == node.number);
        let good =
            |pick: fn(&Findings) -> Finding| found.map(|(_, findings)| pick(findings).is_good());
        let Traffic {
            bytes_in,
            bytes_out,
        } = node.traffic();
        Self {
            name: node.name(),
            part: part(node.number),
            document: good(|findings| findings.document),
            counters: good(|findings| findings.counters),
            sets: good(|findings| findings.sets),
            registers: good(|findings| findings.registers),
            bytes_in,
            bytes_out,
        }
    }
}

fn part(number: usize) -> &'static str {
    match number {
        VICTIM => "killed, restarted",
        LEAVER => "left",
        SERVER => "server",
        NEWCOMER => "joined",
        number if WRITERS.contains(&number) => "author",
        _ => "",
    }
}

fn mark(good: Option<bool>) -> String {
    let mark = good.map_or("-", |good| if good { "ok" } else { "WRONG" });
    mark.to_owned()
}
