//! The requests of one client.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use meshwork_crdt::{ActorSeed, Kind, Object, Op, ReplicaId};
use meshwork_node::Options;
use meshwork_node::traces::Trace;
use meshwork_sync::{Key, Level};

use super::dice::Dice;
use super::history::History;
use super::mix::Topic;
use super::{Client, Effect, Failure, Mix, Oracle, Request, Seen, Slot, typing};

/// The requests of many clients to one mesh. It is cheap to clone, and all clones are the same
/// workload.
///
/// Each consistency level has a namespace with its name, which is used only at that level. The
/// namespace `mixed` is used at all levels.
#[derive(Clone, Debug)]
pub struct Workload {
    seed: u64,
    mix: Rc<Mix>,
    oracle: Rc<Oracle>,
    stopped: Rc<Cell<bool>>,
    /// The level that clients use instead of `one`, where they choose a level for each request.
    one: Level,
    /// Whether clients use only the namespace `mixed`.
    pub(crate) is_mixed_only: bool,
}

/// One client of a workload. Its requests follow from the seed and from the answers that it
/// receives.
#[derive(Debug)]
pub struct Session {
    workload: Workload,
    client: u32,
    node: u32,
    dice: Dice,
    /// The number of values that the client has written.
    serial: u64,
    /// The number of documents that the client has opened.
    openings: u64,
    /// The last value of each key that the client has read.
    seen: BTreeMap<Key, Seen>,
    history: Option<History>,
}

impl Workload {
    /// Creates a workload that reports to `oracle`.
    #[must_use]
    pub fn new(seed: u64, mix: Mix, oracle: Rc<Oracle>) -> Self {
        Self {
            seed,
            mix: Rc::new(mix),
            oracle,
            stopped: Rc::default(),
            one: Level::One,
            is_mixed_only: false,
        }
    }

    /// Makes clients use level `any` instead of `one`, where they choose a level for each request.
    /// Most applications do not ask for a level either.
    #[must_use]
    pub fn without_levels(self) -> Self {
        let one = Level::Any;
        Self { one, ..self }
    }

    /// Creates a client of node `node`. Each client needs its own number `client`.
    #[must_use]
    pub fn session(&self, client: u32, node: u32) -> Session {
        Session {
            workload: self.clone(),
            client,
            node,
            dice: Dice::new(self.seed, client),
            serial: 0,
            openings: 0,
            seen: BTreeMap::new(),
            history: None,
        }
    }

    /// Makes every session end after its current request.
    pub fn stop(&self) {
        self.stopped.set(true);
    }
}

impl Session {
    /// Makes this client also replay the history of one author, into a document of its own.
    ///
    /// The document must always show a text that the author saw. At the end, it must show the text
    /// of the last acknowledged commit, or of a later one.
    #[must_use]
    pub fn with_history(mut self, trace: Rc<Trace>) -> Self {
        let key = key("mixed", &format!("history-{}", self.client));
        let seed = self.next_actor();
        self.history = key.map(|key| History::new(key, trace, seed));
        self
    }

    /// Makes requests until the workload is stopped. If the future is dropped, the request in
    /// progress stays without an answer.
    pub async fn run<C: Client>(&mut self, client: &C) {
        loop {
            let pause = self.dice.time(&self.workload.mix.think);
            client.sleep(pause).await;
            if self.workload.stopped.get() {
                return;
            }
            self.act(client).await;
        }
    }

    async fn act<C: Client>(&mut self, client: &C) {
        if self.history.is_some() && self.dice.falls(1, HISTORY_SHARE) {
            return self.replay(client).await;
        }
        let level = self.dice.pick(NAMESPACES).flatten();
        let level = level.filter(|_| !self.workload.is_mixed_only);
        let topic = self.dice.weigh(self.workload.mix.kinds.weights());
        let number = self
            .dice
            .index(usize::try_from(self.workload.mix.keys).unwrap_or(1));
        let namespace = level.map_or_else(|| "mixed".to_owned(), |level: Level| level.to_string());
        let topic = topic.unwrap_or(Topic::Register);
        let Some(key) = key(&namespace, &format!("{}-{number}", topic.name())) else {
            return;
        };
        let reads = self.dice.falls(self.workload.mix.reads_percent, 100);
        if !reads {
            if topic == Topic::Text {
                self.edit(client, &key, level).await;
            } else {
                let op = self.op(topic, &key);
                let effect = Effect::of(&op);
                let options = self.options(level);
                drop(self.write(client, &key, op, effect, options).await);
            }
        }
        if reads || self.dice.falls(1, 2) {
            let options = self.options(level);
            self.read(client, &key, options).await;
        }
    }

    fn options(&mut self, level: Option<Level>) -> Options {
        let level = level.or_else(|| {
            let level = self.dice.pick(NAMESPACES.into_iter().flatten())?;
            Some(if level == Level::One {
                self.workload.one
            } else {
                level
            })
        });
        Options {
            level: level.unwrap_or_default(),
            timeout: self.dice.time(&self.workload.mix.timeout),
        }
    }

    /// Chooses an operation on a key, without a new read of the key.
    fn op(&mut self, topic: Topic, key: &Key) -> Op {
        let amount = i64::try_from(self.dice.number(0..=18)).unwrap_or(0) - 9;
        match topic {
            Topic::Counter => Op::Add(amount),
            Topic::Register | Topic::Text => Op::Put(self.new_value()),
            Topic::Set => self.set_op(key, &Slot::key(Kind::Set)),
            Topic::Flag if self.dice.falls(1, 2) => Op::Disable,
            Topic::Flag => Op::Enable,
            Topic::Map => self.field_op(key, amount),
            Topic::Life if self.dice.falls(1, 4) => Op::Delete,
            Topic::Life => {
                let kinds = [
                    (Topic::Counter, Kind::Counter),
                    (Topic::Register, Kind::Register),
                    (Topic::Set, Kind::Set),
                    (Topic::Flag, Kind::Flag),
                ];
                let seen = self.seen.get(key);
                let there = seen.and_then(|seen| seen.values.keys().next());
                let kind = there.map(|slot| slot.kind);
                let topic = kinds.into_iter().find(|(_, of)| Some(*of) == kind);
                let topic = topic.or_else(|| self.dice.pick(kinds));
                let topic = topic.map_or(Topic::Register, |(topic, _)| topic);
                self.op(topic, key)
            }
        }
    }

    /// Inserts a new element, or removes one that the client has seen. Sets thus never become
    /// large.
    fn set_op(&mut self, key: &Key, slot: &Slot) -> Op {
        let seen = self.seen.get(key).map(|seen| seen.values_at(slot));
        let seen = seen.unwrap_or_default();
        let removes = seen.len() > ELEMENTS_MANY || self.dice.falls(2, 5);
        match self.dice.pick(seen) {
            Some(element) if removes => Op::Remove(element),
            Some(_) | None => Op::Insert(self.new_value()),
        }
    }

    fn field_op(&mut self, key: &Key, amount: i64) -> Op {
        let kinds = [Kind::Counter, Kind::Register, Kind::Set];
        let kind = self.dice.pick(kinds).unwrap_or(Kind::Register);
        let name = b"field".to_vec();
        if self.dice.falls(1, 6) {
            return Op::RemoveField { name, kind };
        }
        let op = if kind == Kind::Counter {
            Op::Add(amount)
        } else if kind == Kind::Set {
            let path = vec![name.clone()];
            self.set_op(key, &Slot { path, kind })
        } else {
            Op::Put(self.new_value())
        };
        let op = Box::new(op);
        Op::Field { name, kind, op }
    }

    /// Types a token into a text, or deletes a token that this client has typed.
    async fn edit<C: Client>(&mut self, client: &C, key: &Key, level: Option<Level>) {
        let options = self.options(level);
        let Some(object) = self.object(client, key, options).await else {
            return;
        };
        let actor = self.next_actor();
        let token = self.new_value();
        let edit = typing::edit(&object, actor, self.client, &token, &mut self.dice);
        if let Some((op, effect)) = edit {
            let options = self.options(level);
            drop(self.write(client, key, op, effect, options).await);
        }
    }

    async fn replay<C: Client>(&mut self, client: &C) {
        let options = self.options(None);
        let Some(history) = &mut self.history else {
            return;
        };
        let key = history.key().clone();
        if self.dice.falls(1, HISTORY_READS) {
            return self.read(client, &key, options).await;
        }
        let most = self.workload.mix.commit_transactions;
        let commit = history.commit(&self.workload.oracle, 1 + self.dice.index(most));
        if let Some((op, effect)) = commit {
            let answer = self.write(client, &key, op, effect, options).await;
            // Whatever the answer, the same commit can be sent again. The document contains it only
            // once.
            if let (Ok(()) | Err(Failure::Kept(_)), Some(history)) = (answer, &mut self.history) {
                history.go_on();
            }
        }
    }

    async fn write<C: Client>(
        &mut self,
        client: &C,
        key: &Key,
        op: Op,
        effect: Effect,
        options: Options,
    ) -> Result<(), Failure> {
        let oracle = Rc::clone(&self.workload.oracle);
        let id = oracle.begin_write(key, self.request(client, options), effect);
        let answer = client.write(key, op, options).await;
        oracle.end_write(id, client.now(), answer.clone());
        answer.map(drop)
    }

    async fn read<C: Client>(&mut self, client: &C, key: &Key, options: Options) {
        let request = self.request(client, options);
        match client.read(key, options).await {
            Ok(seen) => self.note(client, key, request, seen),
            Err(_) => self.workload.oracle.read_failed(),
        }
    }

    async fn object<C: Client>(
        &mut self,
        client: &C,
        key: &Key,
        options: Options,
    ) -> Option<Object> {
        let request = self.request(client, options);
        match client.look(key, options).await {
            Ok((object, seen)) => {
                self.note(client, key, request, seen);
                Some(object)
            }
            Err(_) => {
                self.workload.oracle.read_failed();
                None
            }
        }
    }

    fn note<C: Client>(&mut self, client: &C, key: &Key, request: Request, seen: Seen) {
        self.workload.oracle.read(key, request, client.now(), &seen);
        self.seen.insert(key.clone(), seen);
    }

    fn request<C: Client>(&self, client: &C, options: Options) -> Request {
        Request {
            client: self.client,
            node: self.node,
            level: options.level,
            start: client.now(),
        }
    }

    /// A value that no other write has.
    fn new_value(&mut self) -> Vec<u8> {
        self.serial += 1;
        typing::token(self.client, self.serial)
    }

    /// An automerge actor that is used only once.
    fn next_actor(&mut self) -> ActorSeed {
        let [_, _, _, _, a, b, c, d] = self.workload.seed.to_be_bytes();
        let [e, f, g, h] = self.client.to_be_bytes();
        let replica = ReplicaId::from_bytes([a, b, c, d, e, f, g, h]);
        self.openings += 1;
        ActorSeed::new(replica, self.openings)
    }
}

fn key(namespace: &str, name: &str) -> Option<Key> {
    Key::new(namespace, name.as_bytes()).ok()
}

/// The consistency levels that have a namespace of their own, and `None` for the namespace that is
/// used at all levels.
const NAMESPACES: [Option<Level>; 5] = [
    Some(Level::Local),
    Some(Level::One),
    Some(Level::Quorum),
    Some(Level::All),
    None,
];
/// A client with a history continues it with one out of this many requests. One out of
/// `HISTORY_READS` of these only reads.
const HISTORY_SHARE: u32 = 4;
const HISTORY_READS: u32 = 6;
/// A set with more elements than this loses some.
const ELEMENTS_MANY: usize = 20;
