//! A small device: appends each line of its input as a reading in JSON, with or without a network.
//!
//! ```text
//! TICKET=$(meshwork invite --leaf --append 'readings/{name}/')
//! echo '{"celsius": 21.5}' | cargo run -p meshwork-leaf --example air_sensor -- data "$TICKET" hall
//! meshwork log read readings/hall/air
//! ```

use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use meshwork_leaf::Leaf;
use serde_json::value::RawValue;

fn main() -> io::Result<ExitCode> {
    let Err(error) = run() else {
        return Ok(ExitCode::SUCCESS);
    };
    writeln!(io::stderr(), "{error}")?;
    Ok(ExitCode::FAILURE)
}

fn run() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, folder, ticket, name] = arguments.as_slice() else {
        return Err("usage: air_sensor FOLDER TICKET NAME".into());
    };
    let leaf = Leaf::options().device(name).open_or_join(folder, ticket)?;
    let air = leaf.log("readings/{name}/air");
    for line in io::stdin().lines() {
        air.append(RawValue::from_string(line?)?)?;
    }
    // A long backlog takes several turns. The program gives up after one without progress.
    loop {
        let waiting = air.waiting()?;
        writeln!(io::stdout(), "{waiting} readings wait")?;
        match leaf.sync(Duration::from_secs(30)) {
            Err(_) if air.waiting()? < waiting => {}
            synced => return Ok(synced?),
        }
    }
}
