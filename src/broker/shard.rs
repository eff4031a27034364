//! A data shard: what it is made of, and what the handlers of its APIs do with it.
//!
//! The shard has two sides. As *home* of a connection it parses requests, asks the owners of
//! their partitions and answers in order (`requests`, `apis`). As *owner* of partitions it
//! serves what homes ask (`owner`), its own home among them. `machine` takes its events apart,
//! `lifecycle` leads it from start to stop, `view` from metadata to partitions.

use std::collections::{BTreeMap, BTreeSet};

use api::Effects;
use base::{Instant, Now, Offset, Random, Timers, TopicId};
use config::{BrokerConfig, Layers};
use intercom::{Message, PartitionKey, Published};

use crate::assignments::Assignments;
use crate::context::Context;
use crate::coordinators::Coordinators;
use crate::fetchers::Fetchers;
use crate::files::Files;
use crate::handlers::{Handlers, NodeState};
use crate::life::Life;
use crate::mail::Mail;
use crate::owner::Owner;
use crate::setup::Setup;
use crate::wanted::WantedDirectories;

/// What a step works with: the time, and the list of what is to be done.
pub(crate) struct Io<'a> {
    pub(crate) now: Now,
    pub(crate) effects: &'a mut Effects<Message>,
}

/// What the shard has asked to be told at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    /// Checkpoints are due.
    Checkpoint,
    /// Checkpoints are due because a log was cleaned.
    Cleaned,
    /// Segments may have outlived their topic's retention.
    Retention,
    /// Logs may have to be cleaned.
    Cleaning,
    /// Producers may have written nothing for too long.
    Producers,
    /// The address of a listener, by its index, may be free now.
    Listen(usize),
    /// Followers may have been behind for too long.
    InSync,
    /// Changes of in-sync replicas have to be asked for again.
    ProposeAgain,
}

/// How far the names of deleted logs have been given back, in offsets of the metadata log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names {
    /// The image that last lacked a log of this shard.
    pub(crate) last_deleted: Offset,
    /// Whether checkpoints were written since the node started. Those that it found may speak of
    /// logs that are not there any more: no log is made before.
    pub(crate) are_clean: bool,
    /// The offset with which checkpoints were last asked for.
    pub(crate) checkpoint_asked: Option<Offset>,
    /// Checkpoints that were written lack what was deleted up to here.
    pub(crate) checkpointed: Offset,
    /// What was last said by [`Message::Settled`].
    pub(crate) reported: Offset,
}

impl Default for Names {
    fn default() -> Self {
        let none = Offset(-1);
        Self {
            last_deleted: none,
            are_clean: false,
            checkpoint_asked: None,
            checkpointed: none,
            reported: none,
        }
    }
}

/// A data shard.
#[derive(Debug)]
pub struct Shard {
    pub(crate) setup: Setup,
    pub(crate) life: Life,
    /// The newest metadata; none until the quorum shard has loaded its log.
    pub(crate) view: Option<Published>,
    pub(crate) handlers: Handlers,
    pub(crate) owner: Owner,
    pub(crate) coordinators: Coordinators,
    pub(crate) fetchers: Fetchers,
    /// Partitions whose in-sync replicas the controller was asked to change, with their epochs.
    pub(crate) proposed: BTreeMap<PartitionKey, i32>,
    /// Those of which it may not have heard, until they are proposed again.
    pub(crate) unheard: Vec<PartitionKey>,
    pub(crate) random: Random,
    pub(crate) timers: Timers<Timer>,
    /// Whether the timer of [`Timer::Cleaned`] is set.
    pub(crate) checkpoints_are_soon: bool,
    /// When all of them are due.
    pub(crate) checkpoints_at: Instant,
    pub(crate) files: Files,
    pub(crate) mail: Mail,
    /// The node's configuration with what was altered since.
    pub(crate) layers: Layers,
    /// What was said of settings that were altered and do not count.
    pub(crate) ignored_settings: BTreeSet<String>,
    pub(crate) assignments: Assignments,
    pub(crate) wanted: WantedDirectories,
    /// Topics of the image that have no owner yet.
    pub(crate) unplaced: BTreeSet<TopicId>,
    pub(crate) names: Names,
    /// Replicas that this node has given up, with the image that lacks them. One that comes back is
    /// made anew when nothing speaks of the old one any more.
    pub(crate) given_up: BTreeMap<PartitionKey, Offset>,
    pub(crate) wake_at: Instant,
}

impl Shard {
    /// A shard that has done nothing yet.
    pub fn new(setup: Setup, random: Random) -> Self {
        let coordinators = Coordinators::new(&setup, random.fork("groups"));
        let owner = Owner::new(&setup, random.fork("groups"));
        let fetchers = Fetchers::new(setup.node, random.fork("fetchers"));
        let handlers = Handlers::new(&setup, &random);
        Self {
            mail: Mail::new(setup.shard),
            life: Life::new(&setup),
            layers: Layers::new(BrokerConfig::clone(&setup.config)),
            ignored_settings: BTreeSet::new(),
            assignments: Assignments::default(),
            wanted: WantedDirectories::default(),
            unplaced: BTreeSet::new(),
            names: Names::default(),
            given_up: BTreeMap::new(),
            setup,
            view: None,
            handlers,
            owner,
            coordinators,
            fetchers,
            proposed: BTreeMap::new(),
            unheard: Vec::new(),
            random,
            timers: Timers::default(),
            checkpoints_are_soon: false,
            checkpoints_at: Instant::ZERO,
            files: Files::default(),
            wake_at: Instant::FAR_FUTURE,
        }
    }
}

/// What handlers do.
impl Shard {
    /// Lets the partitions do something.
    pub(crate) fn with_owner<R>(
        &mut self,
        io: &mut Io<'_>,
        work: impl FnOnce(&mut Owner, &mut Context<'_>) -> R,
    ) -> R {
        self.with_coordinators(io, |_, cx, owner| work(owner, cx))
    }

    pub(crate) fn with_coordinators<R>(
        &mut self,
        io: &mut Io<'_>,
        work: impl FnOnce(&mut Coordinators, &mut Context<'_>, &mut Owner) -> R,
    ) -> R {
        let mut cx = Context {
            now: io.now,
            effects: &mut *io.effects,
            mail: &mut self.mail,
            files: &mut self.files,
            setup: &self.setup,
            view: self.view.as_ref(),
            image: self.view.as_ref().map(|view| &*view.image),
        };
        work(&mut self.coordinators, &mut cx, &mut self.owner)
    }

    pub(crate) fn with_handlers<R>(
        &mut self,
        io: &mut Io<'_>,
        work: impl FnOnce(&mut Handlers, &mut Context<'_>, NodeState<'_>) -> R,
    ) -> R {
        let mut cx = Context {
            now: io.now,
            effects: &mut *io.effects,
            mail: &mut self.mail,
            files: &mut self.files,
            setup: &self.setup,
            view: self.view.as_ref(),
            image: self.view.as_ref().map(|view| &*view.image),
        };
        let directories = self.life.found.as_deref().unwrap_or_default();
        let node =
            NodeState { config: &self.layers, directories, is_stopping: self.life.is_stopping() };
        work(&mut self.handlers, &mut cx, node)
    }
}
