//! Writes the store of a leaf for `fill-devices.sh`: `fill_leaf FOLDER TICKET`.

use std::error::Error;
use std::time::Duration;

use meshwork_leaf::Leaf;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let folder = arguments.next().ok_or("name the folder")?;
    let ticket = arguments.next().ok_or("name the ticket")?;
    // With a name, the store does not count as a clone on other hardware.
    let options = Leaf::options().device("till");

    // These readings need more than one bundle.
    let leaf = options.clone().open_or_join(&folder, ticket.as_str())?;
    for reading in 0..600 {
        leaf.log("readings/till/air").append(reading)?;
    }
    leaf.counter("state/till/sold").add(10)?;
    leaf.sync(Duration::from_secs(60))?;
    drop(leaf);

    let leaf = options.address("no address").open(&folder)?;
    for reading in 600..650 {
        leaf.log("readings/till/air").append(reading)?;
    }
    leaf.log("readings/till/door").append(1)?;
    leaf.counter("state/till/sold").add(3)?;
    leaf.upload_bytes("state/till/receipt", b"receipt")?;
    leaf.upload_bytes("state/till/scan", "scan".repeat(30_000).as_bytes())?;
    leaf.transaction(|scope| {
        scope.put("state/till/paid", 7)?;
        scope.put("state/till/open", false)
    })?;
    Ok(())
}
