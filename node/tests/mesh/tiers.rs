//! Cold storage that a program marks.

use meshwork::{MemberTier, Mesh};

use crate::members::{mesh_of, quick, stop, until};

async fn cold_names(mesh: &Mesh) -> Vec<String> {
    let members = mesh.room().await.unwrap().members.into_iter();
    members.filter(|it| it.cold).map(|it| it.name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assigned_tier_overrides_that_of_the_builder() {
    let mut members = mesh_of(2).await;
    let first = members[0].mesh.clone();
    assert!(cold_names(&first).await.is_empty());

    let nas = &mut members[1];
    nas.mesh.stop().await;
    let builder = Mesh::builder(nas.folder.path()).config(quick());
    nas.mesh = builder.cold().start().await.unwrap();
    until("the cold storage is known", || async {
        cold_names(&first).await == ["n1"]
    })
    .await;

    let assigned = first.set_tier(nas.mesh.id(), MemberTier::Ordinary);
    assigned.await.unwrap();
    until("the member is ordinary again", || async {
        cold_names(&first).await.is_empty()
    })
    .await;
    stop(members).await;
}
