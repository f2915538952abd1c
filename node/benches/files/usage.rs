//! Reads the use of the processors, the memory and the network from `/proc`.

use std::fs;

/// Describes the processor, with the instructions that the hashes and ciphers of the products use.
pub(crate) fn processor() -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap();
    let field = |name: &str| {
        let line = info.lines().find(|line| line.starts_with(name))?;
        Some(line.split_once(':')?.1.trim())
    };
    let model = field("model name").unwrap_or(std::env::consts::ARCH);
    let cores = std::thread::available_parallelism().unwrap();

    // x86 and ARM have different names for the list and for its entries.
    let flags = field("flags").or_else(|| field("Features"));
    let flags = Vec::from_iter(flags.unwrap_or_default().split_whitespace());
    let has = |names: &[&str]| match names.iter().any(|it| flags.contains(it)) {
        true => "yes",
        false => "no",
    };
    let (sha, aes) = (has(&["sha_ni", "sha2"]), has(&["aes"]));
    format!("{model}, {cores} cores; SHA instructions: {sha}, AES instructions: {aes}")
}

/// Returns the processor time of these processes, of their ended children, and of the ended
/// children of the benchmark.
pub(crate) fn processor_seconds(processes: &[u32]) -> f64 {
    let ticks = |process: u32, first: usize| {
        let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
        let fields = stat.rsplit(')').next().unwrap().split_whitespace();
        let fields = fields.take(15).skip(first);
        fields.map(|it| it.parse::<f64>().unwrap()).sum::<f64>()
    };
    let running = with_children(processes).into_iter();
    let running: f64 = running.map(|process| ticks(process, 11)).sum();
    (running + ticks(std::process::id(), 13)) / 100.0
}

/// Returns the most memory that one of these processes or of their children has had.
pub(crate) fn peak_bytes(processes: &[u32]) -> f64 {
    let peaks = with_children(processes).into_iter().filter_map(|process| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
        line.split_whitespace().nth(1)?.parse::<f64>().ok()
    });
    peaks.fold(0.0, f64::max) * 1_024.0
}

/// Returns the number of bytes that were sent over loopback, including headers.
pub(crate) fn sent_bytes() -> f64 {
    let devices = fs::read_to_string("/proc/net/dev").unwrap();
    let mut lines = devices.lines().map(str::trim);
    let loopback = lines.find_map(|line| line.strip_prefix("lo:"));
    let sent = loopback.unwrap().split_whitespace().nth(8);
    sent.unwrap().parse().unwrap()
}

fn with_children(processes: &[u32]) -> Vec<u32> {
    let mut all = processes.to_vec();
    for process in processes {
        let children = fs::read_to_string(format!("/proc/{process}/task/{process}/children"));
        let children = children.unwrap_or_default();
        let children = children.split_whitespace().map(|it| it.parse().unwrap());
        all.extend(with_children(&children.collect::<Vec<u32>>()));
    }
    all
}
