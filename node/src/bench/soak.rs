//! `meshwork bench store`: writes to one store for minutes, and checks whether its memory, journals
//! and latency stay level.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use clap::Args;
use meshwork::internals::store::{Committer, EngineLoad, OpenStore, Outcome, StoreConfig};
use meshwork_sync::{Batch, Space};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde::Serialize;

use super::load::middle;
use super::measured_folder;
use super::report::resident_mb;
use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::demo::commits::percentile;
use crate::demo::stage::{Stage, interrupted};
use meshwork::internals::platform::cpu_seconds;

#[derive(Debug, Args)]
#[command(after_help = "\
Each write stores a value under a random key, adds another to a queue, and removes the oldest of \
100 from that queue, as a node does with changes for its peers. A write counts as answered when it \
is on disk. The store is level if the last third of the time was not much worse than the first; \
otherwise the exit code is 1.

Examples:
  meshwork bench store --minutes 10 --value 32KiB --folder /mnt/disk
  meshwork bench store --minutes 2 --value 1000 --rate 350")]
pub(crate) struct SoakArgs {
    /// Duration, in minutes
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    minutes: u32,
    /// Size of each value in bytes, or with a unit such as 32KiB or 1MiB
    #[arg(long, default_value = "32KiB", value_parser = bytes, value_name = "SIZE")]
    value: usize,
    /// Writes per second; as many as the store takes by default
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// Create the store here, on the disk to measure, and remove it at the end
    ///
    /// By default it is in the folder for temporary files, which may be in memory.
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The result of the measurement.
#[derive(Debug, Serialize)]
struct Soak {
    level: bool,
    /// Descriptions of the figures that did not stay level.
    risen: Vec<String>,
    parts: Vec<SoakPart>,
    /// The time that the store took to open again.
    opened_ms: f64,
    /// The processor time for each write, in microseconds, including merges of files.
    cpu_us: f64,
}

/// The figures for a twentieth of the time.
#[derive(Debug, Clone, Default, Serialize)]
struct SoakPart {
    /// The time from the beginning of the measurement to the end of this part.
    seconds: f64,
    writes: u64,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    longest_ms: f64,
    /// The resident memory of the process.
    resident_mb: f64,
    /// The maximum memory of the engine during this part.
    memory_mb: f64,
    journal_mb: f64,
    flush_age_s: f64,
    /// The amount of data written since the beginning.
    written_mb: f64,
}

pub(super) fn run(args: &SoakArgs) -> Result<(), Failure> {
    let stage = Stage::new();
    let soaked = soak(args, &stage);
    stage.close();
    let soaked = soaked?;
    if args.json {
        output::json(&soaked)?;
    } else {
        output::line(soaked.text())?;
    }
    if !soaked.level {
        let message = "the store did not stay level: it got worse over time";
        return Err(Failure::new(Exit::Failed, message));
    }
    Ok(())
}

fn soak(args: &SoakArgs, stage: &Stage) -> Result<Soak, Failure> {
    let folder = measured_folder(args.folder.as_deref())?;
    let open = || -> Result<_, Failure> {
        let (sender, outcomes) = sync_channel(IN_FLIGHT);
        let on_outcome = move |outcome| drop(sender.send(outcome));
        let opened = OpenStore::open(folder.path(), StoreConfig::default(), on_outcome);
        Ok((opened?.1, outcomes))
    };
    let (committer, outcomes) = open()?;
    let mut writer = Writer {
        committer,
        outcomes,
        random: ChaCha8Rng::seed_from_u64(1),
        value: args.value,
        next: 0,
        in_flight: VecDeque::new(),
    };
    let me = [std::process::id()];
    let (started, cpu_before) = (Instant::now(), cpu_seconds(&me));
    let lasts = Duration::from_secs(60) * args.minutes;
    let mut parts = Vec::new();
    for number in 1..=PARTS {
        let part = writer.part(started, lasts * number / PARTS, args.rate, stage)?;
        stage.tell(format_args!(
            "{:.0} writes/s, p99 {:.1} ms, {:.0} MB of memory, {:.0} MB of journals, {:.0} MB written",
            part.per_second, part.p99_ms, part.memory_mb, part.journal_mb, part.written_mb
        ));
        parts.push(part);
    }
    let writes = writer.next.max(1);
    let cpu_us = (cpu_seconds(&me) - cpu_before) * 1e6 / f64_of(writes);
    // The store is closed here, so that the time to open it again contains no other work.
    let Writer { committer, .. } = writer;
    committer.close()?;
    let opening = Instant::now();
    let (committer, _outcomes) = open()?;
    let opened_ms = ms(opening.elapsed());
    committer.close()?;
    let risen = risen(&parts);
    Ok(Soak {
        level: risen.is_empty(),
        risen,
        parts,
        opened_ms,
        cpu_us,
    })
}

struct Writer {
    committer: Committer,
    outcomes: Receiver<Outcome>,
    random: ChaCha8Rng,
    value: usize,
    next: u64,
    in_flight: VecDeque<Instant>,
}

impl Writer {
    /// Writes until the time `until` after `started`.
    fn part(
        &mut self,
        started: Instant,
        until: Duration,
        rate: Option<u32>,
        stage: &Stage,
    ) -> Result<SoakPart, Failure> {
        let (begun, first) = (Instant::now(), self.next);
        let mut took = Vec::new();
        let mut most = EngineLoad::default();
        let mut looked = begun;
        while started.elapsed() < until {
            if stage.stopped() {
                return Err(interrupted());
            }
            if let Some(rate) = rate {
                let due = started + Duration::from_secs(1) * u32_of(self.next) / rate;
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
            }
            self.write()?;
            while self.in_flight.len() >= IN_FLIGHT {
                took.push(self.answer()?);
            }
            if looked.elapsed() > LOOK {
                looked = Instant::now();
                let load = self.committer.load();
                most.memory_bytes = most.memory_bytes.max(load.memory_bytes);
                most.journal_bytes = most.journal_bytes.max(load.journal_bytes);
                most.flush_age = most.flush_age.max(load.flush_age);
            }
        }
        while !self.in_flight.is_empty() {
            took.push(self.answer()?);
        }
        took.sort_by(f64::total_cmp);
        let at = |percent| percentile(&took, percent);
        let writes = self.next - first;
        Ok(SoakPart {
            seconds: started.elapsed().as_secs_f64(),
            writes,
            per_second: f64_of(writes) / begun.elapsed().as_secs_f64(),
            p50_ms: at(50),
            p99_ms: at(99),
            longest_ms: at(100),
            resident_mb: resident_mb(std::process::id()).unwrap_or_default(),
            memory_mb: mb(most.memory_bytes),
            journal_mb: mb(most.journal_bytes),
            flush_age_s: most.flush_age.as_secs_f64(),
            written_mb: mb(self.next * 2 * self.value as u64),
        })
    }

    fn write(&mut self) -> Result<(), Failure> {
        let mut key = [0; 16];
        self.random.fill_bytes(&mut key);
        let mut value = vec![0; self.value];
        self.random.fill_bytes(&mut value);
        let mut batch = Batch::default();
        batch.put(Space::Objects, key, value.clone());
        batch.put(Space::Outbox, self.next.to_be_bytes(), value);
        if let Some(old) = self.next.checked_sub(WAITING) {
            batch.delete(Space::Outbox, old.to_be_bytes());
        }
        self.committer.submit(self.next, batch)?;
        self.in_flight.push_back(Instant::now());
        self.next += 1;
        Ok(())
    }

    /// Waits for the oldest write, and returns its total duration in milliseconds.
    fn answer(&mut self) -> Result<f64, Failure> {
        if let Outcome::StoreFailed { reason, .. } = self.outcomes.recv()? {
            return Err(reason.into());
        }
        let submitted = self.in_flight.pop_front();
        Ok(submitted.map_or(0.0, |submitted| ms(submitted.elapsed())))
    }
}

/// Describes the figures that rose by more than allowed from the first third of the time to the
/// last.
fn risen(parts: &[SoakPart]) -> Vec<String> {
    let third = parts.len() / 3;
    let (first, last) = (parts.iter().take(third), parts.iter().rev().take(third));
    let mut risen = Vec::new();
    for (name, unit, room, figure) in FIGURES {
        let before = middle(first.clone().map(figure));
        let after = middle(last.clone().map(figure));
        if after > before * 1.5 + room {
            risen.push(format!("{name} rose from {before:.1} to {after:.1} {unit}"));
        }
    }
    risen
}

/// The name of a figure, its unit, its allowed rise, and its value in a part.
type Figure = (&'static str, &'static str, f64, fn(&SoakPart) -> f64);

const FIGURES: &[Figure] = &[
    ("resident memory", "MB", 32.0, |part| part.resident_mb),
    ("the engine's memory", "MB", 32.0, |part| part.memory_mb),
    ("the journal", "MB", 64.0, |part| part.journal_mb),
    ("the age of the oldest unflushed table", "s", 2.0, |part| {
        part.flush_age_s
    }),
    ("the median latency", "ms", 5.0, |part| part.p50_ms),
    ("the latency of one in 100", "ms", 50.0, |part| part.p99_ms),
];

impl Soak {
    fn text(&self) -> String {
        let mut table = output::table([
            "s",
            "written MB",
            "writes/s",
            "p50 ms",
            "p99 ms",
            "longest ms",
            "resident MB",
            "engine MB",
            "journal MB",
            "unflushed s",
        ]);
        for part in &self.parts {
            table.add_row([
                format!("{:.0}", part.seconds),
                format!("{:.0}", part.written_mb),
                format!("{:.0}", part.per_second),
                format!("{:.1}", part.p50_ms),
                format!("{:.1}", part.p99_ms),
                format!("{:.0}", part.longest_ms),
                format!("{:.0}", part.resident_mb),
                format!("{:.0}", part.memory_mb),
                format!("{:.0}", part.journal_mb),
                format!("{:.1}", part.flush_age_s),
            ]);
        }
        output::align_right(&mut table, 0..10);
        let verdict = if self.level {
            "level".to_owned()
        } else {
            format!("not level: {}", self.risen.join("; "))
        };
        format!(
            "{}\nreopened in {:.0} ms; {:.0} µs of processor time per write\n{verdict}",
            table.trim_fmt(),
            self.opened_ms,
            self.cpu_us
        )
    }
}

/// Parses a size as people write it.
fn bytes(text: &str) -> Result<usize, String> {
    let digits = text.trim_end_matches(|char: char| char.is_ascii_alphabetic());
    let factor = match text.get(digits.len()..).unwrap_or_default() {
        "" | "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        unit => return Err(format!("unknown unit {unit:?}: write 32768, 32KiB or 1MiB")),
    };
    let number: usize = digits.parse().map_err(|error| format!("{error}"))?;
    match number.checked_mul(factor) {
        Some(bytes @ 1..=BYTES_MAX) => Ok(bytes),
        Some(_) | None => Err("the size must be between 1 byte and 16 MiB".into()),
    }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

fn mb(bytes: u64) -> f64 {
    f64_of(bytes) / 1e6
}

#[expect(
    clippy::cast_precision_loss,
    reason = "figures for people; nothing here comes near 2^53"
)]
const fn f64_of(number: u64) -> f64 {
    number as f64
}

fn u32_of(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

const PARTS: u32 = 20;
/// The number of writes that are in progress at the same time.
const IN_FLIGHT: usize = 4;
/// The number of values in the queue.
const WAITING: u64 = 100;
const BYTES_MAX: usize = 16 << 20;
const LOOK: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        assert_eq!(bytes("100"), Ok(100));
        assert_eq!(bytes("32KiB"), Ok(32_768));
        assert_eq!(bytes("1MiB"), Ok(1 << 20));
        for wrong in ["", "0", "KiB", "1kb", "17MiB", "-1"] {
            assert!(bytes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_grows_all_the_time_is_not_level() {
        let part = |number: u32, growth: f64| SoakPart {
            memory_mb: 40.0 + growth * f64::from(number),
            ..SoakPart::default()
        };
        let level: Vec<SoakPart> = (0..PARTS).map(|number| part(number, 1.0)).collect();
        assert_eq!(risen(&level), Vec::<String>::new());
        let growing: Vec<SoakPart> = (0..PARTS).map(|number| part(number, 10.0)).collect();
        assert_eq!(risen(&growing).len(), 1);
    }
}
