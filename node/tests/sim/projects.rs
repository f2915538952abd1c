//! Shared projects in splits and crashes, and at their limits.

use meshwork::Mesh;
use meshwork::sim::World;
use meshwork_node::internals::fleet::{
    JoinedProjects, ProjectRequests, ProjectUser, ShareProject, delete_project,
};
use meshwork_node::internals::planted::{NodeBug, with};
use meshwork_sync::{Level, Right};

use crate::{run, secs, start_all};

/// A user at one machine.
struct User(Mesh, ProjectUser);

impl User {
    fn at(world: &World, machine: usize, name: &str) -> Self {
        let user = ProjectUser {
            id: name.into(),
            name: name.into(),
            homes: vec![format!("p/@{name}/")],
        };
        Self(world.mesh(machine).unwrap().without_session(), user)
    }

    async fn on<'a>(&'a self, project: &'a str) -> ProjectRequests<'a> {
        ProjectRequests::begin(&self.0, &self.1, project)
            .await
            .unwrap()
    }

    async fn rights(&self) -> Vec<(String, Right)> {
        let joined = JoinedProjects::read(&self.0, &self.1, None).await.unwrap();
        Vec::from_iter(joined.rights.into_iter().map(|it| (it.project, it.right)))
    }
}

/// Takes rights back on one side of a split, while the other side later accepts and raises them.
/// Returns whether all machines end with the one right that was not taken back.
async fn removals_win(world: World, near: usize, far: usize) -> bool {
    let [removed, withdrawn, kept] = ["p/@ann/a/", "p/@ann/b/", "p/@ann/c/"];
    start_all(&world, secs(10)).await;
    let (ann, bob) = (User::at(&world, near, "ann"), User::at(&world, far, "bob"));
    let mut id = String::new();
    for project in [removed, kept, withdrawn] {
        (id, _) = ann
            .on(project)
            .await
            .invite(b"code", Right::Read)
            .await
            .unwrap();
    }
    bob.on(removed).await.join(b"code").await.unwrap();
    world.sleep(secs(2)).await;
    world.split(&[&[0, 1], &[2]]);
    world.sleep(secs(40)).await;

    let level = ann.on(removed).await.remove("bob").await.unwrap();
    assert_eq!(level == Level::Quorum, near != 2);
    ann.on(withdrawn).await.withdraw(&id).await.unwrap();
    assert_eq!(User::at(&world, near, "bob").rights().await, []);
    world.kill(near);
    for project in [removed, withdrawn, kept] {
        bob.on(project).await.join(b"code").await.unwrap();
    }
    let ann = User::at(&world, far, "ann");
    ann.on(removed)
        .await
        .set_right("bob", Right::Write)
        .await
        .unwrap();
    world.start(near);
    world.heal();
    world.sleep(secs(60)).await;
    let mut have_won = bob.on(removed).await.join(b"code").await.is_err();
    for machine in 0..3 {
        have_won &= User::at(&world, machine, "bob").rights().await == [(kept.into(), Right::Read)];
    }
    have_won
}

#[test]
fn a_removal_wins_over_all_changes_on_the_other_side_of_a_split() {
    for (seed, near, far) in [(1, 0, 2), (2, 2, 0)] {
        let have_won = || run(seed, 3, |world| removals_win(world, near, far));
        assert!(have_won(), "seed {seed}");
        assert!(!with(Some(NodeBug::JoinRenewsInvitation), have_won));
    }
}

#[test]
fn a_confirmed_removal_holds_at_once_also_on_machines_without_a_replica() {
    run(3, 6, |world| async move {
        start_all(&world, secs(20)).await;
        let project = "p/@ann/a/";
        for turn in 0..6_usize {
            let (user, secret) = (
                |step, name| User::at(&world, (turn + step) % 6, name),
                turn.to_le_bytes(),
            );
            user(0, "ann")
                .on(project)
                .await
                .invite(&secret, Right::Write)
                .await
                .unwrap();
            user(1, "bob")
                .on(project)
                .await
                .join(&secret)
                .await
                .unwrap();
            assert_eq!(user(2, "bob").rights().await.len(), 1);
            user(3, "ann")
                .on(project)
                .await
                .remove("bob")
                .await
                .unwrap();
            for step in 0..6 {
                assert_eq!(user(step, "bob").rights().await, []);
            }
        }
    });
}

#[test]
fn the_limits_count_only_present_members_and_projects() {
    run(4, 1, |world| async move {
        start_all(&world, secs(5)).await;
        let [ann, bob] = ["ann", "bob"].map(|name| User::at(&world, 0, name));
        let (first, last, full) = ("p/@ann/0/", "p/@ann/100/", "p/@ann/full/");
        for n in 0..=100 {
            let project = format!("p/@ann/{n}/");
            ann.on(&project)
                .await
                .invite(b"code", Right::Read)
                .await
                .unwrap();
            let joined = bob.on(&project).await.join(b"code").await;
            assert_eq!(
                matches!(joined, Err(ShareProject::TooManyProjects)),
                n == 100
            );
            let invited = ann.on(full).await.invite(&[n], Right::Read).await;
            assert_eq!(
                matches!(invited, Err(ShareProject::TooManyMembers)),
                n == 100
            );
        }
        bob.on(first).await.remove("bob").await.unwrap();
        bob.on(last).await.join(b"code").await.unwrap();

        world.kill(0);
        world.sleep(secs(7 * 24 * 3_600)).await;
        start_all(&world, secs(5)).await;
        let [ann, bob] = ["ann", "bob"].map(|name| User::at(&world, 0, name));
        let expired = bob.on(full).await.join(&[0]).await;
        assert!(matches!(expired, Err(ShareProject::NoInvitation)));
        ann.on(full)
            .await
            .invite(b"code", Right::Read)
            .await
            .unwrap();
        assert_eq!(bob.rights().await.len(), 100);
    });
}

#[test]
fn a_deletion_wins_over_a_split_and_its_repetition_purges_the_other_side() {
    run(5, 3, |world| async move {
        start_all(&world, secs(10)).await;
        let (project, key) = ("p/@ann/a/", "p/@ann/a/tiles".parse().unwrap());
        let (ann, bob) = (User::at(&world, 0, "ann"), User::at(&world, 2, "bob"));
        ann.0
            .namespace("p")
            .unwrap()
            .register("@ann/a/tiles")
            .put(vec![1])
            .await
            .unwrap();
        ann.on(project)
            .await
            .invite(b"code", Right::Read)
            .await
            .unwrap();
        world.sleep(secs(2)).await;
        world.split(&[&[0, 1], &[2]]);
        world.sleep(secs(40)).await;
        assert!(!delete_project(&ann.0, Some(&ann.1), project).await.unwrap());
        bob.on(project).await.join(b"code").await.unwrap();
        world.heal();
        world.sleep(secs(60)).await;
        assert_eq!(bob.rights().await, []);
        assert!(delete_project(&ann.0, Some(&ann.1), project).await.unwrap());
        assert_eq!(
            bob.0.history(&key, None, secs(5)).await.unwrap().versions,
            []
        );
    });
}

#[test]
fn a_new_owner_outlasts_its_removal_on_the_other_side_of_a_split() {
    run(6, 3, |world| async move {
        start_all(&world, secs(10)).await;
        let project = "p/@ann/a/";
        let ann = User::at(&world, 0, "ann");
        let bob = User::at(&world, 1, "bob");
        let requests = ann.on(project).await;
        requests.invite(b"code", Right::Read).await.unwrap();
        bob.on(project).await.join(b"code").await.unwrap();
        world.sleep(secs(2)).await;

        world.split(&[&[0, 1], &[2]]);
        world.sleep(secs(40)).await;
        let level = ann.on(project).await.hand_over("bob").await.unwrap();
        assert_eq!(level, Level::Quorum);
        let far = User::at(&world, 2, "ann");
        far.on(project).await.remove("bob").await.unwrap();
        world.heal();
        world.sleep(secs(60)).await;

        for machine in 0..3 {
            let bob = User::at(&world, machine, "bob");
            assert_eq!(bob.rights().await, [(project.into(), Right::Write)]);
            let requests = bob.on(project).await;
            requests.invite(b"next", Right::Read).await.unwrap();

            let ann = User::at(&world, machine, "ann");
            let refused = ann.on(project).await.hand_over("ann").await;
            assert!(matches!(refused, Err(ShareProject::NotOwner)));
        }
    });
}
