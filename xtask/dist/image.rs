//! Assembles the last stage of `deploy/Dockerfile` from Debian's packages. No program of the image
//! runs, so this needs no container engine, registry, emulator or root.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::{PROGRAM, Staged, copy, debian, output, path_error, read, reset_modes, tar, write};
use crate::workspace_root;

/// What the chart's scripts, `kubectl cp` and an operator use of the Dockerfile's base image.
const BASE_PACKAGES: &str =
    "base-files bash coreutils dash findutils grep hostname libc-bin sed tar";
const PACKAGES: &str = "ca-certificates curl libssl3 libzstd1";
const VOLUME: &str = "var/lib/kafka/data";
/// The sources of the scripts, and their paths in the image.
const SCRIPTS: [(&str, &str); 2] = [
    ("deploy/container/entrypoint.sh", "usr/local/bin/entrypoint"),
    ("deploy/container/run.sh", "etc/kafka/docker/run"),
];
/// What the packages' scripts and `useradd` would write.
const SYSTEM_FILES: [(&str, &str); 3] = [
    ("etc/group", "root:x:0:\ncorelane:x:1000:\n"),
    ("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n"),
    ("etc/passwd", "root:x:0:0::/root:/bin/bash\ncorelane:x:1000:1000::/:/bin/false\n"),
];

/// Writes an OCI image layout. It also has the manifest that Docker reads before version 25.
pub(super) fn build(staged: &Staged, work: &Path, file: &Path) -> Result<(), String> {
    let (architecture, version) = (staged.elf.architecture, &staged.version);
    let base = debian::unpack("image", architecture, &format!("{BASE_PACKAGES} {PACKAGES}"))?;
    for library in &staged.elf.libraries {
        let name = format!("lib/{}/{library}", architecture.multiarch());
        if !base.join(&name).exists() && !base.join("usr").join(&name).exists() {
            return Err(format!("the binary needs {library}, which the image lacks"));
        }
    }
    let (own, layout, layer) = (work.join("own"), work.join("layout"), work.join("layer"));
    lay_out_own_files(staged, &base, &own)?;

    let unused = ["info", "locale", "man"].map(|it| format!("--exclude=./usr/share/{it}"));
    output(tar(&base, &layer).args(unused).args(["--create", "."]))?;
    let (base_id, base_layer) = add_layer(&layout, &layer)?;
    output(tar(&own, &layer).args(["--create", "--exclude", VOLUME, "etc", "usr", "var"]))?;
    output(tar(&own, &layer).args(["--append", "--owner=1000", "--mode=0770", VOLUME]))?;
    let (own_id, own_layer) = add_layer(&layout, &layer)?;

    let add_json = |kind, value: Value| {
        write(&work.join("blob"), value.to_string())?;
        add_blob(&layout, &work.join("blob"), kind)
    };
    let created = output(Command::new("date").args(["--utc", "+%FT%TZ"]))?;
    let config = json!({
        "architecture": architecture.debian_name(),
        "os": "linux",
        "created": created.trim_end(),
        "config": container_config(version),
        "rootfs": {"type": "layers", "diff_ids": [base_id, own_id]},
    });
    let (config, layers) = (add_json("config.v1+json", config)?, [base_layer, own_layer]);
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": config,
        "layers": layers,
    });
    let mut manifest = add_json("manifest.v1+json", manifest)?;
    let tag = format!("corelane:{version}");
    manifest["annotations"] = json!({
        "io.containerd.image.name": format!("docker.io/library/{tag}"),
        "org.opencontainers.image.ref.name": tag,
    });
    let (config, layers) = (blob_path(&config), layers.each_ref().map(blob_path));
    for (name, content) in [
        ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
        ("index.json", json!({"schemaVersion": 2, "manifests": [manifest]})),
        ("manifest.json", json!([{"Config": config, "Layers": layers, "RepoTags": [tag]}])),
    ] {
        write(&layout.join(name), content.to_string())?;
    }
    let members = ["oci-layout", "index.json", "manifest.json", "blobs"];
    output(tar(&layout, file).arg("--create").args(members)).map(drop)
}

fn container_config(version: &str) -> Value {
    json!({
        "User": "1000:1000",
        "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
        "Volumes": {format!("/{VOLUME}"): {}},
        "ExposedPorts": {"9092/tcp": {}, "9093/tcp": {}, "9404/tcp": {}},
        "Entrypoint": ["/usr/local/bin/entrypoint"],
        "Cmd": ["container"],
        "Labels": {"org.opencontainers.image.version": version},
    })
}

fn lay_out_own_files(staged: &Staged, base: &Path, own: &Path) -> Result<(), String> {
    copy(&staged.tree.join(PROGRAM), &own.join("usr/local/bin/corelane"))?;
    copy(&workspace_root().join("LICENSE"), &own.join("usr/share/doc/corelane/copyright"))?;
    for (source, target) in SCRIPTS {
        copy(&workspace_root().join(source), &own.join(target))?;
        output(Command::new("chmod").arg("u+x").arg(own.join(target)))?;
    }
    SYSTEM_FILES.iter().try_for_each(|(path, text)| write(&own.join(path), text))?;
    let (directory, mut certificates) = (base.join("usr/share/ca-certificates/mozilla"), vec![]);
    for entry in fs::read_dir(&directory).map_err(path_error(&directory))? {
        certificates.push(read(&entry.map_err(path_error(&directory))?.path())?);
    }
    certificates.sort();
    write(&own.join("etc/ssl/certs/ca-certificates.crt"), certificates.join("\n"))?;
    fs::create_dir_all(own.join(VOLUME)).map_err(path_error(own))?;
    reset_modes(own)
}

/// Returns the digest of the uncompressed archive, and the descriptor of the compressed one.
fn add_layer(layout: &Path, archive: &Path) -> Result<(String, Value), String> {
    let id = digest(archive)?;
    output(Command::new("gzip").arg("--no-name").arg(archive))?;
    Ok((id, add_blob(layout, &archive.with_extension("gz"), "layer.v1.tar+gzip")?))
}

/// Moves a file into the layout, and returns its descriptor.
fn add_blob(layout: &Path, file: &Path, kind: &str) -> Result<Value, String> {
    let descriptor = json!({
        "mediaType": format!("application/vnd.oci.image.{kind}"),
        "digest": digest(file)?,
        "size": file.metadata().map_err(path_error(file))?.len(),
    });
    fs::create_dir_all(layout.join("blobs/sha256")).map_err(path_error(layout))?;
    fs::rename(file, layout.join(blob_path(&descriptor))).map_err(path_error(file))?;
    Ok(descriptor)
}

fn blob_path(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}

fn digest(file: &Path) -> Result<String, String> {
    let line = output(Command::new("sha256sum").arg("--zero").arg(file))?;
    Ok(format!("sha256:{}", line.split(' ').next().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_matches_the_dockerfile() {
        let dockerfile = read(&workspace_root().join("deploy/Dockerfile")).unwrap();
        let config = container_config("1.0.0");
        let keys = |name| {
            let keys = config[name].as_object().unwrap().keys();
            Vec::from_iter(keys.map(|it| it.trim_end_matches("/tcp"))).join(" ")
        };
        let (user, ports) = (config["User"].as_str().unwrap(), keys("ExposedPorts"));
        let (volume, program, arguments) = (keys("Volumes"), &config["Entrypoint"], &config["Cmd"]);
        let end = format!(
            "USER {user}\nVOLUME {volume}\nEXPOSE {ports}\nENTRYPOINT {program}\nCMD {arguments}\n"
        );
        assert!(dockerfile.ends_with(&end), "{end}");
        assert!(dockerfile.contains(&format!("--no-install-recommends {PACKAGES} \\\n")));
        assert!(dockerfile.contains(&format!("BASE_IMAGE=debian:{}-", debian::RELEASE)));
    }

    #[test]
    fn the_dockerfile_writes_the_same_scripts() {
        let dockerfile = read(&workspace_root().join("deploy/Dockerfile")).unwrap();
        for (source, target) in SCRIPTS {
            let script = read(&workspace_root().join(source)).unwrap();
            let code = script.lines().filter(|it| !["", "#"].contains(it) && !it.starts_with("# "));
            let lines: String = code.map(|line| format!("    '{line}' \\\n")).collect();
            assert_eq!(lines.matches('\'').count(), 2 * lines.lines().count(), "{source} has a '");
            let step =
                format!("RUN printf '%s\\n' \\\n{lines}    | install -D /dev/stdin /{target}\n");
            assert!(dockerfile.contains(&step), "the Dockerfile needs this step:\n{step}");
        }
    }
}
