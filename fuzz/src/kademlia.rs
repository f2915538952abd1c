//! The Kademlia core with hostile peers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use meshwork_dht::kademlia::{
    AnyPeer, Config, Kademlia, LookupId, MESSAGE_BYTES_MAX, Mode, Output, PeerRules, RecordKey,
    RejectMessage,
};
use meshwork_membership::{NodeId, Time};

const STEPS_MAX: usize = 128;
const K: usize = 2;
const RECORDS_MAX: usize = 5;
const PROVIDERS_MAX: usize = 3;
const REQUESTS_MAX: u32 = 12;
const OWN_MAX: usize = 3;

// These are among the ids 0 to 15.
const ME: u8 = 0;
/// The node that may not route, and of which no other node may learn.
const HIDDEN: u8 = 15;

// The first bytes of the messages. The kinds before `WITHDRAW` are requests.
const PING: u8 = 0;
const FIND_NODES: u8 = 1;
const FIND_PROVIDERS: u8 = 2;
const WITHDRAW: u8 = 4;
const DONE: u8 = 5;
const NEAREST: u8 = 6;
const REFUSED: u8 = 7;

/// A message from a peer, or another event for the core.
#[derive(Arbitrary, Debug)]
pub enum KademliaStep {
    Bytes {
        from: u8,
        bytes: Vec<u8>,
    },
    Request {
        from: u8,
        kind: u8,
        key: u8,
        is_client: bool,
        network: u8,
    },
    Withdrawal {
        from: u8,
        key: u8,
    },
    /// Answers the oldest request of the core with a message of the right kind.
    Answer {
        routers: [u8; 3],
        providers: [u8; 2],
    },
    /// Answers the newest request of the core with any kind, perhaps from another node.
    Misanswer {
        from: Option<u8>,
        kind: u8,
        rest: Vec<u8>,
    },
    Refuse {
        reason: u8,
    },
    Pass {
        ms: u16,
    },
    Unreachable {
        peer: u8,
    },
    AddContact {
        peer: u8,
    },
    RemoveContact {
        peer: u8,
    },
    FindNodes {
        key: u8,
    },
    FindProviders {
        key: u8,
    },
    Bootstrap,
    Cancel,
    Announce {
        key: u8,
    },
    Withdraw {
        key: u8,
    },
    SetNetwork {
        network: u8,
    },
    SetMode {
        is_client: bool,
    },
}

/// For any messages at any time, the core stays within its bounds and rules, and sends only
/// messages that others can read. A rejected message changes nothing, and each lookup ends once.
pub fn kademlia_message(steps: Vec<KademliaStep>) {
    let mut router = Router::new();
    for step in steps.iter().take(STEPS_MAX) {
        router.step(step);
        router.check();
    }

    router.now = router.now + config().lookup_timeout;
    router.check();
    assert!(router.lookups.is_empty(), "a lookup outlasts its timeout");
}

/// Returns histories of random steps. Plain random bytes would end after one step on average.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut noise = blake3::Hasher::new().finalize_xof();
    let mut step = |_| {
        let mut bytes = [0; 64];
        noise.fill(&mut bytes);

        let mut unread = Unstructured::new(&bytes);
        KademliaStep::arbitrary(&mut unread).expect("any bytes are a step");

        // An odd byte says that the list has a further step.
        [&[1], &bytes[..bytes.len() - unread.len()]].concat()
    };

    let history = |steps: usize| (0..steps).flat_map(&mut step).collect();
    [16, 64, STEPS_MAX].map(history).to_vec()
}

struct Router {
    core: Kademlia,
    now: Time,
    requests: VecDeque<SentRequest>,
    /// The running lookups, each with the providers that it has reported.
    lookups: BTreeMap<LookupId, BTreeSet<NodeId>>,
}

struct SentRequest {
    to: NodeId,
    kind: u8,
    number: u64,
}

struct HidingRules;

impl PeerRules for HidingRules {
    fn may_route(&self, node: NodeId) -> bool {
        node != id(HIDDEN)
    }

    fn may_learn(&self, _asker: NodeId, provider: NodeId, _key: RecordKey) -> bool {
        provider != id(HIDDEN)
    }
}

impl Router {
    fn new() -> Self {
        let mut core = Kademlia::new(id(ME), Mode::Router, config(), 1, Time::ZERO);
        core.add_contact(Time::ZERO, id(8));

        Self {
            core,
            now: Time::ZERO,
            requests: VecDeque::new(),
            lookups: BTreeMap::new(),
        }
    }

    fn step(&mut self, step: &KademliaStep) {
        use KademliaStep as Step;
        let now = self.now;

        match *step {
            Step::Bytes { from, ref bytes } => _ = self.receive(id(from), bytes),
            Step::Request {
                from,
                kind,
                key,
                is_client,
                network,
            } => {
                let kind = kind % WITHDRAW;
                let mut message = vec![kind, 1, is_client.into(), network % 3];
                if kind != PING {
                    message.extend(record_key(key).as_bytes());
                }

                let result = self.receive(id(from), &message);
                assert!(matches!(result, Ok(()) | Err(RejectMessage::FromSelf)));
            }
            Step::Withdrawal { from, key } => {
                _ = self.receive(id(from), &encode(&(WITHDRAW, record_key(key))));
            }
            Step::Answer { routers, providers } => self.answer(routers, providers),
            Step::Misanswer {
                from,
                kind,
                ref rest,
            } => {
                if let Some(request) = self.requests.back() {
                    let head = encode(&(DONE + kind % 3, request.number));
                    _ = self.receive(from.map_or(request.to, id), &[&head[..], rest].concat());
                }
            }
            Step::Refuse { reason } => {
                if let Some(request) = self.requests.pop_front() {
                    _ = self.receive(request.to, &encode(&(REFUSED, request.number, reason % 4)));
                }
            }
            Step::Pass { ms } => self.now = now + Duration::from_millis(ms.into()),
            Step::Unreachable { peer } => self.core.handle_unreachable(now, id(peer)),
            Step::AddContact { peer } => self.core.add_contact(now, id(peer)),
            Step::RemoveContact { peer } => self.core.remove_contact(now, id(peer)),
            Step::FindNodes { key } => {
                self.start(|core| core.find_nodes(now, record_key(key)).ok())
            }
            Step::FindProviders { key } => {
                self.start(|core| core.find_providers(now, record_key(key)).ok());
            }
            Step::Bootstrap => self.start(|core| core.bootstrap(now).ok()),
            Step::Cancel => {
                if let Some((lookup, _)) = self.lookups.pop_first() {
                    self.core.cancel(lookup);
                }
            }
            Step::Announce { key } => _ = self.core.announce(now, record_key(key)),
            Step::Withdraw { key } => self.core.withdraw(now, record_key(key)),
            Step::SetNetwork { network } => self.core.set_network(now, (network % 3).into()),
            Step::SetMode { is_client: true } => self.core.set_mode(Mode::Client),
            Step::SetMode { is_client: false } => self.core.set_mode(Mode::Router),
        }
    }

    fn start(&mut self, start: impl FnOnce(&mut Kademlia) -> Option<LookupId>) {
        let lookup = start(&mut self.core);
        assert_eq!(lookup.is_some(), self.lookups.len() < OWN_MAX);

        self.lookups.extend(lookup.map(|it| (it, BTreeSet::new())));
    }

    fn answer(&mut self, routers: [u8; 3], providers: [u8; 2]) {
        let Some(SentRequest { to, kind, number }) = self.requests.pop_front() else {
            return;
        };
        let routers = routers.map(id).to_vec();
        let providers = providers.map(|it| (id(it), u64::from(it >> 6))).to_vec();

        let message = match kind {
            FIND_NODES => encode(&(NEAREST, number, routers, &providers[..0])),
            FIND_PROVIDERS => encode(&(NEAREST, number, routers, providers)),
            _ => encode(&(DONE, number)),
        };

        // The request may have failed meanwhile.
        let result = self.receive(to, &message);
        assert!(matches!(result, Ok(()) | Err(RejectMessage::Unsolicited)));
    }

    fn receive(&mut self, from: NodeId, message: &[u8]) -> Result<(), RejectMessage> {
        let before = self.state();
        let result = self
            .core
            .handle_message(self.now, from, message, &HidingRules);

        if result.is_err() {
            assert_eq!(self.state(), before, "a rejected message changes nothing");
        }
        result
    }

    /// Returns the whole state with the waiting outputs, but without the counters.
    fn state(&self) -> String {
        let counters = format!("{:?}", self.core.counters());
        format!("{:?}", self.core).replace(&counters, "")
    }

    fn check(&mut self) {
        self.core.handle_timeout(self.now, &HidingRules);
        let due = self.core.poll_timeout();
        assert!(due > Some(self.now), "a handled timeout is no longer due");

        let outputs = Vec::from_iter(std::iter::from_fn(|| self.core.poll_output()));
        assert!(outputs.len() < 100, "{} outputs of one step", outputs.len());
        for output in outputs {
            self.check_output(output);
        }

        let contacts = Vec::from_iter(self.core.contacts());
        assert_eq!(BTreeSet::from_iter(&contacts).len(), contacts.len());
        assert!(!contacts.contains(&id(ME)), "a node is not its own contact");
        assert!(self.core.stored_records() <= RECORDS_MAX);
        assert!(self.core.announced().count() <= OWN_MAX);
    }

    fn check_output(&mut self, output: Output) {
        match output {
            Output::Send { to, message, named } => {
                assert_ne!(to, id(ME), "a node sends no message to itself");
                assert!(!named.contains(&id(HIDDEN)), "an answer obeys the rules");
                assert_readable(&message);

                let (kind, number) = postcard::from_bytes(&message).unwrap_or((WITHDRAW, 0));
                if kind < WITHDRAW {
                    assert_ne!(to, id(HIDDEN), "only routers get requests");
                    self.requests.push_back(SentRequest { to, kind, number });
                }
            }
            Output::Found { lookup, providers } => {
                let reported = self.lookups.get_mut(&lookup).expect("the lookup runs");
                for provider in providers {
                    assert!(reported.insert(provider.id), "a provider is reported once");
                }
            }
            Output::Finished { lookup, result } => {
                let reported = self.lookups.remove(&lookup).expect("a lookup ends once");
                assert_eq!(reported, result.providers.iter().map(|it| it.id).collect());
                assert!(reported.len() <= PROVIDERS_MAX && !reported.contains(&id(ME)));
                assert!(result.nearest.len() <= K && result.requests <= REQUESTS_MAX);
            }
            other => panic!("the target does not know {other:?}"),
        }
    }
}

fn assert_readable(message: &[u8]) {
    assert!(message.len() <= MESSAGE_BYTES_MAX);

    let mut peer = Kademlia::new(id(1), Mode::Router, config(), 1, Time::ZERO);
    let result = peer.handle_message(Time::ZERO, id(ME), message, &AnyPeer);
    assert!(matches!(result, Ok(()) | Err(RejectMessage::Unsolicited)));
}

/// Returns bounds and periods that a short input reaches.
fn config() -> Config {
    let mut config = Config::default();
    config.k = K;
    config.alpha = 2;
    config.republish_period = Duration::from_secs(100);
    config.record_lifetime = Duration::from_secs(150);
    config.refresh_period = Some(Duration::from_secs(120));

    config.records_max = RECORDS_MAX;
    config.records_per_provider_max = 2;
    config.providers_per_key_max = 2;
    config.providers_per_lookup_max = PROVIDERS_MAX;
    config.requests_per_lookup_max = REQUESTS_MAX;
    config.announced_max = OWN_MAX;
    config.lookups_max = OWN_MAX;
    config.announcements_at_once = 2;
    config
}

fn encode(message: &impl serde::Serialize) -> Vec<u8> {
    postcard::to_vec(message).expect("all lists have a known length")
}

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number % 16 * 17; 32])
}

fn record_key(number: u8) -> RecordKey {
    id(number % 4 * 5).into()
}
