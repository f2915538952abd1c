//! A small device: counts the lines of its input as openings of a door, and follows its settings.
//!
//! ```text
//! TICKET=$(meshwork invite --leaf --write 'fleet/{id}/' --read config/)
//! cargo run -p meshwork-leaf --example door_sensor -- data "$TICKET"
//! ```

use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use meshwork_leaf::Leaf;

fn main() -> io::Result<ExitCode> {
    let Err(error) = run() else {
        return Ok(ExitCode::SUCCESS);
    };
    writeln!(io::stderr(), "{error}")?;
    Ok(ExitCode::FAILURE)
}

fn run() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, folder, ticket] = arguments.as_slice() else {
        return Err("usage: door_sensor FOLDER TICKET".into());
    };
    let leaf = Leaf::open_or_join(folder, ticket)?;
    writeln!(io::stdout(), "leaf {}", leaf.id())?;

    let mut settings = leaf.watch("config/");
    std::thread::spawn(move || {
        settings.try_for_each(|change| {
            writeln!(io::stdout(), "{}: {:?}", change.key, change.get::<String>())
        })
    });

    let openings = leaf.own().counter("door-openings");
    for _line in io::stdin().lines().map_while(Result::ok) {
        openings.add(1)?;
        writeln!(io::stdout(), "{} openings", openings.get()?)?;
    }
    Ok(leaf.sync(Duration::from_secs(30))?)
}
