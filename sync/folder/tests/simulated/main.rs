//! Runs folders on simulated machines: two or three folders on one mesh. Their disks ignore case,
//! have coarse clocks, fill up, fail to flush, lose power and unmount. Their nodes lose reports of changes and
//! are killed between any two actions, and their users change files all the time.
//!
//! At rest, all folders show the same versions. Every saved content is visible, unless a person had
//! it in sight and replaced or deleted it; the trash does not count. During a run, no folder sends
//! or deletes more than its users have asked for. So no step is carried out twice, and no deleted
//! file returns, not even with a backup.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on fails"
)]

mod backups;
mod checks;
mod disk;
mod host;
mod random;
mod users;
mod world;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::catch_unwind;

use meshwork_folder::{
    AgreedFile, FolderAge, FolderPath, FolderRecord, Step, VersionId, carry_out,
};

use crate::disk::{content, path};
use crate::host::{SimHost, writer};
use crate::world::{Machine, Planted, WITH_POWER_CUTS, WITH_WINDOWS, World};

/// The number of events in which everything can fail.
const EVENTS: usize = 60;
/// The number of rounds in which all folders have to come to rest.
const ROUNDS: usize = 400;
/// The rounds at the end in which nodes are still killed.
const KILLED_ROUNDS: usize = 25;

/// Runs a seed to its end, and checks the result.
fn run(world: World) {
    let world = RefCell::new(world);
    live(&world, EVENTS);
    let on = world.borrow_mut().random.below(2);
    world.borrow_mut().back_up(on);
    live(&world, EVENTS / 4);
    world.borrow_mut().restore(on);
    come_to_rest(&world);
    world.borrow().check();
}

/// Lets users work under faults, and checks the folders at rest.
fn live(world: &RefCell<World>, events: usize) {
    world.borrow_mut().is_quiet = false;
    let count = world.borrow().machines.len();
    for _ in 0..events {
        let (event, on) = {
            let mut world = world.borrow_mut();
            (world.random.below(100), world.random.below(count))
        };
        match event {
            0..40 => world.borrow_mut().act(),
            40..60 => {
                let to = (on + 1) % count;
                world.borrow_mut().gossip(on, to);
            }
            60..90 => {
                round(world, on);
                let passed = world.borrow_mut().random.pick(&[0, 1]);
                world.borrow_mut().now += passed;
            }
            _ => world.borrow_mut().fail(),
        }
        world.borrow().check_kept();
    }
    come_to_rest(world);
    world.borrow().check();
}

/// Ends all faults, and lets the folders continue until none of them has anything to do.
fn come_to_rest(world: &RefCell<World>) {
    world.borrow_mut().calm_down();
    let (count, mut idle) = (world.borrow().machines.len(), 0);
    for number in 0..ROUNDS {
        {
            let mut world = world.borrow_mut();
            world.now += 3;
            if number == KILLED_ROUNDS {
                world.machines.iter_mut().for_each(|it| it.disk.kills = 0);
            }
            for from in 0..count {
                (0..count).for_each(|to| world.gossip(from, to));
            }
        }
        let busy = (0..count).filter(|on| round(world, *on)).count();
        idle = if busy == 0 { idle + 1 } else { 0 };
        if idle > 3 {
            return;
        }
    }
    panic!("the folders never come to rest");
}

/// Lets a node scan its folder, plan, and carry out some of the steps in any order and in batches
/// of any size. Returns whether there was anything to do.
fn round(world: &RefCell<World>, on: usize) -> bool {
    let host = SimHost {
        world,
        number: on,
        is_killed: Cell::new(false),
    };
    let Some(mut steps) = plan(world, on) else {
        return !world.borrow().is_quiet;
    };
    let had_steps = !steps.is_empty();
    world.borrow_mut().random.shuffle(&mut steps);
    steps.retain(|_| {
        let mut world = world.borrow_mut();
        world.is_quiet || !world.random.chance(50)
    });
    while !steps.is_empty() {
        let size = world.borrow_mut().random.pick(&[1, 1, 2, 9]);
        let batch = steps.split_off(steps.len().saturating_sub(size));
        let shown = || format!("{:?} …", batch.iter().map(described).collect::<Vec<_>>());
        world.borrow().tell(on, shown);
        let done = carry_out(batch, &host);
        let mut world = world.borrow_mut();
        world.tell(on, || format!("=> {done:?}"));
        if host.is_killed.get() {
            let down = world.random.pick(&[1, 3, 9]);
            world.machines[on].down = down;
            break;
        }
        if done.iter().any(Result::is_err) {
            // The next scan shows the reason.
            world.machines[on].hints = None;
        }
    }
    had_steps
}

/// Returns the kind of a step, and its places and names.
fn described(step: &Step) -> String {
    let text = format!("{step:?}");
    let kind = text.split('(').next().unwrap();
    format!("{kind} at {:?} of {:?}", step.places(), step.names())
}

/// Returns the next steps, or `None` if the node is down or its disk is not mounted.
fn plan(world: &RefCell<World>, on: usize) -> Option<Vec<Step>> {
    let mut world = world.borrow_mut();
    let (now, planted, is_quiet) = (world.now, world.planted, world.is_quiet);
    let answer = world.random.chance(500);
    let machine = &mut world.machines[on];
    if machine.down > 0 {
        machine.down = if is_quiet { 0 } else { machine.down - 1 };
        if machine.down == 0 {
            machine.restart();
        }
        return None;
    }
    machine.settle(on);
    if is_quiet {
        machine.hints = None;
    }
    if !machine.scan(now, planted) {
        return None;
    }
    let (mesh, writers) = (machine.mesh(), BTreeMap::new());
    let mut changed = machine.take_changed(&mesh);
    let view = machine.view(&mesh, &writers);
    let (mut plan, age) = view.plan_changes(&mut changed, &machine.past, &|_| true);
    let mut all = changed.clone();
    let paths = mesh
        .keys()
        .chain(view.disk.files.keys())
        .chain(view.records.agreed.keys());
    paths.for_each(|path| all.add(path));
    assert_eq!(
        plan,
        view.plan_changes(&mut all, &machine.past, &|_| true).0,
        "a changed path is missed"
    );
    checks::check_independent(&plan.steps);
    checks::check_dates_kept(&plan.steps, &view);
    let is_transfer = |it: &Step| matches!(it, Step::Read(_) | Step::Send(_) | Step::Show(_));
    let others = plan.steps.iter().filter(|it| !is_transfer(it));
    let (without_room, _) = view.plan_changes(&mut all.clone(), &machine.past, &|_| false);
    assert!(
        others.eq(&without_room.steps),
        "an omitted transfer changes other steps"
    );
    if planted == Some(Planted::OldIsNew) {
        plan = view.plan();
    }
    let is_judged = plan.steps.is_empty() && !plan.looks_again;
    machine.past.age = if is_judged { FolderAge::Current } else { age };
    machine.changed = changed;
    if !plan.old_files.is_empty() {
        // The user has restored the backup by mistake, and wants the newer files back.
        machine.past.age = FolderAge::Restored;
        plan = {
            let view = machine.view(&mesh, &writers);
            view.plan_changes(&mut all, &machine.past, &|_| true).0
        };
    }
    if let Some(question) = plan.question.take() {
        // The user either confirms the deletion, or wants the files back.
        if answer {
            let mut view = machine.view(&mesh, &writers);
            view.is_deletion_confirmed = true;
            plan = view.plan_changes(&mut all, &machine.past, &|_| true).0;
        } else {
            machine.restore(&question.deleted);
        }
    }
    Some(plan.steps)
}

impl Machine {
    /// Starts the node again. Only its disk has survived.
    fn restart(&mut self) {
        self.tree = Default::default();
        self.hints = None;
    }

    /// Finds out which of the interrupted writes have reached the mesh.
    fn settle(&mut self, number: usize) {
        let written_after = |name: &FolderPath, after: u64| {
            let last = self.keys.get(name).into_iter().flat_map(|it| &it.seen);
            let own = last.filter(|id| id.writer == writer(number) && id.number > after);
            Ok::<Option<VersionId>, ()>(own.copied().min())
        };
        let settled = self.records.settle(written_after).unwrap();
        for record in settled {
            if let FolderRecord::Agreed(file) = &record {
                self.past.add(file);
            }
            self.records.apply(record, &self.disk.rules);
        }
    }

    /// Lets the folder show files again that its user has deleted.
    fn restore(&mut self, deleted: &[FolderPath]) {
        for path in deleted {
            let slot = self.disk.rules.slot(path);
            let file = self.records.agreed[&slot].clone();
            self.records.apply(
                FolderRecord::Agreed(AgreedFile {
                    is_leaving: true,
                    ..file
                }),
                &self.disk.rules,
            );
        }
    }
}

/// Whether a run keeps all promises.
fn succeeds(seed: u64, planted: Option<Planted>) -> bool {
    catch_unwind(|| run(World::new(seed, planted))).is_ok()
}

#[test]
#[ignore = "long"]
fn folders_agree_at_rest_and_lose_nothing() {
    if let Some(seed) = (0..4_000)
        .chain([5_161])
        .chain((WITH_WINDOWS..).take(3_000))
        .chain((WITH_POWER_CUTS..).take(3_000))
        .find(|seed| !succeeds(*seed, None))
    {
        println!("seed {seed} fails after these events:");
        run(World {
            is_told: true,
            ..World::new(seed, None)
        });
        panic!("seed {seed} has another result the second time");
    }
}

#[test]
fn a_file_that_leaves_its_place_while_it_changes_its_form_does_not_return() {
    for earlier_changes in 0..2 {
        let world = RefCell::new(World::new(1, None));
        world.borrow_mut().machines[1].rules.on_demand_above = Some(0);
        world.borrow_mut().write(0, &path("d/a.txt"), content(1));
        come_to_rest(&world);

        let files = || Vec::from_iter(world.borrow().machines[1].disk.files.values().cloned());
        let change_form = || {
            let files = files();
            world.borrow_mut().wish(1, &files);
        };
        for _ in 0..earlier_changes {
            change_form();
            come_to_rest(&world);
        }

        change_form();
        let steps = plan(&world, 1).unwrap();
        assert!(matches!(steps[..], [Step::Show(_)]), "{steps:?}");
        let file = files().remove(0);
        world.borrow_mut().delete(1, &file);

        let host = SimHost {
            world: &world,
            number: 1,
            is_killed: Cell::new(false),
        };
        carry_out(steps, &host);
        come_to_rest(&world);
        assert!(files().is_empty());
    }
}

#[test]
fn planted_mistakes_are_found() {
    for planted in [
        Planted::PlacedUnannounced,
        Planted::MoveDisowned,
        Planted::SentUnannounced,
        Planted::UnseenReplaced,
        Planted::ClockBelieved,
        Planted::UnmountedIsEmpty,
        Planted::SaveSettles,
        Planted::OldIsNew,
        Planted::SentUnflushed,
    ] {
        let first = match planted == Planted::SentUnflushed {
            true => WITH_POWER_CUTS,
            false => 0,
        };
        let mut seeds = (first..).take(20_000);
        let is_found = seeds.any(|seed| !succeeds(seed, Some(planted)) && succeeds(seed, None));
        assert!(is_found, "{planted:?} is not noticed");
    }
}
