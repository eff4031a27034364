//! One node's file system, with a cached and a durable version of each file and directory.
//!
//! Operations are instantaneous. `storage` adds latency and random errors.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Weak};

use base::Random;
use io_api::{DirectoryEntry, IoError, IoErrorKind, IoResult, Space};

use crate::content::{Content, Flushed};
use crate::fault::Survivors;

/// Unreachable inodes are freed after this many allocations.
const SWEEP_EVERY_INODES: usize = 256;

/// An open file, which stays readable after it is unlinked.
#[derive(Debug)]
pub(crate) struct OpenFile {
    pub(crate) inode: Inode,
}

/// An inode number. It is never reused.
pub(crate) type Inode = u32;

const ROOT: Inode = 0;

/// The file system of one node.
#[derive(Debug)]
pub struct Disk {
    nodes: BTreeMap<Inode, Node>,
    next_inode: Inode,
    created_since_sweep: usize,
    pending: Vec<EntryChange>,
    capacity_bytes: u64,
}

#[derive(Debug)]
enum Node {
    File { content: Content, open: Weak<OpenFile>, modified_ms: i64 },
    Directory { live: BTreeMap<String, Inode>, durable: BTreeMap<String, Inode>, modified_ms: i64 },
}

type Name = (Inode, String);

/// A change of directory entries that is not yet durable.
#[derive(Clone, Debug)]
enum EntryChange {
    Link { name: Name, inode: Inode },
    Unlink { name: Name },
    Rename { from: Name, to: Name, inode: Inode },
}

impl EntryChange {
    fn names(&self) -> impl Iterator<Item = &Name> {
        let (first, second) = match self {
            EntryChange::Link { name, .. } | EntryChange::Unlink { name } => (name, None),
            EntryChange::Rename { from, to, .. } => (from, Some(to)),
        };
        std::iter::once(first).chain(second)
    }
}

impl Disk {
    pub(crate) fn new(capacity_bytes: u64) -> Self {
        let mut disk = Self {
            nodes: BTreeMap::new(),
            next_inode: ROOT + 1,
            created_since_sweep: 0,
            pending: Vec::new(),
            capacity_bytes,
        };
        disk.nodes.insert(ROOT, empty_directory(0));
        disk
    }

    /// Creates a durable file and its parent directories, for test setup.
    ///
    /// # Panics
    /// If a parent is not a directory.
    pub fn install(&mut self, path: &Path, bytes: &[u8]) {
        if let Some(parent) = path.parent() {
            self.install_directory(parent);
        }
        let inode = self.add_inode(Node::File {
            content: Content::durable(bytes.to_vec()),
            open: Weak::new(),
            modified_ms: 0,
        });
        let name = self.name_of(path, "install").expect("the parent directory exists");
        self.link(name, inode, 0);
        self.sync_all_entries();
    }

    /// Durably removes a file or a directory tree, as an operator might while the node is down.
    ///
    /// # Panics
    /// If `path` is the root.
    pub fn uninstall(&mut self, path: &Path) {
        self.remove(path, 0).expect("the path is not the root");
        self.sync_all_entries();
    }

    /// Creates a durable directory and its parents, for test setup.
    ///
    /// # Panics
    /// If a component of `path` is a file.
    pub fn install_directory(&mut self, path: &Path) {
        self.make_directory(path, 0).expect("no component is a file");
        self.sync_all_entries();
    }

    /// The bytes of a file as a reader would see them now, for tests and checkers.
    pub fn peek(&self, path: &Path) -> Option<&[u8]> {
        match self.nodes.get(&self.find(path)?)? {
            Node::File { content, .. } => Some(content.bytes()),
            Node::Directory { .. } => None,
        }
    }

    /// The paths of all files, in order, for tests and checkers.
    pub fn files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        self.collect_files(ROOT, Path::new("/"), &mut files);
        files
    }

    /// The files that a power loss would leave if it kept nothing unsynced, for checkers.
    pub fn durable_files(&self) -> Vec<(PathBuf, &[u8])> {
        let (mut files, mut unvisited) = (Vec::new(), vec![(PathBuf::from("/"), ROOT)]);
        while let Some((path, inode)) = unvisited.pop() {
            match &self.nodes[&inode] {
                Node::File { content, .. } => files.push((path, content.durable_bytes())),
                Node::Directory { durable, .. } => {
                    unvisited.extend(durable.iter().map(|(name, child)| (path.join(name), *child)));
                }
            }
        }
        files
    }

    /// A snapshot of the frozen file system, which has every write so far and no open files.
    pub fn snapshot(&self) -> Self {
        let copy = |node: &Node| match node {
            Node::File { content, modified_ms, .. } => Node::File {
                content: Content::durable(content.bytes().to_vec()),
                open: Weak::new(),
                modified_ms: *modified_ms,
            },
            Node::Directory { live, modified_ms, .. } => Node::Directory {
                live: live.clone(),
                durable: live.clone(),
                modified_ms: *modified_ms,
            },
        };
        let nodes = self.nodes.iter().map(|(inode, node)| (*inode, copy(node))).collect();
        Self { nodes, pending: Vec::new(), ..*self }
    }

    /// Sets the size of the disk. Writes beyond it fail with ENOSPC.
    pub fn set_capacity_bytes(&mut self, capacity_bytes: u64) {
        self.capacity_bytes = capacity_bytes;
    }

    /// The space in use. An unlinked file frees its space once it is closed.
    pub fn used_bytes(&self) -> u64 {
        let mut named = BTreeSet::new();
        let mut unvisited = vec![ROOT];
        while let Some(inode) = unvisited.pop() {
            named.insert(inode);
            unvisited.extend(self.entries(inode).into_iter().flat_map(BTreeMap::values));
        }
        let sizes = self.nodes.iter().map(|(inode, node)| match node {
            Node::File { content, open, .. }
                if named.contains(inode) || open.strong_count() > 0 =>
            {
                content.space_bytes()
            }
            _ => 0,
        });
        sizes.sum()
    }

    /// Silently corrupts one bit of a file, in the page cache and on the disk.
    ///
    /// # Panics
    /// If there is no such byte.
    pub fn flip_bit(&mut self, path: &Path, position: usize) {
        let inode = self.find(path).expect("the file exists");
        self.content(inode).flip_bit(position);
    }

    /// Opens a file. `create` acts like `O_CREAT`.
    pub(crate) fn open(
        &mut self,
        path: &Path,
        create: bool,
        wall_ms: i64,
    ) -> IoResult<Arc<OpenFile>> {
        let inode = match self.find(path) {
            Some(inode) => inode,
            None if create => {
                let name = self.name_of(path, "open")?;
                let content = Content::default();
                let inode =
                    self.add_inode(Node::File { content, open: Weak::new(), modified_ms: wall_ms });
                self.link(name, inode, wall_ms);
                inode
            }
            None => return Err(not_found("open", path)),
        };
        match self.nodes.get_mut(&inode) {
            Some(Node::File { open, .. }) => Ok(open.upgrade().unwrap_or_else(|| {
                let handle = Arc::new(OpenFile { inode });
                *open = Arc::downgrade(&handle);
                handle
            })),
            _ => Err(error(IoErrorKind::Other, "open", path, "Is a directory")),
        }
    }

    /// Reads up to `length` bytes of an open file.
    pub(crate) fn read(&self, inode: Inode, position: u64, length: usize) -> &[u8] {
        let Some(Node::File { content, .. }) = self.nodes.get(&inode) else {
            panic!("open inode {inode} was freed");
        };
        let bytes = content.bytes();
        let start = usize::try_from(position).map_or(bytes.len(), |start| start.min(bytes.len()));
        &bytes[start..bytes.len().min(start.saturating_add(length))]
    }

    /// Whether a file still exists, under a name or held open.
    pub(crate) fn has_file(&self, inode: Inode) -> bool {
        matches!(self.nodes.get(&inode), Some(Node::File { .. }))
    }

    /// A full disk causes a short write and an error. `path` is only for the error message.
    pub(crate) fn write(
        &mut self,
        inode: Inode,
        position: u64,
        bytes: &[u8],
        wall_ms: i64,
        path: &Path,
    ) -> IoResult<()> {
        let end = position + bytes.len() as u64;
        let missing = end.saturating_sub(self.content(inode).space_bytes());
        let excess = if missing == 0 { 0 } else { missing.saturating_sub(self.free_bytes()) };
        let fits =
            bytes.len() - usize::try_from(excess).map_or(bytes.len(), |n| n.min(bytes.len()));
        let start = usize::try_from(position).expect("files of a simulation fit in memory");
        self.content(inode).write(start, &bytes[..fits]);
        self.touch(inode, wall_ms);
        if fits < bytes.len() { Err(no_space("write to", path)) } else { Ok(()) }
    }

    /// Preallocates a file up to `end`, like `fallocate`.
    pub(crate) fn allocate(&mut self, inode: Inode, end: u64, path: &Path) -> IoResult<()> {
        let missing = end.saturating_sub(self.content(inode).space_bytes());
        if missing > self.free_bytes() {
            return Err(no_space("allocate space for", path));
        }
        self.content(inode).allocate(end);
        Ok(())
    }

    pub(crate) fn truncate(&mut self, inode: Inode, length: u64, wall_ms: i64) {
        let length = usize::try_from(length).expect("files of a simulation fit in memory");
        self.content(inode).truncate(length);
        self.touch(inode, wall_ms);
    }

    pub(crate) fn set_modified(&mut self, path: &Path, modified_ms: i64) -> IoResult<()> {
        let inode = self.find(path).ok_or_else(|| not_found("set the time of", path))?;
        self.touch(inode, modified_ms);
        Ok(())
    }

    pub(crate) fn content(&mut self, inode: Inode) -> &mut Content {
        match self.nodes.get_mut(&inode) {
            Some(Node::File { content, .. }) => content,
            _ => panic!("open inode {inode} was freed"),
        }
    }

    /// Makes a directory's pending entry changes durable, and the earlier ones that they depend on.
    pub(crate) fn sync_directory(&mut self, path: &Path) -> IoResult<()> {
        let directory = self.find(path).ok_or_else(|| not_found("sync", path))?;
        let pending = std::mem::take(&mut self.pending);
        let mut needed: BTreeSet<Name> = BTreeSet::new();
        let mut chosen = vec![false; pending.len()];
        for (change, chosen) in pending.iter().zip(&mut chosen).rev() {
            *chosen = change.names().any(|name| name.0 == directory || needed.contains(name));
            if *chosen {
                needed.extend(change.names().cloned());
            }
        }
        for (change, chosen) in pending.into_iter().zip(chosen) {
            if chosen {
                self.make_durable(&change);
            } else {
                self.pending.push(change);
            }
        }
        Ok(())
    }

    pub(crate) fn rename(&mut self, from: &Path, to: &Path, wall_ms: i64) -> IoResult<()> {
        let inode = self.find(from).ok_or_else(|| not_found("rename", from))?;
        let from = self.name_of(from, "rename")?;
        let to_name = self.name_of(to, "rename to")?;
        if let Some(replaced) = self.find(to)
            && !self.entries(replaced).is_none_or(BTreeMap::is_empty)
        {
            return Err(error(IoErrorKind::Other, "rename to", to, "Directory not empty"));
        }
        self.entries_mut(from.0).remove(&from.1);
        self.entries_mut(to_name.0).insert(to_name.1.clone(), inode);
        self.touch(from.0, wall_ms);
        self.touch(to_name.0, wall_ms);
        self.pending.push(EntryChange::Rename { from, to: to_name, inode });
        Ok(())
    }

    /// Removes a file or a directory tree. A missing path is not an error.
    pub(crate) fn remove(&mut self, path: &Path, wall_ms: i64) -> IoResult<()> {
        let Some(inode) = self.find(path) else { return Ok(()) };
        let children: Vec<String> = self
            .entries(inode)
            .map(|entries| entries.keys().cloned().collect())
            .unwrap_or_default();
        for child in children {
            self.remove(&path.join(child), wall_ms)?;
        }
        let name = self.name_of(path, "remove")?;
        self.entries_mut(name.0).remove(&name.1);
        self.touch(name.0, wall_ms);
        self.pending.push(EntryChange::Unlink { name });
        Ok(())
    }

    /// Creates a directory and its parents.
    pub(crate) fn make_directory(&mut self, path: &Path, wall_ms: i64) -> IoResult<()> {
        let mut at = ROOT;
        for name in names(path) {
            let entries = self.entries(at).ok_or_else(|| not_a_directory("make", path))?;
            at = match entries.get(name) {
                Some(&inode) => inode,
                None => {
                    let inode = self.add_inode(empty_directory(wall_ms));
                    self.link((at, name.to_owned()), inode, wall_ms);
                    inode
                }
            };
        }
        self.entries(at).map(|_| ()).ok_or_else(|| not_a_directory("make", path))
    }

    /// Lists a directory.
    ///
    /// # Errors
    /// There is no such directory.
    pub fn list(&self, path: &Path) -> IoResult<Vec<DirectoryEntry>> {
        let inode = self.find(path).ok_or_else(|| not_found("list", path))?;
        let entries = self.entries(inode).ok_or_else(|| not_a_directory("list", path))?;
        let describe = |(name, inode): (&String, &Inode)| match &self.nodes[inode] {
            Node::File { content, modified_ms, .. } => DirectoryEntry {
                name: name.clone(),
                is_directory: false,
                length: content.bytes().len() as u64,
                modified_ms: *modified_ms,
            },
            Node::Directory { modified_ms, .. } => DirectoryEntry {
                name: name.clone(),
                is_directory: true,
                length: 0,
                modified_ms: *modified_ms,
            },
        };
        Ok(entries.iter().map(describe).collect())
    }

    /// The size of the disk and its free space.
    pub fn space(&self) -> Space {
        Space { total_bytes: self.capacity_bytes, usable_bytes: self.free_bytes() }
    }

    /// Discards the unsynced state, except for `survivors`.
    pub(crate) fn lose_power(&mut self, survivors: Survivors, random: &mut Random) {
        let pending = std::mem::take(&mut self.pending);
        let mode = match survivors {
            Survivors::Nothing | Survivors::FileData => 0,
            Survivors::DirectoryEntries => 1,
            Survivors::Random => random.below(4),
        };
        let prefix = random.below(pending.len() as u64 + 1) as usize;
        for (index, change) in pending.iter().enumerate() {
            let kept = match mode {
                0 => false,
                1 => true,
                // A journaling file system keeps a prefix of the changes.
                2 => index < prefix,
                // POSIX guarantees no order.
                _ => random.chance(50),
            };
            if kept {
                self.make_durable(change);
            }
        }
        let flushed = match survivors {
            Survivors::Nothing | Survivors::DirectoryEntries => Flushed::Nothing,
            Survivors::FileData => Flushed::Everything,
            Survivors::Random => {
                let all = [Flushed::Nothing, Flushed::Everything, Flushed::Torn, Flushed::Torn];
                all[random.below(4) as usize]
            }
        };
        for node in self.nodes.values_mut() {
            match node {
                Node::File { content, open, .. } => {
                    content.lose_power(flushed, random);
                    *open = Weak::new();
                }
                Node::Directory { live, durable, .. } => live.clone_from(durable),
            }
        }
        self.sweep();
    }

    fn free_bytes(&self) -> u64 {
        match self.capacity_bytes {
            // Avoids scanning all inodes on every write.
            u64::MAX => u64::MAX,
            capacity_bytes => capacity_bytes.saturating_sub(self.used_bytes()),
        }
    }

    fn add_inode(&mut self, node: Node) -> Inode {
        self.created_since_sweep += 1;
        if self.created_since_sweep > SWEEP_EVERY_INODES {
            self.sweep();
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        self.nodes.insert(inode, node);
        inode
    }

    /// Frees the inodes that are neither linked, in the cache or on the disk, nor open.
    fn sweep(&mut self) {
        self.created_since_sweep = 0;
        let mut reachable = BTreeSet::new();
        let mut unvisited = vec![ROOT];
        for change in &self.pending {
            match change {
                EntryChange::Link { inode, .. } | EntryChange::Rename { inode, .. } => {
                    unvisited.push(*inode);
                }
                EntryChange::Unlink { .. } => {}
            }
            unvisited.extend(change.names().map(|name| name.0));
        }
        while let Some(inode) = unvisited.pop() {
            if !reachable.insert(inode) {
                continue;
            }
            if let Some(Node::Directory { live, durable, .. }) = self.nodes.get(&inode) {
                unvisited.extend(live.values().chain(durable.values()));
            }
        }
        self.nodes.retain(|inode, node| {
            let held = matches!(node, Node::File { open, .. } if open.strong_count() > 0);
            held || reachable.contains(inode)
        });
    }

    fn link(&mut self, name: Name, inode: Inode, wall_ms: i64) {
        self.entries_mut(name.0).insert(name.1.clone(), inode);
        self.touch(name.0, wall_ms);
        self.pending.push(EntryChange::Link { name, inode });
    }

    fn make_durable(&mut self, change: &EntryChange) {
        match change {
            EntryChange::Link { name, inode } => self.set_durable_entry(name, Some(*inode)),
            EntryChange::Unlink { name } => self.set_durable_entry(name, None),
            EntryChange::Rename { from, to, inode } => {
                self.set_durable_entry(from, None);
                self.set_durable_entry(to, Some(*inode));
            }
        }
    }

    fn set_durable_entry(&mut self, name: &Name, inode: Option<Inode>) {
        let Some(Node::Directory { durable, .. }) = self.nodes.get_mut(&name.0) else {
            // The directory was freed, so its entries are unreachable.
            return;
        };
        match inode {
            Some(inode) => durable.insert(name.1.clone(), inode),
            None => durable.remove(&name.1),
        };
    }

    fn sync_all_entries(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            self.make_durable(&change);
        }
    }

    fn find(&self, path: &Path) -> Option<Inode> {
        names(path).try_fold(ROOT, |at, name| self.entries(at)?.get(name).copied())
    }

    /// The parent directory's inode and the last component of `path`.
    fn name_of(&self, path: &Path, action: &'static str) -> IoResult<Name> {
        let name = names(path).next_back().ok_or_else(|| not_found(action, path))?;
        let parent = path.parent().ok_or_else(|| not_found(action, path))?;
        match self.find(parent) {
            Some(inode) if self.entries(inode).is_some() => Ok((inode, name.to_owned())),
            Some(_) => Err(not_a_directory(action, path)),
            None => Err(not_found(action, path)),
        }
    }

    fn entries(&self, inode: Inode) -> Option<&BTreeMap<String, Inode>> {
        match self.nodes.get(&inode) {
            Some(Node::Directory { live, .. }) => Some(live),
            _ => None,
        }
    }

    fn entries_mut(&mut self, inode: Inode) -> &mut BTreeMap<String, Inode> {
        match self.nodes.get_mut(&inode) {
            Some(Node::Directory { live, .. }) => live,
            _ => panic!("inode {inode} is not a directory"),
        }
    }

    fn touch(&mut self, inode: Inode, wall_ms: i64) {
        match self.nodes.get_mut(&inode) {
            Some(Node::File { modified_ms, .. } | Node::Directory { modified_ms, .. }) => {
                *modified_ms = wall_ms;
            }
            None => {}
        }
    }

    fn collect_files(&self, inode: Inode, path: &Path, files: &mut Vec<PathBuf>) {
        match self.entries(inode) {
            Some(entries) => {
                for (name, &child) in entries {
                    self.collect_files(child, &path.join(name), files);
                }
            }
            None => files.push(path.to_owned()),
        }
    }
}

fn empty_directory(modified_ms: i64) -> Node {
    Node::Directory { live: BTreeMap::new(), durable: BTreeMap::new(), modified_ms }
}

fn names(path: &Path) -> impl DoubleEndedIterator<Item = &str> {
    path.components().filter_map(|component| match component {
        Component::Normal(name) => Some(name.to_str().expect("machines name files in UTF-8")),
        _ => None,
    })
}

pub(crate) fn error(kind: IoErrorKind, action: &'static str, path: &Path, cause: &str) -> IoError {
    IoError { kind, action, subject: path.display().to_string(), cause: cause.to_owned() }
}

fn not_found(action: &'static str, path: &Path) -> IoError {
    error(IoErrorKind::NotFound, action, path, "No such file or directory")
}

fn not_a_directory(action: &'static str, path: &Path) -> IoError {
    error(IoErrorKind::Other, action, path, "Not a directory")
}

pub(crate) fn no_space(action: &'static str, path: &Path) -> IoError {
    error(IoErrorKind::NoSpace, action, path, "No space left on device")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> &Path {
        Path::new(text)
    }

    fn write(disk: &mut Disk, at: &str, bytes: &[u8]) -> Inode {
        let file = disk.open(path(at), true, 0).expect("opens");
        disk.write(file.inode, 0, bytes, 0, path(at)).expect("fits");
        disk.content(file.inode).begin_sync(1);
        disk.content(file.inode).complete_sync(1);
        file.inode
    }

    /// Whether some power loss keeps the file, and whether some power loss loses it.
    fn outcomes(make: impl Fn() -> Disk, at: &str) -> (bool, bool) {
        let mut outcomes = (false, false);
        for seed in 0..50 {
            let mut disk = make();
            disk.lose_power(Survivors::Random, &mut Random::new(seed));
            match disk.peek(path(at)) {
                Some(_) => outcomes.0 = true,
                None => outcomes.1 = true,
            }
        }
        outcomes
    }

    #[test]
    fn a_file_is_lost_unless_its_directory_was_synced() {
        let make = |sync: bool| {
            let mut disk = Disk::new(1 << 20);
            disk.install_directory(path("/data"));
            write(&mut disk, "/data/a", b"abc");
            if sync {
                disk.sync_directory(path("/data")).expect("the path exists");
            }
            disk
        };
        assert_eq!(outcomes(|| make(false), "/data/a"), (true, true));
        assert_eq!(outcomes(|| make(true), "/data/a"), (true, false));
    }

    #[test]
    fn a_rename_is_atomic() {
        let make = || {
            let mut disk = Disk::new(1 << 20);
            disk.install(path("/data/final"), b"old");
            write(&mut disk, "/data/new", b"new");
            disk.rename(path("/data/new"), path("/data/final"), 0).expect("the path exists");
            disk
        };
        for seed in 0..50 {
            let mut disk = make();
            disk.lose_power(Survivors::Random, &mut Random::new(seed));
            let bytes = disk.peek(path("/data/final")).map(<[u8]>::to_vec);
            assert!(matches!(bytes.as_deref(), Some(b"old" | b"new")), "{bytes:?}");
        }
    }

    #[test]
    fn a_directory_sync_includes_the_dependencies_of_a_rename() {
        let mut disk = Disk::new(1 << 20);
        disk.install_directory(path("/a"));
        disk.install_directory(path("/b"));
        write(&mut disk, "/a/x", b"x");
        disk.rename(path("/a/x"), path("/b/x"), 0).expect("the path exists");
        disk.sync_directory(path("/b")).expect("the path exists");
        disk.lose_power(Survivors::Random, &mut Random::new(1));
        assert_eq!(disk.files(), [PathBuf::from("/b/x")]);
    }

    #[test]
    fn an_open_file_outlives_its_name() {
        let mut disk = Disk::new(1 << 20);
        disk.install(path("/f"), b"still here");
        let file = disk.open(path("/f"), false, 0).expect("the path exists");
        disk.remove(path("/f"), 0).expect("the path exists");
        disk.sync_directory(path("/")).expect("the path exists");
        disk.sweep();
        assert_eq!(disk.read(file.inode, 0, 100), b"still here");
        drop(file);
        disk.sweep();
        assert_eq!(disk.used_bytes(), 0);
    }

    #[test]
    fn a_full_disk_causes_a_short_write() {
        let mut disk = Disk::new(100);
        let file = disk.open(path("/f"), true, 0).expect("opens");
        let error =
            disk.write(file.inode, 0, &[1; 150], 0, path("/f")).expect_err("the disk is full");
        assert_eq!(error.kind, IoErrorKind::NoSpace);
        assert_eq!(disk.space(), Space { total_bytes: 100, usable_bytes: 0 });
        disk.write(file.inode, 0, &[2; 100], 0, path("/f")).expect("an overwrite needs no space");
    }

    #[test]
    fn a_deleted_file_frees_its_space_when_it_is_closed() {
        let (mut disk, path) = (Disk::new(100), Path::new("/file"));
        let file = disk.open(path, true, 0).unwrap();
        disk.write(file.inode, 0, &[1; 70], 0, path).unwrap();
        disk.remove(path, 0).unwrap();
        assert_eq!(disk.space().usable_bytes, 30);
        drop(file);
        assert_eq!(disk.space().usable_bytes, 100);
    }
}
