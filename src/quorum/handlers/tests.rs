use base::{Offset, Uuid};
use network::Routing;
use protocol::create_acls_request::AclCreation;
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::{
    ApiVersionsRequest, CreateAclsRequest, DescribeQuorumRequest, EnvelopeRequest,
    IncrementalAlterConfigsRequest, Request, UnregisterBrokerRequest, VoteRequest,
};

use super::*;
use crate::raft_driver::tests::elected;
use crate::testing::{NOW, api, frame, params, pending, response_body};

fn on_standby<R: Request>(request: &R) -> R::Response {
    let mut handlers = Handlers::new(&params(), Random::new(1));
    let driver = RaftDriver::new(&params());
    response_body::<R>(handlers.handle_locally(
        NOW,
        &driver,
        true,
        &frame(request),
        &Caller::default(),
    ))
}

fn wrap<R: Request>(request: &R) -> EnvelopeRequest {
    envelope::wrap_request(&frame(request), &acl::Caller::default())
}

#[test]
fn every_controller_api_has_one_handler_that_fits_its_routing() {
    let mut declared: Vec<_> = network::apis::CONTROLLER.iter().map(|api| api.key).collect();
    declared.sort_by_key(|key| key.code());
    assert_eq!(descriptors().map(|api| api.key).collect::<Vec<_>>(), declared);
    for (api, handler) in table::APIS {
        let fits = match handler {
            Handler::Node(_) => api.routing == Routing::Local,
            Handler::Read(_) => api.routing != Routing::Raft,
            Handler::Raft(_) => api.routing == Routing::Raft || api.is_forwarded(),
            _ => api.routing == Routing::Controller,
        };
        assert!(fits, "{} is routed to {:?}", api.key, api.routing);
    }
}

#[test]
fn a_standby_serves_reads_and_rejects_writes() {
    assert_eq!(on_standby(&DescribeQuorumRequest::default()).error_code, ErrorCode::NONE);
    let write = UnregisterBrokerRequest::default();
    assert_eq!(on_standby(&write).error_code, ErrorCode::NOT_CONTROLLER);
    assert_eq!(on_standby(&wrap(&write)).error_code, ErrorCode::NOT_CONTROLLER);
    let acl = AclCreation {
        resource_type: 2,
        resource_pattern_type: 3,
        operation: 3,
        permission_type: 3,
        ..Default::default()
    };
    let response = on_standby(&CreateAclsRequest { creations: vec![acl], ..Default::default() });
    assert_eq!(response.results[0].error_code, ErrorCode::SECURITY_DISABLED);
}

#[test]
fn a_standby_alters_log_levels_only_if_the_request_has_nothing_else() {
    let resource = |resource_type, key: &str, value: &str| {
        let config =
            AlterableConfig { name: key.into(), value: Some(value.into()), ..Default::default() };
        AlterConfigsResource {
            resource_type,
            resource_name: "1".into(),
            configs: vec![config],
            ..Default::default()
        }
    };
    let codes = |resources| {
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        on_standby(&request).responses.iter().map(|it| it.error_code).collect::<Vec<_>>()
    };
    let (logger, broker) = (resource(8, "root", "DEBUG"), resource(4, "log.retention.ms", "1"));
    assert_eq!(codes(vec![logger.clone()]), [ErrorCode::NONE]);
    assert_eq!(codes(vec![logger, broker]), [ErrorCode::NOT_CONTROLLER; 2]);
}

#[test]
fn an_invalid_envelope_gets_an_error_and_keeps_the_connection() {
    let (mut handlers, mut driver) = (Handlers::new(&params(), Random::new(1)), elected());
    let mut active = ActiveController::activate(
        NOW,
        &params().controller(),
        &mut driver,
        &Default::default(),
        Uuid::ZERO,
    );
    let mut code = |request: &EnvelopeRequest| {
        handlers.handle_as_active(NOW, &mut active, &mut driver, pending(api(request)));
        response_body::<EnvelopeRequest>(active.pop_committed(Offset(0)).unwrap().1).error_code
    };
    let valid = wrap(&DescribeQuorumRequest::default());
    assert_eq!(code(&valid), ErrorCode::NONE);
    for invalid in [
        wrap(&valid),
        wrap(&VoteRequest::default()),
        wrap(&ApiVersionsRequest::default()),
        EnvelopeRequest { request_principal: None, ..valid.clone() },
        EnvelopeRequest { client_host_address: bytes::Bytes::new(), ..valid.clone() },
    ] {
        assert_eq!(code(&invalid), ErrorCode::INVALID_REQUEST, "{invalid:?}");
    }
}
