//! Tests the comparisons of `meshwork bench` with rounds of a fraction of a second.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use serde_json::Value as Json;

use crate::site::{Site, eventually, kill};

const SHORT: [&str; 6] = ["--clients", "2", "--keys", "10", "--rounds", "1"];

/// An empty folder to measure in, on a machine where no other product is installed.
fn bare() -> Site {
    let mut site = Site::empty();
    let nothing = site.root.path().display().to_string();
    site.variables.push(("PATH", nothing));
    site
}

/// The number of processes that have this folder in their command line.
fn processes_in(folder: &str) -> usize {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let lines = all.filter_map(|process| fs::read(process.path().join("cmdline")).ok());
    let is_in = |line: &Vec<u8>| String::from_utf8_lossy(line).contains(folder);
    lines.filter(is_in).count()
}

fn is_empty(folder: &str) -> bool {
    fs::read_dir(Path::new(folder)).unwrap().next().is_none()
}

#[test]
#[ignore = "long"]
fn a_short_comparison_measures_both_apis_and_removes_its_files() {
    let site = bare();
    let folder = site.root.path().to_str().unwrap();
    for (keys, more) in [
        ("mesh", ["--against", "etcd,redis,nats"]),
        ("mesh", ["--level=local", "--cold"]),
        ("strong", ["--failovers", "0"]),
    ] {
        let here = ["bench", keys, "--json", "--folder", folder];
        let output = site.run(&[&here, &SHORT[..], &["--seconds", "0.1"], &more].concat());
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{said}");
        let report: Json = serde_json::from_slice(&output.stdout).unwrap();
        assert!(said.contains("SHA instructions: "), "{said}");
        assert_eq!(report["machine"]["meshwork"], env!("CARGO_PKG_VERSION"));
        let rows = report["rows"].as_array().unwrap();
        let ways = rows.iter().map(|row| [&row["what"], &row["way"]]);
        let ways: Vec<[&Json; 2]> = ways.collect();
        let both = ["puts", "reads"].map(|what| [[what, "door"], [what, "handle"]]);
        assert_eq!(ways, both.concat(), "{report}");
        for row in rows {
            assert!(row["median"]["per_second"].as_f64().unwrap() > 1.0, "{row}");
        }
        for package in ["etcd-server", "redis-server", "nats-server"] {
            assert_eq!(said.contains(package), more[0] == "--against", "{said}");
        }
        let is_too_small = said.contains("answers many reads from memory");
        assert_eq!(is_too_small, more[1] == "--cold", "{said}");
    }
    assert!(is_empty(folder));
}

#[test]
#[ignore = "long"]
fn an_interrupted_comparison_leaves_no_process_and_no_file() {
    let site = bare();
    let folder = site.root.path().to_str().unwrap();
    let long = ["bench", "mesh", "--folder", folder, "--seconds", "600"];
    let mut command = site.command(&[&long, &SHORT[..]].concat());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut lines = lines.map(Result::unwrap);
    assert!(lines.any(|line| line.contains("round 1 of 1")));
    assert_eq!(processes_in(folder), 1 + 3);
    kill("-INT", &child.id().to_string());
    assert!(lines.any(|line| line.contains("interrupted")));
    let status = eventually("the comparison ends", || child.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
    assert!(is_empty(folder) && processes_in(folder) == 0);
}

#[test]
#[ignore = "long"]
fn the_recovery_is_measured() {
    let line = "bench recovery --keys 1000 --files 1 --seconds 0.1 --json";
    let figures = crate::site::Site::empty().json(&Vec::from_iter(line.split(' ')));
    assert!(figures["serves_seconds"].as_f64() > Some(0.0), "{figures}");
    assert!(figures["further_bytes"].as_u64() > Some(0), "{figures}");
}
