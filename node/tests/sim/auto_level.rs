//! Servers that behave like one at the level `auto`.

use std::time::Duration;

use meshwork::sim::World;
use meshwork::{Key, MemberRole, Options};
use meshwork_crdt::{CausalContext, Op};
use meshwork_sync::{Found, Level, Written};

use super::{run, secs, start_all};

async fn start_servers(world: &World, servers: usize) {
    (0..servers).for_each(|machine| world.set_role(machine, MemberRole::Server));
    start_all(world, secs(40)).await;
}

async fn write(level: Level, world: &World, machine: usize, key: &Key, op: Op) -> Written {
    let mesh = world.mesh(machine).unwrap().with_new_session();
    mesh.write(key, op, Options::level(level)).await.unwrap()
}

async fn read(level: Level, world: &World, machine: usize, key: &Key) -> Found {
    let mesh = world.mesh(machine).unwrap().with_new_session();
    let found = mesh.read(key, CausalContext::new(), Options::level(level));
    found.await.unwrap()
}

fn values(found: &Found) -> Vec<Vec<u8>> {
    let siblings = found
        .object
        .as_register()
        .into_iter()
        .flat_map(|it| it.siblings());
    siblings.map(|(.., value)| value.clone()).collect()
}

/// Sends each request to the next server, and returns the number of wrong reads after a put, after
/// two puts, and after a deletion.
fn wrong_reads(level: Level, servers: usize) -> [usize; 3] {
    run(3, servers, move |world| async move {
        start_servers(&world, servers).await;
        let mut turns = (0..servers).cycle();
        let mut next = || turns.next().unwrap();
        let mut wrong = [0; 3];

        for round in 0..120_usize {
            let key = Key::parse(&format!("conf/{round}")).unwrap();
            let case = round / 2 % 3;
            write(level, &world, next(), &key, Op::Put(b"first".into())).await;

            let expected: &[&[u8]] = match case {
                0 => &[b"first"],
                1 => {
                    write(level, &world, next(), &key, Op::Put(b"second".into())).await;
                    &[b"second"]
                }
                _ => {
                    write(level, &world, next(), &key, Op::Delete).await;
                    &[]
                }
            };

            let found = read(level, &world, next(), &key).await;
            wrong[case] += usize::from(found.stale || values(&found) != expected);
        }
        wrong
    })
}

#[test]
fn each_request_sees_the_writes_at_the_servers_before() {
    for servers in [2, 3, 5] {
        assert_eq!(
            wrong_reads(Level::Auto, servers),
            [0; 3],
            "{servers} servers"
        );
    }

    // The scenario has to be fast enough to show each kind of fault.
    let at_any = wrong_reads(Level::Any, 3);
    assert!(at_any.iter().all(|it| *it > 0), "{at_any:?}");
}

#[test]
fn a_server_answers_alone_after_half_a_second_and_says_so() {
    run(4, 3, |world| async move {
        start_servers(&world, 3).await;
        let key = Key::parse("conf/x").unwrap();
        let put = || write(Level::Auto, &world, 0, &key, Op::Put(b"1".into()));
        assert_eq!(put().await.acknowledged, 2);

        // The connections of a frozen machine stay open.
        world.pause(1, secs(20));
        world.pause(2, secs(600));
        for patience in [Duration::from_millis(600), Duration::from_millis(100)] {
            let began = world.now();
            assert_eq!(put().await.acknowledged, 0);
            let written = world.now();
            assert!(read(Level::Auto, &world, 0, &key).await.stale);

            let times = [written - began, world.now() - written];
            assert!(times.iter().all(|it| *it <= patience), "{times:?}");
        }

        world.sleep(secs(60)).await;
        assert_eq!(put().await.acknowledged, 2);
        assert!(!read(Level::Auto, &world, 0, &key).await.stale);
    });
}

#[test]
fn a_laptop_does_not_wait_for_a_quorum() {
    run(5, 3, |world| async move {
        start_servers(&world, 1).await;
        let key = Key::parse("conf/x").unwrap();

        let written = write(Level::Auto, &world, 2, &key, Op::Put(b"1".into())).await;
        assert_eq!(written.acknowledged, 1);
        assert_eq!(read(Level::Auto, &world, 2, &key).await.answered, 1);
    });
}
