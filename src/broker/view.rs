//! From the metadata image to the partitions of this shard.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::Effect;
use base::{NodeId, Offset, PartitionIndex, TopicId, TopicPartition, Uuid};
use commitlog::Checkpoints;
use config::{Pairs, TopicConfig};
use intercom::{FoundFuture, Message, PartitionKey, Published};
use metadata::{Change, Image, Partition, Resource, ResourceType, Topic, TopicChange};

use crate::owner::{Found, Opening};
use crate::rules::TopicRules;
use crate::shard::{Io, Shard};

impl Shard {
    /// The quorum shard has newer metadata.
    pub(crate) fn published(&mut self, io: &mut Io<'_>, published: Published) {
        self.coordinators.update_metadata(io.now, &published.image);
        let old = self.view.replace(published).map(|view| view.image);
        match old {
            // Too late: what nobody has opened is left as it is.
            None if self.is_stopping() => {}
            None => {
                self.open_directories(io);
                self.begin_when_loaded(io);
            }
            Some(old) if self.has_begun() => self.apply_changes(io, &old),
            Some(_) => {}
        }
        self.fetchers.forget_idle(io.effects);
        self.update_throttles(io);
        self.report_settled(io);
        self.assignments.view_changed();
        self.serve_when_unfenced(io);
        self.with_handlers(io, |handlers, cx, node| handlers.on_metadata(cx, node));
    }

    /// Opens the log of every partition that this shard owns.
    pub(crate) fn open_all_partitions(&mut self, io: &mut Io<'_>) {
        let Some(view) = self.view.clone() else { return };
        self.read_layers(&view.image);
        self.report_directories(io);
        for topic in view.image.topics().values() {
            self.take_in_topic(io, &view, topic);
        }
        // From now on every log is new.
        self.life.forget_logs();
    }

    fn apply_changes(&mut self, io: &mut Io<'_>, old: &Image) {
        if self.is_stopping() {
            return;
        }
        let Some(view) = self.view.clone() else { return };
        self.take_in_unplaced(io);
        // Before the partitions: an ISR that has shrunk is judged by what its topic demands since.
        // The controller did so when it named the replicas that may lead next.
        self.apply_configs(io, &view.image, old);
        let offset = view.image.provenance().last_offset;
        for change in view.image.topics_changed_since(old) {
            match change {
                TopicChange::Added(topic) => self.take_in_topic(io, &view, &topic),
                TopicChange::Removed(topic) => self.delete_topic(io, &topic, offset),
                TopicChange::Changed { old, new } => {
                    let changes = new.partitions.changes_since(&old.partitions);
                    let changed = changes.into_iter().filter_map(|change| match change {
                        Change::Added(key, new) | Change::Changed { key, new, .. } => {
                            Some((key, new))
                        }
                        Change::Removed(..) => None,
                    });
                    let changed: Vec<_> = changed.collect();
                    self.set_states(io, new.id, &changed, offset);
                    self.take_in(io, &view, &new, changed);
                }
            }
        }
    }

    fn apply_configs(&mut self, io: &mut Io<'_>, image: &Image, old: &Image) {
        for resource in image.configs_changed_since(old) {
            match resource.resource_type {
                ResourceType::Topic => self.change_rules(image, &resource.name),
                ResourceType::Broker => {
                    self.change_broker(image);
                    self.report_directories(io);
                }
                _ => {}
            }
        }
    }

    /// Takes in the topics that had to wait, as far as they need not any more.
    pub(crate) fn take_in_unplaced(&mut self, io: &mut Io<'_>) {
        let Some(view) = self.view.clone() else { return };
        for id in std::mem::take(&mut self.unplaced) {
            if let Some(topic) = view.image.topic(id) {
                self.take_in_topic(io, &view, topic);
            }
        }
    }

    /// Takes in those of the topic's partitions that this shard owns and does not have yet.
    fn take_in_topic(&mut self, io: &mut Io<'_>, view: &Published, topic: &Topic) {
        self.take_in(io, view, topic, topic.partitions.iter());
    }

    /// The same of some partitions of a topic: one that has thousands changes at one of them.
    fn take_in<'a>(
        &mut self,
        io: &mut Io<'_>,
        view: &Published,
        topic: &Topic,
        partitions: impl IntoIterator<Item = (&'a PartitionIndex, &'a Arc<Partition>)>,
    ) {
        let mut rules = None;
        for (index, partition) in partitions {
            if !partition.has_replica(self.setup.node) {
                continue;
            }
            let key = PartitionKey { topic: topic.id, partition: *index };
            let owner = view.placement.owner(key);
            if owner.is_none() || self.given_up.contains_key(&key) {
                self.unplaced.insert(topic.id);
            }
            if owner != Some(self.setup.shard)
                || self.owner.has(key)
                || self.given_up.contains_key(&key)
            {
                continue;
            }
            let rules = rules.get_or_insert_with(|| self.rules_of(&view.image, &topic.name));
            let rules = Arc::clone(rules);
            let opening = self.opening(key, &topic.name, partition, rules);
            if matches!(opening.found, Found::Nothing) && !self.names.are_clean {
                self.unplaced.insert(topic.id);
                continue;
            }
            let name = opening.name.clone();
            self.wanted.forget(&name);
            self.follow_leader(key, partition);
            self.with_owner(io, |owner, cx| owner.take_in(cx, opening));
            self.resume_move(io, key, &name, partition);
        }
    }

    fn opening(
        &self,
        key: PartitionKey,
        topic: &Arc<str>,
        partition: &Arc<Partition>,
        rules: Arc<TopicRules>,
    ) -> Opening {
        let name = TopicPartition { topic: Arc::clone(topic), partition: key.partition };
        let (directory, found) = self.place_of_log(key, &name, partition);
        let path = self.setup.log_directories[usize::from(directory)].path.join(name.to_string());
        Opening { key, name, directory, path, rules, state: Arc::clone(partition), found }
    }

    /// Where the log of a partition was when the node started, but for one that waits.
    fn find_log(&self, name: &TopicPartition) -> Option<(u16, Found)> {
        let directories = self.life.found()?;
        for (index, directory) in directories.iter().enumerate() {
            let log = directory.logs.get(name).filter(|log| !log.yields);
            let Some(log) = log else { continue };
            let checkpoints = Checkpoints {
                clean_shutdown: directory.clean_shutdown.is_some(),
                recovery_point: log.recovery_point,
                log_start_offset: log.log_start_offset,
                first_dirty: log.first_dirty,
                required_end: Offset(0),
            };
            let is_offline = directory.offline.is_some();
            let found = match is_offline {
                true => Found::Offline,
                false => Found::Log(checkpoints, log.high_watermark),
            };
            return Some((u16::try_from(index).expect("directories are few"), found));
        }
        None
    }

    /// Whether a copy was found of a log that was not, or what may be one: it waits for the log.
    fn has_waiting_copy(&self, name: &TopicPartition) -> bool {
        let mut found = self.life.found().into_iter().flat_map(|found| found.iter());
        found.any(|directory| {
            let is_of_log = |future: &FoundFuture| future.partition == *name;
            directory.logs.contains_key(name) || directory.futures.iter().any(is_of_log)
        })
    }

    /// The log's directory, and what is there of it: where it was found; else where somebody wanted
    /// it; else where the controller assigned it; else in the directory with the fewest logs. A log
    /// that may lie in a directory that is offline is not made anew elsewhere
    /// (`LogManager.getOrCreateLog`).
    fn place_of_log(
        &self,
        key: PartitionKey,
        name: &TopicPartition,
        partition: &Partition,
    ) -> (u16, Found) {
        if let Some(found) = self.find_log(name) {
            return found;
        }
        let directories = &self.setup.log_directories;
        let assigned = partition.directory_of(self.setup.node);
        let assigned = directories.iter().position(|directory| Some(directory.id) == assigned);
        let is_offline = |index: &usize| self.is_offline(*index);
        let wanted = self.wanted.get(name).map(usize::from);
        let assigned = wanted.filter(|index| !self.is_offline(*index)).or(assigned);
        let first_offline = (0..directories.len()).find(is_offline);
        let was_before = !self.life.has_forgotten_logs;
        let (index, found) = match (assigned, first_offline) {
            (Some(index), _) if self.is_offline(index) => (index, Found::Offline),
            (_, Some(index)) if self.has_waiting_copy(name) => (index, Found::Offline),
            (None, Some(index)) if was_before => (index, Found::Offline),
            (Some(index), _) => (index, Found::Nothing),
            (None, _) => (self.directory_for_new_log(key), Found::Nothing),
        };
        (u16::try_from(index).expect("directories are few"), found)
    }

    /// The directory that the node's placement chose, unless it has failed or was cordoned since.
    fn directory_for_new_log(&self, key: PartitionKey) -> usize {
        let chosen = self.view.as_ref().and_then(|view| view.placement.directory(key));
        let chosen = self.setup.log_directories.iter().position(|one| Some(one.id) == chosen);
        let usable = chosen.filter(|index| !self.is_offline(*index) && !self.is_cordoned(*index));
        usable.unwrap_or_else(|| self.emptiest_directory())
    }

    /// The directory that is online and has the fewest logs of this shard. One that is cordoned is
    /// taken where there is no other (`LogManager.nextLogDirs`).
    fn emptiest_directory(&self) -> usize {
        let counts = self.owner.logs_per_directory(self.setup.log_directories.len());
        let online = counts.iter().enumerate().filter(|(index, _)| !self.is_offline(*index));
        let emptiest = online.min_by_key(|(index, count)| (self.is_cordoned(*index), **count));
        emptiest.map_or(0, |(index, _)| index)
    }

    fn delete_topic(&mut self, io: &mut Io<'_>, topic: &Topic, offset: Offset) {
        for (index, _) in topic.partitions.iter() {
            self.delete_log(io, PartitionKey { topic: topic.id, partition: *index }, offset);
        }
    }

    fn delete_log(&mut self, io: &mut Io<'_>, key: PartitionKey, offset: Offset) {
        if self.owner.has(key) {
            self.names.last_deleted = offset;
        }
        self.fetchers.follow(key, None);
        let random = Uuid::random(&mut self.random);
        self.with_owner(io, |owner, cx| owner.delete(cx, key, offset, random));
    }

    /// Up to where the folders of deleted logs have other names.
    pub(crate) fn settled_offset(&self) -> Offset {
        let seen = self.view.as_ref().map(|view| view.image.provenance().last_offset);
        let before = self.owner.leaving_since().map(|first| first.plus(-1));
        before.or(seen).unwrap_or(Offset(-1))
    }

    /// Tells the quorum shard up to where deleted logs have given back their names, in the
    /// checkpoints too: before that, no topic of the same name gets an owner. What a checkpoint
    /// says of the old log would else be taken for the new one after a crash.
    pub(crate) fn report_settled(&mut self, io: &mut Io<'_>) {
        if !self.has_begun() || self.is_stopping() {
            return;
        }
        let settled = self.settled_offset();
        let names = &mut self.names;
        if names.are_clean && names.checkpointed >= names.last_deleted {
            return self.settled(io, settled);
        }
        let is_asked = names.checkpoint_asked.is_some_and(|asked| asked >= names.last_deleted);
        if settled >= names.last_deleted && !is_asked && !self.owner.is_opening() {
            names.checkpoint_asked = Some(settled);
            self.send_checkpoints(io);
        }
    }

    /// The checkpoints lack what was deleted up to this offset.
    pub(crate) fn checkpointed(&mut self, io: &mut Io<'_>, settled: Offset) {
        self.names.checkpointed = self.names.checkpointed.max(settled);
        // The first one of this process has nothing of logs that are not here any more.
        let is_asked = self.names.checkpoint_asked.is_some();
        if is_asked && !std::mem::replace(&mut self.names.are_clean, true) {
            self.take_in_unplaced(io);
        }
        if !self.given_up.is_empty() {
            self.given_up.retain(|_, offset| *offset > settled);
            self.take_in_unplaced(io);
        }
        self.settled(io, settled);
        self.report_settled(io);
    }

    fn settled(&mut self, io: &mut Io<'_>, settled: Offset) {
        if settled > self.names.reported {
            self.names.reported = settled;
            let message = Message::Settled(settled);
            io.effects.push(Effect::Post { to: self.setup.quorum, message });
        }
    }

    /// The partition is fetched from its leader, if that is another node.
    fn follow_leader(&mut self, key: PartitionKey, partition: &Partition) {
        let leader = Some(partition.leader);
        let node = self.setup.node;
        self.fetchers.follow(key, leader.filter(|it| *it != node && *it != NodeId::NONE));
    }

    /// Heeds what is new of these partitions of a topic. A replica that is given up goes.
    fn set_states(
        &mut self,
        io: &mut Io<'_>,
        topic: TopicId,
        changed: &[(&PartitionIndex, &Arc<Partition>)],
        offset: Offset,
    ) {
        for (index, partition) in changed {
            let key = PartitionKey { topic, partition: **index };
            if !self.owner.has(key) {
                continue;
            }
            if partition.has_replica(self.setup.node) {
                self.follow_leader(key, partition);
                self.with_owner(io, |owner, cx| owner.set_state(cx, key, partition));
                self.directory_named(key, partition);
            } else {
                self.given_up.insert(key, offset);
                self.delete_log(io, key, offset);
            }
        }
    }

    fn change_rules(&mut self, image: &Image, name: &str) {
        let Some(topic) = image.topic_by_name(name) else { return };
        let rules = self.rules_of(image, name);
        for (index, _) in topic.partitions.iter() {
            let key = PartitionKey { topic: topic.id, partition: PartitionIndex(index.0) };
            self.owner.set_rules(key, &rules);
        }
    }

    /// What was altered for all brokers or for this one, and with it every topic's defaults.
    fn change_broker(&mut self, image: &Image) {
        self.read_layers(image);
        let names: Vec<Arc<str>> = image.topic_ids().keys().cloned().collect();
        for name in names {
            self.change_rules(image, &name);
        }
    }

    fn read_layers(&mut self, image: &Image) {
        let cluster = self.overrides(image, &Resource::all_brokers());
        let node = self.setup.node.to_string();
        let own = self.overrides(image, &Resource::new(ResourceType::Broker, node.as_str()));
        self.limit_moves(&cluster, &own);
        let left_out = self.layers.alter(cluster, own);
        let in_vain = self.layers.altered_in_vain().into_iter();
        let in_vain = in_vain.map(|name| format!("{name} changes nothing yet"));
        let ignored: BTreeSet<String> = left_out.into_iter().chain(in_vain).collect();
        // Every data shard has the same, and says it once.
        if self.setup.is_keeper() {
            for sentence in ignored.difference(&self.ignored_settings) {
                tracing::warn!("an altered setting of this broker does not count: {sentence}");
            }
        }
        self.ignored_settings = ignored;
    }

    /// The rules of a topic: its own settings over the broker's.
    fn rules_of(&self, image: &Image, topic: &str) -> Arc<TopicRules> {
        let config = self.topic_config(image, topic);
        Arc::new(TopicRules::of(&config, self.layers.current()))
    }

    /// The configuration of a topic. Settings that were accepted once are taken as they are; one
    /// that is not understood leaves the topic with the broker's.
    pub(crate) fn topic_config(&self, image: &Image, topic: &str) -> TopicConfig {
        let overrides = self.overrides(image, &Resource::topic(topic));
        let config = self.layers.current();
        config.topic_config(&overrides).unwrap_or_else(|error| {
            tracing::error!(topic, %error, "the topic's settings are ignored");
            config.topic_config(&Pairs::new()).expect("the broker's own have been checked")
        })
    }

    /// What is set for a resource.
    pub(crate) fn overrides(&self, image: &Image, resource: &Resource) -> Pairs {
        let settings = image.configs(resource).into_iter().flat_map(|settings| settings.iter());
        settings.map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }
}
