//! Sweeps, retries, and the contents for which `meshwork sync` waits.

use meshwork_dht::Seat;
use meshwork_membership::NodeId;

use super::super::plan::{ContentNeed, HolderOutput, NeededContent, OwnCopies};
use super::super::sweep::SWEEP_PAUSE;
use super::*;
use crate::copies::map::{HolderMap, HolderSeat};
use crate::transfer::KeepAnswer;
use crate::transfer::record::ContentRecord;

fn content(first: u8, number: u8) -> ContentId {
    let mut root = [number; 32];
    root[0] = first;
    let bytes = 100_000;
    ContentId { root, bytes }
}

fn short(others: usize, taking: usize) -> CareResult {
    CareResult::Unsettled(CareVerdict {
        state: CopyState::Short,
        others,
        taking,
        is_decided: true,
        is_delivered: others > 0,
        served_zones: 0,
    })
}

fn beside_others(now: Instant) -> CareSchedule {
    CareSchedule {
        reaches_others: true,
        ..CareSchedule::new(now)
    }
}

/// A node with two contents on each of two pages.
fn list(page: u8) -> Vec<ContentId> {
    match page {
        3 | 200 => vec![content(page, 1), content(page, 2)],
        _ => Vec::new(),
    }
}

/// Does all that is due until some time, and returns the contents that were looked after.
fn run(
    schedule: &mut CareSchedule,
    (from, until): (Instant, Instant),
    result: CareResult,
) -> Vec<(ContentId, Duration)> {
    let (mut now, mut seen) = (from, Vec::new());
    while now <= until {
        while let Some(due) = schedule.poll(now) {
            match due {
                ScheduledCare::List(page) => schedule.handle_listed(list(page)),
                ScheduledCare::LookAfter(content, _) => {
                    seen.push((content, now - from));
                    schedule.handle_end(now, content, result);
                }
            }
        }
        now = schedule.due_at().expect("nothing is in work").max(now);
    }
    seen
}

#[test]
fn a_sweep_finds_each_content_once_an_hour() {
    let now = Instant::now();
    let mut schedule = beside_others(now);
    schedule.hurry(now);
    let day = (now, now + Duration::from_hours(5) + Duration::from_mins(1));
    let seen = run(&mut schedule, day, CareResult::Settled);
    assert_eq!(seen.len(), 4 * 6);
    assert!(schedule.is_examined());
    // Without a change of members, the sweep takes its time.
    let (first, second) = (&seen[..4], &seen[4..8]);
    assert!(first.iter().all(|(_, at)| at.is_zero()));
    assert!(second[3].1 - second[0].1 >= 3 * SWEEP_PAUSE);
}

#[test]
fn short_contents_are_retried_with_growing_pauses() {
    let now = Instant::now();
    let mut schedule = beside_others(now);
    schedule.add(now, content(9, 9), HolderAim::Repair);
    let minute = (now, now + Duration::from_mins(1));
    let seen = run(&mut schedule, minute, short(0, 0));
    let at: Vec<u64> = seen.iter().map(|(_, at)| at.as_secs()).collect();
    assert_eq!(at, [0, 1, 3, 7, 15, 31]);
    let (contents, alone, alone_bytes) = (1, 1, 100_000);
    let totals = ShortTotals {
        contents,
        alone,
        alone_bytes,
        not_safe: UnsafeContents {
            count: 1,
            bytes: 100_000,
        },
        unrecorded: 0,
    };
    assert_eq!(schedule.short(), totals);
    let later = minute.1;
    schedule.retry(later);
    assert_eq!(
        run(&mut schedule, (later, later), CareResult::Settled).len(),
        1
    );
    assert_eq!(schedule.short(), ShortTotals::default());
}

#[test]
fn a_leaving_node_ends_once_others_have_all_that_they_take() {
    let now = Instant::now();
    let mut schedule = beside_others(now);
    schedule.leave(now);
    assert!(!schedule.is_handed_over());
    run(&mut schedule, (now, now), short(0, 1));
    assert!(!schedule.is_handed_over());
    let later = now + RETRY_MAX_LEAVING;
    run(&mut schedule, (later, later), short(1, 0));
    assert!(schedule.is_handed_over());
    assert_eq!(schedule.short().alone, 0);
}

const SERVER: NodeId = NodeId::from_bytes([1; 32]);
const LAPTOP: NodeId = NodeId::from_bytes([2; 32]);
const FILM: ContentId = ContentId {
    root: [7; 32],
    bytes: 4_000_000,
};

fn needed() -> ContentNeed {
    ContentNeed::Needed(NeededContent::of(ContentRecord::unread()))
}

/// A server that has a film, in a mesh with one laptop.
struct Server {
    now: Instant,
    plan: HolderPlan,
    schedule: CareSchedule,
}

impl Server {
    fn new(awake: &[NodeId]) -> Self {
        let now = Instant::now();
        let (plan, schedule) = (HolderPlan::new(SERVER), CareSchedule::new(now));
        let mut server = Self {
            now,
            plan,
            schedule,
        };
        server.schedule.add(now, FILM, HolderAim::Repair);
        server.survey(awake);
        server
    }

    fn survey(&mut self, awake: &[NodeId]) {
        let seats = [SERVER, LAPTOP].map(|id| HolderSeat {
            id,
            seat: Seat::new("", 1),
            is_away: id != SERVER && !awake.contains(&id),
            is_full: false,
        });
        self.plan
            .set_map(HolderMap::new(seats).with_servers([SERVER].into()));
        self.schedule.note_others(&self.plan);
        self.schedule.retry(self.now);
        self.begin_due();
    }

    fn begin_due(&mut self) {
        while let Some(ScheduledCare::LookAfter(content, aim)) = self.schedule.poll(self.now) {
            self.plan.look_after(content, aim);
        }
    }

    /// Completes one examination of the film, in which the laptop always gives this answer.
    fn examine(&mut self, need: &ContentNeed, answer: Option<KeepAnswer>) {
        self.now += RETRY_FIRST;
        self.begin_due();
        while let Some(output) = self.plan.poll_output() {
            match output {
                HolderOutput::ReadReferences { id, .. } => {
                    self.plan.handle_need(id, need.clone(), OwnCopies::STORED)
                }
                HolderOutput::Ask { inquiry, id, .. } => {
                    self.plan.handle_answer(id, (LAPTOP, inquiry), answer);
                }
                HolderOutput::Delete { id, .. } => {
                    self.plan.handle_deleted(id, CareResult::Postponed)
                }
                HolderOutput::Done { id, result } => {
                    self.schedule.handle_end(self.now, id, result);
                }
                HolderOutput::Take { .. } | HolderOutput::Record { .. } => {
                    unreachable!("the laptop asks nothing, and the server has no store id")
                }
            }
        }
    }

    fn waits(&mut self) -> bool {
        self.schedule.undelivered(self.now) > 0 || self.schedule.is_hurried()
    }

    fn assert_waits_for_the_copy(&mut self) {
        for answer in [KeepAnswer::Takes, KeepAnswer::Keeps] {
            assert!(self.waits());
            self.examine(&needed(), Some(answer));
        }
        assert!(!self.waits());
    }
}

#[test]
fn a_server_waits_for_a_laptop_that_it_has_not_asked_yet() {
    let mut server = Server::new(&[]);
    server.examine(&needed(), None);
    server.survey(&[LAPTOP]);
    server.assert_waits_for_the_copy();
}

#[test]
fn a_server_waits_for_a_laptop_that_appears_during_an_inquiry() {
    let mut server = Server::new(&[]);
    server.plan.handle_need(FILM, needed(), OwnCopies::STORED);
    server.survey(&[LAPTOP]);
    server.examine(&needed(), None);
    server.assert_waits_for_the_copy();
}

#[test]
fn a_server_waits_after_an_examination_without_a_result() {
    let later = Some(KeepAnswer::Later);
    for (need, answer) in [
        (needed(), None),
        (needed(), later),
        (ContentNeed::Unknown, None),
    ] {
        let mut server = Server::new(&[LAPTOP]);
        server.examine(&need, answer);
        server.assert_waits_for_the_copy();
    }
}

#[test]
fn a_server_waits_for_a_content_that_a_sweep_found_before_its_file_was_written() {
    let mut server = Server::new(&[LAPTOP]);
    server.schedule.add(server.now, FILM, HolderAim::Repair);
    server.examine(&ContentNeed::Unused, None);
    server.assert_waits_for_the_copy();
}

#[test]
fn a_server_does_not_wait_for_a_laptop_that_sleeps_or_refuses() {
    for need in [needed(), ContentNeed::Unknown] {
        let mut server = Server::new(&[]);
        server.examine(&need, None);
        assert!(!server.waits());
    }
    let mut server = Server::new(&[LAPTOP]);
    server.examine(&needed(), Some(KeepAnswer::Lacks));
    assert!(!server.waits());
}

#[test]
fn an_eviction_of_a_content_in_work_follows_that_work() {
    let (now, photo) = (Instant::now(), content(9, 9));
    let mut schedule = beside_others(now);
    schedule.add(now, photo, HolderAim::Repair);
    assert!(schedule.poll(now).is_some());

    schedule.add(now, photo, HolderAim::Evict);
    assert_eq!(schedule.poll(now), None);
    schedule.handle_end(now, photo, CareResult::Settled);
    let eviction = ScheduledCare::LookAfter(photo, HolderAim::Evict);
    assert_eq!(schedule.poll(now), Some(eviction));
}

#[test]
fn no_wait_ends_after_a_start_until_each_content_is_delivered() {
    let now = Instant::now();
    let mut schedule = beside_others(now);
    schedule.hurry(now);
    assert!(schedule.is_hurried());

    for (result, awaited) in [(CareResult::Open, 4), (short(0, 0), 4), (short(1, 0), 0)] {
        schedule.retry(now);
        run(&mut schedule, (now, now), result);
        assert_eq!(schedule.undelivered(now), awaited);
        assert_eq!(schedule.is_recorded(), result != CareResult::Open);
    }
}
