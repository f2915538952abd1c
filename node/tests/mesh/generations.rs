//! Meshes that outlive their founder and their issuers.

use std::time::Duration;

use meshwork::admission::{CertificateRequest, Credential, KeyPurpose, Keypair, MAY_ADMIT};
use meshwork::setup::{self, SetupOptions};
use meshwork::{MemberRole, Mesh, NamespaceSetting, Ticket};
use tempfile::TempDir;

use crate::members::{Member, join, join_by, mesh_of, options, settle, start, stop, until};

const MINUTE: Duration = Duration::from_secs(60);

/// Starts the only member of a mesh with a chain of 31 certificates.
async fn generation_31() -> Member {
    let folder = tempfile::tempdir().unwrap();
    let member = setup::found(folder.path(), "home", &options("n31")).unwrap();
    let request = |key: &Keypair| CertificateRequest {
        subject: key.node_id(),
        name: "n".into(),
        issued_s: 1,
        expires_s: None,
        roles: MAY_ADMIT,
    };
    let mut keys: Vec<Keypair> = (0..=31).map(|n| Keypair::from_secret(&[n; 32])).collect();
    // The node is also the founder, because it would otherwise wait for a member list.
    (keys[1], keys[31]) = (member.keypair.clone(), member.keypair);
    let mut chain = Credential::issue_by_mesh(&keys[0], request(&keys[1])).unwrap();
    for pair in keys[1..].windows(2) {
        chain = chain.issue_by_node(&pair[0], request(&pair[1])).unwrap();
    }
    let record = (
        1u8,
        keys[0].mesh_id(),
        "home",
        true,
        chain.encode(),
        Vec::<()>::new(),
    );
    let record = postcard::to_vec(&record).unwrap();
    std::fs::write(folder.path().join("member"), record).unwrap();
    let mesh = start(&folder).await;
    Member { folder, mesh }
}

/// Uses a ticket without starting the node.
async fn enrol(ticket: Ticket, name: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    setup::join(folder.path(), &ticket, &options(name), MINUTE)
        .await
        .unwrap();
    folder
}

async fn sees(mesh: &Mesh, name: &str) {
    until(name, || async {
        let status = mesh.status().await.unwrap();
        status
            .find(name)
            .is_ok_and(|it| it.state == "alive" && it.connected)
    })
    .await;
}

/// Starts a node, and gives it the address of a member.
async fn start_at(folder: TempDir, member: &Mesh) -> Member {
    let mesh = start(&folder).await;
    mesh.connect(&member.addresses()[0].into()).await.unwrap();
    Member { folder, mesh }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_first_starts_after_generations_of_issuers_were_removed() {
    let mut server = generation_31().await;
    let mut devices = Vec::new();
    // The chains of the last servers and of the second device do not reach the mesh key.
    for generation in 32..=35 {
        if [32, 34].contains(&generation) {
            let (ticket, name) = (server.mesh.invite(MINUTE).await, format!("d{generation}"));
            devices.push((enrol(ticket.unwrap(), &name).await, name));
        }
        let name = format!("n{generation}");
        // This setting travels with the enrolments of the devices, after the member list.
        let setting = [NamespaceSetting::Together(true)];
        server.mesh.set_namespace(&name, &setting).await.unwrap();
        let next = join(&server.mesh, &name).await;
        sees(&server.mesh, &name).await;
        until(
            "the successor has the member list and the records",
            || async {
                !next.mesh.status().await.unwrap().seeks_members
                    && next.mesh.policy(&name).await == server.mesh.policy(&name).await
            },
        )
        .await;
        server.mesh.stop().await;
        next.mesh.shut_out_member(server.mesh.id()).await.unwrap();
        server = next;
    }
    server.restart().await;
    for (folder, name) in devices {
        let device = start_at(folder, &server.mesh).await;
        sees(&server.mesh, &name).await;
        sees(&device.mesh, "n35").await;
        device.mesh.stop().await;
    }
    server.mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_from_the_mesh_key_accepts_a_cut_chain_only_of_a_trusted_member() {
    let mut members = vec![generation_31().await];
    for (issuer, name) in ["n32", "n33"].into_iter().enumerate() {
        members.push(join(&members[issuer].mesh, name).await);
        settle(&members).await;
    }
    let server = members.pop().unwrap();
    stop(members).await;
    let (folder, key) = (
        tempfile::tempdir().unwrap(),
        server.folder.path().join("saved.key"),
    );
    Keypair::from_secret(&[0; 32])
        .save_new(&key, KeyPurpose::Mesh)
        .unwrap();
    setup::continue_mesh(folder.path(), "home", &key, &options("heir")).unwrap();
    let (heir, address) = (start(&folder).await, server.mesh.addresses()[0].into());
    heir.trust(heir.id());
    let refused = heir.connect(&address).await.unwrap_err().to_string();
    assert!(refused.contains("not a member"), "{refused}");
    heir.trust(server.mesh.id());
    heir.connect(&address).await.unwrap();
    sees(&heir, "n33").await;
    heir.stop().await;
    server.mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_voter_comes_after_the_founder_has_left() {
    let mut members = mesh_of(2).await;
    assert_eq!(members.remove(0).mesh.leave(MINUTE).await, Some(true));
    let ticket = members[0].mesh.invite(MINUTE).await.unwrap();
    let voter = SetupOptions {
        voter: true,
        ..options("voter")
    };
    members.push(join_by(&ticket, &voter).await);
    let bank = members[0].mesh.strong("bank").unwrap();
    until("a group forms", || async { bank.create().await.is_ok() }).await;
    stop(members).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mesh_key_continues_a_mesh_of_limited_members() {
    let mut members = mesh_of(1).await;
    let ticket = members[0].mesh.invite_limited(MINUTE, Vec::new()).await;
    members.push(join_by(&ticket.unwrap(), &options("phone")).await);
    settle(&members).await;

    // The heir can learn the limits only from the phone.
    until("the phone has its own limits", || async {
        let status = members[1].mesh.status().await.unwrap();
        status.find("phone").is_ok_and(|phone| phone.may.is_some())
    })
    .await;
    let founder = members.remove(0);
    founder.mesh.stop().await;
    let (folder, key) = (
        tempfile::tempdir().unwrap(),
        founder.folder.path().join("mesh.key"),
    );
    setup::continue_mesh(folder.path(), "home", &key, &options("heir")).unwrap();
    let heir = start_at(folder, &members[0].mesh).await;
    until("the phone stays limited", || async {
        let status = heir.mesh.status().await.unwrap();
        status.find("phone").is_ok_and(|phone| phone.may.is_some())
    })
    .await;

    // A member with a partial list names no other members.
    let (whole, phone) = (heir.mesh.with_whole_member_lists(), members[0].mesh.id());
    whole.limit_member(phone, Some(Vec::new())).await.unwrap();
    until("the heir knows the founder", || async {
        let status = heir.mesh.status().await.unwrap();
        status.find(&founder.mesh.id().to_string()).is_ok()
    })
    .await;
    heir.mesh.shut_out_member(founder.mesh.id()).await.unwrap();
    members.extend([join(&heir.mesh, "next").await, heir]);
    settle(&members).await;
    stop(members).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_names_the_server_before_the_laptops() {
    let mut members = mesh_of(3).await;
    members.sort_by_key(|member| member.mesh.id());
    let (issuer, server) = (&members[0].mesh, members[2].mesh.id());
    issuer.set_role(server, MemberRole::Server).await.unwrap();
    until("the server comes first", || async {
        let others = issuer.invite(MINUTE).await.unwrap().others;
        others.len() == 2 && others[0].node == server
    })
    .await;
    stop(members).await;
}
