//! Answers the requests of other members, and of the other parts of this node.

use std::time::Duration;

use futures::FutureExt;
use meshwork_base::internals::tasks::spawn;
use meshwork_membership::NodeId;
use meshwork_store::content::ContentId;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{HolderService, SURVEY_PAUSE};
use crate::driver::reply;
use crate::holders::account::keep_account;
use crate::holders::plan::HolderAim;
use crate::holders::tasks::{KeepQuestion, KeepRequest};
use crate::transfer::AccountErrand;
use crate::transfer::figures::ReadPlace;
use crate::transfer::{HolderErrand, KeepAnswer, KeepWish};

/// Maximum number of questions that wait for one member, beyond which reads cause no further ones.
const QUESTIONS_MAX: usize = 1_024;
/// Maximum number of questions that wait for the account.
const ACCOUNT_ERRANDS_MAX: usize = 64;

impl HolderService {
    pub(super) fn handle_errand(&mut self, errand: HolderErrand) {
        // A wait must see each content that was written before it began.
        self.take_reviews();

        let tools = self.tools.clone();
        match errand {
            HolderErrand::Keep {
                from,
                wishes,
                answer,
            } => self.look(KeepRequest {
                from,
                wishes,
                own: Vec::new(),
                deletions: self.deletions,
                answer,
            }),
            HolderErrand::Needed { references, answer } => {
                self.spawn(tools.find_needed(references, answer))
            }
            HolderErrand::Refer {
                from,
                file,
                reference,
                answer,
            } => self.spawn(tools.refer((from, file, reference), answer)),
            HolderErrand::Copies { roots, answer } => self.spawn(tools.find_copies(roots, answer)),
            HolderErrand::Records(roots, answer) => self.spawn(tools.find_records(roots, answer)),
            HolderErrand::Account(errand) => self.ask_account(errand),
            HolderErrand::Describe(from, keys, answer) => {
                self.spawn(tools.describe(from, keys, answer))
            }
            HolderErrand::Permit(asked, claim, answer) => {
                self.spawn(tools.permit(asked, claim, answer))
            }
            HolderErrand::VoidLocations => self.room.has_void_locations = true,
            HolderErrand::Resume => self.schedule.retry(Instant::now()),
            HolderErrand::Awaited(answer) => reply(answer, self.schedule.awaited()),
            HolderErrand::Reserve(id, answer) => reply(answer, self.plan.reserve(id)),
            HolderErrand::Backlogs(mut zones, answer) => {
                let order = self.plan.map().zones();
                self.schedule
                    .report_zones(Instant::now(), order, &mut zones);
                reply(answer, zones);
            }
            HolderErrand::Admit(wish, newcomer, answer) => {
                reply(answer, self.admit(wish, newcomer))
            }
            HolderErrand::FreeUp(wish, answer) => reply(answer, self.free_up(wish)),
            HolderErrand::Outlook(answer) => reply(answer, self.outlook()),
            HolderErrand::Fetched(id, bytes, _grant) => {
                self.plan.ledger.add_fetched(id, bytes);
                self.count_soon();
            }
            HolderErrand::Uploaded(id, _grant) => self.plan.ledger.add_written(id),
            HolderErrand::Read(id) => self.note_read(id),
            HolderErrand::Relayed(offer, stream) => {
                self.spawn(tools.receive_relayed(offer, stream))
            }
            HolderErrand::Purged(id) => {
                self.tasks.spawn_blocking(move || tools.review(id));
            }
            HolderErrand::Holders { id, answer } => reply(answer, self.plan.likely_holders(id)),
            HolderErrand::Providers(wish) => self.spawn(tools.connect_providers(wish)),
            HolderErrand::Offer(file, id) => self.spawn(tools.offer(file, id)),
            HolderErrand::Undelivered(answer) => reply(answer, self.undelivered()),
            HolderErrand::Stay => self.stay(),
            HolderErrand::HandOver { patience, answer } => self.leave(patience, answer),
        }
    }

    fn ask_account(&mut self, errand: AccountErrand) {
        let account = self.account.get_or_insert_with(|| {
            let (sender, errands) = mpsc::channel(ACCOUNT_ERRANDS_MAX);
            spawn(keep_account(self.tools.clone(), errands));
            sender
        });
        // Without an answer, the asking node reports the copies as unknown.
        drop(account.try_send(errand));
    }

    /// Reads from the disk which of some contents this node has.
    fn look(&mut self, request: KeepRequest) {
        let request = KeepRequest {
            deletions: self.deletions,
            ..request
        };
        let contents = self.tools.contents.clone();
        self.tasks.spawn_blocking(move || request.look(&contents));
    }

    /// Answers the questions of a member. If a content was deleted since the disk was read, it is
    /// read again.
    pub(super) fn answer(&mut self, request: KeepRequest) {
        if request.deletions != self.deletions {
            return self.look(request);
        }

        let asked = request.wishes.into_iter().zip(request.own);
        let answers = asked.map(|((id, wish), own)| {
            // On a metered network, this node takes nothing, so that the member asks another one.
            let is_metered = self.tools.contents.traffic().is_metered();
            let wish = if is_metered || wish == KeepWish::Verify {
                KeepWish::Tell
            } else {
                wish
            };

            let answer = self.plan.answer(request.from, (id, own), wish);
            self.note_answer(id, wish, answer);
            self.in_terms_of(request.from, answer)
        });
        reply(request.answer, answers.collect());
    }

    fn note_answer(&mut self, id: ContentId, wish: KeepWish, answer: KeepAnswer) {
        match wish {
            KeepWish::Read if answer.has_content() => {
                self.tools.contents.figures().note_read(ReadPlace::Here);
            }
            KeepWish::Read => self
                .tools
                .contents
                .figures()
                .note_read(ReadPlace::Elsewhere),
            // A cached copy has become a required one, or the record lacks the location for another reason.
            KeepWish::Take | KeepWish::Hold | KeepWish::Spare if answer == KeepAnswer::Keeps => {
                self.schedule.add(Instant::now(), id, HolderAim::Repair);
            }
            KeepWish::Take
            | KeepWish::Hold
            | KeepWish::Spare
            | KeepWish::Tell
            | KeepWish::Verify
            | KeepWish::Written => {}
        }
    }

    /// Returns the nearest answer that the release of a member knows.
    fn in_terms_of(&self, member: NodeId, answer: KeepAnswer) -> KeepAnswer {
        let contents = &self.tools.contents;
        if answer == KeepAnswer::Lends && !contents.knows_locations(member) {
            KeepAnswer::Lacks
        } else if answer == KeepAnswer::Caches && !contents.knows_tiers(member) {
            KeepAnswer::Keeps
        } else {
            answer
        }
    }

    /// Counts a user's read, on this node and on the server that keeps the content warm.
    fn note_read(&mut self, id: ContentId) {
        self.plan.ledger.note_read(id);
        if self.plan.ledger.is_cached(id) {
            self.count_soon();
        }

        let map = self.plan.map();
        let Some((server, survey)) = map.warm_server(id).zip(self.survey.as_ref()) else {
            return;
        };
        // A reader beside the cold storage would send each content over the uplink for nothing.
        let is_near = |cold: &NodeId| {
            *cold == self.me || !map.is_away(cold) && self.tools.contents.prefers(*cold, server)
        };
        let questions = self.questions.get(&server).map_or(0, Vec::len);
        if server == self.me || survey.tiers.cold.keys().any(is_near) || questions >= QUESTIONS_MAX
        {
            return;
        }

        // No inquiry has this number, so the plan ignores the answer.
        let question = KeepQuestion {
            inquiry: 0,
            id,
            wish: KeepWish::Read,
        };
        self.questions.entry(server).or_default().push(question);
    }

    fn undelivered(&mut self) -> usize {
        // The errand may have overtaken news about members.
        let news = self.tools.contents.members_changed().now_or_never();
        if news.is_some() {
            self.survey_soon();
        }

        // Other members may have to hold the contents after a change that is not surveyed yet.
        let now = Instant::now();
        let is_outdated = self.surveying > 0 || self.survey_at <= now + SURVEY_PAUSE;
        let contents = &self.tools.contents;
        let has_any = !self.room.is_counted()
            || self.plan.ledger.contents() > 0
            || contents.loans().has_lenders();

        // Questions about each content in every second would take the line from the contents.
        let pause = if contents.figures().is_sending() {
            Duration::from_secs(self.schedule.short().contents.min(60))
        } else {
            Duration::ZERO
        };
        let is_outdated = is_outdated || self.schedule.is_hurried();
        let is_unknown = is_outdated && has_any || contents.loans().are_opening();
        let awaited = self.schedule.undelivered(now + pause);
        awaited
            .max(is_unknown.into())
            .max(contents.traffic().withheld_count())
    }
}
