//! The image, the Compose file and the chart under Podman, the chart on Kubernetes, and the
//! files of a release in emulated machines. See `docs/contributing/campaigns.md`.

mod restarts;
mod testcontainers;

use blackbox::{Program, TestClient, await_that, corelane, python};
use serde_json::{Value, json};
use xtask::dist;

use self::restarts::{Node, restart_each_under_load};
use super::kubernetes::{Pod, Release, SECRET};
use super::podman::{IMAGE, NETWORK, Podman};
use super::{RUNNING, compose_services, deploy, items, text};
use crate::campaign::log_progress;
use crate::mixed::versions_campaign::{PREVIOUS_RELEASE, released};

#[test]
#[ignore = "a campaign"]
fn platforms() {
    let out = tempfile::tempdir().unwrap();
    let (binary, path) = (vec![corelane()], Some(out.path().to_owned()));
    dist::build(&dist::Options { all: true, binary, out: path, ..Default::default() }).unwrap();
    let status = python("platform_campaign").arg(out.path()).status().unwrap();
    assert!(status.success(), "the platform campaign failed");
}

#[test]
#[ignore = "a campaign"]
fn kubernetes() {
    let Program::Corelane(previous) = released(PREVIOUS_RELEASE) else {
        panic!("a release is a Corelane binary")
    };
    let mut command = python("kubernetes_campaign");
    command.arg(corelane()).arg(PREVIOUS_RELEASE).arg(previous);
    assert!(command.status().unwrap().success(), "the Kubernetes campaign failed");
}

#[test]
#[ignore = "a campaign"]
fn containers_with_our_seccomp_profile() {
    run_compose_file(true, "io_uring");
}

#[test]
#[ignore = "a campaign"]
fn containers_with_the_default_seccomp_profile() {
    run_compose_file(false, "epoll");
}

#[test]
#[ignore = "a campaign"]
fn containers_of_the_chart() {
    let (repository, tag) = IMAGE.split_once(':').unwrap();
    let password = json!({"secretKeyRef": {"name": "passwords", "key": "admin"}});
    let brokers = [30092, 30093, 30094].map(|port| json!({"port": port}));
    let release = Release::render(&json!({
        "image": {"repository": repository, "tag": tag, "pullPolicy": "Never"},
        "config": {"corelane.admin.password": "$(ADMIN_PASSWORD)"},
        "env": [{"name": "ADMIN_PASSWORD", "valueFrom": password}],
        "external": {"protocol": "PLAINTEXT", "brokers": brokers},
    }));
    Podman::with_prebuilt_image().in_private_network(|podman| {
        let nodes: Vec<_> =
            release.pods().iter().map(|it| pod_node(podman, &release, it)).collect();
        restart_each_under_load(podman, &nodes, "epoll", || {
            let admits = |password: &str| {
                let mut line = curl(&nodes[0].container, "/metrics");
                line.extend(["--user".to_owned(), format!("admin:{password}")]);
                podman.run(&line).status.success()
            };
            assert_eq!([SECRET, "$(ADMIN_PASSWORD)"].map(admits), [true, false]);
        });
    });
}

/// The Dockerfile's default build, and the image's default command.
#[test]
#[ignore = "a campaign"]
fn image_from_source() {
    Podman::with_compiled_image().in_private_network(|podman| {
        let line = format!(
            "run --detach --pull=never --name=single --network={NETWORK} \
             --publish=127.0.0.1:9092:9092 {IMAGE}"
        );
        podman.run(&words(&line)).ok();
        await_that("the node runs", || {
            podman.run(&["logs", "single"]).to_string().contains(RUNNING)
        });
        let client = TestClient::new(vec!["127.0.0.1:9092".to_owned()]);
        client.create_topic_with_values("orders", &["hello"]);
        assert_eq!(client.read_values("orders", 0), ["hello"]);
        log_progress("the image that compiled its own binary serves a topic");
    });
}

fn run_compose_file(has_profile: bool, backend: &str) {
    let nodes: Vec<_> = compose_services().iter().map(|it| compose_node(it, has_profile)).collect();
    Podman::with_prebuilt_image()
        .in_private_network(|podman| restart_each_under_load(podman, &nodes, backend, || ()));
}

/// A service as `podman run`. Its `restart` and `ulimits` are left out.
fn compose_node(service: &Value, has_profile: bool) -> Node {
    let name = text(&service["hostname"]);
    let list = |key: &str| items(&service[key]).iter().map(text).collect::<Vec<_>>();
    let mut start = words(&format!(
        "run --detach --pull=never --network={NETWORK} --name={name} --hostname={name} \
         --read-only={} --read-only-tmpfs=false",
        service["read_only"]
    ));
    for (key, option) in [("cap_drop", "cap-drop"), ("ports", "publish"), ("volumes", "volume")] {
        start.extend(list(key).iter().map(|value| format!("--{option}={value}")));
    }
    for option in list("security_opt") {
        match option.strip_prefix("seccomp=") {
            Some(_) if !has_profile => {}
            Some(file) => start.push(format!("--security-opt=seccomp={}", deploy(file).display())),
            None => start.push(format!("--security-opt={option}")),
        }
    }
    let variables = service["environment"].as_object().unwrap();
    start.extend(variables.iter().map(|(name, value)| format!("--env={name}={}", text(value))));
    start.push(IMAGE.to_owned());
    let health_check = items(&service["healthcheck"]["test"])[1..].iter().map(text);
    Node {
        id: text(&variables["KAFKA_NODE_ID"]).parse().unwrap(),
        port: list("ports")[0].split(':').nth(1).unwrap().parse().unwrap(),
        volume: list("volumes")[0].split(':').next().unwrap().to_owned(),
        log_directory: "",
        start,
        remove: words(&format!("rm {name}")),
        probes: vec![words(&format!("exec {name}")).into_iter().chain(health_check).collect()],
        container: name,
    }
}

/// A pod as `podman kube play`, which has no StatefulSets, Services or `$(NAME)`.
fn pod_node(podman: &Podman, release: &Release, pod: &Pod) -> Node {
    let (name, resolved) = (&pod.name, &pod.container);
    let claim =
        text(&release.stateful_set()["spec"]["volumeClaimTemplates"][0]["metadata"]["name"]);
    let volume = format!("{claim}-{name}");
    let mut spec = release.pod_spec().clone();
    spec["volumes"] = json!([{"name": claim, "persistentVolumeClaim": {"claimName": volume}}]);
    // The campaign restarts the containers itself.
    spec["restartPolicy"] = json!("Never");
    let [(port, target)] = release.node_ports(pod)[..] else {
        panic!("{name} needs one node port")
    };
    let container = &mut spec["containers"][0];
    container["ports"] = json!([{"hostPort": port, "containerPort": target}]);
    container["args"] = json!(resolved.arguments);
    let variables = resolved.variables.iter();
    container["env"] =
        variables.map(|(name, value)| json!({"name": name, "value": value})).collect();
    // Podman does not resolve their named port.
    container.as_object_mut().unwrap().retain(|key, _| !key.ends_with("Probe"));
    let container = format!("{name}-{}", text(&container["name"]));
    let metadata = json!({"name": name, "labels": pod.labels});
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    let mut start = words(&format!("kube play --network={NETWORK}:alias={}", resolved.host));
    start.push(podman.write(name, &manifest.to_string()));
    Node {
        id: resolved.variables["KAFKA_NODE_ID"].parse().unwrap(),
        port,
        volume,
        log_directory: "logs",
        start,
        remove: words(&format!("pod rm --force {name}")),
        probes: release.probe_paths().iter().map(|path| curl(&container, path)).collect(),
        container,
    }
}

fn curl(container: &str, path: &str) -> Vec<String> {
    words(&format!("exec {container} curl --fail --silent http://127.0.0.1:9404{path}"))
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}
