//! The result of a comparison, as a table for people and as JSON for programs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use comfy_table::{ColumnConstraint, Table};
use serde::Serialize;

use super::compare::Rounds;
use super::load::{Load, Round, Way, What, median, middle};
use super::machine::MeasuredMachine;
use crate::cli::output;
use meshwork::internals::platform::resident_bytes;

/// The resident memory of a process, in MB.
pub(super) fn resident_mb(process: u32) -> Option<f64> {
    let kb = u32::try_from(resident_bytes(process)? >> 10).ok()?;
    Some(f64::from(kb) / 1024.0)
}

/// The measured figures.
#[derive(Debug, Default, Serialize)]
pub(super) struct BenchReport {
    machine: MeasuredMachine,
    /// The version of the first other product that was measured.
    rival: Option<String>,
    /// The versions of all other products that were measured.
    versions: BTreeMap<Way, String>,
    rows: Vec<Row>,
    /// The resident memory of each process, in MB.
    memory: Vec<Memory>,
    /// The share of one processor that all processes of a group use together while they are idle.
    idle_cpu: Vec<IdleCpu>,
    /// The times from the death of a leader to the next successful write, in milliseconds.
    failovers: Vec<Failover>,
}

#[derive(Debug, Serialize)]
struct Row {
    clients: usize,
    /// The number of keys in the store.
    keys: usize,
    what: What,
    way: Way,
    /// The median of all rounds.
    median: Round,
    /// For another product: the requests per second of Meshwork through its HTTP API, divided by
    /// those of the product. This is the median of the ratios of all rounds.
    #[serde(skip_serializing_if = "Option::is_none")]
    http_ratio: Option<f64>,
    /// The same for the Rust API.
    #[serde(skip_serializing_if = "Option::is_none")]
    rust_ratio: Option<f64>,
}

#[derive(Debug, Serialize)]
struct Memory {
    way: Way,
    when: When,
    mb: Vec<f64>,
}

#[derive(Debug, Serialize)]
struct IdleCpu {
    way: Way,
    percent: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum When {
    Idle,
    Loaded,
}

#[derive(Debug, Serialize)]
struct Failover {
    way: Way,
    ms: f64,
}

impl Way {
    /// The name of the product, with the API if there are several.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Door => "Meshwork, HTTP",
            Self::Handle => "Meshwork, Rust",
            Self::Etcd => "etcd",
            Self::Redis => "Redis",
            Self::Nats => "NATS",
        }
    }
}

impl BenchReport {
    /// Records the version of another product.
    pub(super) fn rival(&mut self, way: Way, version: String) {
        self.rival.get_or_insert_with(|| version.clone());
        self.versions.insert(way, version);
    }

    /// Records all rounds with the same load.
    pub(super) fn rounds(&mut self, load: Load, rounds: &Rounds) {
        for ((what, way), own) in rounds {
            let ratio = |ours| {
                let ours = rounds.get(&(*what, ours));
                let ours = ours.filter(|_| self.versions.contains_key(way))?;
                let both = ours.iter().zip(own);
                Some(middle(both.map(|(a, b)| a.per_second / b.per_second)))
            };
            let row = Row {
                clients: load.clients,
                keys: load.keys,
                what: *what,
                way: *way,
                median: median(own),
                http_ratio: ratio(Way::Door),
                rust_ratio: ratio(Way::Handle),
            };
            self.rows.push(row);
        }
    }

    /// Records the memory of idle processes, and the share of a processor that they used together.
    pub(super) fn idle(&mut self, way: Way, processes: &[u32], cpu: f64) {
        self.remember(way, When::Idle, processes);
        if !processes.is_empty() {
            let percent = cpu * 100.0;
            self.idle_cpu.push(IdleCpu { way, percent });
        }
    }

    /// Records the memory of processes after the load.
    pub(super) fn loaded(&mut self, way: Way, processes: &[u32]) {
        self.remember(way, When::Loaded, processes);
    }

    fn remember(&mut self, way: Way, when: When, processes: &[u32]) {
        let mb: Vec<f64> = processes.iter().filter_map(|id| resident_mb(*id)).collect();
        if !mb.is_empty() {
            self.memory.push(Memory { way, when, mb });
        }
    }

    pub(super) fn failover(&mut self, way: Way, took: Duration) {
        let ms = took.as_secs_f64() * 1e3;
        self.failovers.push(Failover { way, ms });
    }

    /// The report as two tables: the load, and the nodes. The last columns of the first table
    /// compare Meshwork with each other product.
    pub(super) fn text(&self) -> String {
        let mut table = output::table([
            "keys",
            "clients",
            "",
            "",
            "per second",
            "p50 ms",
            "p99 ms",
            "CPU µs",
            "HTTP ×",
            "Rust ×",
        ]);
        for row in &self.rows {
            let what = match row.what {
                What::Puts => "puts",
                What::Reads => "reads",
            };
            let ratio = |ratio: Option<f64>| ratio.map_or(String::new(), |it| format!("{it:.2}"));
            table.add_row([
                row.keys.to_string(),
                row.clients.to_string(),
                what.to_owned(),
                self.name(row.way),
                format!("{:.0}", row.median.per_second),
                format!("{:.2}", row.median.p50_ms),
                format!("{:.2}", row.median.p99_ms),
                format!("{:.0}", row.median.cpu_us),
                ratio(row.http_ratio),
                ratio(row.rust_ratio),
            ]);
        }
        output::align_right(&mut table, (0..2).chain(4..10));
        let mut sizes = self.rows.iter().map(|row| row.keys);
        let first = sizes.next();
        if sizes.all(|keys| Some(keys) == first) {
            hide(&mut table, 0..1);
        }
        if self.versions.is_empty() {
            hide(&mut table, 8..10);
        }
        format!("{}\n\n{}", table.trim_fmt(), self.nodes().trim_fmt())
    }

    /// The figures that do not depend on the number of clients.
    fn nodes(&self) -> Table {
        let mut table = output::table([
            "three nodes",
            "MB idle",
            "MB after the load",
            "CPU % idle",
            "ms without a leader",
        ]);
        for idle in &self.idle_cpu {
            let memory = |when| {
                let mut all = self.memory.iter();
                let found = all.find(|memory| (memory.way, memory.when) == (idle.way, when));
                let mb = found.map_or(&[][..], |memory| &memory.mb).iter();
                let mb: Vec<String> = mb.map(|mb| format!("{mb:.0}")).collect();
                mb.join(", ")
            };
            table.add_row([
                self.name(idle.way),
                memory(When::Idle),
                memory(When::Loaded),
                format!("{:.1}", idle.percent),
                self.without_leader(idle.way),
            ]);
        }
        output::align_right(&mut table, 1..5);
        if self.failovers.is_empty() {
            hide(&mut table, 4..5);
        }
        table
    }

    /// The median, least and greatest time from the death of a leader to the next write.
    fn without_leader(&self, way: Way) -> String {
        let all = self.failovers.iter().filter(|one| one.way == way);
        let ms = all.map(|one| one.ms);
        let (least, most) = (
            ms.clone().fold(f64::MAX, f64::min),
            ms.clone().fold(0.0, f64::max),
        );
        format!("{:.0} ({least:.0} to {most:.0})", middle(ms))
    }

    fn name(&self, way: Way) -> String {
        match self.versions.get(&way) {
            Some(version) => format!("{} {version}", way.name()),
            None => way.name().to_owned(),
        }
    }
}

/// Hides columns, which are named by their places.
fn hide(table: &mut Table, places: Range<usize>) {
    for place in places {
        if let Some(column) = table.column_mut(place) {
            column.set_constraint(ColumnConstraint::Hidden);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(per_second: f64) -> Round {
        Round {
            per_second,
            p50_ms: 1234.567,
            p99_ms: 2345.678,
            cpu_us: 12345.6,
        }
    }

    #[test]
    fn the_table_compares_round_by_round_and_fits_a_terminal() {
        let mut report = BenchReport::default();
        report.rival(Way::Redis, "10.11.12".into());
        let rounds = Rounds::from([
            (
                (What::Reads, Way::Door),
                [900.0, 50.0, 300.0].map(round).into(),
            ),
            ((What::Reads, Way::Handle), [900_000.0; 3].map(round).into()),
            (
                (What::Reads, Way::Redis),
                [600.0, 100.0, 100.0].map(round).into(),
            ),
        ]);
        for keys in [10_000, 1_000_000] {
            let load = Load {
                clients: 4096,
                keys,
                lasts: Duration::ZERO,
                round: 0,
            };
            report.rounds(load, &rounds);
        }
        report.idle(Way::Redis, &[std::process::id(); 3], 0.5);
        report.failover(Way::Redis, Duration::from_secs(10));
        let text = report.text();
        let lines: Vec<&str> = text.lines().collect();
        assert!(
            lines[3].contains("Redis 10.11.12") && lines[3].ends_with("1.50  9000.00"),
            "{text}"
        );
        assert!(
            lines.iter().all(|line| line.chars().count() <= 100),
            "{text}"
        );
        assert!(!BenchReport::default().text().contains('×'));
    }
}
