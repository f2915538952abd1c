//! Programs that people write before they read the documentation. They compile and work.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::StreamExt;
use meshwork::strong::Token;
use meshwork::{InvalidKey, Key, Mesh, NodeId, Prefix, StartMesh, ValueError};
use tokio::time::timeout;

type Outcome = Result<(), Box<dyn Error>>;

const SOON: Duration = Duration::from_secs(20);

async fn start() -> Result<(tempfile::TempDir, Mesh), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let mesh = Mesh::builder(folder.path())
        .or_found("greenhouse")
        .listen_on("127.0.0.1:0")
        .voter()
        .start()
        .await?;
    Ok((folder, mesh))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_are_put_read_listed_and_deleted_by_name() -> Outcome {
    let (_folder, mesh) = start().await?;
    let sensors = mesh.namespace("sensors")?;
    sensors.put("temperature", 21.5).await?;
    sensors.put("door", "open").await?;
    let days = vec![3, 4];
    sensors.put("days", &days).await?;
    assert_eq!(sensors.get("temperature").await?, Some(21.5));
    let door: Option<String> = sensors.get("door").await?;
    assert_eq!(door.as_deref(), Some("open"));
    assert_eq!(sensors.get("days").await?, Some(days));
    assert_eq!(sensors.get::<u8>("window").await?, None);
    assert_eq!(sensors.keys().await?, ["days", "door", "temperature"]);
    sensors.counter("openings").add(2).await?;
    for name in sensors.keys().await? {
        sensors.delete(&name).await?;
    }
    assert!(sensors.keys().await?.is_empty());

    let tags = sensors.g_set("tags");
    tags.add("frost").await?;
    for tag in tags.texts().await? {
        assert_eq!(tag.to_string(), "frost");
    }
    let note = sensors.document("note");
    note.push_str("water").await?;
    note.edit(|text| text.push_str(" the beans")).await?;
    assert_eq!(note.text().await?.as_deref(), Some("water the beans"));
    let status = mesh.status().await.ok_or("the node has stopped")?;
    assert_eq!(status.members.len(), 1);
    mesh.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_elections_and_sequences_are_named_by_text() -> Outcome {
    let (_folder, mesh) = start().await?;
    let guard = timeout(SOON, mesh.lock_named("jobs/nightly")?.acquire()).await??;
    assert_eq!(guard.lock(), &Key::parse("jobs/nightly")?);
    let token = guard.fencing_token();
    assert_eq!(format!("{token}"), token.0.to_string());
    assert_eq!(format!("{:>3}", Token(7)), "  7");
    guard.release().await?;
    assert!(matches!(
        mesh.lock_named("nightly"),
        Err(InvalidKey::NoNamespace(_))
    ));
    let primary = mesh.election_named("svc/primary")?;
    let leadership = timeout(SOON, primary.campaign("10.0.0.7:5432")).await??;
    leadership.resign().await?;
    let invoices = mesh.sequence_named("billing/invoices")?;
    assert_eq!(invoices.next(2).await?, 1..3);
    mesh.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_is_a_stream_of_its_values() -> Outcome {
    let (_folder, mesh) = start().await?;
    let sensors = mesh.namespace("sensors")?;
    let visits = sensors.counter("visits");
    let mut values = visits.watch();
    assert_eq!(timeout(SOON, values.next()).await?, Some(Ok(0)));
    visits.add(3).await?;
    assert_eq!(timeout(SOON, values.next()).await?, Some(Ok(3)));
    // There is no item for a key with a longer name, or for a change that leaves the value alone.
    sensors.counter("visits-2").add(1).await?;
    visits.add(0).await?;
    assert!(
        timeout(Duration::from_millis(300), values.next())
            .await
            .is_err()
    );
    for _ in 0..50 {
        visits.add(1).await?;
    }
    while timeout(SOON, values.next()).await? != Some(Ok(53)) {}
    let mut doubled = visits.watch().map(|value| value.map(|value| value * 2));
    assert_eq!(timeout(SOON, doubled.next()).await?, Some(Ok(106)));

    let mut temperature = sensors.register("temperature").watch_json::<f64>();
    assert_eq!(timeout(SOON, temperature.next()).await?, Some(Ok(None)));
    sensors.put("temperature", 21.5).await?;
    assert_eq!(
        timeout(SOON, temperature.next()).await?,
        Some(Ok(Some(21.5)))
    );
    let mut other_kind = sensors.set("temperature").watch();
    let refused = timeout(SOON, other_kind.next()).await?;
    assert!(matches!(refused, Some(Err(ValueError::WrongKind { .. }))));
    let mut changes = sensors.watch("door/").await.ok_or("the node has stopped")?;
    sensors.put("door/front", true).await?;
    assert!(timeout(SOON, changes.next()).await?.is_some());
    mesh.stop().await;
    assert_eq!(timeout(SOON, values.next()).await?, None);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_joins_the_first_time_and_opens_its_node_later() -> Outcome {
    let (_folder, mesh) = start().await?;
    let ticket = mesh.invite(Duration::from_secs(600)).await?;
    let folder = tempfile::tempdir()?;
    // The second start has a ticket that is used up, and the third one none that can be read.
    for ticket in [ticket.to_string(), ticket.to_string(), String::new()] {
        let builder = Mesh::builder(folder.path()).or_join(&ticket);
        let builder = builder.listen_on("127.0.0.1:0").weight(0);
        let joined = builder.start().await?;
        assert!(timeout(SOON, joined.connected()).await?);
        let status = joined.status().await.ok_or("the node has stopped")?;
        let mut members = status.members.iter();
        assert!(members.any(|member| member.me && !member.storage));
        joined.stop().await;
        assert!(!joined.connected().await);
    }
    mesh.stop().await;
    Ok(())
}

#[tokio::test]
async fn a_text_that_is_no_ticket_or_address_is_refused_at_the_start() -> Outcome {
    let folder = tempfile::tempdir()?;
    let no_ticket = Mesh::builder(folder.path()).or_join("meshwork");
    let refused = no_ticket.start().await;
    assert!(matches!(refused, Err(StartMesh::Ticket(_))));
    let no_port = Mesh::builder(folder.path()).listen_on("127.0.0.1");
    let refused = no_port.start().await;
    assert!(matches!(refused, Err(StartMesh::Address(_))));
    let empty = Mesh::builder(folder.path()).start().await.unwrap_err();
    assert!(empty.to_string().contains("Builder::or_join"), "{empty}");
    Ok(())
}

static NIGHTLY: LazyLock<Key> = LazyLock::new(|| Key::parse("jobs/nightly").unwrap());

/// Calls in programs for earlier releases, in which the parameter of a function decides a type.
#[expect(dead_code, reason = "it is there to be compiled")]
async fn released_calls(mesh: &Mesh, keys: Vec<Key>) -> Outcome {
    let builder = Mesh::builder("data").listen("127.0.0.1:0".parse()?);
    let builder = builder.advertise(vec!["example.org:7117".parse()?]);
    drop(builder.or_found("greenhouse"));
    let shared = Arc::new(Key::new("jobs", b"nightly")?);
    drop((
        mesh.lock(&shared),
        mesh.lock(&NIGHTLY),
        mesh.lock(&Key::parse("jobs/hourly")?),
    ));
    for key in &keys {
        drop(mesh.lock(key));
    }
    let is_free = |lock| async move { mesh.lock(lock).try_acquire().await.is_ok() };
    is_free(&shared).await;
    let locks: Vec<_> = keys.iter().map(|key| mesh.lock(key).shared()).collect();
    drop((locks, mesh.election(&shared), mesh.sequence(&shared)));
    let id: NodeId = mesh.id();
    mesh.remove_member(id.to_string().parse()?).await?;
    mesh.connect(&"example.org:7117".parse()?).await?;
    drop(mesh.watch((&*shared).into()).await);
    drop(mesh.watch(Prefix::parse("notes/")?).await);
    let register = mesh.namespace("notes")?.register("today");
    register.put("text").await?;
    register.put(vec![]).await?;
    register.put([0xff]).await?;
    register.put(b"bytes").await?;
    register.put(String::from("text")).await?;
    let texts: BTreeSet<String> = mesh.namespace("notes")?.set("tags").texts().await?;
    drop(texts);
    Ok(())
}
