use super::*;

const CAPACITY: u64 = 1 << 20;

fn name(text: &str) -> &OsStr {
    OsStr::new(text)
}

/// Collects all paths below a directory, with the contents of files.
fn tree(disk: &Disk, directory: Inode, path: &str, found: &mut Vec<String>) {
    for (name, inode, is_directory) in disk.list(directory).expect("listing") {
        let path = format!("{path}/{}", name.display());
        if is_directory {
            found.push(path.clone());
            tree(disk, inode, &path, found);
        } else {
            let bytes = disk.read(inode, 0, CAPACITY).expect("reading");
            found.push(format!("{path}={}", String::from_utf8_lossy(&bytes)));
        }
    }
}

#[track_caller]
fn assert_tree(disk: &Disk, expected: &[&str]) {
    let mut found = Vec::new();
    tree(disk, ROOT, "", &mut found);
    assert_eq!(found, expected);
}

fn file(disk: &mut Disk, directory: Inode, file_name: &str, bytes: &str) -> Inode {
    let inode = disk.create(directory, name(file_name), 0o644, false).expect("creating");
    disk.write(inode, 0, bytes.as_bytes()).expect("writing");
    inode
}

#[test]
fn entries_need_a_directory_sync_and_data_needs_a_file_sync() {
    let mut disk = Disk::new(CAPACITY);
    let both = file(&mut disk, ROOT, "both", "x");
    file(&mut disk, ROOT, "name", "x");
    disk.sync(both).expect("syncing");
    disk.sync(ROOT).expect("syncing");
    let bytes = file(&mut disk, ROOT, "bytes", "x");
    disk.sync(bytes).expect("syncing");
    assert_tree(&disk, &["/both=x", "/bytes=x", "/name=x"]);
    disk.lose_power(None);
    assert_tree(&disk, &["/both=x", "/name="]);
}

#[test]
fn directory_sync_is_not_recursive() {
    let mut disk = Disk::new(CAPACITY);
    let outer = disk.create(ROOT, name("outer"), 0o755, true).expect("creating");
    let inner = file(&mut disk, outer, "inner", "x");
    disk.sync(inner).expect("syncing");
    disk.sync(ROOT).expect("syncing");
    disk.lose_power(None);
    assert_tree(&disk, &["/outer"]);
    let inner = file(&mut disk, outer, "inner", "x");
    disk.sync(inner).expect("syncing");
    disk.sync(outer).expect("syncing");
    disk.lose_power(None);
    assert_tree(&disk, &["/outer", "/outer/inner=x"]);
}

#[test]
fn power_loss_reverts_unsynced_unlinks_and_renames() {
    let mut disk = Disk::new(CAPACITY);
    for file_name in ["a", "b", "c"] {
        let inode = file(&mut disk, ROOT, file_name, file_name);
        disk.sync(inode).expect("syncing");
    }
    disk.sync(ROOT).expect("syncing");
    let change = |disk: &mut Disk| {
        disk.remove(ROOT, name("a"), false).expect("removing");
        disk.rename((ROOT, name("b")), (ROOT, name("c")), true).expect("renaming");
        assert_tree(disk, &["/c=b"]);
    };
    change(&mut disk);
    disk.lose_power(None);
    assert_tree(&disk, &["/a=a", "/b=b", "/c=c"]);
    change(&mut disk);
    disk.sync(ROOT).expect("syncing");
    disk.lose_power(None);
    assert_tree(&disk, &["/c=b"]);
}

#[test]
fn rename_between_directories_is_atomic() {
    for synced in ["from", "to"] {
        let mut disk = Disk::new(CAPACITY);
        let from = disk.create(ROOT, name("from"), 0o755, true).expect("creating");
        let to = disk.create(ROOT, name("to"), 0o755, true).expect("creating");
        disk.sync(ROOT).expect("syncing");
        file(&mut disk, from, "moved", "");
        file(&mut disk, ROOT, "other", "");
        disk.rename((from, name("moved")), (to, name("moved")), true).expect("renaming");
        disk.sync(if synced == "from" { from } else { to }).expect("syncing");
        disk.lose_power(None);
        assert_tree(&disk, &["/from", "/to", "/to/moved="]);
    }
}

#[test]
fn power_loss_keeps_synced_state_and_a_random_part_of_the_rest() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..100 {
        let mut disk = Disk::new(CAPACITY);
        let kept = file(&mut disk, ROOT, "kept", "x");
        disk.sync(kept).expect("syncing");
        disk.sync(ROOT).expect("syncing");
        for file_name in ["a", "b", "c", "d"] {
            file(&mut disk, ROOT, file_name, "y");
        }
        disk.lose_power(Some(&mut Random::new(seed)));
        let mut found = Vec::new();
        tree(&disk, ROOT, "", &mut found);
        assert!(found.contains(&"/kept=x".to_owned()), "{found:?}");
        outcomes.insert(found);
    }
    assert!(outcomes.len() > 20, "only {} different outcomes", outcomes.len());
    assert!(outcomes.iter().any(|found| found.len() == 1));
}

#[test]
fn full_disk_returns_enospc_until_a_file_is_unlinked_and_closed() {
    let mut disk = Disk::new(8192);
    let large = file(&mut disk, ROOT, "large", "x");
    disk.allocate(large, 0, 8192, false).expect("allocating");
    assert_eq!(disk.attributes(large).expect("stat").length, 1);
    let small = disk.create(ROOT, name("small"), 0o644, false).expect("a name takes no space");
    let no_space = |result: FsResult<()>| assert_eq!(result.map_err(i32::from), Err(28));
    no_space(disk.write(small, 0, b"x"));
    no_space(disk.allocate(small, 0, 1, false));
    disk.write(large, 4096, b"x").expect("the range is preallocated");
    disk.open(large).expect("opening");
    disk.remove(ROOT, name("large"), false).expect("removing");
    no_space(disk.write(small, 0, b"x"));
    disk.close(large).expect("closing");
    assert_eq!(disk.space(), (8192, 8192));
    disk.write(small, 0, b"x").expect("writing");
    disk.set_free(4096);
    disk.write(small, 4096, b"x").expect("writing");
    no_space(disk.write(small, 8192, b"x"));
    disk.set_capacity(CAPACITY);
    disk.write(small, 8192, b"x").expect("writing");
}

#[test]
fn injected_failure_affects_only_its_directory_tree() {
    let mut disk = Disk::new(CAPACITY);
    let healthy = file(&mut disk, ROOT, "healthy", "x");
    let failing = disk.create(ROOT, name("failing"), 0o755, true).expect("creating");
    let inner = disk.create(failing, name("inner"), 0o755, true).expect("creating");
    let below = file(&mut disk, inner, "below", "x");
    let error = |result: FsResult<()>| assert_eq!(result.map_err(i32::from), Err(5));
    disk.set_failure(Some(("failing", FailureMode::Writes))).expect("injecting");
    error(disk.write(below, 0, b"y"));
    error(disk.sync(below));
    error(disk.rename((ROOT, name("healthy")), (inner, name("healthy")), true));
    disk.read(below, 0, 1).expect("reading");
    disk.set_failure(Some(("/failing", FailureMode::All))).expect("injecting");
    error(disk.read(below, 0, 1).map(drop));
    error(disk.list(failing).map(drop));
    disk.write(healthy, 0, b"y").expect("writing");
    disk.sync(healthy).expect("syncing");
    disk.set_failure(Some(("failing", FailureMode::Syncs))).expect("injecting");
    disk.write(below, 0, b"z").expect("writing");
    error(disk.sync(below));
    disk.set_failure(None).expect("clearing the failure");
    disk.sync(below).expect("syncing");
    disk.sync(inner).expect("syncing");
    disk.sync(failing).expect("syncing");
    disk.sync(ROOT).expect("syncing");
    disk.lose_power(None);
    // The failed sync dropped the dirty page.
    assert_tree(&disk, &["/failing", "/failing/inner", "/failing/inner/below=\0", "/healthy=y"]);
}

#[test]
fn unreachable_inodes_are_collected() {
    let mut disk = Disk::new(CAPACITY);
    for _ in 0..GC_INTERVAL {
        file(&mut disk, ROOT, "a", "x");
        disk.remove(ROOT, name("a"), false).expect("removing");
        disk.sync(ROOT).expect("syncing");
    }
    assert!(disk.nodes.len() <= GC_INTERVAL as usize / 2 + 2, "{}", disk.nodes.len());
    assert_eq!(disk.space(), (CAPACITY, CAPACITY));
}
