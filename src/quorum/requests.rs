//! What the data shards and the controller's clients ask, each to where it is decided.

use std::sync::Arc;

use api::{Effect, Effects};
use base::Now;
use controller::Route;
use intercom::{Message, QuorumReply, QuorumRequest};
use protocol::RequestFrame;

use crate::apis::{self, Decided};
use crate::shard::{Asker, Pending, Quorum, Waiting};

/// Whether a request waits for no controller: this shard does it for its broker.
pub(crate) fn is_of_this_node(request: &QuorumRequest) -> bool {
    match request {
        QuorumRequest::BrokerReady { .. }
        | QuorumRequest::DirectoriesChanged { .. }
        | QuorumRequest::BrokerStopping => true,
        QuorumRequest::Api(frame, _) => apis::is_of_loggers(frame),
        _ => false,
    }
}

impl Quorum {
    /// Takes one request. What it leads to is answered after the commit.
    pub(crate) fn handle(&mut self, now: Now, waiting: Waiting, effects: &mut Effects<Message>) {
        if let QuorumRequest::Api(frame, _) = &*waiting.request
            && apis::is_of_loggers(frame)
        {
            return self.answer_alone(now, waiting.from, frame, effects);
        }
        if let QuorumRequest::Api(frame, _) = &*waiting.request
            && self.leads()
        {
            if let Some((asked, envelope)) = apis::of_voters(frame) {
                return self.serve_passed(now, (waiting.from, asked, envelope), effects);
            }
            let decided = self.decide(now, waiting.from, frame, effects);
            return self.accept(now, waiting, decided);
        }
        let Waiting { from, request, since } = waiting;
        match *request {
            QuorumRequest::BrokerReady { endpoints, previous_epoch, directories } => {
                let registration = self.registration(&endpoints, previous_epoch, directories);
                self.broker_ready(now, from, registration);
            }
            QuorumRequest::DirectoriesChanged { failed, cordoned } => {
                self.directories_changed(failed, cordoned);
                self.reply(now, from, QuorumReply::DirectoriesChanged, effects);
            }
            QuorumRequest::BrokerStopping => self.broker_stopping(now, from, effects),
            request => {
                self.pass_on(now, Waiting { from, request: Box::new(request), since }, effects);
            }
        }
    }

    /// Decides about a request. What it does to the levels of the log is known before its answer.
    pub(crate) fn decide(
        &mut self,
        now: Now,
        from: Asker,
        frame: &RequestFrame,
        effects: &mut Effects<Message>,
    ) -> Decided {
        let before = Arc::clone(&self.log_levels);
        let route = match from {
            Asker::Shard { .. } => Route::Forwarded,
            _ => Route::Direct,
        };
        let decided = apis::decide(self, now, route, frame);
        if !Arc::ptr_eq(&before, &self.log_levels) {
            effects.push(Effect::SetLogLevels(Arc::clone(&self.log_levels)));
            self.post_image(effects);
        }
        decided
    }

    /// Proposes records, and keeps the answer until they are committed.
    pub(crate) fn accept(&mut self, now: Now, waiting: Waiting, decided: Decided) {
        let (records, answer) = match decided {
            Ok(proposal) => (proposal.records, Ok(proposal.response)),
            Err(sentence) => (Vec::new(), Err(sentence)),
        };
        let offset = self.propose(now, &records);
        self.pending.push_back(Pending { offset, waiting, answer });
    }

    /// The leadership was lost: nobody knows what becomes of what was decided and is not committed.
    /// Data shards are answered by whoever leads next, all others have to ask again themselves.
    pub(crate) fn decide_no_more(&mut self, now: Now, effects: &mut Effects<Message>) {
        let decided = std::mem::take(&mut self.pending).into_iter().map(|pending| pending.waiting);
        let undecided = self.queue.take_all();
        for waiting in decided.chain(undecided) {
            match (waiting.from, &*waiting.request) {
                (Asker::Client(_) | Asker::Own { .. }, QuorumRequest::Api(frame, _)) => {
                    self.answer_alone(now, waiting.from, frame, effects);
                }
                _ => self.queue.push(waiting),
            }
        }
    }
}
