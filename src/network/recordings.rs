//! Answers a DescribeCluster request for a page of the flight recorder, on brokers and controllers.

use acl::{Access, Operation, Resource};
use protocol::extensions::RECORDING_TAG;
use protocol::{DescribeClusterRequest, DescribeClusterResponse, ErrorCode, UnknownTags};
use recording::{Page, Query};

/// The response, or none if the request asks for no recording. `run` reads the page.
pub fn describe_recording(
    request: &DescribeClusterRequest,
    access: Access<'_>,
    run: impl FnOnce(Query) -> Page,
) -> Option<DescribeClusterResponse> {
    let field = request.unknown_tags.get(RECORDING_TAG)?;
    let refuse = |error_code| Some(DescribeClusterResponse { error_code, ..Default::default() });
    if !access.allows_cluster(Operation::Describe) {
        return refuse(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    let Some(query) = Query::decode(field) else { return refuse(ErrorCode::INVALID_REQUEST) };
    let (mut page, access) = (run(query), access.quiet());
    if access.is_enforced() {
        page.hide_topics(|topic| access.allows(Operation::Describe, Resource::Topic, topic));
    }
    let unknown_tags = UnknownTags(vec![(RECORDING_TAG, page.encode().into())]);
    Some(DescribeClusterResponse { unknown_tags, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acl::{Authorizer, CLUSTER_NAME, code};
    use base::{Duration, Instant, Now, Principal, Uuid};
    use metadata::{Acl, SharedMap};
    use recording::{Archivist, Entry, Event, Partition, Recorder};

    use super::*;

    fn moved(topic: &str) -> Event {
        Event::ShardMove { partition: Partition { topic: topic.into(), index: 0 }, from: 0, to: 1 }
    }

    #[test]
    fn a_reader_needs_describe_on_the_cluster_and_sees_only_its_topics() {
        let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned();
        let settings = [("authorizer.class.name".to_owned(), class)].into_iter().collect();
        let (mut authorizer, mut acls) =
            (Authorizer::new(&settings).unwrap(), SharedMap::default());
        for (resource, name) in [(Resource::Cluster, CLUSTER_NAME), (Resource::Topic, "own")] {
            let acl = Acl {
                id: Uuid([resource as u8; 16]),
                resource_type: resource as i8,
                resource_name: name.into(),
                pattern_type: code::LITERAL,
                principal: "User:ops".into(),
                host: "*".into(),
                operation: Operation::Describe as i8,
                permission_type: code::ALLOW,
            };
            acls.insert(acl.id, Arc::new(acl));
        }
        authorizer.update(&acls);
        let (recorder, mono) = (Recorder::default(), Instant::ZERO);
        for topic in ["own", "secret"] {
            recorder.add(Entry::new(mono, Duration::ZERO, moved(topic)));
        }
        Archivist::new(recorder.clone(), 2).archive(Now { mono, wall_ms: 0 });
        let ask = |user, field: Vec<u8>| {
            let unknown_tags = UnknownTags(vec![(RECORDING_TAG, field.into())]);
            let request = DescribeClusterRequest { unknown_tags, ..Default::default() };
            let principal = Principal::user(user);
            let access = Access::new(&authorizer, &principal, [127, 0, 0, 1].into());
            let response =
                describe_recording(&request, access, |it| it.run(&recorder, 1, 2, 0)).unwrap();
            let field = response.unknown_tags.get(RECORDING_TAG).ok_or(response.error_code)?;
            let entries = Page::decode(field).unwrap().entries().unwrap();
            Ok(Vec::from_iter(entries.into_iter().map(|it| it.event)))
        };
        assert_eq!(ask("app", Query::ALL.encode()), Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        assert_eq!(ask("ops", vec![0xff]), Err(ErrorCode::INVALID_REQUEST));
        assert_eq!(ask("ops", Query::ALL.encode()), Ok(vec![moved("own"), moved("")]));
    }
}
