//! Executes `docs/cold-storage.md`, and fills small servers and laptops beyond their room.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::folder_neighbours::set_up;
use crate::hangs::metric;
use crate::site::{Site, eventually};
use crate::synced_folders::Desk;

const GUIDE: &str = include_str!("../../../docs/cold-storage.md");
const MIB: usize = 1 << 20;
const PHOTOS: usize = 26;
const PHOTO_BYTES: usize = 8 * MIB;
/// The least room that a node offers, and a cache for four photos.
const SMALL: [&str; 4] = ["--room", "128MiB", "--files-cache", "32MiB"];
const NO_ROOM: [&str; 4] = ["--room", "0", "--files-cache", "0"];

type Sites = BTreeMap<&'static str, Site>;

fn start(name: &str, site: &mut Site) {
    match name {
        "cloud" => site.up_with(&SMALL),
        "laptop" => site.up_with(&NO_ROOM),
        _ => site.up(),
    }
}

/// Runs the commands in a section of the guide, and returns their output.
fn follow(sites: &mut Sites, heading: &str) -> String {
    let section = GUIDE.split("\n## ").find(|it| it.starts_with(heading));
    let lines = section.unwrap().lines();
    let commands = lines.filter_map(|it| it.strip_prefix("meshwork ")?.split_once("# on "));

    let mut shown = String::new();
    for (command, names) in commands {
        for name in names.split(", ") {
            let mut command = command.to_owned();
            if command.contains("TICKET") {
                command = command.replace("TICKET", &sites["cloud"].invite());
            }
            if let Some(site) = sites.get(name) {
                command = command.replace("ALBUM", &site.path("album"));
            }

            let args = Vec::from_iter(command.split_whitespace());
            match args[0] {
                "init" | "join" => {
                    sites.insert(name, set_up(&[&args[..], &["--name", name]].concat()));
                }
                "up" => start(name, sites.get_mut(name).unwrap()),
                _ => shown += &sites[name].ok(&args),
            }
        }
    }
    shown
}

fn photo(number: usize, bytes: usize) -> Vec<u8> {
    format!("{number:16}").repeat(bytes / 16).into_bytes()
}

fn bytes_below(folder: &Path) -> usize {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_below(&entry.path()),
        found => found.map_or(0, |it| usize::try_from(it.len()).unwrap()),
    });
    sizes.sum()
}

fn held_bytes(site: &Site) -> usize {
    bytes_below(&site.folder().join("content"))
}

fn put(site: &Site, key: &str, content: &[u8]) {
    fs::write(site.path("new"), content).unwrap();
    site.ok(&["files", "put", key, &site.path("new")]);
}

fn get(site: &Site, key: &str) -> Vec<u8> {
    // A copy on the disk would be skipped for a photo with the same size and time.
    let read = site.run(&["files", "get", key, "-o", "-"]);
    let message = String::from_utf8_lossy(&read.stderr);
    assert!(read.status.success(), "{key}: {message}");
    read.stdout
}

fn tier(site: &Site, key: &str) -> String {
    let places = site.json(&["where", key, "--json"]);
    places["content"]["tier"].as_str().unwrap_or("").to_owned()
}

fn household() -> Sites {
    let mut sites = Sites::new();
    follow(&mut sites, "Set up");
    for site in sites.values() {
        eventually("each member knows the cold storage", || {
            let status = site.ok(&["status"]);
            (site.alive() == 3 && status.contains(" cold ")).then_some(())
        });
    }
    sites
}

#[test]
#[ignore = "long"]
fn an_album_passes_a_small_server_and_its_cold_storage_may_sleep() {
    let mut sites = household();
    let album = sites["laptop"].root.path().join("album");
    fs::create_dir(&album).unwrap();
    for number in 1..=PHOTOS {
        let path = album.join(format!("{number}.jpg"));
        fs::write(path, photo(number, PHOTO_BYTES)).unwrap();
    }
    follow(&mut sites, "Add the files");
    eventually("the cold storage has every photo", || {
        (held_bytes(&sites["nas"]) >= PHOTOS * PHOTO_BYTES).then_some(())
    });

    let key = |number: usize| format!("photos/album/{number}.jpg");
    let cloud = &sites["cloud"];
    for number in 1..=PHOTOS {
        assert!(get(cloud, &key(number)) == photo(number, PHOTO_BYTES));
        assert!(held_bytes(cloud) <= 161 * MIB + PHOTO_BYTES);
    }
    cloud.ok(&["backup", &cloud.path("all.json")]);
    cloud.until_shown(&["status"], "no room is left on cloud");
    for site in sites.values() {
        site.until_shown(&["status"], "not survive the loss of a machine");
    }
    let shown = follow(&mut sites, "See where");
    for words in ["FULL", "warm reads", "nas (cold)"] {
        assert!(shown.contains(words), "{words}: {shown}");
    }

    let cloud = &sites["cloud"];
    assert!(metric(cloud, "meshwork_files_room_free_bytes") < PHOTO_BYTES);
    assert_eq!(metric(cloud, "meshwork_files_cache_bytes"), 32 * MIB);
    for tier in ["warm", "cold"] {
        let series = format!("meshwork_files_reads_total{{tier=\"{tier}\"}}");
        assert!(metric(cloud, &series) > 0, "{series}");
    }

    let with_tier = |wanted| (1..=PHOTOS).find(|it| tier(&sites["cloud"], &key(*it)) == wanted);
    let (warm, cold) = (with_tier("warm").unwrap(), with_tier("cold").unwrap());
    sites.get_mut("nas").unwrap().stop();
    let (cloud, laptop) = (&sites["cloud"], &sites["laptop"]);
    eventually("the absence is noticed", || {
        (laptop.alive() == 2).then_some(())
    });
    assert!(get(laptop, &key(warm)) == photo(warm, PHOTO_BYTES));
    let (_, message) = laptop.fails(&["files", "get", &key(cold), "-o", "-"]);
    assert!(message.contains("in cold storage on nas"), "{message}");

    put(laptop, "photos/new.jpg", &photo(100, MIB));
    laptop.ok(&["files", "rm", &key(warm)]);
    laptop.ok(&["sync", "--wait", "1m"]);
    cloud.until_shown(&["status"], "wake nas");
    let (_, message) = laptop.fails(&["erase", &key(cold), "--yes"]);
    assert!(message.contains("nas is away"), "{message}");
    sites.get_mut("laptop").unwrap().kill();

    let before = held_bytes(&sites["nas"]);
    sites.get_mut("nas").unwrap().up();
    sites["cloud"].until_shown(&["where", "photos/new.jpg"], "nas (cold)");
    eventually("the erasure reaches the cold storage", || {
        (held_bytes(&sites["nas"]) < before).then_some(())
    });
    eventually("the deletion reaches the cold storage", || {
        let read = sites["nas"].run(&["get", &key(warm), "--level", "local"]);
        (read.status.code() == Some(4)).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn a_film_passes_a_server_with_less_room_and_outlasts_a_change_of_the_nas() {
    let sites = household();
    let (cloud, film) = (&sites["cloud"], photo(7, 200 * MIB));
    put(cloud, "films/long", &film);
    assert!(get(cloud, "films/long") == film);
    assert!(held_bytes(cloud) < MIB, "{}", held_bytes(cloud));
    assert_eq!(tier(cloud, "films/long"), "cold");

    let (_, message) = sites["nas"].fails(&["leave", "--yes"]);
    assert!(message.contains("1 file: films/long"), "{message}");
    let mut heir = set_up(&["join", &cloud.invite(), "--name", "heir", "--cold"]);
    heir.up();
    sites["nas"].until_shown(&["status"], "heir      cold");
    sites["nas"].ok(&["leave", "--yes"]);
    assert!(get(cloud, "films/long") == film);
}

#[test]
fn a_folder_on_a_laptop_without_room_syncs_without_a_second_copy() {
    let mut server = set_up(&["init", "--mesh", "home", "--name", "cellar", "--server"]);
    server.up();
    let mut laptop = set_up(&["join", &server.invite(), "--name", "laptop"]);
    laptop.up_with(&NO_ROOM);

    let desk = Desk::new(laptop, &[]);
    for number in 0..4 {
        desk.write(&format!("{number}.jpg"), photo(number, MIB));
    }
    desk.wait();
    assert!(held_bytes(&desk.site) < MIB);

    desk.write("0.jpg", photo(9, MIB));
    desk.wait();
    let status = ["folder", "status", desk.path()];
    desk.site.shows(&status, "no room for a second copy");

    drop(desk);
    assert!(get(&server, "photos/album/3.jpg") == photo(3, MIB));
}

#[test]
fn a_member_is_marked_as_cold_and_back() {
    let one = Site::founded("one");
    let two = Site::joined("two", &one.invite());
    put(&one, "photos/cat.jpg", &photo(1, MIB));
    assert_eq!(tier(&one, "photos/cat.jpg"), "");

    one.until_ok("the member is known", &["members", "role", "two", "cold"]);
    one.until_shown(&["where", "photos/cat.jpg"], "one (hot)");
    two.until_shown(&["where", "photos/cat.jpg"], "two (cold)");

    one.ok(&["members", "role", "two", "member"]);
    eventually("the mesh has no tiers", || {
        tier(&one, "photos/cat.jpg").is_empty().then_some(())
    });
}

#[test]
#[ignore = "long"]
fn a_folder_sends_no_confirmed_photo_again_while_the_cold_storage_sleeps() {
    let mut sites = household();
    let mut desk = Desk::new(sites.remove("laptop").unwrap(), &[]);
    for number in 1..=PHOTOS {
        desk.write(&format!("{number}.jpg"), photo(number, PHOTO_BYTES));
    }
    desk.wait();
    eventually("the cold storage has every photo", || {
        (held_bytes(&sites["nas"]) >= PHOTOS * PHOTO_BYTES).then_some(())
    });
    desk.wait();

    // The headroom is only two photos, and evictions need the cold storage.
    eventually("the server has ended its fetches and evictions", || {
        let cloud = &sites["cloud"];
        let bytes = |kind| metric(cloud, &format!("meshwork_files_bytes{{kind=\"{kind}\"}}"));
        let counted = bytes("kept") + bytes("cached");
        (counted <= 144 * MIB && held_bytes(cloud) <= counted + MIB).then_some(())
    });

    sites.get_mut("nas").unwrap().stop();
    desk.site.stop();
    start("laptop", &mut desk.site);
    eventually("the absence is noticed", || {
        let status = desk.site.ok(&["status"]);
        (desk.site.alive() == 2 && status.contains("down")).then_some(())
    });

    let before = held_bytes(&sites["cloud"]);
    desk.write("new.jpg", photo(100, MIB));
    desk.wait();
    assert!(held_bytes(&sites["cloud"]) <= before + 2 * MIB);
    assert!(get(&sites["cloud"], "photos/album/new.jpg") == photo(100, MIB));
}

#[test]
#[ignore = "long"]
fn a_film_of_a_full_laptop_reaches_the_nas_which_then_serves_it_alone() {
    let mut sites = household();
    let mut desk = Desk::new(sites.remove("laptop").unwrap(), &[]);
    let mut nas = sites.remove("nas").unwrap();
    let film = photo(7, 200 * MIB);
    nas.stop();
    desk.write("film", &film);
    desk.write("note", "short");
    desk.site
        .until_shown(&["files", "ls", "photos/album/"], "film");

    // The restarted laptop has to hash the film again.
    desk.restart_with("");
    nas.up();
    desk.wait();
    assert!(held_bytes(&desk.site) < MIB);

    nas.until_shown(&["keep"], "photos");
    drop((desk, sites));
    nas.until_shown(&["files", "ls", "photos/album/"], "note");
    assert!(get(&nas, "photos/album/film") == film);
}

#[test]
#[ignore = "long"]
fn deleted_films_leave_the_room_of_a_full_server_to_new_ones() {
    let mut cloud = set_up(&["init", "--mesh", "home", "--name", "cloud", "--server"]);
    start("cloud", &mut cloud);
    let mut laptop = set_up(&["join", &cloud.invite(), "--name", "laptop"]);
    start("laptop", &mut laptop);
    let desk = Desk::new(laptop, &[]);

    // The second film fits only in the place of the first, and the cache is too small for that one.
    for number in 0..2 {
        desk.sh("rm -f film*");
        desk.write(&format!("film{number}"), photo(number, 100 * MIB));
        desk.wait();
    }
    eventually("the earlier film goes", || {
        (held_bytes(&cloud) < 101 * MIB).then_some(())
    });
    drop(desk);
    assert!(get(&cloud, "photos/album/film1") == photo(1, 100 * MIB));
}
