//! The Helm chart. `cargo xtask chart` runs these tests.

use serde_json::{Value, json};

use super::kubernetes::{Release, SECRET, helm};
use super::loopback::assert_forms_a_cluster;

fn secret(name: &str, is_optional: bool) -> Value {
    let reference = json!({"name": "passwords", "key": "admin", "optional": is_optional});
    json!({"name": name, "valueFrom": {"secretKeyRef": reference}})
}

/// Values for three node ports, with one key of `external` replaced.
fn external(key: &str, value: Value) -> Value {
    let brokers = json!([{"port": 30000}, {"port": 30001, "host": "b"}, {"port": 30002}]);
    let mut values = json!({"external": {"protocol": "SASL_SSL", "brokers": brokers}});
    values["external"][key] = value;
    values
}

#[test]
#[ignore = "needs helm"]
fn the_chart_passes_lint_and_rejects_bad_values() {
    let none = json!({});
    helm("lint --strict", &none).ok();
    let options = "--set secretName=stores,antiAffinity=required,storage.className=a";
    helm(&format!("lint --strict {options}"), &external("annotations", json!({"a": "b"}))).ok();
    // The values of a release from before external access.
    helm("template --set external=null", &none).ok();
    helm("template --set replicas=2", &none).fails().says("replicas must be at least controllers");
    helm("template --set controllers=2", &none).fails().says("controllers");
    helm("template --set replica=5", &none).fails().says("replica");
    for (setting, expected) in [
        ("storage.storageClass=a", "storageClass"),
        ("image.repo=a", "repo"),
        ("image.pullSecrets={a}", "pullSecrets"),
        (r"config.node\.id=5", "remove node.id"),
    ] {
        helm(&format!("template --set {setting}"), &none).fails().says(expected);
    }
    helm("template", &json!({"image": {"tag": 20_261_227}})).ok().says("corelane:20261227");
    helm("template", &json!({"image": {"tag": 1.2}})).ok().says("corelane:1.2");
    helm(r"template --set replicas=1,controllers=1,config.node\.id=0", &none).ok();
}

#[test]
#[ignore = "needs helm"]
fn the_rendered_nodes_form_a_cluster() {
    for (values, count) in [(json!({}), 3), (json!({"replicas": 4}), 4)] {
        let release = Release::render(&values);
        let set = &release.stateful_set()["spec"];
        let mut services = release.of_kind("Service").into_iter();
        let headless = services.find(|it| it["metadata"]["name"] == set["serviceName"]).unwrap();
        assert_eq!(headless["spec"]["publishNotReadyAddresses"], true);
        let pinned = &set["volumeClaimTemplates"][0]["metadata"]["annotations"];
        assert_eq!(pinned["corelane/controllers"], "3");
        let containers: Vec<_> = release.pods().into_iter().map(|pod| pod.container).collect();
        assert_eq!(containers.len(), count);
        assert_forms_a_cluster(&containers, &release.probe_paths().each_ref().map(String::as_str));
    }
}

#[test]
#[ignore = "needs helm"]
fn configs_become_variables() {
    let values = json!({
        "config": {
            "log.retention.bytes": 107_374_182_400_i64,
            "a_b-c.d": r"x\y",
            "min.insync.replicas": 1,
            "corelane.admin.password": "$(PASSWORD) $$(LITERAL)",
        },
        "env": [
            {"name": "KAFKA_LOG_DIRS", "value": "/own"},
            {"name": "ROLES", "value": "$(KAFKA_PROCESS_ROLES)"},
            secret("PASSWORD", false),
        ],
        "extraArgs": ["-g"],
    });
    let container = Release::render(&values).pods().remove(0).container;
    assert_eq!(container.arguments, ["container", "--broker-unless-voter", "-g"]);
    for (name, expected) in [
        ("KAFKA_LOG_RETENTION_BYTES", "107374182400"),
        ("KAFKA_A__B___C_D", r"x\\y"),
        ("KAFKA_MIN_INSYNC_REPLICAS", "1"),
        ("KAFKA_LOG_DIRS", "/own"),
        ("KAFKA_CORELANE_ADMIN_PASSWORD", &format!("{SECRET} $(LITERAL)")),
        ("ROLES", "broker,controller"),
    ] {
        assert_eq!(container.variables[name], expected);
    }
}

#[test]
#[ignore = "needs helm"]
fn a_reference_that_could_stay_literal_is_rejected() {
    let config = json!({"corelane.admin.password": "$(PASSWORD)"});
    for values in [
        json!({"config": config, "env": [secret("PASWORD", false)]}),
        json!({"config": config, "env": [secret("PASSWORD", true)]}),
        json!({"env": [{"name": "A", "value": "$(PASSWORD)"}, secret("PASSWORD", false)]}),
        json!({"extraArgs": ["--add-scram=SCRAM-SHA-256=[name=a,password=$(PASSWORD)]"]}),
    ] {
        helm("template", &values).fails().says("refers to $(PASSWORD)");
    }
}

#[test]
#[ignore = "needs helm"]
fn each_broker_gets_its_own_external_address() {
    let mut values = external("type", json!("NodePort"));
    values["config"] = json!({"listener.security.protocol.map": "CLIENT:SSL,CONTROLLER:SSL"});
    let release = Release::render(&values);
    let pods = release.pods();
    let ports: Vec<_> = pods.iter().map(|pod| release.node_ports(pod)).collect();
    assert_eq!(ports, [[(30000, 9094)], [(30001, 9094)], [(30002, 9094)]]);
    let container = &pods[0].container;
    let expected = ["--advertise=0=EXTERNAL://127.0.0.1:30000", "--advertise=1=EXTERNAL://b:30001"];
    assert_eq!(container.arguments[2..4], expected);
    let protocols = &container.variables["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"];
    assert_eq!(protocols, "CLIENT:SSL,CONTROLLER:SSL,EXTERNAL:SASL_SSL");

    let mut values = external("type", json!("LoadBalancer"));
    let broker = |host| json!({"host": host, "port": 443, "annotations": {"name": host}});
    values["external"]["brokers"] = json!(["a", "b", "c"].map(broker));
    values["external"]["sourceRanges"] = json!(["10.0.0.0/8"]);
    let release = Release::render(&values);
    let service = release.of_kind("Service")[1];
    assert_eq!(service["metadata"]["annotations"]["name"], "b");
    let spec = &service["spec"];
    assert_eq!(spec["selector"]["statefulset.kubernetes.io/pod-name"], "events-corelane-1");
    assert_eq!(spec["loadBalancerSourceRanges"][0], "10.0.0.0/8");
    assert_eq!(spec["ports"], json!([{"name": "external", "port": 443, "targetPort": "external"}]));
}

#[test]
#[ignore = "needs helm"]
fn incomplete_external_access_is_rejected() {
    let port = json!({"port": 30000});
    for (key, value, expected) in [
        ("protocol", json!(""), "external.protocol is required"),
        ("brokers", json!([port]), "an entry for each of the replicas"),
        ("brokers", json!([port, port, port]), "30000 twice"),
        ("type", json!("LoadBalancer"), "needs a host"),
        ("sourceRanges", json!(["10.0.0.0/8"]), "only with the type LoadBalancer"),
    ] {
        helm("template", &external(key, value)).fails().says(expected);
    }
    let mut values = external("type", json!("NodePort"));
    values["config"] = json!({"listener.security.protocol.map": "external:PLAINTEXT"});
    helm("template", &values).fails().says("remove EXTERNAL");
}
