//! A device that loses its network for a while, in a mesh with more nodes than copies and with
//! default settings.

use std::time::Duration;

use meshwork::sim::World;
use meshwork::{Namespace, Options, PresentValue, RequestError, ValueError, WantedVersion};
use meshwork_sync::{Expires, Key, Level, Lifetime, ReadError, WriteError};

use super::{at, on, run, start_all};

const DEVICE: usize = 5;

const fn minutes(minutes: u64) -> Duration {
    Duration::from_secs(minutes * 60)
}

async fn cut_off(world: &World) {
    world.split(&[&[0, 1, 2, 3, 4], &[DEVICE]]);
    world.sleep(Duration::from_secs(1)).await;
}

fn names() -> impl Iterator<Item = String> {
    (0..20).map(|n| format!("room-{n}"))
}

/// A namespace as the device opens it, with or without a consistency level.
fn opened(world: &World, name: &str, level: Option<Level>) -> Namespace {
    match level {
        Some(level) => at(level, world, DEVICE, name),
        None => on(world, DEVICE, name),
    }
}

#[test]
#[ignore = "long"]
fn a_device_reads_its_own_values_alone_for_as_long_as_it_likes() {
    run(7, 6, |world| async move {
        start_all(&world, minutes(1)).await;
        for level in [None, Some(Level::Local)] {
            let here = opened(&world, "sensors", level);
            for name in names() {
                here.counter(&name).add(1).await.unwrap();
                let text = here.document(&format!("text-{name}"));
                text.edit(|text| text.splice(0, 0, "on")).await.unwrap();
            }
        }
        for wait in [1, 15, 60] {
            world.sleep(minutes(wait)).await;
            cut_off(&world).await;
            for level in [None, Some(Level::Local)] {
                let here = opened(&world, "sensors", level);
                for name in names() {
                    let count = here.counter(&name).get().await;
                    assert_eq!(count, Ok(2), "{name} after {wait} minutes");
                    let text = here.document(&format!("text-{name}")).text().await;
                    assert_eq!(text, Ok(Some("onon".into())));
                }
            }
            world.heal();
        }
    });
}

#[test]
fn what_a_device_settles_alone_stays_settled() {
    run(7, 6, |world| async move {
        start_all(&world, minutes(1)).await;
        let here = opened(&world, "alerts", None);
        for name in names() {
            here.set(&name).add("window open").await.unwrap();
            let state = here.map("states").register(&name);
            state.put("open").await.unwrap();
            here.flag(&format!("flag-{name}")).enable().await.unwrap();
            let list = here.sequence(&format!("list-{name}"));
            list.push("call").await.unwrap();
        }
        world.sleep(minutes(15)).await;
        cut_off(&world).await;
        for name in names() {
            here.set(&name).remove("window open").await.unwrap();
            let states = here.map("states");
            let removed = states.remove(&name, meshwork_crdt::Kind::Register);
            removed.await.unwrap();
            here.flag(&format!("flag-{name}")).disable().await.unwrap();
            let list = here.sequence(&format!("list-{name}"));
            let (call, _) = list.elements().await.unwrap().remove(0);
            list.remove(call).await.unwrap();
        }
        world.heal();
        world.sleep(minutes(2)).await;
        let all = opened(&world, "alerts", Some(Level::Quorum));
        assert!(all.map("states").get().await.unwrap().is_empty());
        for name in names() {
            assert!(all.set(&name).elements().await.unwrap().is_empty());
            assert_eq!(all.flag(&format!("flag-{name}")).get().await, Ok(false));
            let list = all.sequence(&format!("list-{name}"));
            assert!(list.elements().await.unwrap().is_empty());
        }
    });
}

#[test]
fn without_a_level_nothing_fails_for_lack_of_network_but_what_is_not_here() {
    run(8, 6, |world| async move {
        start_all(&world, minutes(1)).await;
        let others = on(&world, 0, "notes");
        for name in names() {
            others.set(&name).add("old").await.unwrap();
        }
        cut_off(&world).await;
        let here = opened(&world, "notes", None);
        let not_here = ValueError::Read(RequestError::Refused(ReadError::NotHere));
        let not_removed = ValueError::Write(RequestError::Refused(WriteError::NotHere));
        let mut missing = 0;
        for name in names() {
            match here.set(&name).elements().await {
                Ok(elements) => assert_eq!(elements.len(), 1),
                Err(error) => {
                    assert_eq!(error, not_here);
                    let removed = here.set(&name).remove("old").await;
                    assert_eq!(removed, Err(not_removed.clone()));
                    missing += 1;
                }
            }
            here.set(&name).add("new").await.unwrap();
            let text = here.document(&format!("text-{name}"));
            text.edit(|text| text.splice(0, 0, "new")).await.unwrap();
            let list = here.sequence(&format!("list-{name}"));
            list.push("new").await.unwrap();
        }
        assert!(missing > 0, "some are placed elsewhere");
        let one = opened(&world, "notes", Some(Level::One));
        let mut refused = 0;
        for name in names() {
            refused += usize::from(one.set(&name).elements().await.is_err());
        }
        assert_eq!(
            refused, missing,
            "who asks for one replica gets one or a refusal"
        );
        world.heal();
        world.sleep(minutes(2)).await;
        for name in names() {
            let elements = others.set(&name).elements().await;
            assert_eq!(elements.map(|all| all.len()), Ok(2));
            let text = others.document(&format!("text-{name}")).text().await;
            assert_eq!(text, Ok(Some("new".into())));
        }
    });
}

#[test]
fn sums_that_a_device_has_renewed_stay_whole_and_are_in_its_history() {
    run(7, 6, |world| async move {
        start_all(&world, minutes(1)).await;
        let add = async |machine, amount, lifetime| {
            let expires = Expires::After(Lifetime::new(minutes(lifetime)).unwrap());
            let sums = on(&world, machine, "sums").expiring(expires);
            for name in names() {
                sums.counter(&name).add(amount).await.unwrap();
            }
            world.sleep(Duration::from_secs(5)).await;
        };
        add(DEVICE, 5, 1).await;
        cut_off(&world).await;
        add(DEVICE, 1, 600).await;
        world.sleep(minutes(1)).await;
        add(0, 100, 600).await;
        world.heal();
        world.sleep(minutes(3)).await;
        let device = world.mesh(DEVICE).unwrap();
        for name in names() {
            let sum = at(Level::All, &world, 0, "sums").counter(&name);
            assert_eq!(sum.get().await, Ok(106));
            let (key, all) = (
                Key::new("sums", name.as_bytes()).unwrap(),
                Options::level(Level::All),
            );
            let kept = device
                .history(&key, None, minutes(1))
                .await
                .unwrap()
                .versions;
            let whole = kept
                .iter()
                .find(|it| it.object().unwrap().as_counter().unwrap().value() == 6);
            let wanted = WantedVersion::Id(whole.expect(&name).id);
            device
                .undelete(&key, wanted, PresentValue::IsReplaced, all)
                .await
                .unwrap();
            assert_eq!(sum.get().await, Ok(6));
        }
    });
}
