//! The packaged unit with drop-ins.
#![allow(clippy::disallowed_methods, reason = "the tests write the files that they read")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::sandbox::Sandbox;
use super::unit::{Unit, installed};

const PACKAGED: &str = include_str!("../../../../deploy/systemd/corelane.service");
const WRITABLE: &str = "no obstacle";

#[track_caller]
fn check(drop_in: &str, directory: &str, expected: &str) {
    let mut unit = Unit::default();
    unit.append(PACKAGED);
    unit.append(&format!("[Service]\n{drop_in}"));
    let found = match Sandbox::of(&unit) {
        Ok(sandbox) => sandbox.obstacle(&unit.absolute(Path::new(directory))),
        Err(cause) => Some(cause),
    };
    let found = found.as_deref().unwrap_or(WRITABLE);
    assert!(found.contains(expected), "{directory} with {drop_in:?}: {found}");
}

#[test]
fn each_setting_has_its_effect_and_its_remedy() {
    for (drop_in, directory, expected) in [
        ("", "/var/lib/corelane/data", WRITABLE),
        ("", "data", WRITABLE),
        ("", "../corelane2", "ProtectSystem=strict makes it read-only"),
        ("", "/disk/a b", "Add ReadWritePaths=\"/disk/a b\""),
        ("ReadWritePaths=/x \\\n# comment\n \"-/disk/a b/\"", "/disk/a b/logs", WRITABLE),
        ("ReadWritePaths=/disk\nReadWritePaths=/x", "/disk", WRITABLE),
        ("ReadWritePaths=/disk\nReadWritePaths=", "/disk", "read-only"),
        ("[Unit]\nReadWritePaths=/disk", "/disk", "read-only"),
        ("ReadWritePaths=/disk\nReadOnlyPaths=/disk/a", "/disk/a", "Reset that setting"),
        ("StateDirectory=kafka", "/var/lib/kafka/data", WRITABLE),
        ("BindPaths=/x:/disk:rbind", "/disk", WRITABLE),
        ("ProtectSystem=full", "/disk", WRITABLE),
        ("ProtectSystem=true", "/usr/data", "ProtectSystem=yes makes it read-only"),
        ("ReadWritePaths=/run/user/7", "/run/user/7", "add ProtectHome=tmpfs and BindPaths="),
        ("ProtectHome=tmpfs\nBindPaths=/run/user/7", "/run/user/7", WRITABLE),
        ("ProtectHome=read-only", "/run/user/7", "ProtectHome=read-only makes it read-only"),
        ("ReadWritePaths=/tmp/kafka-logs", "/tmp/kafka-logs", "PrivateTmp=yes hides it"),
        ("BindPaths=/tmp/kafka-logs", "/tmp/kafka-logs", WRITABLE),
        ("InaccessiblePaths=/disk\nBindPaths=/disk/a", "/disk/a", "hides it"),
        ("ReadWritePaths=/disk/%N", "/disk/corelane", "has a specifier"),
        ("RootDirectory=/jail", "/disk", "it sets RootDirectory"),
    ] {
        check(drop_in, directory, expected);
    }
}

#[test]
fn a_symbolic_link_must_be_visible_and_its_target_writable() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display();
    let (link, cycle) = (format!("{root}/link"), format!("{root}/cycle"));
    symlink("/disk", &link).unwrap();
    symlink("cycle", &cycle).unwrap();
    let open = format!("PrivateTmp=no\nProtectHome=no\nReadWritePaths={root}");
    check(&open, &format!("{link}/new"), "Add ReadWritePaths=/disk/new");
    check(&format!("{open} {link}"), "/disk/new", WRITABLE);
    check(&format!("{open} /disk\nInaccessiblePaths={root}"), &link, "hides a symbolic link");
    check(&format!("InaccessiblePaths={root}"), &cycle, "hides it");
}

#[test]
fn drop_ins_apply_by_name_and_earlier_directories_win() {
    let root = tempfile::tempdir().unwrap();
    for (file, value) in [
        ("lib/other.service", "other"),
        ("lib/corelane-a.service", "replaced"),
        ("etc/corelane-a.service", "unit"),
        ("lib/service.d/1.conf", "all"),
        ("lib/corelane-a.service.d/2.conf", "replaced"),
        ("etc/corelane-a.service.d/2.conf", "own"),
        ("etc/corelane-a.service.d/2.conf.old", "ignored"),
        ("lib/corelane-.service.d/3.conf", "prefix"),
    ] {
        let path = root.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("[Service]\nStateDirectory={value}")).unwrap();
    }
    let units = installed(&["etc", "missing", "lib"].map(|it| root.path().join(it)));
    assert_eq!(units.len(), 1);
    assert_eq!(units[0].list("StateDirectory"), ["unit", "all", "own", "prefix"]);
}
