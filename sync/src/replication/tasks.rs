//! Carries out the tasks that one part of the engine leaves to others.

use meshwork_crdt::Object;
use meshwork_dht::Position;

use crate::cache::covered::{doubt_covered, keep_covered};
use crate::io::tasks::Task;
use crate::local_node::LocalNode;
use crate::records;
use crate::replication::Replication;

impl Replication {
    /// Carries out all tasks, including those that result from them.
    pub(super) fn carry_out(&mut self) {
        while let Some(task) = self.node.io.next_task() {
            let Self {
                node,
                gc,
                anti_entropy,
                cache,
                neighbours,
                coordinator,
                ..
            } = self;
            match task {
                Task::Damaged(record) => self.handle_damaged(&record),
                Task::Merged(key, applied) => {
                    cache.merged(&key, &applied, node);
                    neighbours.handle_change(&key, node, cache);
                    self.erase_merged(&key);
                }
                Task::Entries(key, ids, written) => self.report_entries(&key, ids, written),
                Task::Recount(key) => neighbours.handle_change(&key, node, cache),
                Task::ReviewNeighbours => neighbours.review(node, cache),
                Task::ContinuePulls => neighbours.advance(node, cache),
                Task::PullFromReplicas => neighbours.pull_from_replicas_soon(&mut node.io),
                Task::LostCopy(partition) => {
                    neighbours.handle_damage(partition, node, cache);
                    neighbours.restart(&mut node.io);
                }
                Task::Erase => self.begin_erasure(),
                Task::RestoreClaim(key, it) => coordinator.restore_claim(key, it, node, cache),
                Task::AdoptCopies => cache.adopt_copies(node),
                Task::SeekLastCopies => {
                    cache.seek_last_copies(node);
                    neighbours.seek_last_copies(&mut node.io);
                }
                Task::NameMirrored => cache.name_all_kept(node),
                Task::SyncWhereDue => anti_entropy.sync_where_due(node, gc),
                Task::EndSyncs => anti_entropy.end_sessions(node),
                Task::SeekContact => anti_entropy.seek_contact(node),
                Task::EndSync(peer) => {
                    anti_entropy.end_session(peer, node);
                    neighbours.review_soon(&mut node.io);
                }
                Task::AssignMirrors => cache.assign_mirrors(node),
                Task::ReviewHistory => node.history.review_history(&mut node.io),
                Task::Expired(position, at_ms) => self.report_expired(&position, at_ms),
                Task::Conflict(seq) => coordinator.write_has_conflict(seq),
                Task::Acknowledged(peer, seq, position) => {
                    coordinator.write_acknowledged(peer, seq, node);
                    acknowledge_renewal(&position, seq, node);
                }
                Task::RepairPushed(peer, session, refused) => {
                    anti_entropy.push_acknowledged(peer, session, refused, node, gc);
                }
                Task::ServedPushed(peer, session, refused) => {
                    anti_entropy.serve_on(peer, session, refused, node);
                }
                Task::DoubtCovered(position) => doubt_covered(&position, node),
                Task::KeepCovered(position) => keep_covered(&position, node),
                Task::FetchCovered(position) => cache.fetch_covered(&position, node),
                Task::SyncSoon(peer) => anti_entropy.sync_soon(peer, node),
                Task::DropPartition(partition) => cache.drop_partition(partition, node),
                Task::Fetch(fetch) => coordinator.fetch(fetch, node),
                Task::Settled(writer, record) => gc.receive_settled(writer, &record, node),
                Task::Renew(key, parts, loss) => coordinator.renew(key, *parts, *loss, node, cache),
                Task::Expire(key) => coordinator.expire(key, node, cache),
                Task::Delete(key) => coordinator.delete(key, node, cache),
                Task::DropExpired(at, until_ms) => cache.drop_expired_copy(&at, until_ms, node),
                Task::GiveUp(failure) => coordinator.give_up(&failure, node),
            }
        }
    }

    fn handle_damaged(&mut self, record: &[u8]) {
        self.node.found_damaged(record);
        if let Some((position, _)) = records::parse_object_key(record) {
            let partition = position.partition();
            self.cache.found_damaged(partition, &mut self.node);
            self.neighbours
                .handle_damage(partition, &self.node, &self.cache);
            self.node.storage.recount(partition, &mut self.node.io);
        }
    }

    /// Reports the expiry of a key if this node is a replica of it, or mirrors it.
    fn report_expired(&mut self, position: &Position, at_ms: u64) {
        let Some(key) = self.cache.key_at(position, &self.node) else {
            return;
        };
        let is_meant =
            self.node.holdings.is_replica(position.partition()) || self.cache.keeps(&key);
        let shown = is_meant.then(|| self.cache.shown(position, &mut self.node).ok());
        let Some((object, _)) = shown
            .flatten()
            .filter(|it| it.0.expires_ms() == Some(at_ms))
        else {
            return;
        };
        self.node.note_entries(&key, [&object, &Object::new()]);
        let LocalNode {
            io,
            policies,
            holdings,
            watch,
            ..
        } = &mut self.node;
        watch.report_expired(key, io, policies, holdings);
    }
}

fn acknowledge_renewal(position: &Position, seq: u64, node: &mut LocalNode) {
    let is_delivered = || !node.delivery.is_owed(position, seq);
    let (io, holdings) = (&mut node.io, &node.holdings);
    node.renewals
        .acknowledge(position, seq, is_delivered, io, holdings);
}
