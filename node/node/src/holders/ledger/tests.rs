use std::time::Duration;

use meshwork_base::splitmix::mix;
use meshwork_store::content::ListedContent;

use super::*;

const PHOTO: u64 = 1_000_000;

fn photo(number: u64) -> ContentId {
    ContentId {
        root: *blake3::hash(&number.to_le_bytes()).as_bytes(),
        bytes: PHOTO,
    }
}

fn ledger(duty: HolderDuty, room_photos: u64, cache_photos: u64) -> RoomLedger {
    let mut ledger = RoomLedger {
        duty,
        ..RoomLedger::default()
    };
    ledger.set_limits(SpaceLimits {
        room_bytes: room_photos * PHOTO,
        cache_bytes: cache_photos * PHOTO,
        disk_bytes: u64::MAX,
    });
    ledger
}

/// Deletes the chosen contents, as if other members had confirmed them.
fn evict(ledger: &mut RoomLedger) {
    while let Some(id) = ledger.poll_eviction() {
        ledger.remove(id);
    }
}

/// Reads a photo, and returns whether it was there.
fn read(ledger: &mut RoomLedger, number: u64) -> bool {
    let id = photo(number);
    let is_warm = ledger.is_cached(id);
    ledger.note_read(id);
    if !is_warm && ledger.admit(PHOTO, Newcomer::Read) == Admission::Now {
        ledger.add_fetched(id, PHOTO);
    }
    evict(ledger);
    is_warm
}

fn count(ledger: &mut RoomLedger, numbers: std::ops::Range<u64>) {
    let listed = |number| ListedContent {
        id: photo(number),
        is_whole: true,
    };
    let found = Vec::from_iter(numbers.map(|it| (listed(it), PHOTO)));
    ledger.begin_count();
    ledger.handle_counted(&(0..=u8::MAX), &found);
    ledger.end_count(Duration::ZERO);
}

#[test]
fn the_share_of_warm_reads_is_near_that_of_the_best_fixed_choice() {
    const PHOTOS: u64 = 2_000;
    let mut sum = 0;
    let weights = Vec::from_iter((1..=PHOTOS).map(|rank| {
        sum += 1_000_000_000 / rank;
        sum
    }));

    let mut server = ledger(HolderDuty::Warm, PHOTOS / 10, PHOTOS / 10);
    let (mut warm, mut best) = (0_u32, 0_u32);
    for turn in 0..40_000 {
        let draw = mix(turn) % sum;
        let rank = weights.partition_point(|it| *it <= draw) as u64;
        warm += u32::from(read(&mut server, rank));
        best += u32::from(rank < PHOTOS / 5);
    }

    // The first reads of the empty cache count, too.
    let share = f64::from(warm) / f64::from(best);
    println!("warm reads: {warm} beside {best}, a share of {share:.3}");
    assert!(share >= 0.85, "{share}");
}

#[test]
fn a_scan_of_the_album_displaces_no_favourite() {
    let mut laptop = ledger(HolderDuty::Holder, 0, 20);
    for _ in 0..3 {
        (0..15).for_each(|it| _ = read(&mut laptop, it));
    }

    (100..3_000).for_each(|it| _ = read(&mut laptop, it));
    assert!((0..15).all(|it| laptop.is_cached(photo(it))));
    assert!(laptop.cached_bytes() <= 20 * PHOTO);
}

#[test]
fn new_favourites_replace_old_ones() {
    let mut laptop = ledger(HolderDuty::Holder, 0, 20);
    for favourites in [0..20, 100..115] {
        for _ in 0..40 {
            favourites.clone().for_each(|it| _ = read(&mut laptop, it));
        }
    }
    assert!((100..115).all(|it| laptop.is_cached(photo(it))));
}

#[test]
fn a_cache_whose_contents_cannot_leave_admits_one_more_at_most() {
    let mut laptop = ledger(HolderDuty::Holder, 0, 10);
    for number in 0..100 {
        if laptop.admit(PHOTO, Newcomer::Read) == Admission::Now {
            laptop.add_fetched(photo(number), PHOTO);
        }
        while let Some(id) = laptop.poll_eviction() {
            laptop.end_eviction(id, CareResult::Open);
        }
    }
    assert!((10 * PHOTO..=11 * PHOTO).contains(&laptop.cached_bytes()));
}

#[test]
fn a_film_passes_a_full_cache() {
    let mut laptop = ledger(HolderDuty::Holder, 0, 10);
    (0..10).for_each(|it| _ = read(&mut laptop, it));
    assert_eq!(laptop.admit(6 * PHOTO, Newcomer::Read), Admission::Never);
    assert_eq!(laptop.poll_eviction(), None);
}

#[test]
fn a_restart_keeps_the_kinds_and_the_order_of_the_contents() {
    let mut before = ledger(HolderDuty::Holder, 2, 3);
    (0..2).for_each(|it| before.add_written(photo(it)));
    for number in [2, 2, 3, 4, 4] {
        read(&mut before, number);
    }
    let note = before.take_note().unwrap().encode();

    let mut after = ledger(HolderDuty::Holder, 2, 2);
    after.restore(CacheNote::decode(&note));
    count(&mut after, 0..5);
    assert_eq!(after.kept_bytes(), 2 * PHOTO);
    assert_eq!(after.poll_eviction(), Some(photo(3)));
    assert_eq!(after.poll_eviction(), None);
}

#[test]
fn without_a_note_a_full_disk_takes_nothing_and_returns_to_its_room() {
    let mut laptop = ledger(HolderDuty::Holder, 4, 2);
    laptop.restore(CacheNote::decode(b"\x01garbage"));
    count(&mut laptop, 0..10);
    assert_eq!(laptop.reserve(photo(20), Standing::Kept), Admission::Never);
    assert_eq!(laptop.admit(PHOTO, Newcomer::Read), Admission::Never);

    count(&mut laptop, 0..10);
    evict(&mut laptop);
    assert_eq!(laptop.kept_bytes() + laptop.cached_bytes(), 6 * PHOTO);
}

#[test]
fn contents_that_arrived_after_the_last_note_displace_no_promised_one() {
    let mut before = ledger(HolderDuty::Holder, 4, 2);
    (0..4).for_each(|it| before.add_written(photo(it)));

    let mut after = ledger(HolderDuty::Holder, 4, 2);
    after.restore(before.take_note().unwrap());
    for _ in 0..2 {
        count(&mut after, 0..20);
    }
    assert!((0..4).all(|it| !after.is_cached(photo(it))));
    assert!(after.kept_bytes() <= 5 * PHOTO);
}

#[test]
fn the_oldest_earlier_version_leaves_its_room_to_a_current_one() {
    let mut ledger = ledger(HolderDuty::Holder, 3, 9);
    for number in 0..3 {
        ledger.add_written(photo(number));
    }
    assert_eq!(ledger.reserve(photo(3), Standing::Kept), Admission::Never);
    assert!(ledger.take_lack_of_room());

    ledger.note_age(photo(0), Some(20));
    ledger.note_age(photo(1), Some(10));
    assert!(!ledger.has_free_room(PHOTO));
    assert_eq!(ledger.reserve(photo(3), Standing::Kept), Admission::Now);
    assert_eq!(
        [0, 1, 2].map(|it| ledger.is_cached(photo(it))),
        [false, true, false]
    );
}

#[test]
fn a_store_that_has_lost_a_kept_content_needs_a_new_id() {
    let store = StoreIdentity {
        id: 7,
        writer: [1; 8],
        is_recorded: true,
    };
    let mut before = ledger(HolderDuty::Holder, 9, 9);
    count(&mut before, 0..3);
    before.set_store(store);
    let note = before.take_note().unwrap().encode();

    for (found, wanted) in [(0..3, Some(store)), (0..2, None)] {
        let mut restarted = ledger(HolderDuty::Holder, 9, 9);
        restarted.restore(CacheNote::decode(&note));
        count(&mut restarted, found.clone());
        assert_eq!(restarted.store(), wanted);

        count(&mut before, found);
        assert_eq!(before.store(), wanted);
    }
}
