//! File effects on real file systems: results, errors, cold reads and ordering.

#![allow(clippy::disallowed_methods)] // These tests perform real I/O.

mod fixture;

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::Bytes;
use fixture::{machine, next, start, stop};
use io_api::{Advice, Event, FileEffect, FileOutcome, FileRef, IoErrorKind, Token};
use runtime::{MachineFactory, Node, Settings};

/// A node with one [`Shard`].
struct Disk {
    node: Node,
    shard: Shard,
}

/// A machine that performs the test's file effects and returns their outcomes.
struct Shard {
    requests: Sender<Vec<FileEffect<Token>>>,
    outcomes: Receiver<(Token, FileOutcome)>,
}

impl Disk {
    fn start() -> Self {
        // A busy test machine must not make the disk look slow.
        Self::with_slow_disk(base::Duration::from_secs(3600))
    }

    fn with_slow_disk(slow_disk: base::Duration) -> Self {
        let (node, [shard]) = start_shards(Settings { slow_disk, ..Settings::default() });
        Self { node, shard }
    }
}

impl std::ops::Deref for Disk {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

fn start_shards<const N: usize>(settings: Settings) -> (Node, [Shard; N]) {
    let mut threads = Vec::new();
    let shards = [(); N].map(|()| {
        let (shard, machine) = Shard::new();
        threads.push(machine);
        shard
    });
    (start(threads, settings), shards)
}

impl Shard {
    fn new() -> (Self, MachineFactory<u64>) {
        let (requests, requested) = channel::<Vec<FileEffect<Token>>>();
        let (sender, outcomes) = channel();
        // The test cannot send events to the machine, so it polls the channel every millisecond.
        let script = machine(move |now, event, effects| {
            if let Event::File { token, outcome } = event {
                sender.send((token, outcome)).expect("the test listens");
            }
            for batch in requested.try_iter() {
                batch.into_iter().for_each(|effect| effects.file(effect));
            }
            effects.push(io_api::Effect::WakeAt(now.mono + base::Duration::from_millis(1)));
        });
        (Self { requests, outcomes }, script)
    }

    fn batch(&self, effects: Vec<FileEffect<Token>>) {
        self.requests.send(effects).expect("the machine runs");
    }

    fn perform(&self, effect: FileEffect<Token>) -> FileOutcome {
        self.batch(vec![effect]);
        let (token, outcome) = next(&self.outcomes);
        assert_eq!(token, TOKEN);
        outcome
    }

    fn write(&self, file: &FileRef, position: u64, bytes: &[u8]) -> Result<(), io_api::IoError> {
        self.perform(write(file, position, bytes)).done()
    }

    fn read(&self, file: &FileRef, position: u64, length: u32) -> Result<Bytes, io_api::IoError> {
        let file = file.clone();
        self.perform(FileEffect::Read { token: TOKEN, file, position, length }).read()
    }
}

const TOKEN: Token = Token::from_bits(77);

fn write(file: &FileRef, position: u64, bytes: &[u8]) -> FileEffect<Token> {
    let middle = bytes.len() / 2;
    let parts =
        vec![Bytes::copy_from_slice(&bytes[..middle]), Bytes::copy_from_slice(&bytes[middle..])];
    FileEffect::Write { token: TOKEN, file: file.clone(), position, parts }
}

/// A directory on a real disk. The pages of a tmpfs cannot be evicted.
fn disk_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory")
}

fn kind<R: std::fmt::Debug>(result: Result<R, io_api::IoError>) -> IoErrorKind {
    result.expect_err("is refused").kind
}

#[test]
fn a_write_through_file_bypasses_the_page_cache_and_accepts_any_alignment() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let path = dir.path().join("journal");
    let file = FileRef::write_through(&path);
    let parts = vec![Bytes::from(vec![1; 100]), Bytes::from(vec![2; 65_436])];
    let mut expected = parts.concat();
    let write = FileEffect::Write { token: TOKEN, file: file.clone(), position: 0, parts };
    disk.perform(write).done().expect("writes");
    disk.perform(FileEffect::Sync { token: TOKEN, file: file.clone() }).done().expect("syncs");
    let open = uring::OpenFile::open(&path, false, &Default::default()).expect("opens");
    assert_eq!(open.residency(0, 65_536), uring::Residency::Cold);
    disk.write(&file, 7, b"odd").expect("writes");
    expected[7..10].copy_from_slice(b"odd");
    assert!(fs::read(&path).expect("reads") == expected);
}

#[test]
fn reads_return_written_data_up_to_eof_and_after_a_reopen() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let path = dir.path().join("a.log");
    let file = FileRef::new(&path);
    disk.write(&file, 0, b"hello world").expect("writes");
    disk.write(&file, 6, b"W").expect("writes");
    assert_eq!(disk.read(&file, 0, 100).expect("reads"), "hello World");
    assert_eq!(disk.read(&file, 6, 3).expect("reads"), "Wor");
    assert_eq!(disk.read(&file, 11, 3).expect("reads"), "");
    assert_eq!(disk.read(&file, 1 << 40, u32::MAX).expect("reads"), "");
    let again = FileRef::new(&path);
    assert_eq!(disk.read(&again, 0, u32::MAX).expect("reads"), "hello World");
    let file = again.clone();
    disk.perform(FileEffect::Sync { token: TOKEN, file }).done().expect("syncs");
    let directory = dir.path().to_owned();
    disk.perform(FileEffect::SyncDirectory { token: TOKEN, directory }).done().expect("syncs");
    let file = again.clone();
    let write_back = FileEffect::WriteBack { token: TOKEN, file, position: 0, length: 11 };
    disk.perform(write_back).done().expect("writes back");
    let nothing = FileEffect::Write { token: TOKEN, file: again, position: 3, parts: vec![] };
    disk.perform(nothing).done().expect("writes nothing");
    stop(disk.node);
    assert_eq!(fs::read(path).expect("exists"), b"hello World");
}

#[test]
fn truncation_frees_preallocated_space() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let path = dir.path().join("a.log");
    let file = FileRef::new(&path);
    let allocate =
        FileEffect::Allocate { token: TOKEN, file: file.clone(), position: 0, length: 4 << 20 };
    disk.perform(allocate).done().expect("allocates");
    disk.write(&file, 0, b"abcdef").expect("writes");
    let metadata = fs::metadata(&path).expect("exists");
    assert_eq!(metadata.len(), 6);
    assert!(metadata.blocks() * 512 >= 4 << 20);
    disk.perform(FileEffect::Truncate { token: TOKEN, file, length: 3 }).done().expect("truncates");
    let metadata = fs::metadata(&path).expect("exists");
    assert_eq!(metadata.len(), 3);
    assert!(metadata.blocks() * 512 < 4 << 20);
    let path = dir.path().to_owned();
    match disk.perform(FileEffect::Space { token: TOKEN, path }) {
        FileOutcome::Space(Ok(space)) => assert!(space.total_bytes >= space.usable_bytes),
        other => panic!("unexpected {other:?}"),
    }
    stop(disk.node);
}

#[test]
fn missing_paths_fail_with_not_found_and_are_not_created() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let path = dir.path().join("missing");
    let file = FileRef::new(&path);
    assert_eq!(kind(disk.read(&file, 0, 1)), IoErrorKind::NotFound);
    let sync = FileEffect::Sync { token: TOKEN, file: file.clone() };
    assert_eq!(kind(disk.perform(sync).done()), IoErrorKind::NotFound);
    let list = FileEffect::List { token: TOKEN, directory: path.clone() };
    assert_eq!(kind(disk.perform(list).listed()), IoErrorKind::NotFound);
    let sync = FileEffect::SyncDirectory { token: TOKEN, directory: path.clone() };
    assert_eq!(kind(disk.perform(sync).done()), IoErrorKind::NotFound);
    let to = dir.path().join("elsewhere");
    let rename = FileEffect::Rename { token: TOKEN, from: path.clone(), to, files: vec![] };
    assert_eq!(kind(disk.perform(rename).done()), IoErrorKind::NotFound);
    let space = FileEffect::Space { token: TOKEN, path: path.clone() };
    match disk.perform(space) {
        FileOutcome::Space(Err(error)) => assert_eq!(error.kind, IoErrorKind::NotFound),
        other => panic!("unexpected {other:?}"),
    }
    assert!(!path.exists());
    let deep = FileRef::new(path.join("deep"));
    assert_eq!(kind(disk.write(&deep, 0, b"x")), IoErrorKind::NotFound);
    let write_back =
        FileEffect::WriteBack { token: TOKEN, file: file.clone(), position: 0, length: 1 };
    assert_eq!(kind(disk.perform(write_back).done()), IoErrorKind::NotFound);
    // Removing a missing file succeeds, and advice on it produces no event.
    let advise = FileEffect::Advise { file, position: 0, length: 0, advice: Advice::WillNeed };
    disk.batch(vec![advise, FileEffect::Remove { token: TOKEN, path, files: Vec::new() }]);
    next(&disk.outcomes).1.done().expect("is gone");
    stop(disk.node);
}

#[test]
fn directories_are_made_listed_renamed_and_removed_and_files_follow() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let old = dir.path().join("topic-0");
    let new = dir.path().join("topic-0.deleted");
    for _ in 0..2 {
        let make = FileEffect::MakeDirectory { token: TOKEN, path: old.join("sub") };
        disk.perform(make).done().expect("makes");
    }
    let files = [FileRef::new(old.join("b.log")), FileRef::new(old.join("sub/a.log"))];
    for file in &files {
        disk.write(file, 0, b"1234").expect("writes");
    }
    let rename = FileEffect::Rename {
        token: TOKEN,
        from: old.clone(),
        to: new.clone(),
        files: files.to_vec(),
    };
    disk.perform(rename).done().expect("renames");
    assert_eq!(*files[1].path(), *new.join("sub/a.log"));
    files.iter().for_each(FileRef::close);
    assert_eq!(disk.read(&files[1], 0, 9).expect("reads"), "1234");
    let rename = FileEffect::Rename {
        token: TOKEN,
        from: new.join("b.log"),
        to: new.join("c.log"),
        files: vec![files[0].clone()],
    };
    disk.perform(rename).done().expect("renames");
    files[0].close();
    assert_eq!(disk.read(&files[0], 0, 9).expect("reads"), "1234");
    let list = FileEffect::List { token: TOKEN, directory: new.clone() };
    let entries = disk.perform(list).listed().expect("lists");
    let seen: Vec<_> = entries.iter().map(|e| (&e.name[..], e.is_directory, e.length)).collect();
    assert_eq!(seen, [("c.log", false, 4), ("sub", true, 0)]);
    let remove = FileEffect::Remove { token: TOKEN, path: new.clone(), files: Vec::new() };
    disk.perform(remove).done().expect("removes");
    assert!(!new.exists());
    // An open file stays readable after it is unlinked.
    assert_eq!(disk.read(&files[0], 0, 9).expect("reads"), "1234");
    stop(disk.node);
}

#[test]
fn a_tree_is_removed_with_its_links_and_the_space_of_its_open_files() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let (tree, outside) = (dir.path().join("tree"), dir.path().join("beside"));
    fs::create_dir_all(tree.join("a/b")).expect("makes");
    fs::create_dir(&outside).expect("makes");
    fs::write(outside.join("kept"), b"x").expect("writes");
    std::os::unix::fs::symlink(&outside, tree.join("a/link")).expect("links");
    let files: Vec<_> = ["1", "a/2", "a/b/3"].map(|name| FileRef::new(tree.join(name))).into();
    for file in &files {
        disk.write(file, 0, b"1234").expect("writes");
    }
    let remove = FileEffect::Remove { token: TOKEN, path: tree.clone(), files: files.clone() };
    disk.perform(remove).done().expect("removes");
    assert!(!tree.exists() && outside.join("kept").exists());
    // An open handle would keep the space allocated.
    assert!(files.iter().all(|file| file.handle().is_none()));
    stop(disk.node);
}

#[test]
fn discarded_files_of_any_size_disappear_and_a_reader_keeps_its_data() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let mut readers = Vec::new();
    fs::create_dir(dir.path().join("log")).expect("makes");
    for (name, length) in [("small", 4), ("large", 40 << 20), ("read", 40 << 20), ("log", 9 << 20)]
    {
        let path = dir.path().join(name);
        let file = FileRef::new(if name == "log" { path.join("segment") } else { path.clone() });
        disk.write(&file, length - 4, b"1234").expect("writes");
        readers.extend((name == "read").then(|| fs::File::open(&*file.path()).expect("opens")));
        let discard = FileEffect::Discard { token: TOKEN, path, files: vec![file] };
        disk.perform(discard).done().expect("discards");
    }
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    let directory = || FileEffect::List { token: TOKEN, directory: dir.path().into() };
    while !disk.perform(directory()).listed().is_ok_and(|entries| entries.is_empty()) {
        assert!(std::time::Instant::now() < deadline, "the files stay");
    }
    stop(disk.node);
    assert_eq!(readers[0].metadata().expect("is open").len(), 40 << 20);
}

#[test]
fn discarded_files_are_freed_at_the_scheduled_rate() {
    let ((disk, machine), dir) = (Shard::new(), disk_dir());
    let ((sender, samples), (lift, lifted)) = (channel(), channel::<()>());
    let budget = io_api::DiskBudget::default();
    let scheduler = fixture::scheduler(machine, move |sample| {
        let _ = sender.send(sample.disks[0]);
        let is_limited = lifted.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty);
        let limits = is_limited.then_some(io_api::ClassLimits { floor: 1, read_bytes: 1 });
        budget.set(io_api::Instant::ZERO, 1e12, |_| limits);
        io_api::IoRates { budgets: vec![budget.clone()], ..Default::default() }
    });
    let settings = Settings { disks: vec![dir.path().into()], ..Settings::default() };
    let (node, path) = (start(vec![scheduler], settings), dir.path().join("a"));
    // A process that another test is starting could inherit a descriptor of this one.
    let created = Command::new("truncate").arg("-s300M").arg(&path).status();
    assert!(created.expect("runs").success());
    let sync = FileEffect::SyncDirectory { token: TOKEN, directory: dir.path().into() };
    disk.perform(sync).done().expect("syncs");
    let discard = FileEffect::Discard { token: TOKEN, path: path.clone(), files: Vec::new() };
    disk.perform(discard).done().expect("discards");
    let samples = || std::iter::repeat_with(|| next(&samples)).take(300);
    let held = samples().filter(|it| it.pending_removal_bytes > 100 << 20).nth(3);
    assert_eq!(held.expect("the file waits").syncs.0, 1);
    drop(lift);
    assert!(samples().any(|it| it.pending_removal_bytes == 0) && !path.exists());
    stop(node);
}

/// Runs an ignored test in a process of an unprivileged user, since root bypasses permissions.
fn run_unprivileged(program: &Path, name: &str, dir: &Path) {
    let mut setpriv = Command::new("setpriv");
    if rustix::process::geteuid().is_root() {
        setpriv.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
    }
    let status = setpriv
        .arg(program)
        .args(["--exact", name, "--ignored", "--nocapture"])
        .env("TEST_DIR", dir)
        .status()
        .expect("setpriv runs");
    assert!(status.success(), "{status}");
}

/// Copies the test binary for another user. A subprocess does it: a concurrent fork could inherit a
/// descriptor that is open for writing, and `exec` would then fail with `ETXTBSY`.
fn copied_test(dir: &Path) -> PathBuf {
    let copy = dir.join("program");
    let mut install = Command::new("install");
    install.args(["-m", "755"]).arg(std::env::current_exe().expect("a path")).arg(&copy);
    assert!(install.status().expect("install runs").success());
    copy
}

#[test]
fn permission_errors_are_reported_and_read_only_files_are_readable() {
    let dir = tempfile::tempdir().expect("a directory");
    let program = copied_test(dir.path());
    fs::write(dir.path().join("readable"), b"words").expect("writes");
    fs::write(dir.path().join("secret"), b"words").expect("writes");
    fs::create_dir(dir.path().join("kept")).expect("makes");
    fs::write(dir.path().join("kept/words"), b"words").expect("writes");
    let permit = |(name, mode)| {
        fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
    };
    [("readable", 0o444), ("secret", 0), ("kept", 0o555), ("", 0o555)].into_iter().for_each(permit);
    run_unprivileged(&program, "permissions_of_an_unprivileged_user", dir.path());
    [("kept", 0o755), ("", 0o755)].into_iter().for_each(permit);
}

#[test]
#[ignore = "run without privileges by the test above"]
fn permissions_of_an_unprivileged_user() {
    let dir = PathBuf::from(std::env::var_os("TEST_DIR").expect("given"));
    let disk = Disk::start();
    let readable = FileRef::new(dir.join("readable"));
    assert_eq!(disk.read(&readable, 0, 9).expect("may be read"), "words");
    assert_eq!(kind(disk.write(&readable, 0, b"x")), IoErrorKind::Permission);
    let sync = FileEffect::Sync { token: TOKEN, file: readable };
    disk.perform(sync).done().expect("syncs");
    let secret = FileRef::new(dir.join("secret"));
    assert_eq!(kind(disk.read(&secret, 0, 9)), IoErrorKind::Permission);
    let remove = FileEffect::Remove { token: TOKEN, path: dir.join("kept"), files: Vec::new() };
    assert_eq!(kind(disk.perform(remove).done()), IoErrorKind::Permission);
    let new = FileRef::new(dir.join("new"));
    assert_eq!(kind(disk.write(&new, 0, b"x")), IoErrorKind::Permission);
    let make = FileEffect::MakeDirectory { token: TOKEN, path: dir.join("d") };
    assert_eq!(kind(disk.perform(make).done()), IoErrorKind::Permission);
    stop(disk.node);
}

#[test]
fn full_disk_reports_no_space_and_stays_readable() {
    let mut shell = Command::new("unshare");
    let dir = tempfile::tempdir().expect("a directory");
    shell.args(["--map-root-user", "--mount", "sh"]).env("TEST_DIR", dir.path());
    fixture::in_shell(shell, r#"mount -t tmpfs -o size=1m none "$TEST_DIR""#, "small_disk_fills");
}

#[test]
#[ignore = "run in a mount namespace by the test above"]
fn small_disk_fills() {
    let (disk, dir) = (Disk::start(), PathBuf::from(std::env::var_os("TEST_DIR").expect("given")));
    let file = FileRef::new(dir.join("a.log"));
    disk.write(&file, 0, &[1; 600 << 10]).expect("writes");
    assert_eq!(kind(disk.write(&file, 600 << 10, &[2; 600 << 10])), IoErrorKind::NoSpace);
    let allocate =
        FileEffect::Allocate { token: TOKEN, file: file.clone(), position: 0, length: 2 << 20 };
    assert_eq!(kind(disk.perform(allocate).done()), IoErrorKind::NoSpace);
    assert_eq!(disk.read(&file, 0, 600 << 10).expect("reads"), vec![1; 600 << 10]);
    let truncate = FileEffect::Truncate { token: TOKEN, file: file.clone(), length: 0 };
    disk.perform(truncate).done().expect("truncates");
    disk.write(&file, 0, &[3; 900 << 10]).expect("there is room again");
    // tmpfs lacks `RWF_NOWAIT`, so a disk thread performs this read.
    assert_eq!(disk.read(&file, 100, 800 << 10).expect("reads"), vec![3; 800 << 10]);
    stop(disk.node);
}

#[test]
fn cached_and_cold_ranges_are_told_apart_on_overlayfs() {
    let (mut shell, dir) = (Command::new("unshare"), disk_dir());
    shell.args(["--map-root-user", "--mount", "sh"]).env("TEST_DIR", dir.path());
    let mount = r#"(cd "$TEST_DIR" && mkdir lower upper work merged &&
        mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none merged)"#;
    fixture::in_shell(shell, mount, "residency_on_overlayfs");
}

#[test]
#[ignore = "run in a mount namespace by the test above"]
fn residency_on_overlayfs() {
    let path = PathBuf::from(std::env::var_os("TEST_DIR").expect("given")).join("merged/a.log");
    let file = uring::OpenFile::open(&path, true, &Default::default()).expect("opens");
    file.write(&[vec![1; 1 << 20].into()], 0).expect("writes");
    file.truncate(64 << 20).expect("grows");
    assert_eq!(file.residency(5_000, (1 << 20) - 5_000), uring::Residency::Resident);
    assert_eq!(file.residency(5_000, 32 << 20), uring::Residency::Cold);
}

#[test]
fn a_cold_file_is_read_by_a_disk_thread_and_later_effects_do_not_overtake() {
    const LENGTH: usize = 8 << 20;
    let (disk, dir) = (Disk::start(), disk_dir());
    let file = FileRef::new(dir.path().join("a.log"));
    let expected: Vec<u8> = (0..LENGTH).map(|n| (n / 1000) as u8).collect();
    for round in 0..10 {
        disk.write(&file, 0, &expected).expect("writes");
        disk.perform(FileEffect::Sync { token: TOKEN, file: file.clone() }).done().expect("syncs");
        let evict = |length| FileEffect::Advise {
            file: file.clone(),
            position: 0,
            length,
            advice: Advice::DontNeed,
        };
        // Advice has no outcome, so await a later effect instead.
        disk.batch(vec![evict(0)]);
        disk.read(&file, u64::from(u32::MAX), 1).expect("reads nothing");
        let read = |position, length| FileEffect::Read {
            token: TOKEN,
            file: file.clone(),
            position,
            length,
        };
        let length = LENGTH as u32;
        let requested = vec![
            read(0, length),
            write(&file, LENGTH as u64 / 2, b"changed"),
            read(LENGTH as u64 / 2, 7),
            FileEffect::Truncate { token: TOKEN, file: file.clone(), length: 10 },
            read(5, 100),
        ];
        let numbered = requested.into_iter().zip(0..);
        disk.batch(numbered.map(|(effect, n)| effect.map(|_| Token::from_bits(n))).collect());
        // A write can complete before a read that has already passed its range.
        let outcomes = (0..5).map(|_| next(&disk.outcomes));
        let outcomes: base::SortedMap<_, _> = outcomes.collect();
        let mut outcomes = outcomes.into_values();
        let first = outcomes.next().expect("five").read().expect("reads");
        assert!(first == expected, "round {round}: the first read saw a later change");
        outcomes.next().expect("five").done().expect("writes");
        assert_eq!(outcomes.next().expect("five").read().expect("reads"), "changed");
        outcomes.next().expect("five").done().expect("truncates");
        assert_eq!(outcomes.next().expect("five").read().expect("reads"), expected[5..10]);
    }
    stop(disk.node);
}

#[test]
fn allocation_and_truncation_block_later_effects_on_the_file() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let [busy, other] = ["a.log", "b.log"].map(|name| FileRef::new(dir.path().join(name)));
    // The first write of a file is never inline.
    [&busy, &other].into_iter().for_each(|file| disk.write(file, 0, b"x").expect("writes"));
    for round in 0..20 {
        let (file, position, length) = (busy.clone(), round << 20, 4 << 20);
        let requested = vec![
            FileEffect::Allocate { token: TOKEN, file, position, length },
            write(&busy, round << 20, b"first"),
            FileEffect::Truncate { token: TOKEN, file: busy.clone(), length: (round << 20) + 3 },
            write(&busy, (round << 20) + 3, b"lly"),
            write(&other, 0, b"else"),
            FileEffect::Sync { token: TOKEN, file: busy.clone() },
        ];
        let numbered = requested.into_iter().zip(0..);
        disk.batch(numbered.map(|(effect, n)| effect.map(|_| Token::from_bits(n))).collect());
        let mut order = Vec::new();
        for _ in 0..6 {
            let (token, outcome) = next(&disk.outcomes);
            outcome.done().expect("there is room");
            order.push(token.to_bits());
        }
        assert_eq!(order[0], 4, "another file waits for nothing: {order:?}");
        assert_eq!(order[1..], [0, 1, 2, 3, 5]);
        assert_eq!(disk.read(&busy, round << 20, 10).expect("reads"), "firlly");
    }
    stop(disk.node);
}

#[test]
fn writes_to_a_slow_disk_keep_their_order_on_disk_threads() {
    // Every inline write is too slow.
    let (disk, dir) = (Disk::with_slow_disk(base::Duration::ZERO), disk_dir());
    let file = FileRef::new(dir.path().join("a.log"));
    let read = FileEffect::Read { token: TOKEN, file: file.clone(), position: 0, length: 2 };
    let rounds = (0..200).flat_map(|round| [write(&file, 0, &[round; 2]), read.clone()]);
    disk.batch(rounds.collect());
    for round in 0..200 {
        next(&disk.outcomes).1.done().expect("writes");
        assert_eq!(next(&disk.outcomes).1.read().expect("reads"), [round; 2][..]);
    }
    stop(disk.node);
}

#[test]
fn the_large_writes_of_a_shard_take_one_disk_thread_at_a_time() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let writes = [16 << 20].into_iter().chain([64 << 10; 7]).zip(0..).map(|(length, index)| {
        let file = FileRef::new(dir.path().join(format!("{index}")));
        // This opens the file. Its first write then goes to a disk thread.
        let open = FileEffect::Truncate { token: TOKEN, file: file.clone(), length: 0 };
        disk.perform(open).done().unwrap();
        let (token, parts) = (Token::from_bits(index), vec![vec![7; length].into()]);
        FileEffect::Write { token, file, position: 0, parts }
    });
    disk.batch(writes.collect());
    for index in 0..8 {
        let (token, outcome) = next(&disk.outcomes);
        assert_eq!((token, outcome.done()), (Token::from_bits(index), Ok(())));
    }
    stop(disk.node);
}

#[test]
fn appends_beside_a_sync_move_to_disk_threads_and_keep_their_order() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let (file, mut expected) = (FileRef::new(dir.path().join("a.log")), Vec::new());
    let has_moved = (0..200).any(|_| {
        // A turn's syncs start after its writes, so only the second batch can meet them.
        for outcomes in [1, 199] {
            let mut effects = Vec::new();
            for number in 0..50 {
                effects.push(write(&file, expected.len() as u64, &[number; 1_000]));
                effects.push(FileEffect::Sync { token: TOKEN, file: file.clone() });
                expected.extend([number; 1_000]);
            }
            disk.batch(effects);
            (0..outcomes).for_each(|_| next(&disk.outcomes).1.done().expect("succeeds"));
        }
        disk.node.counters()[0].1.contended_writes > 0
    });
    assert!(has_moved);
    assert!(fs::read(file.path()).expect("reads") == expected);
    stop(disk.node);
}

#[test]
fn effects_on_paths_keep_their_order_with_opens() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let token = TOKEN;
    for round in 0..50 {
        let [from, to] = ["new", "renamed"].map(|it| dir.path().join(format!("{it}-{round}")));
        let file = FileRef::new(from.join("a.log"));
        disk.batch(vec![
            FileEffect::MakeDirectory { token, path: from.clone() },
            write(&file, 0, b"words"),
            FileEffect::SyncDirectory { token, directory: from.clone() },
            FileEffect::Rename { token, from, to: to.clone(), files: vec![file.clone()] },
            FileEffect::Sync { token, file },
        ]);
        (0..5).for_each(|_| next(&disk.outcomes).1.done().expect("its path exists"));
        assert_eq!(fs::read(to.join("a.log")).expect("exists"), b"words");
    }
    stop(disk.node);
}

#[test]
fn a_sync_of_a_directory_is_shared_only_with_those_right_before_it() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let (path, token) = (dir.path().join("new"), Token::from_bits);
    let sync = |id, directory: &std::path::Path| FileEffect::SyncDirectory {
        token: token(id),
        directory: directory.into(),
    };
    let create = FileEffect::MakeDirectory { token: token(3), path: path.clone() };
    disk.batch(vec![
        sync(0, dir.path()),
        sync(1, &path),
        sync(2, &path),
        create,
        sync(4, &path),
        sync(5, &path),
    ]);
    let mut succeeded = [None; 6];
    for (token, outcome) in (0..6).map(|_| next(&disk.outcomes)) {
        succeeded[token.to_bits() as usize] = Some(outcome.done().is_ok());
    }
    assert_eq!(succeeded, [true, false, false, true, true, true].map(Some));
    stop(disk.node);
}

#[test]
fn file_replaced_by_a_rename_is_closed() {
    let (disk, dir) = (Disk::start(), disk_dir());
    let [from, to] = ["a.tmp", "a"].map(|name| dir.path().join(name));
    for round in 0..50 {
        disk.write(&FileRef::new(&from), 0, &[round; 4096]).expect("writes");
        let (from, to, files) = (from.clone(), to.clone(), Vec::new());
        disk.perform(FileEffect::Rename { token: TOKEN, from, to, files }).done().expect("renames");
        assert_eq!(fs::read(dir.path().join("a")).expect("exists"), [round; 4096]);
    }
    let is_ours = |entry: std::io::Result<fs::DirEntry>| {
        let open = fs::read_link(entry.expect("listed").path()).unwrap_or_default();
        open.starts_with(dir.path()) && open.to_string_lossy().ends_with("(deleted)")
    };
    let deadline = std::time::Instant::now() + fixture::TIMEOUT;
    while fs::read_dir("/proc/self/fd").expect("Linux").any(is_ours) {
        assert!(std::time::Instant::now() < deadline, "the replaced file stays open");
        std::thread::yield_now();
    }
    stop(disk.node);
}

#[test]
fn files_beyond_the_limit_are_closed_when_idle_and_opened_again() {
    fixture::with_few_descriptors("few_open_files");
}

#[test]
fn effects_wait_for_descriptors_and_keep_their_order() {
    fixture::with_few_descriptors("no_open_files");
}

#[test]
#[ignore = "run with few open files by the test above"]
fn no_open_files() {
    let temp = disk_dir();
    let dir = temp.path().to_owned();
    let disk = Disk::start();
    let path = dir.join("a.log");
    let (file, other) = (FileRef::new(&path), FileRef::new(dir.join("b.log")));
    // Wait until the node has started and opened its own descriptors.
    drop(disk.perform(FileEffect::Space { token: TOKEN, path: dir.clone() }));
    let mut taken = Vec::new();
    while let Ok(null) = fs::File::open("/dev/null") {
        taken.push(null);
    }
    let name = Token::from_bits;
    disk.batch(vec![
        write(&file, 0, b"first"),
        FileEffect::List { token: name(1), directory: dir.clone() },
        write(&file, 0, b"later"),
        FileEffect::Read { token: name(2), file: file.clone(), position: 0, length: 9 },
        FileEffect::Sync { token: name(3), file: file.clone() },
        write(&other, 0, b"other"),
        // `statvfs` needs no descriptor.
        FileEffect::Space { token: name(4), path: dir.clone() },
    ]);
    let (first, outcome) = next(&disk.outcomes);
    assert_eq!(first, name(4), "{outcome:?}");
    drop(taken);
    let outcomes: Vec<_> = (0..6).map(|_| next(&disk.outcomes)).collect();
    for (token, outcome) in outcomes {
        match outcome {
            FileOutcome::Read(bytes) => assert_eq!(bytes.expect("reads"), "later"),
            FileOutcome::Done(done) => done.unwrap_or_else(|error| panic!("{token:?}: {error}")),
            FileOutcome::Listed(list) => drop(list.expect("is listed")),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(disk.read(&file, 0, 9).expect("reads"), "later");
    stop(disk.node);
}

#[test]
#[ignore = "run with few open files by the test above"]
fn few_open_files() {
    let temp = disk_dir();
    let dir = temp.path().to_owned();
    let disk = Disk::start();
    let files: Vec<FileRef> =
        (0..500).map(|n| FileRef::new(dir.join(format!("{n}.log")))).collect();
    for round in 0..3_u64 {
        for (n, file) in files.iter().enumerate() {
            disk.write(file, round * 10, format!("{n:10}").as_bytes()).expect("writes");
        }
    }
    for (n, file) in files.iter().enumerate() {
        assert_eq!(disk.read(file, 10, 10).expect("reads"), format!("{n:10}"));
    }
    let open = fs::read_dir("/proc/self/fd").expect("a listing").count();
    assert!(open < 100, "{open} files are open");
    // A disk thread closes a file once its last reference is dropped.
    drop(files);
    disk.read(&FileRef::new(dir.join("0.log")), 0, 1).expect("reads");
    let deadline = std::time::Instant::now() + fixture::TIMEOUT;
    while fs::read_dir("/proc/self/fd").expect("a listing").count() >= 30 {
        assert!(std::time::Instant::now() < deadline, "the files stay open");
        std::thread::yield_now();
    }
    stop(disk.node);
}

fn descriptors_below(directory: &Path) -> usize {
    let open = fs::read_dir("/proc/self/fd").expect("Linux").flatten();
    open.flat_map(|it| fs::read_link(it.path())).filter(|it| it.starts_with(directory)).count()
}

#[test]
fn an_idle_file_can_be_taken_over_by_another_core() {
    let (dir, token) = (disk_dir(), TOKEN);
    let settings = Settings { disks: vec![dir.path().into()], ..Settings::default() };
    let (node, shards) = start_shards::<3>(settings);
    let (file, mut expected) = (FileRef::new(dir.path().join("0.log")), Vec::new());
    for (round, shard) in (1..=12_u8).zip(shards.iter().cycle()) {
        let (position, block, file) = (expected.len() as u64, [round; 5000], || file.clone());
        let (from, to) = (file().path().to_path_buf(), dir.path().join(format!("{round}.log")));
        shard.batch(vec![
            FileEffect::Allocate { token, file: file(), position, length: 1 << 20 },
            write(&file(), position, &block),
            FileEffect::WriteBack { token, file: file(), position, length: 5000 },
            FileEffect::Sync { token, file: file() },
        ]);
        (0..4).for_each(|_| next(&shard.outcomes).1.done().expect("succeeds"));
        let rename = FileEffect::Rename { token, from, to: to.clone(), files: vec![file()] };
        shard.perform(rename).done().expect("renames");
        expected.extend(block);
        assert!(shard.read(&file(), 0, u32::MAX).expect("reads") == expected);
        assert!(fs::read(to).expect("exists") == expected);
        if round % 4 == 2 {
            file().close();
        }
    }
    let (path, files) = (file.path().to_path_buf(), vec![file.clone()]);
    shards[0].perform(FileEffect::Remove { token, path, files }).done().expect("removes");
    stop(node);
    assert_eq!((descriptors_below(dir.path()), file.handle().is_none()), (0, true));
}

#[test]
fn a_busy_core_gets_the_descriptors_that_an_idle_one_holds() {
    fixture::with_few_descriptors("descriptors_of_an_idle_core");
}

#[test]
#[ignore = "run with few open files by the test above"]
fn descriptors_of_an_idle_core() {
    let ((node, [idle, busy]), dir) = (start_shards(Settings::default()), disk_dir());
    let files = |name, count| {
        Vec::from_iter((0..count).map(|n| FileRef::new(dir.path().join(format!("{name}-{n}")))))
    };
    // Data files may have 50 descriptors.
    let (stale, hot) = (files("stale", 45), files("hot", 25));
    stale.iter().for_each(|file| idle.write(file, 0, b"x").expect("writes"));
    hot.iter().for_each(|file| busy.write(file, 0, b"x").expect("writes"));
    let open = |files: &[FileRef]| files.iter().filter(|file| file.handle().is_some()).count();
    assert_eq!(open(&hot), hot.len());
    assert!(open(&stale) <= 26);
    assert_eq!(busy.read(&stale[0], 0, 9).expect("opens it again"), "x");
    stop(node);
}

#[test]
fn a_stalled_disk_takes_a_bounded_number_of_threads_and_delays_no_other() {
    fixture::in_own_process("true", "stalled_disk_of_many_shards");
}

#[test]
#[ignore = "run by the test above, so that it can count the threads"]
fn stalled_disk_of_many_shards() {
    const SHARDS: usize = 24;
    let ([stalled, healthy], token) = ([disk_dir(), disk_dir()], TOKEN);
    let disks = vec![stalled.path().into(), healthy.path().into()];
    let settings =
        Settings { disks, urgent_shard: Some(io_api::ShardId(0)), ..Settings::default() };
    let (node, [urgent, shards @ ..]) = start_shards::<SHARDS>(settings);
    // Opening a pipe waits for its writer.
    let pipe = stalled.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo runs").success());
    let write_and_sync = |shard: &Shard, path: PathBuf| {
        let file = FileRef::new(path);
        shard.write(&file, 0, b"x").expect("writes");
        shard.perform(FileEffect::Sync { token, file }).done().expect("syncs");
    };
    for shard in &shards {
        shard.batch(vec![FileEffect::SyncDirectory { token, directory: pipe.clone() }]);
        write_and_sync(shard, healthy.path().join("log"));
    }
    write_and_sync(&urgent, stalled.path().join("metadata"));
    let tasks = fs::read_dir("/proc/self/task").expect("Linux").flatten();
    let names = Vec::from_iter(tasks.flat_map(|it| fs::read_to_string(it.path().join("comm"))));
    let count = |prefix| names.iter().filter(|name| name.starts_with(prefix)).count();
    assert!(count("disk-io") < SHARDS && count("iou-wrk") == 0, "{names:?}");
    let _writer = fs::OpenOptions::new().write(true).open(&pipe).expect("opens");
    for shard in &shards {
        assert_eq!(kind(next(&shard.outcomes).1.done()), IoErrorKind::Other);
    }
    stop(node);
}
