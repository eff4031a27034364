//! Authorizes the admin requests that name topics, groups or nodes, one resource at a time.
//!
//! Denied resources leave the request before its handler runs, so they cost no quota and the
//! response does not reveal whether they exist.

use acl::Operation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
};
use acl::Resource::{Cluster, Group, Topic};
use acl::{Access, CLUSTER_NAME, Operation};
use base::{TopicId, Uuid};
use metadata::{Image, ResourceType};
use protocol::create_partitions_response::CreatePartitionsTopicResult;
use protocol::create_topics_response::CreatableTopicResult;
use protocol::delete_topics_response::DeletableTopicResult;
use protocol::{
    AlterConfigsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, ErrorCode, IncrementalAlterConfigsRequest, Request, Str, static_str,
};

/// A request that is authorized per resource.
pub trait PerResource: Request {
    /// The response's entry for one resource.
    type Result;

    /// Removes the denied resources. Returns their positions and results.
    fn take_denied(&mut self, access: Access<'_>, image: &Image) -> Denied<Self::Result>;

    /// Adds them to the response, and removes what the client may not see.
    fn complete(response: &mut Self::Response, denied: Denied<Self::Result>, access: Access<'_>);

    /// The error code and the error message of each resource.
    fn outcomes(response: &Self::Response) -> impl Iterator<Item = (ErrorCode, &Option<Str>)>;
}

/// The results of denied resources, by ascending position in the request.
#[derive(Debug)]
#[must_use]
pub struct Denied<T>(Vec<(usize, T)>);

impl<T> Denied<T> {
    fn take<R>(resources: &mut Vec<R>, denial: impl Fn(&R) -> Option<T>) -> Self {
        let (mut denied, mut positions) = (Vec::new(), 0..);
        resources.retain(|resource| {
            positions.next().zip(denial(resource)).map(|result| denied.push(result)).is_none()
        });
        Self(denied)
    }

    fn merge_into(self, results: &mut Vec<T>) {
        if self.0.is_empty() {
            return;
        }
        let mut allowed = std::mem::take(results).into_iter();
        for (position, result) in self.0 {
            results.extend(allowed.by_ref().take(position.saturating_sub(results.len())));
            results.push(result);
        }
        results.extend(allowed);
    }
}

impl PerResource for CreateTopicsRequest {
    type Result = CreatableTopicResult;

    fn take_denied(&mut self, access: Access<'_>, _: &Image) -> Denied<Self::Result> {
        Denied::take(&mut self.topics, |topic| {
            (!may_create_topic(access, &topic.name)).then(|| CreatableTopicResult {
                name: topic.name.clone(),
                error_code: Topic.error(),
                error_message: message(Topic.error()),
                ..Default::default()
            })
        })
    }

    fn complete(response: &mut Self::Response, denied: Denied<Self::Result>, access: Access<'_>) {
        for topic in response.topics.iter_mut().filter(|topic| !topic.error_code.is_error()) {
            if let Err(code) = access.quiet().check(DescribeConfigs, Topic, &topic.name) {
                (topic.num_partitions, topic.replication_factor) = (-1, -1);
                (topic.configs, topic.topic_config_error_code) = (Some(Vec::new()), code);
            }
        }
        denied.merge_into(&mut response.topics);
    }

    fn outcomes(response: &Self::Response) -> impl Iterator<Item = (ErrorCode, &Option<Str>)> {
        response.topics.iter().map(|it| (it.error_code, &it.error_message))
    }
}

/// Whether the client has Create on the cluster or on the topic.
pub fn may_create_topic(access: Access<'_>, name: &str) -> bool {
    access.quiet().allows_cluster(Create) || access.allows(Create, Topic, name)
}

impl PerResource for DeleteTopicsRequest {
    type Result = DeletableTopicResult;

    fn take_denied(&mut self, access: Access<'_>, image: &Image) -> Denied<Self::Result> {
        let denial = |name: Option<&Str>, id| deletion_denial(access, image, name, id);
        if access.quiet().allows_cluster(Delete) {
            return Denied(Vec::new());
        }
        // A version has only one of the two lists.
        let mut denied = Denied::take(&mut self.topic_names, |name| denial(Some(name), Uuid::ZERO));
        denied
            .0
            .extend(Denied::take(&mut self.topics, |it| denial(it.name.as_ref(), it.topic_id)).0);
        denied
    }

    fn complete(response: &mut Self::Response, denied: Denied<Self::Result>, _: Access<'_>) {
        denied.merge_into(&mut response.responses);
    }

    fn outcomes(response: &Self::Response) -> impl Iterator<Item = (ErrorCode, &Option<Str>)> {
        response.responses.iter().map(|it| (it.error_code, &it.error_message))
    }
}

/// Only a client with Describe learns that a name is unused, or which name an id has.
fn deletion_denial(
    access: Access<'_>,
    image: &Image,
    name: Option<&Str>,
    topic_id: TopicId,
) -> Option<DeletableTopicResult> {
    let (is_allowed, name) = match name {
        Some(name) => {
            let is_allowed = access.allows(Describe, Topic, name)
                && (image.topic_id(name).is_none() || access.allows(Delete, Topic, name));
            (is_allowed, Some(name.clone()))
        }
        None => {
            let name = &**image.topic_name(topic_id)?;
            let is_visible = access.quiet().allows(Describe, Topic, name);
            (access.allows(Delete, Topic, name), is_visible.then(|| name.into()))
        }
    };
    (!is_allowed).then(|| DeletableTopicResult {
        name,
        topic_id,
        error_code: Topic.error(),
        error_message: message(Topic.error()),
        ..Default::default()
    })
}

impl PerResource for CreatePartitionsRequest {
    type Result = CreatePartitionsTopicResult;

    fn take_denied(&mut self, access: Access<'_>, _: &Image) -> Denied<Self::Result> {
        Denied::take(&mut self.topics, |topic| {
            let error_code = access.check(Alter, Topic, &topic.name).err()?;
            let name = topic.name.clone();
            Some(CreatePartitionsTopicResult { name, error_code, ..Default::default() })
        })
    }

    fn complete(response: &mut Self::Response, denied: Denied<Self::Result>, _: Access<'_>) {
        denied.merge_into(&mut response.results);
    }

    fn outcomes(response: &Self::Response) -> impl Iterator<Item = (ErrorCode, &Option<Str>)> {
        response.results.iter().map(|it| (it.error_code, &it.error_message))
    }
}

/// Implements [`PerResource`] for a config API, given the operations for configs and for loggers.
macro_rules! config_api {
    ($request:ty, $results:ident: $result:ty, $configs:ident, $loggers:ident) => {
        impl PerResource for $request {
            type Result = $result;

            fn take_denied(&mut self, access: Access<'_>, _: &Image) -> Denied<$result> {
                Denied::take(&mut self.resources, |resource| {
                    let (code, name) = (resource.resource_type, &resource.resource_name);
                    let is_logger = code == ResourceType::BrokerLogger.code();
                    let operation = [$configs, $loggers][usize::from(is_logger)];
                    let error_code = check_config(access, operation, code, name).err()?;
                    Some(Self::Result {
                        error_code,
                        error_message: message(error_code),
                        resource_type: code,
                        resource_name: name.clone(),
                        ..Default::default()
                    })
                })
            }

            fn complete(response: &mut Self::Response, denied: Denied<$result>, _: Access<'_>) {
                denied.merge_into(&mut response.$results);
            }

            fn outcomes(it: &Self::Response) -> impl Iterator<Item = (ErrorCode, &Option<Str>)> {
                it.$results.iter().map(|it| (it.error_code, &it.error_message))
            }
        }
    };
}

config_api!(
    DescribeConfigsRequest, results: protocol::describe_configs_response::DescribeConfigsResult,
    DescribeConfigs, DescribeConfigs
);
config_api!(
    AlterConfigsRequest, responses: protocol::alter_configs_response::AlterConfigsResourceResponse,
    AlterConfigs, AlterConfigs
);
// These loggers are a controller's. A broker authorizes changes to its own with AlterConfigs.
config_api!(
    IncrementalAlterConfigsRequest,
    responses: protocol::incremental_alter_configs_response::AlterConfigsResourceResponse,
    AlterConfigs, ClusterAction
);

fn check_config(
    access: Access<'_>,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), ErrorCode> {
    match ResourceType::of_code(resource_type) {
        Some(ResourceType::Topic) => access.check(operation, Topic, name),
        Some(ResourceType::Group) => access.check(operation, Group, name),
        _ => access.check(operation, Cluster, CLUSTER_NAME),
    }
}

fn message(code: ErrorCode) -> Option<Str> {
    Some(static_str(code.message()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A broker that has split a request matches the results by position.
    #[test]
    fn denied_results_keep_their_positions() {
        let mut resources = vec![1, 2, 4, 3, 5, 6];
        let denied = Denied::take(&mut resources, |it| (it % 2 == 1).then_some(-it));
        assert_eq!(resources, [2, 4, 6]);
        denied.merge_into(&mut resources);
        assert_eq!(resources, [-1, 2, 4, -3, -5, 6]);
    }
}
