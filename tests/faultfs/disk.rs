//! The inode table, with the cached and the durable state of each file and directory.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::time::SystemTime;

use base::Random;
use fuser::Errno;

use crate::pages::Pages;

/// Inode numbers are never reused.
pub(crate) type Inode = u64;

pub(crate) const ROOT: Inode = 1;
pub(crate) const NAME_BYTES_MAX: usize = 255;
const FILE_END_MAX: u64 = 1 << 40;
/// Directory updates between collections of unreachable inodes.
const GC_INTERVAL: u32 = 4096;

type FsResult<R> = Result<R, Errno>;

/// The operations that fail with EIO in a directory tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureMode {
    /// Reads, writes and syncs.
    All,
    /// Writes and syncs.
    Writes,
    /// Only syncs. A failed sync never writes its dirty pages.
    Syncs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
    Sync,
}

#[derive(Debug)]
enum Kind {
    File(Pages),
    Directory(Directory),
}

#[derive(Debug, Default)]
struct Directory {
    cached: BTreeMap<OsString, Inode>,
    durable: BTreeMap<OsString, Inode>,
}

#[derive(Debug)]
struct Node {
    kind: Kind,
    permissions: u16,
    modified: SystemTime,
    /// The last parent, if the inode is unlinked.
    parent: Inode,
    is_linked: bool,
    open_handles: u32,
}

impl Node {
    fn occupies_space(&self) -> bool {
        self.is_linked || self.open_handles > 0
    }

    fn used_bytes(&self) -> u64 {
        match &self.kind {
            Kind::File(pages) if self.occupies_space() => pages.space_bytes(),
            _ => 0,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Attributes {
    pub(crate) inode: Inode,
    pub(crate) is_directory: bool,
    pub(crate) length: u64,
    pub(crate) space_bytes: u64,
    pub(crate) permissions: u16,
    pub(crate) modified: SystemTime,
}

/// An atomic update of directory entries: the directory, the name, and its inode or `None`.
#[derive(Debug)]
struct EntryUpdate(Vec<(Inode, OsString, Option<Inode>)>);

#[derive(Debug)]
pub(crate) struct Disk {
    nodes: BTreeMap<Inode, Node>,
    next_inode: Inode,
    /// Oldest first.
    unsynced_updates: Vec<EntryUpdate>,
    updates_until_gc: u32,
    capacity_bytes: u64,
    used_bytes: u64,
    failure: Option<(Inode, FailureMode)>,
}

impl Disk {
    pub(crate) fn new(capacity_bytes: u64) -> Disk {
        let root = Node {
            kind: Kind::Directory(Directory::default()),
            permissions: 0o755,
            modified: SystemTime::now(),
            parent: ROOT,
            is_linked: true,
            open_handles: 0,
        };
        Disk {
            nodes: BTreeMap::from([(ROOT, root)]),
            next_inode: ROOT + 1,
            unsynced_updates: Vec::new(),
            updates_until_gc: GC_INTERVAL,
            capacity_bytes,
            used_bytes: 0,
            failure: None,
        }
    }

    /// Size and free space, in bytes.
    pub(crate) fn space(&self) -> (u64, u64) {
        (self.capacity_bytes, self.capacity_bytes.saturating_sub(self.used_bytes))
    }

    pub(crate) fn set_capacity(&mut self, bytes: u64) {
        self.capacity_bytes = bytes;
    }

    /// Sets the capacity so that `bytes` are free.
    pub(crate) fn set_free(&mut self, bytes: u64) {
        self.capacity_bytes = self.used_bytes + bytes;
    }

    /// Injects a failure into the tree at this path, or clears it.
    pub(crate) fn set_failure(&mut self, failure: Option<(&str, FailureMode)>) -> FsResult<()> {
        let find = |path: &str| {
            let mut names = path.split('/').filter(|name| !name.is_empty());
            names.try_fold(ROOT, |inode, name| {
                self.directory(inode)?.cached.get(OsStr::new(name)).copied().ok_or(Errno::ENOENT)
            })
        };
        self.failure = match failure {
            Some((path, mode)) => Some((find(path)?, mode)),
            None => None,
        };
        Ok(())
    }

    pub(crate) fn lookup(&self, parent: Inode, name: &OsStr) -> FsResult<Inode> {
        self.check_failure(parent, Access::Read)?;
        self.directory(parent)?.cached.get(name).copied().ok_or(Errno::ENOENT)
    }

    pub(crate) fn attributes(&self, inode: Inode) -> FsResult<Attributes> {
        self.check_failure(inode, Access::Read)?;
        let node = self.node(inode)?;
        let (is_directory, length, space_bytes) = match &node.kind {
            Kind::File(pages) => (false, pages.length(), pages.space_bytes()),
            Kind::Directory(_) => (true, 0, 0),
        };
        let (permissions, modified) = (node.permissions, node.modified);
        Ok(Attributes { inode, is_directory, length, space_bytes, permissions, modified })
    }

    /// Each entry's name, its inode and whether it is a directory.
    pub(crate) fn list(&self, inode: Inode) -> FsResult<Vec<(OsString, Inode, bool)>> {
        self.check_failure(inode, Access::Read)?;
        let is_directory =
            |inode| matches!(self.node(inode), Ok(Node { kind: Kind::Directory(_), .. }));
        let entries = self.directory(inode)?.cached.iter();
        Ok(entries.map(|(name, inode)| (name.clone(), *inode, is_directory(*inode))).collect())
    }

    pub(crate) fn parent(&self, inode: Inode) -> FsResult<Inode> {
        Ok(self.node(inode)?.parent)
    }

    pub(crate) fn create(
        &mut self,
        parent: Inode,
        name: &OsStr,
        permissions: u16,
        is_directory: bool,
    ) -> FsResult<Inode> {
        self.check_failure(parent, Access::Write)?;
        if name.len() > NAME_BYTES_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        if self.directory(parent)?.cached.contains_key(name) {
            return Err(Errno::EEXIST);
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        let kind = match is_directory {
            true => Kind::Directory(Directory::default()),
            false => Kind::File(Pages::default()),
        };
        let modified = SystemTime::now();
        let node = Node { kind, permissions, modified, parent, is_linked: true, open_handles: 0 };
        self.nodes.insert(inode, node);
        self.update_entries(EntryUpdate(vec![(parent, name.to_owned(), Some(inode))]));
        Ok(inode)
    }

    pub(crate) fn remove(
        &mut self,
        parent: Inode,
        name: &OsStr,
        is_directory: bool,
    ) -> FsResult<()> {
        let inode = self.lookup(parent, name)?;
        self.check_failure(inode, Access::Write)?;
        match &self.node(inode)?.kind {
            Kind::Directory(_) if !is_directory => return Err(Errno::EISDIR),
            Kind::File(_) if is_directory => return Err(Errno::ENOTDIR),
            Kind::Directory(directory) if !directory.cached.is_empty() => {
                return Err(Errno::ENOTEMPTY);
            }
            _ => {}
        }
        self.update_entries(EntryUpdate(vec![(parent, name.to_owned(), None)]));
        Ok(())
    }

    pub(crate) fn rename(
        &mut self,
        (from, old): (Inode, &OsStr),
        (to, new): (Inode, &OsStr),
        may_replace: bool,
    ) -> FsResult<()> {
        let inode = self.lookup(from, old)?;
        self.check_failure(inode, Access::Write)?;
        self.check_failure(to, Access::Write)?;
        if new.len() > NAME_BYTES_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        let moves_directory = matches!(self.node(inode)?.kind, Kind::Directory(_));
        if moves_directory && self.is_within(to, inode) {
            return Err(Errno::EINVAL);
        }
        if let Some(replaced) = self.directory(to)?.cached.get(new).copied() {
            if replaced == inode {
                return Ok(());
            }
            match &self.node(replaced)?.kind {
                _ if !may_replace => return Err(Errno::EEXIST),
                Kind::File(_) if moves_directory => return Err(Errno::ENOTDIR),
                Kind::Directory(_) if !moves_directory => return Err(Errno::EISDIR),
                Kind::Directory(directory) if !directory.cached.is_empty() => {
                    return Err(Errno::ENOTEMPTY);
                }
                _ => {}
            }
        }
        let unlink = (from, old.to_owned(), None);
        self.update_entries(EntryUpdate(vec![unlink, (to, new.to_owned(), Some(inode))]));
        Ok(())
    }

    pub(crate) fn read(&self, inode: Inode, position: u64, length: u64) -> FsResult<Vec<u8>> {
        self.check_failure(inode, Access::Read)?;
        match &self.node(inode)?.kind {
            Kind::File(pages) => Ok(pages.read(position, length)),
            Kind::Directory(_) => Err(Errno::EISDIR),
        }
    }

    pub(crate) fn write(&mut self, inode: Inode, position: u64, bytes: &[u8]) -> FsResult<()> {
        self.grow(inode, position, bytes.len() as u64, |pages| pages.write(position, bytes))
    }

    /// `fallocate`. The file's length changes only if `extends` is set.
    pub(crate) fn allocate(
        &mut self,
        inode: Inode,
        position: u64,
        length: u64,
        extends: bool,
    ) -> FsResult<()> {
        self.grow(inode, position, length, |pages| {
            pages.allocate(position, length);
            if extends && position + length > pages.length() {
                pages.set_length(position + length);
            }
        })
    }

    pub(crate) fn set_length(&mut self, inode: Inode, length: u64) -> FsResult<()> {
        self.check_failure(inode, Access::Write)?;
        if length > FILE_END_MAX {
            return Err(Errno::EFBIG);
        }
        self.with_file(inode, |pages| pages.set_length(length))
    }

    pub(crate) fn set_modified(&mut self, inode: Inode, modified: SystemTime) -> FsResult<()> {
        self.check_failure(inode, Access::Write)?;
        self.node_mut(inode)?.modified = modified;
        Ok(())
    }

    pub(crate) fn set_permissions(&mut self, inode: Inode, permissions: u16) -> FsResult<()> {
        self.check_failure(inode, Access::Write)?;
        self.node_mut(inode)?.permissions = permissions;
        Ok(())
    }

    /// `fsync` of a file's data or a directory's entries. A rename between two directories also
    /// persists the earlier updates of the other one.
    pub(crate) fn sync(&mut self, inode: Inode) -> FsResult<()> {
        if let Err(error) = self.check_failure(inode, Access::Sync) {
            if let Kind::File(pages) = &mut self.node_mut(inode)?.kind {
                pages.fail_sync();
            }
            return Err(error);
        }
        match &mut self.node_mut(inode)?.kind {
            Kind::File(pages) => pages.sync(),
            Kind::Directory(_) => self.sync_directory(inode),
        }
        Ok(())
    }

    pub(crate) fn open(&mut self, inode: Inode) -> FsResult<()> {
        self.check_failure(inode, Access::Read)?;
        self.update_inode(inode, |node| node.open_handles += 1)
    }

    pub(crate) fn close(&mut self, inode: Inode) -> FsResult<()> {
        self.update_inode(inode, |node| node.open_handles = node.open_handles.saturating_sub(1))
    }

    /// Discards unsynced state. With `random`, a random part of it survives.
    pub(crate) fn lose_power(&mut self, mut random: Option<&mut Random>) {
        let unsynced_updates = std::mem::take(&mut self.unsynced_updates);
        if let Some(random) = random.as_deref_mut() {
            self.persist_random_updates(unsynced_updates, random);
        }
        let live: BTreeSet<Inode> = self.reachable(|directory| vec![&directory.durable]);
        self.nodes.retain(|inode, _| live.contains(inode));
        let mut parents = Vec::new();
        for (inode, node) in &mut self.nodes {
            (node.is_linked, node.open_handles) = (true, 0);
            match &mut node.kind {
                Kind::File(pages) => pages.lose_power(random.as_deref_mut()),
                Kind::Directory(directory) => {
                    directory.cached.clone_from(&directory.durable);
                    parents.extend(directory.cached.values().map(|child| (*child, *inode)));
                }
            }
        }
        for (child, parent) in parents {
            if let Some(node) = self.nodes.get_mut(&child) {
                node.parent = parent;
            }
        }
        self.used_bytes = self.nodes.values().map(Node::used_bytes).sum();
    }

    /// A journaling file system keeps a prefix of the unsynced updates; others keep any subset.
    fn persist_random_updates(&mut self, unsynced_updates: Vec<EntryUpdate>, random: &mut Random) {
        let has_journal = random.below(2) == 0;
        let kept = random.below(unsynced_updates.len() as u64 + 1);
        for (index, change) in (0..).zip(unsynced_updates) {
            if if has_journal { index < kept } else { random.below(2) == 0 } {
                self.make_durable(change);
            }
        }
    }

    fn make_durable(&mut self, EntryUpdate(names): EntryUpdate) {
        for (directory, name, inode) in names {
            let Ok(Node { kind: Kind::Directory(directory), .. }) = self.node_mut(directory) else {
                continue;
            };
            match inode {
                Some(inode) => drop(directory.durable.insert(name, inode)),
                None => drop(directory.durable.remove(&name)),
            }
        }
    }

    fn sync_directory(&mut self, inode: Inode) {
        let mut directories = BTreeSet::from([inode]);
        let (mut synced, mut pending) = (Vec::new(), Vec::new());
        for change in std::mem::take(&mut self.unsynced_updates).into_iter().rev() {
            if change.0.iter().any(|(directory, ..)| directories.contains(directory)) {
                directories.extend(change.0.iter().map(|(directory, ..)| *directory));
                synced.push(change);
            } else {
                pending.push(change);
            }
        }
        pending.reverse();
        self.unsynced_updates = pending;
        for change in synced.into_iter().rev() {
            self.make_durable(change);
        }
    }

    fn update_entries(&mut self, change: EntryUpdate) {
        let now = SystemTime::now();
        for (directory, name, inode) in &change.0 {
            let Ok(Node { kind: Kind::Directory(parent), modified, .. }) =
                self.node_mut(*directory)
            else {
                continue;
            };
            *modified = now;
            let before = match inode {
                Some(inode) => parent.cached.insert(name.clone(), *inode),
                None => parent.cached.remove(name),
            };
            for (inode, is_linked) in [(before, false), (*inode, true)] {
                let Some(inode) = inode else { continue };
                let linked = self.update_inode(inode, |node| {
                    node.is_linked = is_linked;
                    if is_linked {
                        node.parent = *directory;
                    }
                });
                linked.expect("an entry refers to an existing inode");
            }
        }
        self.unsynced_updates.push(change);
        self.updates_until_gc -= 1;
        if self.updates_until_gc == 0 {
            self.updates_until_gc = GC_INTERVAL;
            self.collect_garbage();
        }
    }

    /// Drops the inodes that are not open and cannot be reached, even after a power loss.
    fn collect_garbage(&mut self) {
        let mut live = self.reachable(|directory| vec![&directory.cached, &directory.durable]);
        let changed = self.unsynced_updates.iter().flat_map(|change| &change.0);
        live.extend(changed.filter_map(|(_, _, inode)| *inode));
        self.nodes.retain(|inode, node| node.open_handles > 0 || live.contains(inode));
    }

    /// The inodes that are reachable from the root through the entries that `names` selects.
    fn reachable<'a>(
        &'a self,
        names: impl Fn(&'a Directory) -> Vec<&'a BTreeMap<OsString, Inode>>,
    ) -> BTreeSet<Inode> {
        let (mut found, mut pending) = (BTreeSet::new(), vec![ROOT]);
        while let Some(inode) = pending.pop() {
            if found.insert(inode)
                && let Ok(directory) = self.directory(inode)
            {
                pending.extend(names(directory).into_iter().flat_map(BTreeMap::values));
            }
        }
        found
    }

    fn grow(
        &mut self,
        inode: Inode,
        position: u64,
        length: u64,
        change: impl FnOnce(&mut Pages),
    ) -> FsResult<()> {
        self.check_failure(inode, Access::Write)?;
        let end = position.checked_add(length).ok_or(Errno::EFBIG)?;
        if end > FILE_END_MAX {
            return Err(Errno::EFBIG);
        }
        let Kind::File(pages) = &self.node(inode)?.kind else { return Err(Errno::EISDIR) };
        if pages.growth_bytes(position, length) > self.space().1 {
            return Err(Errno::ENOSPC);
        }
        self.with_file(inode, change)
    }

    fn with_file(&mut self, inode: Inode, change: impl FnOnce(&mut Pages)) -> FsResult<()> {
        if matches!(self.node(inode)?.kind, Kind::Directory(_)) {
            return Err(Errno::EISDIR);
        }
        self.update_inode(inode, |node| {
            node.modified = SystemTime::now();
            if let Kind::File(pages) = &mut node.kind {
                change(pages);
            }
        })
    }

    /// Modifies an inode and keeps `used_bytes` consistent with it.
    fn update_inode(&mut self, inode: Inode, change: impl FnOnce(&mut Node)) -> FsResult<()> {
        let node = self.nodes.get_mut(&inode).ok_or(Errno::ENOENT)?;
        let before = node.used_bytes();
        change(node);
        self.used_bytes = self.used_bytes - before + node.used_bytes();
        Ok(())
    }

    fn check_failure(&self, inode: Inode, access: Access) -> FsResult<()> {
        let Some((directory, failure)) = self.failure else { return Ok(()) };
        let fails = match failure {
            FailureMode::All => true,
            FailureMode::Writes => access != Access::Read,
            FailureMode::Syncs => access == Access::Sync,
        };
        if fails && self.is_within(inode, directory) { Err(Errno::EIO) } else { Ok(()) }
    }

    fn is_within(&self, inode: Inode, directory: Inode) -> bool {
        let mut at = inode;
        while at != directory {
            match self.nodes.get(&at) {
                Some(node) if at != ROOT => at = node.parent,
                _ => return false,
            }
        }
        true
    }

    fn node(&self, inode: Inode) -> FsResult<&Node> {
        self.nodes.get(&inode).ok_or(Errno::ENOENT)
    }

    fn node_mut(&mut self, inode: Inode) -> FsResult<&mut Node> {
        self.nodes.get_mut(&inode).ok_or(Errno::ENOENT)
    }

    fn directory(&self, inode: Inode) -> FsResult<&Directory> {
        match &self.node(inode)?.kind {
            Kind::Directory(directory) => Ok(directory),
            Kind::File(_) => Err(Errno::ENOTDIR),
        }
    }
}

#[cfg(test)]
mod tests;
