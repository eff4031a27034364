//! The Helm chart, as `helm` renders it without a cluster.

use serde_json::{Value, json};

use super::items;
use super::kubernetes::{Release, SECRET, helm, selects};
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

fn production() -> Value {
    json!({
        "dedicatedControllers": {"enabled": true},
        "storage": {"volumes": 2, "metadata": {"size": "5Gi"}},
        "rack": {"enabled": true},
        "serviceAccount": {"create": true, "annotations": {"role": "events"}},
        "serviceMonitor": {"enabled": true},
        "extraVolumes": [{"name": "logins", "secret": {"secretName": "logins"}}],
        "extraVolumeMounts": [{"name": "logins", "mountPath": "/logins"}],
        "commonLabels": {"team": "shop"},
        "podLabels": {"tier": "data"},
        "priorityClassName": "high",
        "arbitraryUser": true,
        "podSecurityContext": {"runAsGroup": 0},
        "removalCheck": "always",
    })
}

#[test]
fn the_chart_passes_lint_and_rejects_bad_values() {
    let none = json!({});
    helm("lint --strict", &none).ok();
    let options = "--set secretName=stores,antiAffinity=required,storage.className=a";
    helm(&format!("lint --strict {options}"), &external("annotations", json!({"a": "b"}))).ok();
    helm("lint --strict", &production()).ok();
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
        (r"rack.enabled=true,config.broker\.rack=a", "remove broker.rack"),
        ("rack.enabled=true,extraArgs={--config=a}", "properties file"),
        (r"storage.volumes=2,config.log\.dirs=/a", "remove log.dirs"),
        ("storage.size=1GB", "not a size"),
        (r"podLabels.app\.kubernetes\.io/name=a", "sets the label"),
        ("serviceAccount.annotations.a=b", "needs serviceAccount.create"),
        ("dedicatedControllers.enabled=true,env[0].name=KAFKA_LISTENERS", "remove KAFKA_LISTENERS"),
    ] {
        helm(&format!("template --set {setting}"), &none).fails().says(expected);
    }
    helm("template", &json!({"image": {"tag": 20_261_227}})).ok().says("corelane:20261227");
    helm("template", &json!({"image": {"tag": 1.2}})).ok().says("corelane:1.2");
    helm(r"template --set replicas=1,controllers=1,config.node\.id=0", &none).ok();
}

#[test]
fn the_rendered_nodes_form_a_cluster() {
    for (values, count) in [(json!({}), 3), (json!({"replicas": 4}), 4), (production(), 6)] {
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

/// `helm upgrade --reuse-values` lacks the newer keys, and cannot change the immutable fields.
#[test]
fn the_values_of_80138bd9_render_the_same_objects() {
    let newer = "arbitraryUser commonLabels dedicatedControllers extraVolumeMounts extraVolumes \
                 podLabels podSecurityContext priorityClassName rack removalCheck serviceAccount \
                 serviceMonitor";
    let mut values = json!({"storage": {"volumes": null, "metadata": null}});
    for key in newer.split(' ') {
        values[key] = Value::Null;
    }
    assert_eq!(helm("template", &values).ok().stdout, helm("template", &json!({})).ok().stdout);

    let id = "5L6g3nShT-eMCtK--X86sw";
    let release = Release::render(&json!({"clusterId": id}));
    let set = &release.stateful_set()["spec"];
    let annotations = json!({"corelane/controllers": "3", "corelane/cluster-id": id});
    let claim = json!({
        "metadata": {"name": "data", "annotations": annotations},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Gi"}}},
    });
    assert_eq!(set["volumeClaimTemplates"], json!([claim]));
    let labels =
        json!({"app.kubernetes.io/name": "corelane", "app.kubernetes.io/instance": "events"});
    assert_eq!(set["selector"], json!({"matchLabels": labels}));
    assert!(release.of_kind("Job").is_empty());
}

#[test]
fn the_stop_hook_leaves_time_for_the_shutdown() {
    for (grace, wait) in [(1800, "--wait=1680"), (120, "--wait=60")] {
        let values = json!({"terminationGracePeriodSeconds": grace, "minReadySeconds": 7});
        let release = Release::render(&values);
        let hook = &release.pod_spec()["containers"][0]["lifecycle"]["preStop"];
        assert!(items(&hook["exec"]["command"]).ends_with(&[json!(wait), json!("--settle=7")]));
        assert_eq!(release.probe_paths()[2], "/readyz?in-sync");
    }
}

#[test]
fn production_values_reach_every_pod() {
    let release = Release::render(&production());
    for owner in [release.of_kind("StatefulSet"), release.of_kind("Job")].concat() {
        let pod = &owner["spec"]["template"];
        assert!(selects(&json!({"team": "shop", "tier": "data"}), &pod["metadata"]["labels"]));
        let spec = &pod["spec"];
        assert_eq!(spec["priorityClassName"], "high");
        assert_eq!(spec["securityContext"]["runAsGroup"], 0);
        assert!(spec["securityContext"]["runAsUser"].is_null());
        for list in [&spec["volumes"], &spec["containers"][0]["volumeMounts"]] {
            assert!(items(list).iter().any(|it| it["name"] == "logins"), "{list}");
        }
    }
    let account = &release.of_kind("ServiceAccount")[0]["metadata"];
    assert_eq!(account["annotations"]["role"], "events");
    assert_eq!(release.pod_spec()["serviceAccountName"], account["name"]);
    let pods = release.pods();
    for (index, name, expected) in [
        (0, "KAFKA_LOG_DIRS", "/var/lib/kafka/data/logs,/var/lib/kafka/data-1/logs"),
        (0, "KAFKA_METADATA_LOG_DIR", "/var/lib/kafka/metadata/logs"),
        (5, "KAFKA_NODE_ID", "9002"),
        (5, "KAFKA_LISTENERS", "CONTROLLER://:9093"),
    ] {
        assert_eq!(pods[index].container.variables[name], expected);
    }
}

#[test]
fn selectors_keep_brokers_controllers_and_the_removal_check_apart() {
    let release = Release::render(&production());
    let owners = [release.of_kind("StatefulSet"), release.of_kind("Job")].concat();
    assert_eq!(owners.len(), 3);
    let selected = |selector: &Value| {
        let labels = owners.iter().map(|it| &it["spec"]["template"]["metadata"]["labels"]);
        labels.map(|it| selects(selector, it)).collect::<Vec<_>>()
    };
    let (brokers, controllers) = ([true, false, false], [false, true, false]);
    let (services, budgets) = (release.of_kind("Service"), release.of_kind("PodDisruptionBudget"));
    let found: Vec<_> = services.iter().map(|it| selected(&it["spec"]["selector"])).collect();
    assert_eq!(found, [brokers, brokers, controllers]);
    let found: Vec<_> =
        budgets.iter().map(|it| selected(&it["spec"]["selector"]["matchLabels"])).collect();
    assert_eq!(found, [brokers, controllers]);
    let monitored = &release.of_kind("ServiceMonitor")[0]["spec"]["selector"]["matchLabels"];
    for service in services {
        let lists_unready = service["spec"]["publishNotReadyAddresses"].as_bool() == Some(true);
        assert_eq!(selects(monitored, &service["metadata"]["labels"]), lists_unready);
    }
}
