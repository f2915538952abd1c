//! Measures the time in which a full cache makes room for one further content.
//!
//! Run it with `cargo bench -p meshwork --bench room`. Two plans with different numbers of cached
//! contents take turns. The other members confirm each eviction at once, and there is no disk.
#![expect(clippy::print_stdout, reason = "a program that prints a table")]

use std::time::{Duration, Instant};

use meshwork::NodeId;
use meshwork_dht::Seat;
use meshwork_node::internals::holders::{
    Admission, COPIES, CareResult, ContentNeed, HolderAim, HolderMap, HolderOutput, HolderPlan,
    HolderSeat, Newcomer, SpaceLimits,
};
use meshwork_node::internals::transfer::KeepAnswer;
use meshwork_store::content::ContentId;

const SIZES: [u64; 2] = [100_000, 1_000_000];
const ROUNDS: usize = 9;
const READS: u32 = 20_000;
const BYTES: u64 = 1_000_000;

struct FullCache {
    plan: HolderPlan,
    contents: u64,
}

fn main() {
    let mut caches = SIZES.map(FullCache::new);
    let mut times: [Vec<Duration>; 2] = Default::default();
    for _ in 0..ROUNDS {
        for (cache, times) in caches.iter_mut().zip(&mut times) {
            let began = Instant::now();
            (0..READS).for_each(|_| cache.read_new());
            times.push(began.elapsed() / READS);
        }
    }

    let [few, many] = times.map(|mut it| *it.select_nth_unstable(ROUNDS / 2).1);
    println!("among {} contents: {few:.1?}", SIZES[0]);
    println!("among {} contents: {many:.1?}", SIZES[1]);
    println!("ratio: {:.2}", many.div_duration_f64(few));
}

impl FullCache {
    fn new(size: u64) -> Self {
        let member = |number: u8| NodeId::from_bytes([number; 32]);
        let mut plan = HolderPlan::new(member(0));
        plan.set_map(HolderMap::new((1..=2).map(|number| HolderSeat {
            id: member(number),
            seat: Seat::new("", 1),
            is_away: false,
            is_full: false,
        })));
        plan.ledger.set_limits(SpaceLimits {
            room_bytes: 0,
            cache_bytes: size * BYTES,
            disk_bytes: u64::MAX,
        });

        let mut cache = Self { plan, contents: 0 };
        (0..size).for_each(|_| cache.read_new());
        cache
    }

    /// Reads a content that the cache lacks, and carries out the evictions for it.
    fn read_new(&mut self) {
        self.contents += 1;
        let id = ContentId {
            root: *blake3::hash(&self.contents.to_le_bytes()).as_bytes(),
            bytes: BYTES,
        };

        let plan = &mut self.plan;
        plan.ledger.note_read(id);
        assert_eq!(plan.ledger.admit(BYTES, Newcomer::Read), Admission::Now);
        plan.ledger.add_fetched(id, BYTES);

        while let Some(content) = plan.poll_eviction() {
            plan.look_after(content, HolderAim::Evict);
        }
        while let Some(output) = plan.poll_output() {
            match output {
                HolderOutput::ReadReferences { id } => {
                    plan.handle_need(id, ContentNeed::Copies(COPIES));
                }
                HolderOutput::Ask {
                    member,
                    inquiry,
                    id,
                    ..
                } => {
                    plan.handle_answer(id, (member, inquiry), Some(KeepAnswer::Keeps));
                }
                HolderOutput::Delete { id, .. } => plan.handle_deleted(id, CareResult::Deleted),
                HolderOutput::Take { .. } | HolderOutput::Done { .. } => {}
            }
        }
    }
}
