//! The directory: Kademlia records that say which members provide a folder or a large content.
//!
//! A node [offers] the folders and contents that it has, and [looks up](lookups) the providers of a
//! file. The [routers] store the records. A mesh in which all members are connected needs none of
//! this, and sends no frame of the directory.
//!
//! **Invariants**
//!
//! * Records are hints. No quorum, promise or deletion depends on them, and no write waits for them.
//! * A member announces only itself, and only a bounded number of subjects.
//! * A limited member learns only of the providers of files that it may read.

mod frame;
mod lookups;
mod offers;
mod routers;
mod subject;

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_dht::kademlia::{self, Config, Kademlia, Mode, sought_key};
use meshwork_membership::{NodeId, Time};
use meshwork_sync::{ReadStore, Store};

pub(crate) use self::frame::DirectoryFrame;
pub use self::frame::{RejectDirectory, is_directory_frame};
use self::lookups::Lookups;
pub use self::lookups::{FoundProvider, ProviderReport, ProviderSearch};
use self::offers::{OFFERS_MAX, Offers};
pub use self::offers::{offer_content, offer_folders, offered_contents, withdraw_content};
use self::routers::{KnownRouters, MemberRules, has_directory};
pub use self::subject::ANNOUNCED_BYTES_MIN;
use self::subject::Subject;
use crate::class::Class;
use crate::links::LinkConfig;
use crate::node::{Node, Output};

/// The part of a node that drives its Kademlia core.
#[derive(Debug)]
pub(crate) struct Directory {
    core: Kademlia,
    routers: KnownRouters,
    offers: Offers,
    lookups: Lookups,
    /// Whether this node announces and looks up. As a router, it answers in any case.
    is_used: bool,
    /// The number of other members from which not all of them are connected.
    large_from: usize,
    /// The tag of this node's network, or 0 if it is unknown.
    network: u64,
}

impl Directory {
    pub(crate) fn open(
        me: NodeId,
        links: LinkConfig,
        store: &dyn Store,
        random_seed: u64,
        now: Time,
    ) -> Result<Self, ReadStore> {
        let mut routers = KnownRouters::default();
        routers.note_change(now);

        Ok(Self {
            core: Kademlia::new(me, Mode::Client, core_config(), random_seed, now),
            routers,
            offers: Offers::restore(store)?,
            lookups: Lookups::default(),
            is_used: false,
            large_from: links.all_connected_max,
            network: 0,
        })
    }

    /// Handles a change of the members or of their rights.
    pub(crate) fn note_members(&mut self, now: Time) {
        self.routers.note_change(now);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Time> {
        // Only the own records need attention when routers come and go.
        let routers = self.routers.due_at.filter(|_| !self.offers.is_empty());
        routers.into_iter().chain(self.core.poll_timeout()).min()
    }
}

fn core_config() -> Config {
    let mut config = Config::default();

    // The failure detector already knows which routers run.
    config.refresh_period = None;
    // Each republication wakes the links to about ten routers.
    config.republish_period = Duration::from_hours(6);
    config.record_lifetime = Duration::from_hours(24);
    // A reader waits for the end of a lookup before it reports that no member has a file.
    config.lookup_timeout = Duration::from_secs(10);
    config.announced_max = OFFERS_MAX;
    config.records_per_provider_max = 2 * OFFERS_MAX;
    config
}

/// Sets the tag of this node's network. Members with the same tag prefer each other as providers.
pub fn set_network(node: &mut Node, now: Time, network: u64) {
    if core::mem::replace(&mut node.directory.network, network) != network {
        node.directory.core.set_network(now, network);
        node.after(now);
    }
}

impl Node {
    /// Whether this node, or one with a partial list, cannot simply ask all members for a content.
    fn needs_directory(&self) -> bool {
        let is_large = self.others() >= self.directory.large_from;
        has_directory(self.membership.me()) && (is_large || !self.partial.members.is_empty())
    }

    /// Returns the routers in the buckets.
    pub(crate) fn bucket_contacts(&mut self, now: Time) -> BTreeSet<NodeId> {
        self.read_routers(now);
        self.directory.core.contacts().collect()
    }

    pub(crate) fn handle_directory_frame(
        &mut self,
        now: Time,
        from: NodeId,
        frame: &[u8],
    ) -> Result<(), RejectDirectory> {
        match DirectoryFrame::decode(frame)? {
            DirectoryFrame::Routing {
                message,
                subject,
                introduced,
            } => {
                if let Some(introduced) = introduced.filter(|_| self.has_partial_list()) {
                    self.apply_excerpt(now, from, introduced)?;
                }
                self.handle_routing(now, from, &message, subject)
            }
            DirectoryFrame::AskExcerpt(request) => self.answer_guest(now, from, request),
            DirectoryFrame::Excerpt(excerpt) => self.handle_excerpt(now, from, excerpt),
            DirectoryFrame::ExcerptChanged => {
                self.handle_excerpt_changed(now, from);
                Ok(())
            }
        }
    }

    fn handle_routing(
        &mut self,
        now: Time,
        from: NodeId,
        message: &[u8],
        subject: Option<Subject>,
    ) -> Result<(), RejectDirectory> {
        self.read_routers(now);

        let policies = self.replication.policies();
        let readable = subject.filter(|it| it.is_readable_by(from, policies));
        let rules = MemberRules {
            membership: &self.membership,
            policies,
            readable: readable.as_ref().map(Subject::record_key),
        };
        let core = &mut self.directory.core;
        Ok(core.handle_message(now, from, message, &rules)?)
    }

    pub(crate) fn handle_directory_timeout(&mut self, now: Time) {
        if self.directory.poll_timeout().is_none_or(|at| at > now) {
            return;
        }
        self.read_routers(now);

        let rules = MemberRules {
            membership: &self.membership,
            policies: self.replication.policies(),
            readable: None,
        };
        self.directory.core.handle_timeout(now, &rules);
    }

    /// Carries out the outputs of the Kademlia core.
    pub(crate) fn pass_on_directory(&mut self, now: Time) {
        while let Some(output) = self.directory.core.poll_output() {
            match output {
                kademlia::Output::Send { to, message, named } => {
                    let key = sought_key(&message);
                    let subject = key.and_then(|key| self.directory.lookups.subject_of(key));
                    let subject = subject.filter(|_| self.is_limited()).cloned();
                    let frame = DirectoryFrame::Routing {
                        message,
                        subject,
                        introduced: self.introduce(to, &named),
                    };
                    self.send_directory_frame(to, &frame);
                }
                kademlia::Output::Found { lookup, providers } => {
                    self.directory.lookups.handle_found(lookup, providers);
                }
                kademlia::Output::Finished { lookup, result } => {
                    self.directory.lookups.handle_finished(now, lookup, result);
                }
                _ => unreachable!("the layers have the same version"),
            }
        }
    }

    pub(crate) fn send_directory_frame(&mut self, to: NodeId, frame: &DirectoryFrame) {
        self.outputs.push_back(Output::Send {
            to,
            class: Class::Data,
            frame: frame.encode(),
        });
    }
}
