//! The costs of uploads, as counts of bytes. `--nocapture` shows the figures.

use std::fs::{self, File};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use super::line::Line;
use super::{camera, invite, noise, stored, three_members};
use crate::fleet::{device, logged};
use crate::site::{PATIENCE, Site, eventually};

const TICKET: &str = "MESHWORK_TEST_UPLOAD_TICKET";

#[test]
fn an_upload_continues_at_its_member_after_cuts() {
    assert!(bytes_with_cuts(8_000_000, 3) < 8_800_000);
}

#[test]
#[ignore = "long"]
fn ten_cuts_cost_less_than_a_tenth_of_100_mb() {
    assert!(bytes_with_cuts(100_000_000, 10) < 110_000_000);
}

/// Returns the bytes in both directions. After each cut, the device may choose among three members.
fn bytes_with_cuts(bytes: usize, cuts: u64) -> u64 {
    let sites = three_members(&[]);
    let step = bytes as u64 / (cuts + 1);
    let line = Arc::new(Line {
        cuts: Vec::from_iter((1..=cuts).rev().map(|it| it * step)).into(),
        ..Line::default()
    });
    let options = sites
        .iter()
        .fold(camera(), |it, site| it.address(line.to(site)));
    let (leaf, _folder) = device(options, &invite(&sites[0], "--quota 1GB"));

    let content = noise(bytes);
    leaf.upload_bytes("photos/cam/film", &content).unwrap();
    leaf.sync(15 * PATIENCE).unwrap();

    assert!(line.cuts.lock().unwrap().is_empty());
    assert!(stored(&sites[1], "photos/cam/film") == Some(content));
    println!("{} bytes for {bytes} with {cuts} cuts", line.total());
    line.total()
}

/// In 2 s, the line carries 250,000 bytes.
#[test]
#[ignore = "long"]
fn an_alarm_waits_for_less_than_two_seconds_of_a_line_with_1_mbit() {
    let site = Site::founded("hub");
    let line = Arc::new(Line {
        bytes_per_second: Some(125_000),
        ..Line::default()
    });
    let (leaf, _folder) = device(camera().address(line.to(&site)), &invite(&site, ""));
    leaf.upload_bytes("photos/cam/film", &noise(20_000_000))
        .unwrap();

    let mut worst = (0, Duration::ZERO);
    for number in 0..20 {
        // The alarms meet the pieces at different places.
        let start = line.sent.load(SeqCst) + 150_000 + 7_000 * number;
        eventually("the upload runs", || {
            (line.sent.load(SeqCst) > start).then_some(())
        });

        let before = line.sent.load(SeqCst);
        let begun = Instant::now();
        match number % 2 {
            0 => drop(leaf.put("photos/cam/alarm", number).unwrap()),
            _ => leaf.log("readings/cam/air").append(number).unwrap(),
        }
        eventually("the alarm is confirmed", || {
            Some(leaf.status()).filter(|it| it.waiting == 0 && it.readings_waiting == 0)
        });
        worst.0 = worst.0.max(line.sent.load(SeqCst) - before);
        worst.1 = worst.1.max(begun.elapsed());
    }

    println!(
        "the slowest confirmation took {} bytes of the line, and {:?}",
        worst.0, worst.1
    );
    assert!(worst.0 < 250_000);
    assert_eq!(logged(&site, "readings/cam/air").len(), 10);
    assert_eq!(leaf.status().uploads_waiting, 1);
}

/// The leaf runs in a process of its own, because other tests take memory in this one.
#[test]
#[ignore = "long"]
fn an_upload_of_1_gib_takes_less_than_4_mb_of_memory() {
    if let Ok(ticket) = std::env::var(TICKET) {
        return measure_memory(&ticket);
    }

    let site = Site::founded("hub");
    let name = "leaf_uploads::figures::an_upload_of_1_gib_takes_less_than_4_mb_of_memory";
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "--ignored", "--nocapture", name]);
    child.env(TICKET, invite(&site, "--quota 10GB"));

    assert!(child.status().unwrap().success());
    site.shows(&["files", "ls", "photos/", "--long"], "1.00 GiB");
}

fn measure_memory(ticket: &str) {
    let (leaf, folder) = device(camera(), ticket);
    let source = folder.path().join("source");
    File::create(&source).unwrap().set_len(1 << 30).unwrap();
    leaf.sync(PATIENCE).unwrap();

    let before = private_memory();
    let mut peak = before;
    thread::scope(|scope| {
        let upload = scope.spawn(|| {
            leaf.upload("photos/cam/film", &source).unwrap();
            leaf.sync(90 * PATIENCE).unwrap();
        });
        while !upload.is_finished() {
            peak = peak.max(private_memory());
            thread::sleep(Duration::from_millis(5));
        }
    });

    println!("the peak of the memory was {} bytes higher", peak - before);
    assert!(peak - before < 4_000_000 && leaf.uploads().is_empty());
}

/// The system's own peak includes the code of this large program, which it maps and drops at will.
fn private_memory() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|it| it.strip_prefix("RssAnon:"));
    let kib = line.unwrap().trim_end_matches("kB").trim();
    kib.parse::<u64>().unwrap() * 1_024
}
