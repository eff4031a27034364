//! An image as the file tree of `kafka-metadata-shell` (`org.apache.kafka.image.node`). Nodes
//! borrow the image and compute their contents on demand.

mod glob;
mod names;
mod text;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{CompactSort, NodeId, PartitionIndex, Uuid};

pub use self::glob::{Found, has_pattern};
use self::text::Content;
use crate::features::METADATA_VERSION;
use crate::security::ScramUser;
use crate::{Configs, Image, KRAFT_VERSION, Quotas, Topic};

/// The file name prefix of a finalized feature (`FeaturesImageNode`).
const FINALIZED: &str = "finalized_";
/// The name and the code of each SCRAM mechanism.
pub const SCRAM_MECHANISMS: [(&str, i8); 2] = [("SCRAM-SHA-256", 1), ("SCRAM-SHA-512", 2)];

/// The build information in `/local`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Software<'a> {
    /// The release version.
    pub version: &'a str,
    /// The commit that it was built from, or `unknown`.
    pub commit: &'a str,
}

/// A node of the tree.
#[derive(Clone, Copy, Debug)]
pub enum Node<'a> {
    /// A directory.
    Directory(Directory<'a>),
    /// A file.
    File(File<'a>),
}

/// A directory of the tree.
#[derive(Clone, Copy, Debug)]
pub struct Directory<'a> {
    image: &'a Image,
    software: Software<'a>,
    location: Location<'a>,
}

/// A file of the tree.
#[derive(Clone, Copy, Debug)]
pub struct File<'a>(Content<'a>);

#[derive(Clone, Copy, Debug)]
enum Location<'a> {
    Root,
    Local,
    Image,
    Features,
    Cluster,
    Brokers,
    Controllers,
    Topics,
    TopicsByName,
    TopicsById,
    Topic(&'a Topic),
    Configs,
    ConfigsOf(&'a Configs),
    Quotas,
    QuotasOf(&'a Quotas),
    ProducerIds,
    Acls,
    AclsById,
    Scram,
    ScramUsers(i8),
    Tokens,
}

impl Location<'static> {
    /// The subdirectories that exist in every image.
    fn fixed(location: &Location<'_>) -> &'static [(&'static str, Location<'static>)] {
        match location {
            Location::Root => &[("image", Location::Image), ("local", Location::Local)],
            Location::Image => &[
                ("acls", Location::Acls),
                ("clientQuotas", Location::Quotas),
                ("cluster", Location::Cluster),
                ("configs", Location::Configs),
                ("delegationToken", Location::Tokens),
                ("features", Location::Features),
                ("producerIds", Location::ProducerIds),
                ("scram", Location::Scram),
                ("topics", Location::Topics),
            ],
            Location::Cluster => {
                &[("brokers", Location::Brokers), ("controllers", Location::Controllers)]
            }
            Location::Topics => {
                &[("byId", Location::TopicsById), ("byName", Location::TopicsByName)]
            }
            Location::Acls => &[("byId", Location::AclsById)],
            Location::Scram => &[
                (SCRAM_MECHANISMS[0].0, Location::ScramUsers(SCRAM_MECHANISMS[0].1)),
                (SCRAM_MECHANISMS[1].0, Location::ScramUsers(SCRAM_MECHANISMS[1].1)),
            ],
            _ => &[],
        }
    }
}

impl<'a> Directory<'a> {
    /// The root of the tree.
    pub fn root(image: &'a Image, software: Software<'a>) -> Self {
        Self { image, software, location: Location::Root }
    }

    /// The children's names, in Java's string order. As in Kafka, a quota entity's name omits
    /// default parts, so it can be empty, repeated or unknown to [`Directory::child`].
    pub fn names(&self) -> Vec<String> {
        let fixed = Location::fixed(&self.location).iter().map(|(name, _)| (*name).to_owned());
        let mut names: Vec<String> = fixed.chain(self.names_of_image()).collect();
        names.compact_sort_by(|one, other| one.encode_utf16().cmp(other.encode_utf16()));
        names
    }

    fn names_of_image(&self) -> Vec<String> {
        let image = self.image;
        let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        match self.location {
            Location::Local => own(&["commitId", "version"]),
            Location::Image => own(&["provenance"]),
            Location::ProducerIds => own(&["nextProducerId"]),
            Location::Features => {
                let levels = image.features.keys().filter(|name| is_finalized(name));
                let levels = levels.map(|name| format!("{FINALIZED}{name}"));
                levels.chain(["metadataVersion".to_owned()]).collect()
            }
            Location::Brokers => image.brokers.keys().map(NodeId::to_string).collect(),
            Location::Controllers => image.controllers.keys().map(NodeId::to_string).collect(),
            Location::TopicsByName => image.topic_ids.keys().map(|name| name.to_string()).collect(),
            Location::TopicsById => image.topics.keys().map(Uuid::to_string).collect(),
            Location::Topic(topic) => {
                let partitions = topic.partitions.keys().map(PartitionIndex::to_string);
                partitions.chain(["id".to_owned(), "name".to_owned()]).collect()
            }
            Location::Configs => image.configs.keys().map(names::of_resource).collect(),
            Location::ConfigsOf(configs) => configs.keys().map(|key| key.to_string()).collect(),
            Location::Quotas => image.quotas.keys().map(names::of_entity).collect(),
            Location::QuotasOf(quotas) => quotas.keys().map(|key| key.to_string()).collect(),
            Location::AclsById => image.acls.keys().map(Uuid::to_string).collect(),
            Location::ScramUsers(mechanism) => {
                let users = image.credentials.keys().filter(|user| user.mechanism == mechanism);
                users.map(|user| user.name.to_string()).collect()
            }
            Location::Tokens => image.tokens.keys().map(|id| id.to_string()).collect(),
            Location::Root
            | Location::Cluster
            | Location::Topics
            | Location::Acls
            | Location::Scram => Vec::new(),
        }
    }

    /// Looks up a child. As in Kafka, some unlisted names resolve too: an unset feature has level
    /// 0, and numbers may have a sign or leading zeros.
    pub fn child(&self, name: &str) -> Option<Node<'a>> {
        let fixed = Location::fixed(&self.location).iter().find(|(fixed, _)| *fixed == name);
        if let Some((_, location)) = fixed {
            return Some(self.directory(*location));
        }
        let image = self.image;
        match self.location {
            Location::Topics
            | Location::Acls
            | Location::Scram
            | Location::Cluster
            | Location::Root => None,
            Location::TopicsByName => {
                Some(self.directory(Location::Topic(image.topic_by_name(name)?)))
            }
            Location::TopicsById => {
                Some(self.directory(Location::Topic(image.topic(name.parse().ok()?)?)))
            }
            Location::Configs => {
                let configs = image.configs.get(&names::resource_of(name)?)?;
                Some(self.directory(Location::ConfigsOf(configs)))
            }
            Location::Quotas => {
                let quotas = image.quotas.get(&names::entity_of(name)?)?;
                Some(self.directory(Location::QuotasOf(quotas)))
            }
            _ => self.content(name).map(|content| Node::File(File(content))),
        }
    }

    fn directory(&self, location: Location<'a>) -> Node<'a> {
        Node::Directory(Directory { location, ..*self })
    }

    fn content(&self, name: &str) -> Option<Content<'a>> {
        let image = self.image;
        Some(match (self.location, name) {
            (Location::Local, "version") => Content::Text(self.software.version),
            (Location::Local, "commitId") => Content::Text(self.software.commit),
            (Location::Image, "provenance") => Content::Provenance(image.provenance),
            (Location::Features, "metadataVersion") => {
                let is_known = image.features.contains_key(METADATA_VERSION);
                Content::MetadataVersion(is_known.then(|| image.metadata_version()))
            }
            (Location::Features, _) => {
                let feature = name.strip_prefix(FINALIZED)?;
                let level = if is_finalized(feature) { image.feature_level(feature) } else { 0 };
                Content::Number(level.into())
            }
            (Location::ProducerIds, "nextProducerId") => {
                // Kafka shows -1 until the first block is allocated.
                let next = image.next_producer_id.0;
                Content::Number(if next == 0 { -1 } else { next })
            }
            (Location::Brokers, _) => {
                Content::Broker(image.brokers.get(&NodeId(name.parse().ok()?))?)
            }
            (Location::Controllers, _) => {
                Content::Controller(image.controllers.get(&NodeId(name.parse().ok()?))?)
            }
            (Location::Topic(topic), "name") => Content::Text(&topic.name),
            (Location::Topic(topic), "id") => Content::Id(topic.id),
            (Location::Topic(topic), _) => {
                Content::Partition(topic.partition(PartitionIndex(name.parse().ok()?))?)
            }
            (Location::ConfigsOf(configs), _) => Content::Text(configs.get(name)?),
            (Location::QuotasOf(quotas), _) => Content::Quota(*quotas.get(name)?),
            (Location::AclsById, _) => Content::Acl(image.acls.get(&name.parse().ok()?)?),
            (Location::ScramUsers(mechanism), _) => {
                let user = ScramUser { mechanism, name: Arc::from(name) };
                Content::Credential(image.credentials.get(&user)?)
            }
            (Location::Tokens, _) => Content::Token(image.tokens.get(name)?),
            _ => return None,
        })
    }
}

impl File<'_> {
    /// The file's contents. Like Kafka's shell, this does not redact secrets.
    pub fn text(&self) -> String {
        self.0.text()
    }
}

/// `metadata.version` has its own file, and `kraft.version` is not part of the image.
fn is_finalized(name: &str) -> bool {
    name != METADATA_VERSION && name != KRAFT_VERSION.name
}
