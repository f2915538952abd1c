//! Compares the data that a node shows with the acknowledged writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork::internals::doors::answers::documents::DocumentAnswer;
use meshwork::internals::doors::answers::keys::KeyAnswer;
use meshwork_crdt::{CausalContext, Limits, Object};
use serde_json::Value as Json;

use super::commits::{Commit, Commits};
use super::ledger::Books;
use super::load::NAMESPACE;
use super::node::Node;
use crate::cli::api_path::ApiPath;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::show;

/// The state that the document must have at the end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected<'a> {
    /// The name of the document, as `namespace/name`.
    pub(super) document: &'a str,
    pub(super) text: &'a str,
    pub(super) commits: &'a Commits,
}

/// The differences between the data of one node and the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    pub(super) document: Finding,
    pub(super) counters: Finding,
    pub(super) sets: Finding,
    pub(super) registers: Finding,
    /// One of the missing elements, as a starting point for an investigation.
    pub(super) example: Option<String>,
    /// All values that the node showed, so that nodes can be compared with each other.
    pub(super) shown: BTreeMap<String, BTreeSet<String>>,
}

/// The differences for one kind of key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Finding {
    /// The number of acknowledged writes that are missing.
    pub(super) lost: u64,
    /// The number of values that were never written.
    pub(super) invented: u64,
    /// Whether the document has a wrong text.
    pub(super) other_text: bool,
}

impl Finding {
    pub(super) const fn is_good(&self) -> bool {
        self.lost == 0 && self.invented == 0 && !self.other_text
    }
}

impl Findings {
    pub(super) const fn is_good(&self) -> bool {
        self.document.is_good()
            && self.counters.is_good()
            && self.sets.is_good()
            && self.registers.is_good()
    }

    /// Describes the differences. The list is empty if there are none.
    pub(super) fn complaints(&self) -> Vec<String> {
        let kinds = [
            ("document", self.document),
            ("counters", self.counters),
            ("sets", self.sets),
            ("registers", self.registers),
        ];
        let wrong = kinds.into_iter().filter(|(_, finding)| !finding.is_good());
        let complaints = wrong.map(|(kind, finding)| {
            let Finding { lost, invented, .. } = finding;
            let text = if finding.other_text {
                ", wrong text"
            } else {
                ""
            };
            let example = self.example.as_ref().filter(|_| kind == "sets");
            let example = example.map(|example| format!(", such as {example}"));
            let example = example.unwrap_or_default();
            format!("{kind}: {lost} missing{example}, {invented} never written{text}")
        });
        complaints.collect()
    }

    pub(super) const fn lost(&self) -> u64 {
        self.document.lost + self.counters.lost + self.sets.lost + self.registers.lost
    }
}

/// The timeout of one read.
const PATIENCE: Duration = Duration::from_secs(10);

/// Reads all keys and the document through one node, and compares them with the acknowledged
/// writes.
pub(super) fn examine(
    node: &Node,
    books: &Books,
    expected: Expected<'_>,
    level: &str,
) -> Result<Findings, Failure> {
    let door = node.door()?;
    let mut findings = Findings::default();
    for (name, sum) in &books.counters {
        let value = shown(&door, name, "counter", level)?;
        let total = value.iter().filter_map(|text| text.parse::<i64>().ok());
        let total = total.sum();
        findings.counters.lost += sum.lost(total);
        findings.counters.invented += sum.invented(total);
        findings.shown.insert(name.clone(), value);
    }
    for (name, elements) in &books.sets {
        let present = shown(&door, name, "set", level)?;
        findings.sets.lost += elements.lost(&present);
        if let Some(missing) = elements.acknowledged.difference(&present).next() {
            findings.example = Some(format!("{missing} in {name}"));
        }
        findings.sets.invented += elements.invented(&present);
        findings.shown.insert(name.clone(), present);
    }
    for (name, sequence) in &books.registers {
        let present = shown(&door, name, "register", level)?;
        let siblings = numbers(&present);
        findings.registers.lost += sequence.lost(&siblings);
        findings.registers.invented += sequence.invented(&siblings);
        findings.shown.insert(name.clone(), present);
    }
    findings.document = examine_document(&door, expected, level)?;
    Ok(findings)
}

fn examine_document(
    door: &NodeClient,
    expected: Expected<'_>,
    level: &str,
) -> Result<Finding, Failure> {
    let object = document_object(door, expected.document, level)?;
    let (mut found, mut invented) = (BTreeSet::new(), 0);
    let chunks = object.as_document().into_iter().flat_map(|it| it.chunks());
    for (_, chunk) in chunks {
        match expected.commits.find(chunk) {
            Some(Commit { author, number }) => drop(found.insert((author, number))),
            None => invented += 1,
        }
    }
    let lost = expected.commits.len().saturating_sub(found.len()) as u64;
    // A document that lacks commits certainly has a wrong text, which need not be built.
    let other_text = lost > 0 || {
        let path = path(&format!("docs/{}", expected.document), level);
        let answer: DocumentAnswer = door.get(path)?;
        answer.text != expected.text
    };
    Ok(Finding {
        lost,
        invented,
        other_text,
    })
}

/// Whether a node shows everything that was acknowledged by a certain moment. Counters are not
/// checked, because later additions hide missing ones.
pub(super) fn is_caught_up(
    node: &Node,
    books: &Books,
    document: &str,
    version: &CausalContext,
) -> Result<bool, Failure> {
    let door = node.door()?;
    for (name, elements) in &books.sets {
        if elements.lost(&shown(&door, name, "set", "one")?) > 0 {
            return Ok(false);
        }
    }
    for (name, sequence) in &books.registers {
        if sequence.lost(&numbers(&shown(&door, name, "register", "one")?)) > 0 {
            return Ok(false);
        }
    }
    Ok(document_object(&door, document, "one")?
        .version()
        .is_superset(version))
}

/// The document as nodes store it, with all its chunks.
pub(super) fn document_object(
    door: &NodeClient,
    document: &str,
    level: &str,
) -> Result<Object, Failure> {
    let path = path(&format!("docs/{document}/missing"), level);
    let bytes = match door.post_bytes(path, &CausalContext::default().encode()) {
        Ok(bytes) if bytes.is_empty() => return Ok(Object::new()),
        Err(failure) if failure.exit == Exit::NotFound => return Ok(Object::new()),
        other => other?,
    };
    Ok(Object::decode(&bytes, &Limits::DEFAULT)?)
}

fn path(of: &str, level: &str) -> ApiPath {
    ApiPath::from(of).with("level", level).within(PATIENCE)
}

/// The values that a node shows for one key: the value of a counter, the elements of a set, or the
/// concurrent values of a register. The result is empty if the key does not exist.
pub(super) fn shown(
    door: &NodeClient,
    name: &str,
    kind: &str,
    level: &str,
) -> Result<BTreeSet<String>, Failure> {
    let path = path(&format!("keys/{NAMESPACE}/{name}"), level);
    let values = match door.get::<KeyAnswer<'_>>(path) {
        Err(failure) if failure.exit == Exit::NotFound => Vec::new(),
        answer => answer?.values,
    };
    let Some(value) = values.into_iter().find(|value| value.kind == kind) else {
        return Ok(BTreeSet::new());
    };
    let mut texts: BTreeSet<String> = value.siblings.iter().map(show::text).collect();
    match value.value {
        Some(Json::Array(all)) => texts.extend(all.iter().map(show::scalar)),
        one => texts.extend(one.as_ref().map(show::scalar)),
    }
    Ok(texts)
}

fn numbers(texts: &BTreeSet<String>) -> BTreeSet<u64> {
    // A value that is not a number was never written. It becomes 0, which no client writes.
    texts.iter().map(|text| text.parse().unwrap_or(0)).collect()
}
