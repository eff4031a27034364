//! Renders the chart, and derives its pods as Kubernetes would. No cluster is involved.

use std::collections::BTreeMap;
use std::process::Command;

use blackbox::{Finished, Running};
use harness::Tool;
use serde_json::{Value, json};

use super::loopback::Container;
use super::{deploy, items, parse_yaml, text};

/// The value of every key of every Secret.
pub(super) const SECRET: &str = "from-a-secret";

/// The objects of the release `events` in the namespace `shop`.
pub(super) struct Release(Vec<Value>);

pub(super) struct Pod {
    pub(super) name: String,
    pub(super) labels: Value,
    /// Its only container, with the references to variables expanded.
    pub(super) container: Container,
}

/// Runs a Helm command on the chart.
pub(super) fn helm(line: &str, values: &Value) -> Finished {
    let mut command = Command::new(Tool::HELM.path().unwrap());
    command.args(line.split_whitespace()).arg(deploy("helm/corelane"));
    command.args(["--kube-version", "1.28.0", "--values", "-"]);
    Running::start_with_input(&mut command, &values.to_string()).finish()
}

impl Release {
    pub(super) fn render(values: &Value) -> Self {
        Self(parse_yaml(&helm("template --namespace shop events", values).ok().stdout))
    }

    pub(super) fn of_kind(&self, kind: &str) -> Vec<&Value> {
        self.0.iter().filter(|object| object["kind"] == kind).collect()
    }

    /// That of the brokers.
    pub(super) fn stateful_set(&self) -> &Value {
        self.of_kind("StatefulSet")[0]
    }

    pub(super) fn pod_spec(&self) -> &Value {
        &self.stateful_set()["spec"]["template"]["spec"]
    }

    pub(super) fn probe_paths(&self) -> [String; 3] {
        let container = &self.pod_spec()["containers"][0];
        let probes = ["startupProbe", "livenessProbe", "readinessProbe"];
        probes.map(|probe| text(&container[probe]["httpGet"]["path"]))
    }

    /// The brokers, and then any dedicated controllers.
    pub(super) fn pods(&self) -> Vec<Pod> {
        let mut pods = Vec::new();
        for set in self.of_kind("StatefulSet") {
            let replicas = set["spec"]["replicas"].as_i64().unwrap();
            pods.extend((0..replicas).map(|index| Self::pod(set, index)));
        }
        pods
    }

    /// Each node port whose Service selects the pod, and the container port behind it.
    pub(super) fn node_ports(&self, pod: &Pod) -> Vec<(u16, u16)> {
        let has_pod = |service: &&Value| selects(&service["spec"]["selector"], &pod.labels);
        let number = |value: &Value| u16::try_from(value.as_u64()?).ok();
        let forwarded = |port: &Value| {
            let mut targets = items(&self.pod_spec()["containers"][0]["ports"]).iter();
            let target = targets.find(|it| it["name"] == port["targetPort"]).expect("a named port");
            Some((number(&port["nodePort"])?, number(&target["containerPort"])?))
        };
        let services = self.of_kind("Service").into_iter().filter(has_pod);
        services
            .flat_map(|service| items(&service["spec"]["ports"]))
            .filter_map(forwarded)
            .collect()
    }

    fn pod(set: &Value, index: i64) -> Pod {
        let name = format!("{}-{index}", text(&set["metadata"]["name"]));
        let mut labels = set["spec"]["template"]["metadata"]["labels"].clone();
        labels["apps.kubernetes.io/pod-index"] = json!(index.to_string());
        labels["statefulset.kubernetes.io/pod-name"] = json!(name);
        let spec = &set["spec"]["template"]["spec"]["containers"][0];
        let mut variables = BTreeMap::new();
        for variable in items(&spec["env"]) {
            let source = &variable["valueFrom"];
            let value = match source["fieldRef"]["fieldPath"].as_str() {
                None if source["secretKeyRef"].is_object() => SECRET.to_owned(),
                None => expand(&text(&variable["value"]), &variables),
                Some("metadata.name") => name.clone(),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => index.to_string(),
                Some("status.hostIP") => "127.0.0.1".to_owned(),
                Some(other) => panic!("unknown field {other}"),
            };
            assert_eq!(variables.insert(text(&variable["name"]), value), None, "{variable}");
        }
        let host = format!("{name}.{}.shop.svc.cluster.local", text(&set["spec"]["serviceName"]));
        let arguments =
            items(&spec["args"]).iter().map(|it| expand(&text(it), &variables)).collect();
        Pod { name, labels, container: Container { host, arguments, variables } }
    }
}

pub(super) fn selects(selector: &Value, labels: &Value) -> bool {
    selector.as_object().unwrap().iter().all(|(label, value)| labels[label] == *value)
}

/// Replaces `$(NAME)` if the variable is defined, and `$$` with `$`.
fn expand(text: &str, variables: &BTreeMap<String, String>) -> String {
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        let reference = after.strip_prefix('(').and_then(|it| it.split_once(')'));
        let found = reference.and_then(|(name, rest)| Some((variables.get(name)?.as_str(), rest)));
        let value;
        (value, rest) = found.unwrap_or(("$", after.strip_prefix('$').unwrap_or(after)));
        expanded.extend([before, value]);
    }
    expanded + rest
}
