//! The scene on the train: two laptops work on without their servers, and one carries all home.

use std::time::Instant;

use serde_json::{Value as Json, json};

use super::check;
use super::load::NAMESPACE;
use super::node::{Node, PATIENCE};
use super::story::{SERVER, Story, WRITERS};
use crate::cli::api_path::ApiPath;
use crate::cli::exit::Failure;

const NOTES: &str = "train/notes";

impl Story<'_> {
    /// Returns the time until each laptop had the note of the other, in seconds.
    pub(super) fn ride_train(&self) -> Result<f64, Failure> {
        let (stage, [author, carrier]) = (self.stage, WRITERS.map(|it| self.node(it)));
        let laptops @ [author, carrier] = [author?, carrier?];
        let mut servers = self.open();
        servers.retain(|it| !WRITERS.contains(&it.number));
        let (first, second) = (author.name(), carrier.name());
        stage.tell(format_args!(
            "{first} and {second} become laptops that mirror their notes; the others are servers"
        ));
        self.assign("server", &servers)?;
        for laptop in laptops {
            let path = ApiPath::from("kept").with("prefix", format!("{NAMESPACE}/train/"));
            laptop
                .door()?
                .send::<Json>(ureq::http::Method::PUT, path, b"")?;
        }
        servers.iter().try_for_each(|it| it.cut(&laptops))?;
        laptops.iter().try_for_each(|it| it.cut(&servers))?;
        stage.until("the laptops lose the servers", PATIENCE, || {
            laptops.iter().all(|it| reaches_one(it)).then_some(())
        })?;
        stage.tell("on a train: all servers are cut off, and both laptops write");
        let begun = Instant::now();
        for laptop in laptops {
            let note = json!({"op": "insert", "element": laptop.name()});
            laptop
                .door()?
                .post::<Json>(format!("keys/{NAMESPACE}/{NOTES}"), &note)?;
        }
        let what = "each laptop has the other's note";
        stage.until(what, PATIENCE, || {
            laptops.iter().all(|it| has_both(it)).then_some(())
        })?;
        let synced = self.took(begun, what);

        author.kill()?;
        let (begun, server) = (Instant::now(), self.node(SERVER)?);
        self.open().iter().try_for_each(|it| it.cut(&[]))?;
        let what = format!("{first} is off; {second} has carried both notes home");
        stage.until(&what, PATIENCE, || has_both(server).then_some(()))?;
        self.took(begun, &what);
        author.start(stage)?;
        Ok(synced)
    }
}

fn reaches_one(laptop: &Node) -> bool {
    laptop.status().is_ok_and(|report| {
        report
            .status
            .members
            .iter()
            .filter(|it| it.connected && !it.me)
            .count()
            == 1
    })
}

fn has_both(node: &Node) -> bool {
    let shown = node
        .door()
        .and_then(|door| check::shown(&door, NOTES, "set", "local"));
    shown.is_ok_and(|notes| notes.len() == 2)
}
