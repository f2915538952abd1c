//! Measures synced folders beside Syncthing and rsync: many small files, photos, one large file,
//! and a renamed folder. The large file is also sent over a plain QUIC stream.
//!
//! Run it with `cargo bench -p meshwork --bench files`. Optional arguments after `--` change the
//! sizes, for example `files=100000 photos=10000 mib=10240 renamed_mib=10240 rounds=1`. A size of 0
//! leaves its measurement out, and `rivals=0` the other products. All processes run in a network
//! namespace of their own, on loopback. `neighbours=1` measures mirrors, with and without their server.
//!
//! `SYNCTHING` names several programs, separated by colons, of which the fastest counts. `MESHWORK`
//! names another build.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a program that prints a table, and stops where it cannot go on"
)]

#[path = "files/products.rs"]
mod products;
#[path = "files/quic.rs"]
mod quic;
#[path = "files/usage.rs"]
mod usage;

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use products::{Pair, Product};

/// The environment variable that is set for the process inside the namespace.
const INSIDE: &str = "MESHWORK_BENCH_INSIDE";
const MIB: u64 = 1 << 20;
const FILES_PER_FOLDER: u64 = 100;
/// Maximum length of a file whose content is part of its key.
const SHORT_BYTES_MAX: u64 = 64 << 10;
/// The number of files in the renamed folder.
const RENAMED_FILES: u64 = 16;
/// Each transfer is also measured at this fraction of its size, to show how memory grows.
const SMALLER_BY: u64 = 10;
/// The time after which a product counts as stuck.
const WAITS_MAX: Duration = Duration::from_hours(1);
/// The time before and after a rename in which the products finish their work.
const SETTLES: Duration = Duration::from_secs(1);
/// The processor time in such a pause below which a pair is idle, and the longest wait for this.
const IDLE_SECONDS: f64 = 0.02;
const IDLE_WITHIN: Duration = Duration::from_mins(2);
/// The number of files that are added to a synced tree.
const SAVES: u32 = 10;

/// The arguments.
struct Sizes {
    files: u64,
    photos: u64,
    mib: u64,
    renamed_mib: u64,
    rounds: u64,
    /// 0 if only Meshwork is measured.
    rivals: u64,
    neighbours: u64,
}

/// Files that cannot be compressed, in a temporary folder.
struct Tree {
    scratch: PathBuf,
    /// The paths within the tree, with their lengths.
    files: Vec<(PathBuf, u64)>,
}

/// The change that a product has to carry to the receiver.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    NewFiles,
    Rename,
}

/// The cost of one change.
#[derive(Clone, Copy)]
struct Cost {
    seconds: f64,
    /// Of the sender and the receiver together.
    processor_seconds: f64,
    /// The same two figures until the receiver has also stored its copies as a holder.
    durable_seconds: f64,
    durable_processor_seconds: f64,
    sent_bytes: f64,
    /// The speed on the network, between the first and the last tenth of the bytes.
    bytes_per_second: f64,
    /// Of the largest process.
    peak_bytes: f64,
}

fn main() {
    if quic::run_side() {
        return;
    }
    if std::env::var_os(INSIDE).is_none() {
        return run_in_namespace();
    }
    products::run(Command::new("ip").args(["link", "set", "lo", "up"]));
    let sizes = Sizes::from_arguments();
    println!("{}", usage::processor());
    let products = Product::installed();
    let compare = |title: String, lengths: Vec<u64>, change| {
        if lengths.iter().sum::<u64>() > 0 {
            let tree = Tree::write(&lengths);
            let mut products = products.clone();
            products.extend((lengths.len() == 1).then_some(Product::Quic));
            if sizes.rivals == 0 {
                products.truncate(1);
            }
            if sizes.neighbours > 0 {
                products.splice(..1, [Product::Offline, Product::Mirrors]);
            }
            let round = |_| {
                products
                    .iter()
                    .map(|it| tree.measure(*it, change))
                    .collect()
            };
            let rounds: Vec<Vec<Cost>> = (0..sizes.rounds).map(round).collect();
            print(&title, &products, &rounds, lengths.iter().sum());
        }
    };
    for count in [sizes.files / SMALLER_BY, sizes.files] {
        let lengths = (0..count).map(|number| 1_024 + number * 7_919 % 6_144);
        let title = format!("{count} files of 1 to 7 KiB");
        compare(title, lengths.collect(), Change::NewFiles);
    }
    let lengths = (0..sizes.photos).map(|number| MIB / 4 + number * 104_729 % MIB);
    let title = format!("{} photos of 0.25 to 1.25 MiB", sizes.photos);
    compare(title, lengths.collect(), Change::NewFiles);
    for mib in [sizes.mib / SMALLER_BY, sizes.mib] {
        let title = format!("one file of {mib} MiB");
        compare(title, vec![mib * MIB], Change::NewFiles);
    }
    let lengths = (0..RENAMED_FILES).map(|_| sizes.renamed_mib * MIB / RENAMED_FILES);
    let title = format!("a renamed folder of {} MiB", sizes.renamed_mib);
    compare(title, lengths.collect(), Change::Rename);
}

/// Starts this program again in a network namespace, where only its own bytes cross loopback.
fn run_in_namespace() {
    let probe = Command::new("unshare").args(["-n", "true"]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return println!("SKIPPED: this needs network namespaces, so Linux, and root");
    }
    let mut inside = Command::new("unshare");
    inside.arg("-n").arg(std::env::current_exe().unwrap());
    inside.args(std::env::args().skip(1)).env(INSIDE, "1");
    assert!(inside.status().unwrap().success());
}

impl Sizes {
    fn from_arguments() -> Self {
        let mut sizes = Self {
            files: 10_000,
            photos: 500,
            mib: 1_000,
            renamed_mib: 256,
            rounds: 3,
            rivals: 1,
            neighbours: 0,
        };
        // Cargo adds `--bench`.
        for argument in std::env::args().skip(1).filter(|it| it != "--bench") {
            let (size, number) = match argument.split_once('=') {
                Some(("files", number)) => (&mut sizes.files, number),
                Some(("photos", number)) => (&mut sizes.photos, number),
                Some(("rivals", number)) => (&mut sizes.rivals, number),
                Some(("neighbours", number)) => (&mut sizes.neighbours, number),
                Some(("mib", number)) => (&mut sizes.mib, number),
                Some(("renamed_mib", number)) => (&mut sizes.renamed_mib, number),
                Some(("rounds", number)) => (&mut sizes.rounds, number),
                _ => panic!(
                    "{argument}: use files, photos, mib, renamed_mib, rounds, rivals or neighbours, with =N"
                ),
            };
            *size = number.parse().unwrap();
        }
        assert!(sizes.rounds > 0, "at least one round is needed");
        sizes
    }
}

impl Tree {
    fn write(lengths: &[u64]) -> Self {
        let name = format!("meshwork-files-{}", std::process::id());
        let mut tree = Self {
            scratch: std::env::temp_dir().join(name),
            files: Vec::new(),
        };
        fs::create_dir(&tree.scratch).unwrap();
        let mut random = 0x9e37_79b9_7f4a_7c15_u64;
        for (number, length) in (0..).zip(lengths) {
            let path = PathBuf::from(format!("{}/{number}.bin", number / FILES_PER_FOLDER));
            let place = tree.scratch.join("tree").join(&path);
            fs::create_dir_all(place.parent().unwrap()).unwrap();
            let mut file = BufWriter::new(File::create(place).unwrap());
            for _ in 0..length.div_ceil(8) {
                random ^= random << 13;
                random ^= random >> 7;
                random ^= random << 17;
                file.write_all(&random.to_le_bytes()).unwrap();
            }
            file.into_inner().unwrap().set_len(*length).unwrap();
            tree.files.push((path, *length));
        }
        tree
    }

    /// Starts a new sender and a new receiver with empty folders, and measures one change.
    fn measure(&self, product: Product, change: Change) -> Cost {
        let (tree, home) = (self.scratch.join("tree"), self.scratch.join("pair"));
        let mut pair = Pair::start(product, &home);
        let mut name = "new";
        let mut cost = self.carry(&mut pair, &tree, name, Duration::ZERO);
        if product == Product::Meshwork {
            self.wait_for_copies(&pair, &mut cost);
        }
        if change == Change::Rename {
            sleep(SETTLES);
            let old = pair.sender.join(name);
            name = "renamed";
            cost = self.carry(&mut pair, &old, name, SETTLES);
        }
        if product == Product::Meshwork && self.files.len() as u64 > RENAMED_FILES {
            self.print_one_change(&pair, name);
        }
        let (sent, received) = (pair.sender.join(name), pair.receiver.join(name));
        drop(pair);
        products::run(Command::new("diff").arg("-rq").args([&sent, &received]));
        fs::rename(sent, tree).unwrap();
        fs::remove_dir_all(home).unwrap();
        cost
    }

    /// Adds the time until all required copies are durable. The sender has its own before the transfer.
    fn wait_for_copies(&self, pair: &Pair, cost: &mut Cost) {
        let long = self.files.iter().filter(|it| it.1 > SHORT_BYTES_MAX);
        let required = long.count();
        let used = || usage::processor_seconds(&pair.processes());
        let (before, begun) = (used(), Instant::now());

        while pair.stored_contents() < required {
            assert!(begun.elapsed() < WAITS_MAX, "the receiver lacks copies");
            sleep(Duration::from_millis(50));
        }
        cost.durable_seconds += begun.elapsed().as_secs_f64();
        cost.durable_processor_seconds += used() - before;
    }

    /// Adds short files to the synced tree one by one, and prints the cost of each.
    fn print_one_change(&self, pair: &Pair, name: &str) {
        let used = || usage::processor_seconds(&pair.processes());
        let (mut before, begun) = (f64::MIN, Instant::now());
        while used() - before > IDLE_SECONDS && begun.elapsed() < IDLE_WITHIN {
            before = used();
            sleep(SETTLES);
        }
        let [sent, received] = [&pair.sender, &pair.receiver].map(|it| it.join(name).join("0"));
        let (before, begun) = (used(), Instant::now());
        let notes = (0..SAVES).map(|number| format!("note-{number}"));
        for note in notes.clone() {
            fs::write(sent.join(&note), &note).unwrap();
            products::wait_until("a note", || received.join(&note).exists());
        }
        println!(
            "one more file beside {}: {:.2} s, {:.3} CPU s",
            self.files.len(),
            begun.elapsed().as_secs_f64() / f64::from(SAVES),
            (used() - before) / f64::from(SAVES),
        );
        for note in notes {
            fs::remove_file(sent.join(&note)).unwrap();
            fs::remove_file(received.join(&note)).unwrap();
        }
    }

    /// Moves the tree to a name in the folder of the sender, and waits until the receiver has all
    /// files there. Traffic counts for `linger` longer.
    fn carry(&self, pair: &mut Pair, tree: &Path, name: &str, linger: Duration) -> Cost {
        products::run(Command::new("sync").arg("-f").arg(&self.scratch));
        let processor_before = usage::processor_seconds(&pair.processes());
        let (sent_before, begun) = (usage::sent_bytes(), Instant::now());
        fs::rename(tree, pair.sender.join(name)).unwrap();
        pair.announce_change();
        let (mut peak_bytes, mut traffic) = (0.0_f64, Vec::new());
        for (path, length) in &self.files {
            let path = pair.receiver.join(name).join(path);
            while !fs::metadata(&path).is_ok_and(|found| found.len() == *length) {
                assert!(begun.elapsed() < WAITS_MAX, "{path:?} has not arrived");
                pair.check();
                peak_bytes = peak_bytes.max(usage::peak_bytes(&pair.processes()));
                traffic.push((begun.elapsed(), usage::sent_bytes() - sent_before));
                sleep(Duration::from_millis(10));
            }
        }
        let seconds = begun.elapsed().as_secs_f64();
        peak_bytes = peak_bytes.max(usage::peak_bytes(&pair.processes()));
        pair.finish_change();
        sleep(linger);
        let processor_seconds = usage::processor_seconds(&pair.processes()) - processor_before;
        Cost {
            seconds,
            processor_seconds,
            durable_seconds: seconds,
            durable_processor_seconds: processor_seconds,
            sent_bytes: usage::sent_bytes() - sent_before,
            bytes_per_second: speed(&traffic).unwrap_or_default(),
            peak_bytes,
        }
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.scratch));
    }
}

/// Returns the bytes a second between the first and the last tenth of the traffic, from samples of
/// the time and the bytes so far.
fn speed(traffic: &[(Duration, f64)]) -> Option<f64> {
    let (_, all) = traffic.last()?;
    let after = |part: f64| traffic.iter().find(|(_, bytes)| *bytes >= part * all);
    let ((begun, before), (ended, after)) = (after(0.1)?, after(0.9)?);
    (ended > begun).then(|| (after - before) / (ended.as_secs_f64() - begun.as_secs_f64()))
}

/// Prints the medians of the rounds. Meshwork is the first product of each round.
fn print(title: &str, products: &[Product], rounds: &[Vec<Cost>], bytes: u64) {
    let median = |figure: &dyn Fn(&[Cost]) -> f64| {
        let mut figures: Vec<f64> = rounds.iter().map(|round| figure(round)).collect();
        figures.sort_by(f64::total_cmp);
        figures[figures.len() / 2]
    };
    let mib = |bytes: f64| bytes / MIB as f64;
    println!("{title}");
    println!(
        "                           seconds  × Meshwork     CPU s  CPU s/GiB   sent MiB  sent MiB/s  peak MiB"
    );
    for (at, product) in products.iter().enumerate() {
        let processor_seconds = median(&|round| round[at].processor_seconds);
        println!(
            "  {:<22} {:>9.2} {:>11.2} {:>9.2} {:>10.1} {:>10.2} {:>11.0} {:>9.0}",
            product.name(),
            median(&|round| round[at].seconds),
            median(&|round| round[at].seconds / round[0].seconds),
            processor_seconds,
            processor_seconds * 1_024.0 / mib(bytes as f64),
            mib(median(&|round| round[at].sent_bytes)),
            mib(median(&|round| round[at].bytes_per_second)),
            mib(median(&|round| round[at].peak_bytes)),
        );
    }

    if products[0] == Product::Meshwork {
        println!(
            "  all required copies are durable after {:.2} s and {:.2} CPU s",
            median(&|round| round[0].durable_seconds),
            median(&|round| round[0].durable_processor_seconds),
        );
    }

    let seconds = |at: &usize| median(&|round| round[*at].seconds);
    let rivals =
        (0..products.len()).filter(|at| matches!(products[*at], Product::Syncthing { .. }));
    if let Some(at) = rivals.min_by(|one, other| seconds(one).total_cmp(&seconds(other))) {
        println!(
            "  beside the fastest Syncthing: {:.2} times its speed, {:.2} of its processor time",
            median(&|round| round[at].seconds / round[0].seconds),
            median(&|round| round[0].processor_seconds / round[at].processor_seconds),
        );
    }
}
