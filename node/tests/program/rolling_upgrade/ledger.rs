//! The load, and its oracle.
//!
//! Each write has a number, which a reader finds again. An acknowledged write must show once. A
//! failed write may have happened, so it shows once at most.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Output;
use std::sync::Mutex;
use std::time::Instant;

use meshwork_leaf::Leaf;

use super::machine::Machine;
use crate::site::{PATIENCE, within};

/// The outcomes of all writes.
#[derive(Default)]
pub(super) struct Ledger(Mutex<Outcomes>);

#[derive(Clone, Default)]
struct Outcomes {
    /// For each feature and number, whether the write was acknowledged.
    writes: BTreeMap<&'static str, Vec<bool>>,
    readings: usize,
}

struct Feature {
    name: &'static str,
    write: fn(&Machine, usize) -> Result<String, Output>,
    /// Returns the number of each write as often as it shows, given the number of attempts.
    read: fn(&Machine, usize) -> Shown,
}

type Shown = Result<Vec<usize>, Output>;

/// Each server is a replica of all keys, so local reads also prove that its own copy is whole.
const FEATURES: &[Feature] = &[
    Feature {
        name: "registers",
        write: |at, n| at.tries(&format!("put notes/{n} <{n}>")),
        read: |at, _| marks(at, "ls notes/ --long"),
    },
    Feature {
        name: "expiring keys",
        write: |at, n| at.tries(&format!("put visits/{n} <{n}> --expires 1d")),
        read: |at, _| marks(at, "ls visits/ --long"),
    },
    Feature {
        name: "deletions",
        write: |at, n| {
            at.tries(&format!("put drafts/<{n}> draft"))?;
            at.tries(&format!("del drafts/<{n}>"))
        },
        read: |at, attempts| {
            let present = marks(at, "ls drafts/")?;
            Ok((0..attempts).filter(|n| !present.contains(n)).collect())
        },
    },
    Feature {
        name: "counters",
        write: |at, n| at.tries(&format!("incr stock/{} {}", n / DIGITS, amount(n))),
        read: read_counters,
    },
    Feature {
        name: "sets",
        write: |at, n| at.tries(&format!("set add app/set <{n}>")),
        read: |at, _| marks(at, "set show app/set --level local"),
    },
    Feature {
        name: "lists",
        write: |at, n| at.tries(&format!("list add app/list <{n}>")),
        read: |at, _| marks(at, "list show app/list --level local"),
    },
    Feature {
        name: "records with a schema and a quota",
        write: |at, n| at.tries(&format!(r#"update shop/tea {{"<{n}>":1}}"#)),
        read: |at, _| marks(at, "get shop/tea --level local"),
    },
    Feature {
        name: "documents",
        write: |at, n| at.tries(&format!("doc edit app/paper --append <{n}>")),
        read: |at, _| marks(at, "doc cat app/paper"),
    },
    Feature {
        name: "logs",
        write: |at, n| at.tries(&format!(r#"log append orders/all "<{n}>""#)),
        read: |at, _| marks(at, "log read orders/all"),
    },
    Feature {
        name: "files",
        write: |at, n| {
            fs::write(at.path(&format!("<{n}>")), content(n)).unwrap();
            at.tries(&format!("files put photos/ <{n}>"))
        },
        read: read_files,
    },
    Feature {
        name: "claims",
        write: |at, n| at.tries(&format!("claim names/{n} <{n}>")),
        read: |at, _| marks(at, "ls names/ --long"),
    },
    Feature {
        name: "strong keys",
        write: |at, n| at.tries(&format!("put bank/{n} <{n}>")),
        read: |at, _| marks(at, "ls bank/ --long"),
    },
];

/// The number of writes that share a counter. Each has its own decimal digit, so that a lost write
/// and a doubled write cannot cancel out.
const DIGITS: usize = 18;

impl Ledger {
    /// Creates the namespaces and rules of the load.
    pub(super) fn prepare(at: &Machine) -> Self {
        let schema = r#"{"type":"object","additionalProperties":{"type":"integer"}}"#;
        fs::write(at.path("schema.json"), schema).unwrap();

        for line in [
            "namespace create bank --strong",
            "namespace create names --claims",
            "schema set shop/ schema.json",
            "quota set shop/ --bytes 1G",
            "doc edit app/paper --append Title",
            // `ls` fails for a namespace without keys.
            "put drafts/kept draft",
        ] {
            retry(line, || at.tries(line).map(drop));
        }
        Self::default()
    }

    pub(super) fn snapshot(&self) -> Self {
        Self(Mutex::new(self.0.lock().unwrap().clone()))
    }

    /// Tries one write of each feature.
    pub(super) fn write_round(&self, at: &Machine) {
        for feature in FEATURES {
            // The server may be down. The ledger has the outcome.
            drop(self.write(feature, at));
        }
    }

    /// Writes until the server has acknowledged each feature.
    pub(super) fn until_served(&self, at: &Machine) {
        for feature in FEATURES {
            retry(feature.name, || self.write(feature, at));
        }
    }

    /// A leaf acknowledges writes without a member, so none of them fails.
    pub(super) fn write_at_leaf(&self, leaf: &Leaf) {
        let mut outcomes = self.0.lock().unwrap();
        let reading = format!("<{}>", outcomes.readings);

        leaf.log("readings/air").append(reading).unwrap();
        leaf.counter("till/sold").add(1).unwrap();
        outcomes.readings += 1;
    }

    /// Waits until a server shows each acknowledged write, and no write twice.
    pub(super) fn audit(&self, at: &Machine) {
        let outcomes = self.0.lock().unwrap();
        for feature in FEATURES {
            let writes = &outcomes.writes[feature.name];
            retry(feature.name, || {
                judge(writes, (feature.read)(at, writes.len()))
            });
        }

        if outcomes.readings > 0 {
            let writes = vec![true; outcomes.readings];
            retry("readings", || {
                judge(&writes, marks(at, "log read readings/air"))
            });
            assert_eq!(
                at.does("get till/sold --level quorum"),
                writes.len().to_string()
            );
        }

        let all = Vec::from_iter(outcomes.writes.values().flatten().copied());
        let acknowledged = all.iter().filter(|it| **it).count();
        println!(
            "audited {} writes, {acknowledged} of them acknowledged",
            all.len()
        );
    }

    fn write(&self, feature: &Feature, at: &Machine) -> Result<(), Output> {
        let number = {
            let mut outcomes = self.0.lock().unwrap();
            let writes = outcomes.writes.entry(feature.name).or_default();
            writes.push(false);
            writes.len() - 1
        };

        (feature.write)(at, number)?;

        let mut outcomes = self.0.lock().unwrap();
        outcomes.writes.get_mut(feature.name).unwrap()[number] = true;
        Ok(())
    }
}

fn judge(writes: &[bool], shown: Shown) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for number in shown.map_err(|output| format!("{output:?}"))? {
        if number >= writes.len() {
            return Err(format!("write {number} was never made"));
        }
        if !seen.insert(number) {
            return Err(format!("write {number} counts twice"));
        }
    }

    match (0..writes.len()).find(|n| writes[*n] && !seen.contains(n)) {
        Some(number) => Err(format!("write {number} is lost")),
        None => Ok(()),
    }
}

/// Returns each number that the output of a command has in the form `<7>`.
fn marks(at: &Machine, line: &str) -> Shown {
    let text = at.tries(line)?;
    let number = |part: &str| part.split_once('>')?.0.parse().ok();
    Ok(text.split('<').filter_map(number).collect())
}

fn amount(number: usize) -> String {
    format!("1{}", "0".repeat(number % DIGITS))
}

fn read_counters(at: &Machine, _attempts: usize) -> Shown {
    let mut shown = Vec::new();
    for key in at.tries("ls stock/")?.lines() {
        let counter: usize = key.strip_prefix("stock/").unwrap().parse().unwrap();
        let sum = at.tries(&format!("get {key} --level local"))?;

        for (number, digit) in (counter * DIGITS..).zip(sum.bytes().rev()) {
            shown.extend((b'0'..digit).map(|_| number));
        }
    }
    Ok(shown)
}

/// Returns a content that is too long to be stored in its key.
fn content(number: usize) -> String {
    format!("{number:07}").repeat(10_000)
}

fn read_files(at: &Machine, _attempts: usize) -> Shown {
    let shown = marks(at, "ls photos/")?;
    for number in &shown {
        let found = at.tries(&format!("files get photos/<{number}> -o -"))?;
        assert!(found == content(*number), "file {number} has changed");
    }
    Ok(shown)
}

/// Repeats an attempt until it succeeds. Unlike [`within`], it reports the last failure.
fn retry<E: std::fmt::Debug>(what: &str, mut attempt: impl FnMut() -> Result<(), E>) {
    let deadline = Instant::now() + 3 * PATIENCE;
    within(4 * PATIENCE, what, || match attempt() {
        Err(failure) if Instant::now() > deadline => panic!("{what}: {failure:?}"),
        outcome => outcome.ok(),
    });
}

#[test]
fn the_oracle_accepts_a_failed_write_once_at_most_and_needs_each_acknowledged_write() {
    let verdict = |shown: &[usize]| judge(&[true, false], Ok(shown.to_vec()));

    assert_eq!(verdict(&[0]), Ok(()));
    assert_eq!(verdict(&[1, 0]), Ok(()));
    assert_eq!(verdict(&[1]).unwrap_err(), "write 0 is lost");
    assert_eq!(verdict(&[0, 1, 1]).unwrap_err(), "write 1 counts twice");
    assert_eq!(verdict(&[0, 2]).unwrap_err(), "write 2 was never made");
}
