//! Recorded editing histories of text documents, in the formats of the public collection
//! `josephg/editing-traces`.
//!
//! * A *sequential* history has one author:
//!   `{startContent, endContent, txns: [{patches: [[position, delete, insert], …]}]}`.
//! * A *concurrent* history has several authors:
//!   `{kind: "concurrent", endContent, numAgents, txns: [{parents, agent, patches}, …]}`. The
//!   positions of a transaction refer to the merge of its parents' states.
//!
//! Positions count Unicode code points. Both formats are parsed into a [`Trace`], which
//! [`Trace::replay`] converts to the chunks of a mesh document.

mod commits;
mod plan;
mod replay;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

pub use commits::{ReplayTrace, TraceCommit, TraceCommits};
use meshwork_base::text::{DecodeText, decode_text};
pub use replay::{Chunk, Replay};
use serde::de::{Deserialize, Deserializer, IgnoredAny, SeqAccess, Visitor};

/// An editing history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// The text at the end.
    pub end: String,
    /// The number of authors.
    pub agents: usize,
    /// The transactions. Parents come before their children.
    pub transactions: Vec<Transaction>,
}

/// A group of edits that one author made together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The parents, by index. The transaction edits the merge of their states, or the empty text if
    /// it has no parents.
    pub parents: Vec<usize>,
    /// The index of the author.
    pub agent: usize,
    /// The edits. Each one refers to the state after the previous edit.
    pub patches: Vec<Patch>,
}

/// One edit.
///
/// Positions and lengths count Unicode code points.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Patch {
    /// The position.
    pub at: usize,
    /// The number of deleted code points.
    pub delete: usize,
    /// The text that is inserted after the deletion.
    pub insert: String,
}

/// A history was not read.
///
/// The file is at fault, unless the error says otherwise.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadTrace {
    /// The file cannot be read or unpacked.
    #[error("the file cannot be read")]
    Io(#[source] io::Error),
    /// The unpacked history is larger than [`Trace::BYTES_MAX`].
    #[error("the history has more than {} MiB when unpacked", Trace::BYTES_MAX >> 20)]
    TooLarge,
    /// The text encoding is not supported.
    #[error("the file cannot be read")]
    Text(#[source] DecodeText),
    /// The file is not an editing history in a known format.
    #[error("the file is not an editing history")]
    Format(#[source] serde_json::Error),
    /// A transaction has a parent that does not come before it.
    #[error("transaction {transaction} has parent {parent}, which does not come before it")]
    Parent {
        /// The index of the transaction.
        transaction: usize,
        /// The index of the parent.
        parent: usize,
    },
    /// A transaction has an unknown author.
    #[error("transaction {transaction} is by author {agent} of {agents}")]
    Agent {
        /// The index of the transaction.
        transaction: usize,
        /// The index of the author.
        agent: usize,
        /// The number of authors.
        agents: usize,
    },
}

impl Trace {
    /// The largest supported history in bytes after unpacking: 64 MiB.
    pub const BYTES_MAX: u64 = 64 << 20;

    /// Reads a file, which may be compressed with gzip.
    ///
    /// # Errors
    /// [`ReadTrace`].
    pub fn open(path: &Path) -> Result<Self, ReadTrace> {
        Self::read(File::open(path).map_err(ReadTrace::Io)?)
    }

    /// Like [`open`](Self::open), and also returns the names of unknown fields in the file.
    ///
    /// # Errors
    /// [`ReadTrace`].
    pub fn open_whole(path: &Path) -> Result<(Self, BTreeSet<String>), ReadTrace> {
        Self::read_whole(File::open(path).map_err(ReadTrace::Io)?)
    }

    /// Reads a history, which may be compressed with gzip, to its end.
    ///
    /// The memory for this is proportional to the unpacked size, and at most about ten times
    /// [`Trace::BYTES_MAX`].
    ///
    /// # Errors
    /// [`ReadTrace`].
    pub fn read(source: impl Read) -> Result<Self, ReadTrace> {
        Self::read_whole(source).map(|(trace, _)| trace)
    }

    /// Like [`read`](Self::read), and also returns the names of unknown fields in the history.
    ///
    /// # Errors
    /// [`ReadTrace`].
    pub fn read_whole(source: impl Read) -> Result<(Self, BTreeSet<String>), ReadTrace> {
        let mut source = BufReader::new(source);
        let packed = source.fill_buf().map_err(ReadTrace::Io)?.starts_with(&GZIP);
        if packed {
            Self::read_plain(flate2::bufread::MultiGzDecoder::new(source))
        } else {
            Self::read_plain(source)
        }
    }

    fn read_plain(source: impl Read) -> Result<(Self, BTreeSet<String>), ReadTrace> {
        let mut json = Vec::new();
        let read = source.take(Self::BYTES_MAX + 1).read_to_end(&mut json);
        if read.map_err(ReadTrace::Io)? as u64 > Self::BYTES_MAX {
            return Err(ReadTrace::TooLarge);
        }
        let json = decode_text(json).map_err(ReadTrace::Text)?;
        let file: TraceFile = serde_json::from_str(&json).map_err(ReadTrace::Format)?;
        let unknown = file.unknown();
        let trace = match file.is_concurrent() {
            true => file.concurrent(),
            false => file.sequential(),
        };
        trace.check()?;
        Ok((trace, unknown))
    }

    fn new(end: String, agents: Option<usize>, transactions: Vec<Transaction>) -> Self {
        let named = transactions.iter().map(|txn| txn.agent.saturating_add(1));
        Self {
            end,
            agents: agents.unwrap_or_else(|| named.max().unwrap_or(1)),
            transactions,
        }
    }

    /// Returns the number of edits in all transactions.
    #[must_use]
    pub fn patches_len(&self) -> usize {
        self.transactions.iter().map(|txn| txn.patches.len()).sum()
    }

    fn check(&self) -> Result<(), ReadTrace> {
        for (transaction, txn) in self.transactions.iter().enumerate() {
            if let Some(&parent) = txn.parents.iter().find(|parent| **parent >= transaction) {
                return Err(ReadTrace::Parent {
                    transaction,
                    parent,
                });
            }
            let (agent, agents) = (txn.agent, self.agents);
            if agent >= agents {
                return Err(ReadTrace::Agent {
                    transaction,
                    agent,
                    agents,
                });
            }
        }
        Ok(())
    }
}

/// A file in either format.
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct TraceFile {
    kind: Option<String>,
    #[serde(default)]
    start_content: String,
    end_content: String,
    num_agents: Option<usize>,
    txns: Vec<TransactionRecord>,
    #[serde(flatten)]
    unknown: BTreeMap<String, IgnoredAny>,
}

#[derive(serde::Deserialize)]
struct TransactionRecord {
    parents: Option<Vec<usize>>,
    agent: Option<usize>,
    patches: Vec<Patch>,
    /// The time of the transaction, which is not used.
    #[serde(default, rename = "time")]
    _time: IgnoredAny,
    /// The number of children, which also follows from their parents.
    #[serde(default, rename = "numChildren")]
    _children: IgnoredAny,
    #[serde(flatten)]
    unknown: BTreeMap<String, IgnoredAny>,
}

impl TraceFile {
    /// Returns the names of unknown fields.
    fn unknown(&self) -> BTreeSet<String> {
        let of_transactions = self.txns.iter().flat_map(|txn| txn.unknown.keys());
        let names = self.unknown.keys().chain(of_transactions).cloned();
        let kind = self.kind.iter().filter(|kind| **kind != KIND_CONCURRENT);
        names
            .chain(kind.map(|kind| format!("kind {kind:?}")))
            .collect()
    }

    /// Whether the history is concurrent: it has this kind, or its transactions name their parents.
    fn is_concurrent(&self) -> bool {
        let says = self.kind.as_deref() == Some(KIND_CONCURRENT);
        says || self.txns.iter().any(|txn| txn.parents.is_some())
    }

    /// Converts a concurrent history. An initial text becomes the first transaction, on which all
    /// transactions without parents are based.
    fn concurrent(self) -> Trace {
        let start = self.start().map(|patch| Transaction {
            parents: Vec::new(),
            agent: 0,
            patches: vec![patch],
        });
        let shift = usize::from(start.is_some());
        let transactions = self.txns.into_iter().map(|txn| {
            let parents = txn.parents.unwrap_or_default();
            let parents = match (&*parents, shift) {
                ([], 1) => vec![0],
                _ => parents.iter().map(|at| at.saturating_add(shift)).collect(),
            };
            Transaction {
                parents,
                agent: txn.agent.unwrap_or_default(),
                patches: txn.patches,
            }
        });
        let transactions = start.into_iter().chain(transactions).collect();
        Trace::new(self.end_content, self.num_agents, transactions)
    }

    /// Converts a sequential history, in which each transaction follows the previous one. An
    /// initial text becomes the first transaction.
    fn sequential(self) -> Trace {
        let start = self.start().map(|patch| (0, vec![patch]));
        let txns = self.txns.into_iter();
        let txns = txns.map(|txn| (txn.agent.unwrap_or_default(), txn.patches));
        let all = start.into_iter().chain(txns).enumerate();
        let transactions = all.map(|(index, (agent, patches))| Transaction {
            parents: index.checked_sub(1).into_iter().collect(),
            agent,
            patches,
        });
        Trace::new(self.end_content, self.num_agents, transactions.collect())
    }

    fn start(&self) -> Option<Patch> {
        (!self.start_content.is_empty()).then(|| Patch {
            at: 0,
            delete: 0,
            insert: self.start_content.clone(),
        })
    }
}

const KIND_CONCURRENT: &str = "concurrent";

impl<'de> Deserialize<'de> for Patch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(PatchVisitor)
    }
}

/// Reads `[position, delete, insert]`, and ignores further elements such as a time.
struct PatchVisitor;

impl<'de> Visitor<'de> for PatchVisitor {
    type Value = Patch;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[position, delete, insert]")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Patch, A::Error> {
        let short = |length| serde::de::Error::invalid_length(length, &PatchVisitor);
        let patch = Patch {
            at: seq.next_element()?.ok_or_else(|| short(0))?,
            delete: seq.next_element()?.ok_or_else(|| short(1))?,
            insert: seq.next_element()?.ok_or_else(|| short(2))?,
        };
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(patch)
    }
}

const GZIP: [u8; 2] = [0x1f, 0x8b];

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const CONCURRENT: &str = r#"{"kind":"concurrent","endContent":"ab","numAgents":2,"txns":[
        {"parents":[],"agent":0,"time":"x","patches":[[0,0,"a","1970"]]},
        {"parents":[0],"agent":1,"patches":[[1,0,"b"]]}]}"#;

    #[test]
    fn a_packed_history_is_the_same_as_a_plain_one() {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(CONCURRENT.as_bytes()).unwrap();
        let packed = Trace::read(&packed.finish().unwrap()[..]).unwrap();
        assert_eq!(packed, Trace::read(CONCURRENT.as_bytes()).unwrap());
        assert_eq!((packed.agents, packed.patches_len()), (2, 2));
        assert_eq!(packed.transactions[1].parents, [0]);
    }

    #[test]
    fn a_text_to_start_with_is_the_first_transaction() {
        let json = r#"{"startContent":"a","endContent":"ab","txns":[{"patches":[[1,0,"b"]]}]}"#;
        let trace = Trace::read(json.as_bytes()).unwrap();
        assert_eq!(trace.transactions.len(), 2);
        assert_eq!(trace.transactions[0].patches[0].insert, "a");
        assert_eq!(trace.transactions[1].parents, [0]);
    }

    #[test]
    fn a_concurrent_history_may_start_with_a_text_too() {
        let json = CONCURRENT.replace("\"numAgents\":2", "\"startContent\":\"!\"");
        let trace = Trace::read(json.replace("\"kind\":\"concurrent\",", "").as_bytes()).unwrap();
        assert_eq!((trace.agents, trace.transactions.len()), (2, 3));
        let parents: Vec<_> = trace.transactions.iter().map(|txn| &*txn.parents).collect();
        assert_eq!(parents, [&[][..], &[0], &[1]]);
    }

    #[test]
    fn what_is_not_read_is_named_and_what_stands_twice_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history.json");
        let open = |json: &str| {
            std::fs::write(&path, format!("\u{feff}{json}")).unwrap();
            Trace::open_whole(&path)
        };
        let (_, unknown) = open(CONCURRENT).unwrap();
        assert!(unknown.is_empty(), "{unknown:?}");
        let more = CONCURRENT.replace("\"time\"", "\"undo\":[],\"time\"");
        let more = more.replacen('{', "{\"title\":\"x\",", 1);
        let (_, unknown) = open(&more).unwrap();
        assert_eq!(unknown, ["title", "undo"].map(str::to_owned).into());
        let twice = CONCURRENT.replacen('{', "{\"endContent\":\"x\",", 1);
        assert!(matches!(open(&twice), Err(ReadTrace::Format(_))));
    }

    #[test]
    fn histories_that_make_no_sense_are_refused() {
        let wrong_parent = CONCURRENT.replace("\"parents\":[0]", "\"parents\":[1]");
        let wrong_agent = CONCURRENT.replace("\"agent\":1", "\"agent\":2");
        let short_patch = CONCURRENT.replace(r#"[1,0,"b"]"#, "[1,0]");
        let read = |text: &str| Trace::read(text.as_bytes()).unwrap_err();
        assert!(matches!(
            read(&wrong_parent),
            ReadTrace::Parent {
                transaction: 1,
                parent: 1
            }
        ));
        assert!(matches!(
            read(&wrong_agent),
            ReadTrace::Agent {
                agent: 2,
                agents: 2,
                ..
            }
        ));
        for text in [&*short_patch, "", "[]", "{\"endContent\":1}"] {
            assert!(matches!(read(text), ReadTrace::Format(_)), "{text}");
        }
    }

    #[test]
    fn a_bomb_is_refused_before_it_fills_the_memory() {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        io::copy(
            &mut io::repeat(b' ').take(Trace::BYTES_MAX + 1),
            &mut packed,
        )
        .unwrap();
        let bomb = packed.finish().unwrap();
        assert!(matches!(Trace::read(&bomb[..]), Err(ReadTrace::TooLarge)));
    }
}
