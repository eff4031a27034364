//! The Helm chart. `cargo xtask chart` runs these tests.

use std::collections::BTreeMap;
use std::process::Command;

use blackbox::{Finished, Running};
use yaml_rust2::{Yaml, YamlLoader};

use super::deploy;
use super::loopback::{Container, assert_forms_a_cluster};

fn helm(line: &str) -> Finished {
    let mut command = Command::new("helm");
    command.args(line.split_whitespace()).arg(deploy("helm/corelane"));
    Running::start(command.args(["--kube-version", "1.28.0"])).finish()
}

fn text(value: &Yaml) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value:?}")).to_owned()
}

/// The containers that Kubernetes would start, and the paths of their probes.
fn render(options: &str) -> (Vec<Container>, [String; 3]) {
    let rendered = helm(&format!("template --namespace shop {options} events")).ok().stdout;
    let documents = YamlLoader::load_from_str(&rendered).unwrap();
    let set = documents.iter().find(|it| it["kind"].as_str() == Some("StatefulSet")).unwrap();
    let service = &set["spec"]["serviceName"];
    let headless = documents.iter().find(|it| it["metadata"]["name"] == *service).unwrap();
    assert_eq!(headless["spec"]["publishNotReadyAddresses"].as_bool(), Some(true));
    let pinned = &set["spec"]["volumeClaimTemplates"][0]["metadata"]["annotations"];
    assert_eq!(pinned["corelane/controllers"].as_str(), Some("3"));
    let spec = &set["spec"]["template"]["spec"]["containers"][0];
    let container = |index: i64| {
        let pod = format!("{}-{index}", text(&set["metadata"]["name"]));
        let mut variables = BTreeMap::new();
        for variable in spec["env"].as_vec().unwrap() {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                None => text(&variable["value"]).replace("$(POD_NAME)", &pod),
                Some("metadata.name") => pod.clone(),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => index.to_string(),
                Some(other) => panic!("unknown field {other}"),
            };
            assert_eq!(variables.insert(text(&variable["name"]), value), None, "{variable:?}");
        }
        let host = format!("{pod}.{}.shop.svc.cluster.local", text(service));
        let arguments = spec["args"].as_vec().unwrap().iter().map(text).collect();
        Container { host, arguments, variables }
    };
    let probes = ["startupProbe", "livenessProbe", "readinessProbe"];
    let containers = (0..set["spec"]["replicas"].as_i64().unwrap()).map(container).collect();
    (containers, probes.map(|probe| text(&spec[probe]["httpGet"]["path"])))
}

#[test]
#[ignore = "needs helm"]
fn the_chart_passes_lint_and_rejects_bad_values() {
    helm("lint --strict").ok();
    helm("lint --strict --set secretName=stores,antiAffinity=required,storage.className=a").ok();
    helm("template --set replicas=2").fails().says("replicas must be at least controllers");
    helm("template --set controllers=2").fails().says("controllers");
    helm("template --set replica=5").fails().says("replica");
}

#[test]
#[ignore = "needs helm"]
fn the_rendered_nodes_form_a_cluster() {
    for (options, count) in [("", 3), ("--set replicas=4", 4)] {
        let (containers, probes) = render(options);
        assert_eq!(containers.len(), count);
        assert_forms_a_cluster(&containers, &probes.each_ref().map(String::as_str));
    }
}

#[test]
#[ignore = "needs helm"]
fn configs_become_variables() {
    let config = r#"{"log.retention.bytes":107374182400,"a_b-c.d":"x\\y","min.insync.replicas":1}"#;
    let env = r#"[{"name":"KAFKA_LOG_DIRS","value":"/own"}]"#;
    let (containers, _) =
        render(&format!("--set-json config={config} --set-json env={env} --set extraArgs={{-g}}"));
    assert_eq!(containers[0].arguments, ["container", "--broker-unless-voter", "-g"]);
    for (name, expected) in [
        ("KAFKA_LOG_RETENTION_BYTES", "107374182400"),
        ("KAFKA_A__B___C_D", r"x\\y"),
        ("KAFKA_MIN_INSYNC_REPLICAS", "1"),
        ("KAFKA_LOG_DIRS", "/own"),
    ] {
        assert_eq!(containers[0].variables[name], expected);
    }
}
