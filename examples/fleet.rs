//! A fleet from its first day: sensors, an outage, a replaced device, an update, and a report.
//!
//! Run it with `cargo run --example fleet`. Each step names the command that does the same.
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use meshwork::{Grant, Mesh, NewFile, Right, TicketTerms, ViewDefinition};
use meshwork_leaf::Leaf;
use serde_json::json;
use tokio::task::block_in_place;

const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let at = |name: &str| folder.path().join(name);
    let builder = Mesh::builder(at("server")).or_found("cold-chain");
    let mesh = builder.listen_on("127.0.0.1:0").start().await?;
    let ticket = invite(&mesh).await?;
    let open = |store: &str, name: &str| {
        Leaf::options()
            .device(name)
            .open_or_join(at(store), &ticket)
    };

    let (fridge, freezer) = (open("first", "fridge")?, open("second", "freezer")?);
    fridge.own().put("calibration", 0.98)?;
    for (sensor, name, group) in [(&fridge, "fridge", "south"), (&freezer, "freezer", "north")] {
        sync(sensor)?;
        // meshwork leaves set fridge group=south
        let labels = BTreeMap::from([("group".into(), Some(group.into()))]);
        mesh.label_leaf(name, labels).await?;
    }
    measure(&fridge, 4)?;
    sync(&fridge)?;

    println!("the freezer has no network, and keeps its readings on its disk");
    drop(freezer);
    let unplugged = Leaf::options().device("freezer").address("no network");
    let freezer = unplugged.open(at("second"))?;
    measure(&freezer, -18)?;
    println!("  {} readings wait", freezer.status().readings_waiting);
    drop(freezer);
    sync(&open("second", "freezer")?)?;

    println!("the sensor of the fridge breaks, and a spare takes over its name");
    drop(fridge);
    // meshwork leaves replace fridge
    mesh.replace_leaf("fridge").await?;
    let spare = open("spare", "fridge")?;
    measure(&spare, 6)?;
    sync(&spare)?;
    let calibration: Option<f64> = spare.own().get("calibration")?;
    ensure!(
        calibration == Some(0.98),
        "the spare lacks the state of its name"
    );

    update(&mesh, &spare, &at("next.bin")).await?;
    report(&mesh).await?;
    mesh.stop().await;
    Ok(())
}

/// `meshwork invite --leaf --uses 100 --append 'readings/{name}/' --write 'state/{name}/' …`
async fn invite(mesh: &Mesh) -> anyhow::Result<String> {
    let mut terms = TicketTerms::new(100, Duration::from_secs(3_600));
    for (right, within) in [
        (Right::Append, "readings/{name}/"),
        (Right::Write, "state/{name}/"),
        (Right::Read, "config/{group}/"),
        (Right::Read, "firmware/"),
    ] {
        let within = Some(within.parse()?);
        terms.grants.push(Grant { right, within });
    }
    Ok(mesh.invite_leaves(terms).await?)
}

fn measure(sensor: &Leaf, celsius: i32) -> anyhow::Result<()> {
    let air = sensor.log("readings/{name}/air");
    Ok((0..100).try_for_each(|_| air.append(json!({ "celsius": celsius })))?)
}

/// The calls of a leaf block, because a device needs no async runtime.
fn sync(sensor: &Leaf) -> anyhow::Result<()> {
    Ok(block_in_place(|| sensor.sync(PATIENCE))?)
}

async fn update(mesh: &Mesh, sensor: &Leaf, path: &Path) -> anyhow::Result<()> {
    println!("the group south gets new firmware");
    // meshwork files put firmware/2.1.bin 2.1.bin
    // meshwork put config/south/firmware firmware/2.1.bin
    let (firmware, image) = (mesh.files("firmware")?, vec![0x5a; 1 << 20]);
    firmware.put("2.1.bin", &*image, NewFile::default()).await?;
    let config = mesh.namespace("config")?;
    config.put("south/firmware", "firmware/2.1.bin").await?;

    sync(sensor)?;
    let key: Option<String> = sensor.get("config/{group}/firmware")?;
    let file = block_in_place(|| sensor.download(&key.unwrap_or_default(), path))?;
    println!("  the fridge has verified {} bytes", file.bytes);
    Ok(())
}

async fn report(mesh: &Mesh) -> anyhow::Result<()> {
    // meshwork view create readings; meshwork query readings "SELECT …"
    mesh.set_view("readings", Some(ViewDefinition::new()))
        .await?;
    let sql =
        "SELECT substr(name, 1, instr(name, '/') - 1) AS sensor, count(*), avg(value->>'celsius')
        FROM readings GROUP BY sensor ORDER BY sensor";
    let sensors = mesh
        .query("readings", sql)
        .rows::<(String, u32, f64)>()
        .await?;
    for (sensor, count, celsius) in &sensors.rows {
        let sql = "SELECT labels->>'group' FROM leaves WHERE name = ? AND holds_name";
        let query = mesh.query("meshwork.fleet", sql).bind(sensor.as_str());
        let group = query.rows::<String>().await?.rows.concat();
        println!("{sensor} in {group}: {count} readings, {celsius} °C on average");
    }
    let counts = sensors.rows.iter().map(|it| it.1);
    ensure!(counts.eq([100, 200]), "readings were lost or doubled");
    Ok(())
}
