//! The speed of a mesh with encrypted data folders, as a share of that with plain ones.
//!
//! `cargo bench -p meshwork --bench encryption -- ROUNDS`. Both meshes have three nodes, and take
//! turns. The cache of decoded values has 1 MiB, so that nearly every read decrypts a record.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a benchmark prints its figures, and fails if it cannot go on"
)]

mod nodes;

use std::time::Instant;

use futures::future::join_all;
use meshwork::encryption::UnlockedFolder;
use meshwork::internals::protocol::NodeConfig;
use meshwork::setup::SetupOptions;
use meshwork::{CausalContext, Key, Level, Mesh, Op, Options};

const CLIENTS: usize = 64;
const KEYS: usize = 20_000;
const FILE_BYTES: usize = 128 << 20;

fn main() {
    nodes::run(async |numbers| {
        let folders = [(); 2].map(|()| [(); 3].map(|()| tempfile::tempdir().unwrap()));
        let _unlocked = folders[1]
            .each_ref()
            .map(|it| UnlockedFolder::open_or_create(it, &[7; 32].into()).unwrap());
        let (mut config, options) = (NodeConfig::default(), SetupOptions::default());
        config.replication.object_cache_bytes = 1 << 20;
        let meshes = join_all(folders.iter().map(|it| nodes::start(it, &options, &config))).await;
        println!("work       plain s  encrypted s  speed (quartiles)");
        for work in ["puts", "reads", "transfer"] {
            let mut columns: [Vec<f64>; 3] = Default::default();
            for round in 0..numbers
                .first()
                .map_or(15, |it| usize::try_from(*it).unwrap())
            {
                for form in [round % 2, 1 - round % 2] {
                    columns[form].push(match work {
                        "transfer" => transfer(&meshes[form], round).await,
                        _ => requests(&meshes[form], work).await,
                    });
                }
                let speed = columns[0][round] / columns[1][round];
                columns[2].push(speed);
            }
            let [[_, plain, _], [_, encrypted, _], [low, speed, high]] = columns.map(|mut it| {
                it.sort_by(f64::total_cmp);
                [1, 2, 3].map(|quarter| it[it.len() * quarter / 4])
            });
            println!("{work:9} {plain:8.3} {encrypted:12.3}  {speed:.2} ({low:.2} to {high:.2})");
        }
        join_all(meshes.iter().flatten().map(Mesh::stop)).await;
    });
}

/// Returns the seconds for one request for each key.
async fn requests(nodes: &[Mesh], work: &str) -> f64 {
    let (began, options) = (Instant::now(), Options::level(Level::Quorum));
    let client = async |client: usize| {
        for number in (client..KEYS).step_by(CLIENTS) {
            let (node, key) = (
                &nodes[client % 3],
                Key::new("bench", &number.to_be_bytes()).unwrap(),
            );
            match work {
                "puts" => drop(
                    node.write(&key, Op::Put(vec![7; 100]), options)
                        .await
                        .unwrap(),
                ),
                _ => drop(
                    node.read(&key, CausalContext::default(), options)
                        .await
                        .unwrap(),
                ),
            }
        }
    };
    join_all((0..CLIENTS).map(client)).await;
    began.elapsed().as_secs_f64()
}

/// Returns the seconds until both other nodes have saved a file that the first node imports.
async fn transfer(nodes: &[Mesh], round: usize) -> f64 {
    let (folder, name) = (tempfile::tempdir().unwrap(), round.to_string());
    let source = folder.path().join("source");
    std::fs::write(
        &source,
        (round as u64 + 1).to_le_bytes().repeat(FILE_BYTES / 8),
    )
    .unwrap();
    let files = |node: usize| {
        nodes[node]
            .files("files")
            .unwrap()
            .with(Options::level(Level::Quorum))
    };
    let began = Instant::now();
    files(0).put_path(&name, source).await.unwrap();
    let save = async |node: usize| {
        files(node)
            .save(&name, folder.path().join(node.to_string()))
            .await
            .unwrap()
            .unwrap()
    };
    join_all([1, 2].map(save)).await;
    began.elapsed().as_secs_f64()
}
