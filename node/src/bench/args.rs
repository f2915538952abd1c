//! The arguments of the comparisons with other products.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::CLIENTS_MAX;
use super::rivals::Rival;
use crate::cli::key::Level;

#[derive(Debug, Args)]
#[command(after_help = "\
Three nodes run as processes on 127.0.0.1, and three more within this program. The clients are \
spread over all nodes of a group; each sends one request after the other. A write is answered when \
two of the three nodes have it on disk; a read asks two nodes, so it returns every write that was \
answered before. This is the consistency level quorum. Values have 100 bytes. CPU is the time per \
request in all processes of a group; for the nodes within this program it includes the clients.

--against runs three processes of each other product in the same folder, set up to make the same \
promise for writes. They come from the packages etcd-server, redis-server and nats-server; a \
product that is not installed is skipped. The columns \"HTTP ×\" and \"Rust ×\" say how many times \
as many requests Meshwork answers, through its HTTP API and through its Rust API.

Examples:
  meshwork bench mesh
  meshwork bench mesh --against etcd,redis,nats --folder /mnt/disk
  meshwork bench mesh --clients 64 --keys 10000,1000000 --json
  meshwork bench mesh --level local --keys 10000,100000
  meshwork bench mesh --cold --keys 1000000 --folder /mnt/disk")]
pub(crate) struct MeshArgs {
    /// Measure these products too, for comparison; separate several by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(super) against: Vec<Rival>,
    /// The consistency level of writes and reads
    #[arg(long, value_enum, default_value = "quorum", conflicts_with = "against")]
    pub(super) level: Level,
    /// Read values from the disk, as with a store that is much larger than the memory (Linux only)
    ///
    /// The nodes cache only 1 MiB of values, and their tables are evicted from the page cache ten
    /// times per second. This needs about 1,000,000 keys, because the storage engine keeps fewer in
    /// its own memory.
    #[arg(long, conflicts_with = "against")]
    pub(super) cold: bool,
    #[command(flatten)]
    pub(super) load: LoadArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Three voters run as processes on 127.0.0.1, and three more within this program. The clients are \
spread over all nodes of a group; each sends one request after the other. A write is answered when \
a majority of the voters has it on disk; a read returns every write that was answered before. \
Values have 100 bytes. CPU is the time per request in all processes of a group; for the nodes \
within this program it includes the clients. The HTTP API is used over HTTP/2, with as many \
connections per node as for etcd.

--against etcd also runs three processes of etcd, from the package etcd-server, in the same folder \
and with the same election timeout of 1 s. Without that package, only Meshwork is measured.

Examples:
  meshwork bench strong
  meshwork bench strong --against etcd --folder /mnt/disk
  meshwork bench strong --clients 64 --rounds 3 --failovers 0 --json")]
pub(crate) struct StrongArgs {
    /// Measure this product too, for comparison
    #[arg(long, value_parser = ["etcd"])]
    pub(super) against: Option<String>,
    #[command(flatten)]
    pub(super) load: LoadArgs,
    /// How often a leader is killed, to measure the time until the next write
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub(super) failovers: u16,
}

/// The load, the disk, and the form of the result.
#[derive(Debug, Args)]
pub(super) struct LoadArgs {
    /// The number of clients; several numbers, separated by commas, are measured in turn
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 256], value_parser = clap::value_parser!(u16).range(1..=i64::from(CLIENTS_MAX)))]
    pub(super) clients: Vec<u16>,
    /// The number of keys in the store; the store grows from one number to the next
    #[arg(long, value_delimiter = ',', default_values_t = [10_000], value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    keys: Vec<u32>,
    /// Duration of a round, in seconds
    #[arg(long, default_value = "2", value_parser = duration)]
    pub(super) seconds: Duration,
    /// Rounds of each measurement; the median is shown
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(super) rounds: u16,
    /// Create the data folders here, on the disk to measure, and remove them at the end
    ///
    /// By default they are in the folder for temporary files, which may be in memory.
    #[arg(long, value_name = "DIR")]
    pub(super) folder: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl LoadArgs {
    /// The sizes of the store, in keys, from the least to the greatest. Each client needs a key of
    /// its own.
    pub(super) fn sizes(&self) -> BTreeSet<usize> {
        let clients = self.clients.iter().copied().max().unwrap_or_default();
        let sizes = self.keys.iter().map(|keys| *keys.max(&clients.into()));
        sizes.filter_map(|keys| keys.try_into().ok()).collect()
    }
}

/// Parses a number of seconds, which may be a fraction.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|error| format!("{error}"))?;
    match (0.05..=600.0).contains(&seconds) {
        true => Ok(Duration::from_secs_f64(seconds)),
        false => Err("a round takes between 0.05 and 600 seconds".into()),
    }
}
