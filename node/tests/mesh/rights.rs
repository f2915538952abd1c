//! Limited members, which may read and write only some keys.

use std::net::SocketAddr;
use std::time::Duration;

use meshwork::admission::{CertificateRequest, MAY_ADMIT, MeshId};
use meshwork::protocol::MemberStatus;
use meshwork::setup;
use meshwork::strong::{StrongError, StrongKeyError};
use meshwork::{InviteError, Mesh, Options, RequestError, ValueError};
use meshwork_membership::NodeId;
use meshwork_node::internals::backup::BackupRequest;
use meshwork_sync::{Grant, Level, Prefix, Right, WriteError};
use tempfile::TempDir;

use crate::members::{Member, join, join_by, key, mesh_of, options, settle, start, stop, until};
use crate::strong::group_of;

fn notes() -> Vec<Grant> {
    let within = Some(Prefix::parse("notes/").unwrap());
    vec![Grant {
        right: Right::Write,
        within,
    }]
}

fn notes_in_words() -> String {
    format!("write notes/, {}", Grant::PARTIAL_LIST)
}

async fn put(mesh: &Mesh, namespace: &str, text: &str) -> Result<(), RequestError<WriteError>> {
    let keys = mesh.namespace(namespace).unwrap();
    let put = keys.with(Options::level(Level::Any)).register("a");
    match put.put(text.to_owned()).await {
        Ok(_) => Ok(()),
        Err(ValueError::Write(error)) => Err(error),
        Err(other) => panic!("{other}"),
    }
}

async fn shown(mesh: &Mesh, namespace: &str) -> Option<Vec<u8>> {
    let keys = mesh.namespace(namespace).unwrap();
    keys.register("a").latest().await.ok().flatten()
}

async fn guest_of(host: &Mesh) -> Member {
    let minute = Duration::from_secs(60);
    let ticket = host.invite_limited(minute, notes()).await.unwrap();
    join_by(&ticket, &options("guest")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guest_does_what_its_ticket_said_and_nothing_else_until_it_may() {
    let mut members = mesh_of(2).await;
    put(&members[0].mesh, "bank", "100").await.unwrap();
    let guest = guest_of(&members[0].mesh).await;
    members.push(guest);
    settle(&members).await;
    let (host, guest) = (&members[1].mesh, &members[2].mesh);

    put(guest, "notes", "milk").await.unwrap();
    until("the others have what it may write", || async {
        shown(host, "notes").await.as_deref() == Some(b"milk")
    })
    .await;
    let refused = put(guest, "bank", "0").await;
    assert!(
        matches!(&refused, Err(RequestError::Refused(WriteError::NotAllowed { may })) if *may == notes_in_words()),
        "{refused:?}"
    );
    assert_eq!(shown(guest, "bank").await, None);
    let invited = guest.invite(Duration::from_secs(60)).await;
    assert_eq!(
        invited.unwrap_err(),
        RequestError::Refused(InviteError::MayNotAdmit)
    );
    let status = host.status().await.unwrap();
    let seen = status.find("guest").unwrap();
    let may = ["write notes/".to_owned(), Grant::PARTIAL_LIST.to_string()];
    assert_eq!((seen.partitions, seen.may.as_deref()), (0, Some(&may[..])));

    host.limit_member(guest.id(), None).await.unwrap();
    until("it may do everything", || async {
        put(guest, "bank", "50").await.is_ok()
    })
    .await;
    until("the others have that", || async {
        shown(host, "bank").await.as_deref() == Some(b"50")
    })
    .await;
    stop(members).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limited_member_refuses_the_calls_of_an_administrator_at_once() {
    let mut members = mesh_of(1).await;
    let token = members[0].mesh.create_token("app", notes(), None).await;
    let guest = guest_of(&members[0].mesh).await;
    members.push(guest);
    settle(&members).await;
    let guest = &members[1].mesh;
    until("it knows its limits", || async {
        guest.own_grants().await.is_some()
    })
    .await;
    assert_eq!(guest.revoke_token(token.unwrap().id()).await, None);
    assert!(guest.tokens().await.is_none() && guest.tickets().await.is_none());
    for refused in [
        guest
            .create_token("own", notes(), None)
            .await
            .unwrap_err()
            .to_string(),
        guest
            .set_lifetime("notes", None)
            .await
            .unwrap_err()
            .to_string(),
        guest.keep("bank").await.unwrap_err().to_string(),
        BackupRequest::ExportRecords
            .answer(guest)
            .await
            .unwrap_err()
            .to_string(),
    ] {
        assert!(refused.contains("may only write notes/"), "{refused}");
    }
    guest.keep("notes").await.unwrap();
    stop(members).await;
}

/// Creates the folder of a node with a certificate from `member`. Any holder of a member's key can
/// do this at any time, and choose the date.
fn certified_by(member: &Member, name: &str) -> TempDir {
    type Record = (
        MeshId,
        String,
        bool,
        Vec<u8>,
        Vec<(NodeId, Vec<SocketAddr>)>,
    );
    let file = |folder: &TempDir| folder.path().join("member");
    let issuer = setup::Member::load(member.folder.path()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let node = setup::found(folder.path(), "home", &options(name)).unwrap();
    std::fs::remove_file(folder.path().join("mesh.key")).unwrap();
    let request = CertificateRequest {
        subject: node.keypair.node_id(),
        name: name.into(),
        issued_s: 1,
        expires_s: None,
        roles: MAY_ADMIT,
    };
    let credential = issuer.credential.issue_by_node(&issuer.keypair, request);
    let bytes = std::fs::read(file(&member.folder)).unwrap();
    let (version, record) = bytes.split_first().unwrap();
    let (mesh, mesh_name, _, _, seeds): Record = postcard::from_bytes(record).unwrap();
    let record: Record = (mesh, mesh_name, false, credential.unwrap().encode(), seeds);
    let bytes = postcard::serialize_with_flavor(&record, vec![*version]).unwrap();
    std::fs::write(file(&folder), bytes).unwrap();
    folder
}

fn issuer_of(member: &Member) -> NodeId {
    let member = setup::Member::load(member.folder.path()).unwrap();
    member.credential.certificates()[1].subject()
}

async fn knows(mesh: &Mesh, name: &str) -> bool {
    let status = mesh.status().await.unwrap();
    let is_here = |member: &MemberStatus| member.state == "alive" && member.connected;
    status.find(name).is_ok_and(is_here)
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_limited_certifies_nobody_and_whom_it_let_in_before_stays() {
    let mut members = mesh_of(2).await;
    let honest = join(&members[1].mesh, "honest").await;
    assert_eq!(issuer_of(&honest), members[1].mesh.id());
    members.push(honest);
    settle(&members).await;
    // As long as its issuer has no limits, this certificate is as good as any other.
    let early = certified_by(&members[1], "early");
    let early = Member {
        mesh: start(&early).await,
        folder: early,
    };
    until("it is a member", || knows(&members[0].mesh, "early")).await;
    let ticket = members[1].mesh.invite(Duration::from_secs(60)).await;

    let (host, limited) = (&members[0].mesh, members[1].mesh.id());
    host.limit_member(limited, Some(notes())).await.unwrap();
    until("the others know", || async {
        let status = members[2].mesh.status().await.unwrap();
        status.find("n1").unwrap().may.is_some()
    })
    .await;
    let late = certified_by(&members[1], "late");
    let intruder = start(&late).await;
    until("it was sent away", || async {
        let stats = intruder.net_stats();
        stats.frames_out > 0 && stats.links == 0
    })
    .await;
    assert!(!knows(host, "late").await && !knows(&members[2].mesh, "late").await);
    intruder.stop().await;
    // A ticket that the limited member issued before admits no node either.
    let folder = tempfile::tempdir().unwrap();
    let patience = Duration::from_secs(3);
    let joined = setup::join(folder.path(), &ticket.unwrap(), &options("guest"), patience).await;
    assert!(joined.is_err());

    // The members that were admitted in time stay, even after a restart.
    members.push(early);
    for (n, name) in [(2, "honest"), (3, "early")] {
        members[n].restart().await;
        until("it is a member as before", || knows(&members[0].mesh, name)).await;
    }
    stop(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guest_uses_strong_keys_and_locks_by_the_same_rights() {
    let mut members = group_of(3).await;
    let host = &members[0].mesh;
    for namespace in ["notes", "bank"] {
        host.strong(namespace).unwrap().create().await.unwrap();
    }
    host.strong("bank").unwrap().put("a", "100").await.unwrap();
    let guest = guest_of(host).await;
    members.push(guest);
    settle(&members).await;
    let (host, guest) = (&members[0].mesh, &members[3].mesh);
    let notes = guest.strong("notes").unwrap();
    notes.put("a", "milk").await.unwrap();
    let swapped = notes.compare_and_set("a", Some(b"milk"), "tea").await;
    assert!(swapped.unwrap());
    let seen = host.strong("notes").unwrap().get("a").await.unwrap();
    assert_eq!(seen.unwrap().value, b"tea");
    let lock = guest.lock(&key("notes/turn")).acquire().await.unwrap();
    assert!(lock.fencing_token().0 > 0);

    let bank = guest.strong("bank").unwrap();
    let read = bank.get("a").await.map(drop).unwrap_err();
    let written = bank.put("a", "0").await.map(drop).unwrap_err();
    for refused in [read, written] {
        let may = notes_in_words();
        let expected = RequestError::Refused(StrongError::NotAllowed { may });
        assert_eq!(refused, StrongKeyError::Request(expected));
    }
    let made = guest.strong("mine").unwrap().create().await;
    assert!(made.is_err(), "{made:?}");
    drop(lock);
    stop(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_guest_uses_queues_sagas_and_ids_with_the_grants_of_a_token() {
    let mut members = group_of(1).await;
    let grants = ["queues/mail", "sagas/order"].map(|it| Grant {
        right: Right::Write,
        within: Prefix::parse(it).ok(),
    });
    let ticket = members[0]
        .mesh
        .invite_limited(Duration::from_secs(60), grants.into())
        .await;
    members.push(join_by(&ticket.unwrap(), &options("guest")).await);
    settle(&members).await;
    let guest = &members[1].mesh;
    let mail = guest.queue("mail").unwrap().soon_long();
    mail.push_all((0..40).map(|it| meshwork::queues::NewJob::new([it])))
        .await
        .unwrap();
    let mut worker = mail.worker().await.unwrap();
    for number in 0..40 {
        let job = worker.next().await.unwrap();
        assert_eq!(job.payload(), [number]);
        job.done().await.unwrap();
    }
    assert!(guest.queue("post").unwrap().status().await.is_err());
    for name in ["order", "pay"] {
        let json = serde_json::json!({"name": name, "steps": [{"name": "a", "do": ["true"]}, {"name": "b", "do": "http://127.0.0.1:1/"}]});
        let (sagas, saga) = (
            guest.sagas(),
            meshwork::sagas::SagaDefinition::from_json(json).unwrap(),
        );
        assert_eq!(
            sagas.begin(saga, &1.into(), None).await.is_ok(),
            name == "order"
        );
    }
    assert_eq!(guest.sagas().list(Some("order")).await.unwrap().0.len(), 1);
    let ids = guest.ids().open().await.unwrap();
    assert!(ids.next().await.unwrap() < ids.next().await.unwrap());
}
