//! `meshwork put --from` and `meshwork del --all`: changes of many keys, a few hundred in each
//! request.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::keys::{ChangeOutcomes, NamesPage};
use meshwork_sync::Prefix;
use serde_json::{Value as Json, json};

use super::api_path::ApiPath;
use super::client::{NodeClient, told};
use super::confirm::{self, Consent};
use super::exit::{Exit, Failure};
use super::key::{self, Reach};
use super::key_file::KeyFile;
use super::missing::check_namespace;
use super::values::WriteOutput;
use super::{output, show};

/// Sends changes in batches, and counts their answers.
pub(super) struct ChangeSender<'a> {
    door: &'a NodeClient,
    path: ApiPath,
    reach: Reach,
    answer: WriteOutput,
    progress: ProgressBar,
    batch: Vec<Json>,
    batch_bytes: usize,
    /// The keys in the batch.
    keys: BTreeSet<String>,
    /// The number of concurrent requests in a batch.
    requests: usize,
    /// The time of the fastest batch, and at most a second, so that none grows towards its timeout.
    fastest: Duration,
    done: u64,
    failed: u64,
    /// The lowest number of replicas that have acknowledged a change.
    acknowledged: Option<usize>,
}

/// The size of the values after which a batch is sent.
const BATCH_BYTES: usize = 1 << 20;
/// The number of changes in a request. The node makes so many at once.
const REQUEST_CHANGES: usize = 256;
/// Maximum number of concurrent requests. Their fetches fit into the queue of a link.
const REQUESTS_MAX: usize = 12;
/// Batches that take less time count as equally fast.
const FAST: Duration = Duration::from_millis(60);
/// The node begins the changes of a request for up to a minute.
const BATCH_TIME: Duration = Duration::from_secs(60);
/// The number of failed keys that are printed.
const SHOWN_MAX: u64 = 20;

impl<'a> ChangeSender<'a> {
    /// `path` is that of `/v1/changes`, with the options of the command.
    pub(super) fn new(
        door: &'a NodeClient,
        path: ApiPath,
        reach: Reach,
        answer: WriteOutput,
    ) -> Self {
        Self {
            door,
            path: path.patient(BATCH_TIME),
            reach,
            answer,
            progress: ProgressBar::hidden(),
            batch: Vec::new(),
            batch_bytes: 0,
            keys: BTreeSet::new(),
            requests: 1,
            fastest: Duration::from_secs(1),
            done: 0,
            failed: 0,
            acknowledged: None,
        }
    }

    /// Writes the keys in a file. It checks the whole file first, so a mistake changes nothing.
    pub(super) fn put_file(mut self, mut file: KeyFile<'_>) -> Result<(), Failure> {
        file.fetch_schemas(self.door)?;
        self.show_progress(file.check()?);
        file.read(|key, value| {
            self.push(
                json!({"key": key::as_json(&key), "put": value}),
                value.len(),
            )
        })?;
        self.finish("written")
    }

    /// Deletes the keys that a listing finds under a prefix, after the user has confirmed their
    /// number.
    pub(super) fn delete_all(mut self, prefix: &Prefix, consent: Consent) -> Result<(), Failure> {
        let names = self.list(prefix)?;
        if names.is_empty() {
            check_namespace(self.door, &prefix.namespace)?;
        } else if consent == Consent::Open {
            let keys = output::counted(names.len(), "key");
            let shown = output::one_line(&prefix.to_string());
            confirm::ask_first(
                format_args!("Delete {keys} in {shown} on all nodes?"),
                &format!("this would delete {keys} in {shown}"),
            )?;
        }
        self.show_progress(names.len() as u64);
        for name in names {
            self.push(json!({"key": name, "delete": true}), 0)?;
        }
        self.finish("deleted")
    }

    fn list(&self, prefix: &Prefix) -> Result<Vec<Bytes<'static>>, Failure> {
        let (mut names, mut after, mut is_whole) = (Vec::new(), None, true);
        loop {
            let path = ApiPath::from("names").with("prefix", key::prefix_bytes(prefix));
            let path = path.with_some("after", after.map(|Bytes(after)| after));
            let page: NamesPage<'static> = self.door.get(self.reach.on(path))?;
            is_whole &= page.missing == 0 && !page.stale;
            names.extend(page.names);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        if !is_whole {
            output::note("# too few replicas can be reached: keys that only they have will stay");
        }
        Ok(names)
    }

    fn show_progress(&mut self, total: u64) {
        if !self.answer.json {
            self.progress = output::progress(Some(total), "{bar:30} {pos}/{len} keys, {eta} left");
        }
    }

    fn push(&mut self, change: Json, bytes: usize) -> Result<(), Failure> {
        // Concurrent requests have no order, so they must not share a key.
        let key = change.get("key").map(Json::to_string).unwrap_or_default();
        let requests = if self.keys.contains(&key) {
            1
        } else {
            self.requests
        };
        if self.batch.len() >= requests * REQUEST_CHANGES || self.batch_bytes + bytes > BATCH_BYTES
        {
            self.send()?;
        }
        self.keys.insert(key);
        self.batch.push(change);
        self.batch_bytes += bytes;
        Ok(())
    }

    fn send(&mut self) -> Result<(), Failure> {
        let changes = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        self.keys.clear();
        let (door, path, began) = (self.door, &self.path, Instant::now());
        let answers =
            meshwork_backup::internals::map_all(changes.chunks(REQUEST_CHANGES), |changes| {
                door.post(path.clone(), &json!({ "changes": changes }))
            });
        // Batches grow while round trips determine their time, and not the line or a processor.
        let took = began.elapsed().max(FAST);
        self.fastest = self.fastest.min(took);
        if took < self.fastest * 3 / 2 {
            self.requests = (answers.len() * 2).clamp(self.requests, REQUESTS_MAX);
        } else if took > self.fastest * 5 / 2 {
            self.requests = self.requests.div_ceil(2);
        }
        // The answers after a failure count, too.
        let counted = Vec::from_iter(answers.into_iter().map(|it| self.count(it?)));
        let counted: Result<(), Failure> = counted.into_iter().collect();
        counted.map_err(|failure| self.ended(failure))
    }

    fn count(&mut self, ChangeOutcomes { answers }: ChangeOutcomes<Json>) -> Result<(), Failure> {
        let done_before = self.done;
        for answer in &answers {
            if self.answer.json {
                output::json(answer)?;
            }
            self.acknowledged = self
                .acknowledged
                .into_iter()
                .chain(answer.acknowledged)
                .min();
            let Some(error) = &answer.error else {
                self.done += 1;
                continue;
            };
            self.failed += 1;
            if self.failed <= SHOWN_MAX && !self.answer.json {
                let (key, why) = (show::text(&answer.key), output::one_line(&error.message));
                self.progress
                    .suspend(|| output::note(format_args!("{key}: {why}")));
            }
        }
        self.progress.inc(answers.len() as u64);
        // A cause such as a full disk would refuse all further keys, too.
        let error = answers.into_iter().filter_map(|it| it.error).next_back();
        let is_general =
            |code: &str| ["store_full", "store_stalled", "unavailable", "stopped"].contains(&code);
        match error.filter(|error| self.done == done_before && is_general(&error.code)) {
            Some(error) if error.code == "store_full" => Err(told(error, Exit::Refused)),
            Some(error) => Err(told(error, Exit::Unavailable)),
            None => Ok(()),
        }
    }

    /// Adds the progress to a failure that ends the command.
    fn ended(&self, failure: Failure) -> Failure {
        self.progress.finish_and_clear();
        let (done, why) = (output::counted(self.done, "key"), &failure.message);
        let message = format!("stopped after {done}: {why}");
        let failure = Failure { message, ..failure };
        failure.hint("when the cause is fixed, run the same command again")
    }

    fn finish(mut self, verb: &str) -> Result<(), Failure> {
        self.send()?;
        self.progress.finish_and_clear();
        self.reach.tell(self.door, None, self.acknowledged);
        let done = format!("{} {verb}", output::counted(self.done, "key"));
        if self.failed > 0 {
            let message = format!("{done}, and {} failed", self.failed);
            let hint = "--json prints the answer for each key";
            return Err(Failure::new(Exit::Refused, message).hint(hint));
        }
        output::note(done);
        Ok(())
    }
}
