//! The directory tree of a unit with a folder. Its operations succeed and fail as on Linux.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::contents::Contents;
use super::manifest::{ENTRIES_MAX, Manifest};
use crate::wasi::descriptors::Descriptor;
use crate::wasi::files::{self, Files, NAME_MAX, ROOT};
use crate::wasi::{EPOCH_NS, Errno, Failure, HostResult, Meter, OUTPUT_MAX, Stop, price};

/// Maximum bytes that the files in `/tmp` hold.
const SCRATCH_MAX: u64 = 64 << 20;
/// The most symbolic links that one path may follow, as on Linux.
const LINKS_MAX: u32 = 40;
/// The serial number of `/tmp` and `/dev`, which no listing reaches: a walk over the working folder sees only its files.
const UNLISTED: u64 = u64::MAX;

/// The part of the tree that a node belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Area {
    Output,
    Scratch,
    ReadOnly,
}

#[derive(Default)]
pub(super) struct Directory {
    names: BTreeMap<Arc<str>, usize>,
    /// The same nodes by their serial numbers, which stay valid as cookies while other entries come and go.
    pub(super) listing: BTreeMap<u64, usize>,
}

pub(super) enum Kind {
    Directory(Directory),
    File(Contents),
    ProgramFile(Arc<[u8]>),
    /// A symbolic link with its target.
    Link(Box<[u8]>),
    /// A hard link: a further name of this node, which is neither a directory nor an alias.
    Alias(usize),
    Null,
    Zero,
    Random,
    /// An application's `/dev/kdf`.
    Derive,
    /// Opening it gives another descriptor of a standard stream.
    Stream(Descriptor),
}

/// A file or directory. Its inode number is its index plus one.
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) area: Area,
    pub(super) name: Arc<str>,
    /// `None` once it is removed. It then lives until its last descriptor and alias are gone.
    pub(super) parent: Option<usize>,
    pub(super) descriptors: u32,
    pub(super) aliases: u32,
    /// The times of access, modification and status change.
    pub(super) times: [u64; 3],
    serial: u64,
    is_added: bool,
}

/// The last part of a path, and the node that it names, if any.
pub(super) struct Place {
    directory: usize,
    name: Vec<u8>,
    node: Option<usize>,
    pub(super) has_slash: bool,
    /// The number of symbolic links that led here.
    links: u32,
}

#[derive(Default)]
pub(super) struct Tree {
    pub(super) nodes: Vec<Node>,
    /// The bytes that the files of each [`Area`] hold.
    pub(super) held: [u64; 3],
    /// The latest serial number. The first two are the cookies of `.` and `..`.
    pub(super) serial: u64,
    /// The index of `/dev/fd`.
    descriptor_directory: Option<usize>,
    free: Vec<usize>,
    pub(super) added: usize,
    /// The bytes that an application's files may hold before `ENOSPC`.
    pub(super) room: u64,
    /// Whether an entry of the folder has lost its name.
    has_lost: bool,
}

impl Node {
    pub(super) fn new(kind: Kind, area: Area, time: u64) -> Self {
        let (name, parent) = (Arc::default(), Some(ROOT));
        Self { kind, area, name, parent, descriptors: 0, aliases: 0, times: [time; 3], serial: 0, is_added: false }
    }

    pub(super) fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::Directory(_))
    }

    pub(super) fn touch(&mut self, meter: &Meter) {
        self.times[1..].fill(meter.now());
    }

    fn held(&self) -> u64 {
        match &self.kind {
            Kind::File(contents) => contents.held(),
            Kind::Link(target) => target.len() as u64,
            _ => 0,
        }
    }

    /// Whether the node outlives its own name.
    fn is_shared(&self) -> bool {
        self.descriptors > 0 || self.aliases > 0
    }
}

pub(super) fn directory() -> Kind {
    Kind::Directory(Directory::default())
}

impl Place {
    fn is_dots(&self) -> bool {
        matches!(&*self.name, b"." | b"..")
    }

    pub(super) fn exists(&self) -> bool {
        self.node.is_some()
    }
}

impl Tree {
    /// Mounts the program's files, `/tmp`, `/dev` and the folder. The first to use a top-level name keeps it.
    pub(super) fn new(program: &Files, manifest: &Manifest) -> Self {
        let root = Node { descriptors: 1, ..Node::new(directory(), Area::Output, EPOCH_NS) };
        let mut tree = Self { nodes: vec![root], serial: 1, room: u64::MAX, ..Self::default() };
        let mut waiting = vec![(ROOT, ROOT)];
        while let Some((from, to)) = waiting.pop() {
            let files::Node::Directory { entries, .. } = program.node(from) else { continue };
            for (name, &index) in entries {
                let kind = match program.node(index) {
                    files::Node::File(bytes) => Kind::ProgramFile(bytes.clone()),
                    files::Node::Directory { .. } => directory(),
                };
                waiting.push((index, tree.add(to, name, Node::new(kind, Area::ReadOnly, EPOCH_NS))));
            }
        }
        tree.add_unlisted("tmp", Area::Scratch);
        if let Some(dev) = tree.add_unlisted("dev", Area::ReadOnly) {
            tree.descriptor_directory = Some(tree.add(dev, "fd", Node::new(directory(), Area::ReadOnly, EPOCH_NS)));
            for (name, kind) in [
                ("null", Kind::Null),
                ("random", Kind::Random),
                ("stderr", Kind::Stream(Descriptor::Log)),
                ("stdin", Kind::Stream(Descriptor::Input { position: 0 })),
                ("stdout", Kind::Stream(Descriptor::Output)),
                ("urandom", Kind::Random),
                ("zero", Kind::Zero),
            ] {
                tree.add(dev, name, Node::new(kind, Area::ReadOnly, EPOCH_NS));
            }
        }
        tree.nodes.reserve(manifest.nodes);
        // The directory of the previous entry, which most entries share.
        let (mut previous, mut at) = ("", ROOT);
        for (number, entry) in manifest.entries.iter().enumerate() {
            // Programs such as Python's `filecmp` take two files with one size and one time for equal.
            let time = EPOCH_NS - (manifest.entries.len() - number) as u64 * 1_000_000_000;
            let (parents, name) = entry.path.rsplit_once('/').unwrap_or(("", &entry.path));
            if parents.is_empty() || parents != previous {
                let top = tree.entry(ROOT, entry.path.split('/').next().unwrap_or_default());
                if top.is_some_and(|top| tree.nodes[top].area != Area::Output) {
                    continue;
                }
                (previous, at) = (parents, ROOT);
                for part in parents.split_terminator('/') {
                    at = tree
                        .entry(at, part)
                        .unwrap_or_else(|| tree.add(at, part, Node::new(directory(), Area::Output, time)));
                }
            }
            if !name.is_empty() {
                tree.add(at, name, Node::new(Kind::File(Contents::of_entry(number, entry.size)), Area::Output, time));
            }
        }
        tree
    }

    fn add_unlisted(&mut self, name: &str, area: Area) -> Option<usize> {
        self.entry(ROOT, name).is_none().then(|| {
            self.nodes.push(Node::new(directory(), area, EPOCH_NS));
            self.link(self.nodes.len() - 1, ROOT, name, UNLISTED);
            self.nodes.len() - 1
        })
    }

    pub(super) fn add(&mut self, directory: usize, name: &str, node: Node) -> usize {
        let index = self.free.pop().unwrap_or(self.nodes.len());
        match self.nodes.get_mut(index) {
            Some(slot) => *slot = node,
            None => self.nodes.push(node),
        }
        self.serial += 1;
        self.link(index, directory, name, self.serial);
        index
    }

    fn link(&mut self, index: usize, directory: usize, name: &str, serial: u64) {
        let (node, name) = (&mut self.nodes[index], Arc::<str>::from(name));
        (node.parent, node.name, node.serial) = (Some(directory), name.clone(), serial);
        if let Kind::Directory(Directory { names, listing }) = &mut self.nodes[directory].kind {
            names.insert(name, index);
            listing.extend((serial != UNLISTED).then_some((serial, index)));
        }
    }

    fn unlink(&mut self, index: usize, meter: &Meter) {
        let node = &mut self.nodes[index];
        let (Some(parent), name, serial) = (node.parent.take(), node.name.clone(), node.serial) else { return };
        self.has_lost |= !node.is_added;
        self.nodes[parent].touch(meter);
        if let Kind::Directory(Directory { names, listing }) = &mut self.nodes[parent].kind {
            names.remove(&name);
            listing.remove(&serial);
        }
    }

    /// Frees a node if it has neither a name nor a descriptor.
    pub(super) fn collect(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.parent.is_none() && !node.is_shared() {
            self.held[node.area as usize] -= node.held();
            self.added -= usize::from(node.is_added);
            self.free.push(index);
            if let Kind::Alias(file) = std::mem::replace(&mut node.kind, Kind::Null) {
                self.nodes[file].aliases -= 1;
                self.collect(file);
            }
        }
    }

    /// The node that has the contents, times and inode number of a name.
    pub(super) fn inode(&self, index: usize) -> usize {
        if let Kind::Alias(file) = self.nodes[index].kind { file } else { index }
    }

    fn target(&self, index: Option<usize>) -> Option<&[u8]> {
        if let Kind::Link(target) = &self.nodes[self.inode(index?)].kind { Some(target) } else { None }
    }

    pub(super) fn entry(&self, directory: usize, name: &str) -> Option<usize> {
        let Kind::Directory(Directory { names, .. }) = &self.nodes[directory].kind else { return None };
        names.get(name).copied()
    }

    /// Whether everything outside `/tmp` is as the unit found it.
    pub(super) fn is_intact(&self, manifest: &Manifest) -> bool {
        let mut named = self.nodes.iter().filter(|node| node.area == Area::Output && node.parent.is_some());
        !self.has_lost
            && named.all(|node| match &node.kind {
                Kind::File(contents) => contents.is_intact(manifest),
                _ => !node.is_added,
            })
    }

    /// The relative path of a node, unless it was removed.
    pub(super) fn path(&self, mut index: usize, meter: &mut Meter) -> Result<Option<String>, Stop> {
        let mut names = Vec::new();
        while index != ROOT {
            let Node { name, parent: Some(parent), .. } = &self.nodes[index] else { return Ok(None) };
            meter.charge(price::ENTRY + name.len() as u64 * price::PATH_BYTE)?;
            names.push(&**name);
            index = *parent;
        }
        names.reverse();
        Ok(Some(names.join("/")))
    }

    /// The nodes in a directory, in the order of its listing.
    pub(super) fn children(&self, index: usize) -> impl Iterator<Item = usize> {
        let listing = if let Kind::Directory(inside) = &self.nodes[index].kind { Some(&inside.listing) } else { None };
        listing.into_iter().flat_map(|listing| listing.values().copied())
    }

    /// Walks along `path` from the node `start`. Its last part may be missing, and is not followed if it is a link.
    pub(super) fn place(&self, start: usize, path: &[u8], meter: &mut Meter) -> Result<Place, Failure> {
        files::check_path(path)?;
        self.walk(start, path, 0, meter)
    }

    fn walk(&self, start: usize, path: &[u8], links: u32, meter: &mut Meter) -> Result<Place, Failure> {
        let mut place = Place { directory: start, name: Vec::new(), node: Some(start), has_slash: false, links };
        let mut name = &path[..0];
        for part in path.split(|byte| *byte == b'/').filter(|part| !part.is_empty()) {
            self.follow(&mut place, false, meter)?;
            let directory = place.node.ok_or(Errno::NOENT)?;
            if !self.nodes[directory].is_directory() {
                return Err(Errno::NOTDIR.into());
            }
            let parent = self.nodes[directory].parent.ok_or(Errno::NOENT)?;
            (place.directory, name) = (directory, part);
            place.node = match part {
                b"." => Some(directory),
                b".." if directory == ROOT => return Err(Errno::NOTCAPABLE.into()),
                b".." => Some(parent),
                _ if part.len() > NAME_MAX => return Err(Errno::NAMETOOLONG.into()),
                _ => str::from_utf8(part).ok().and_then(|part| self.entry(directory, part)),
            };
        }
        Ok(Place { name: name.to_vec(), has_slash: path.ends_with(b"/"), ..place })
    }

    /// Moves a place along symbolic links. A call that `creates` a file stops at a final slash, which it refuses.
    pub(super) fn follow(&self, place: &mut Place, creates: bool, meter: &mut Meter) -> HostResult {
        while let Some(target) = self.target(place.node).filter(|_| !(creates && place.has_slash)) {
            if place.links == LINKS_MAX {
                return Err(Errno::LOOP.into());
            }
            meter.charge(price::NODE + target.len() as u64 * price::PATH_BYTE)?;
            let start = if target.starts_with(b"/") { ROOT } else { place.directory };
            let next = self.walk(start, target, place.links + 1, meter)?;
            *place = Place { has_slash: place.has_slash || next.has_slash, ..next };
        }
        Ok(())
    }

    /// The inode that a name leads to, or `None` for a link that leads nowhere.
    pub(super) fn resolve(&self, index: usize, meter: &mut Meter) -> Result<Option<usize>, Stop> {
        let directory = self.nodes[index].parent.unwrap_or(ROOT);
        let mut place = Place { directory, name: Vec::new(), node: Some(index), has_slash: false, links: 0 };
        match self.follow(&mut place, false, meter) {
            Ok(()) => Ok(self.existing(&place).ok().map(|found| self.inode(found))),
            Err(Failure::Errno(_)) => Ok(None),
            Err(Failure::Stop(stop)) => Err(stop),
        }
    }

    /// The number `N` if the place is `/dev/fd/N`.
    pub(super) fn descriptor_at(&self, place: &Place) -> Option<u32> {
        let is_number = Some(place.directory) == self.descriptor_directory && place.name.iter().all(u8::is_ascii_digit);
        str::from_utf8(&place.name).ok().filter(|_| is_number)?.parse().ok()
    }

    /// The node at a place.
    pub(super) fn existing(&self, place: &Place) -> Result<usize, Errno> {
        let index = place.node.ok_or(Errno::NOENT)?;
        if place.has_slash && !self.nodes[index].is_directory() { Err(Errno::NOTDIR) } else { Ok(index) }
    }

    /// Checks that an area has room for `more` bytes.
    pub(super) fn check_room(&self, area: Area, more: u64, stdout_bytes: usize) -> HostResult {
        let held = self.held[area as usize].saturating_add(more);
        match area {
            Area::Output if held > self.room => Err(Errno::NOSPC.into()),
            Area::Output if held > (OUTPUT_MAX - stdout_bytes) as u64 => Err(Stop::Output.into()),
            Area::Scratch if held > SCRATCH_MAX => Err(Errno::NOSPC.into()),
            _ => Ok(()),
        }
    }

    /// Checks that the unit may change the entry at a place, and returns its name.
    fn changeable<'a>(&self, place: &'a Place) -> Result<&'a str, Errno> {
        let node = &self.nodes[place.node.unwrap_or(place.directory)];
        if node.area == Area::ReadOnly {
            return Err(Errno::ROFS);
        }
        if place.exists() && node.serial == UNLISTED {
            return Err(Errno::BUSY);
        }
        str::from_utf8(&place.name).map_err(|_| Errno::ILSEQ)
    }

    pub(super) fn create(
        &mut self,
        place: &Place,
        kind: Kind,
        stdout_bytes: usize,
        meter: &mut Meter,
    ) -> Result<usize, Failure> {
        meter.charge(price::NODE)?;
        if place.exists() {
            return Err(Errno::EXIST.into());
        }
        let node = Node { is_added: true, ..Node::new(kind, self.nodes[place.directory].area, meter.now()) };
        if place.has_slash && !node.is_directory() {
            return Err(Errno::NOENT.into());
        }
        let name = self.changeable(place)?;
        match node.kind {
            Kind::Alias(file) if self.nodes[file].area == Area::ReadOnly => return Err(Errno::XDEV.into()),
            Kind::Alias(file) if self.nodes[file].is_directory() => return Err(Errno::PERM.into()),
            _ if self.added >= ENTRIES_MAX => return Err(Errno::NOSPC.into()),
            Kind::Alias(file) => {
                self.nodes[file].aliases += 1;
                self.nodes[file].times[2] = meter.now();
            }
            _ => self.check_room(node.area, node.held(), stdout_bytes)?,
        }
        self.held[node.area as usize] += node.held();
        self.added += 1;
        self.nodes[place.directory].touch(meter);
        Ok(self.add(place.directory, name, node))
    }

    pub(super) fn remove(&mut self, place: &Place, is_directory: bool, meter: &mut Meter) -> HostResult {
        meter.charge(price::NODE)?;
        let index = self.existing(place)?;
        if is_directory && place.is_dots() {
            return Err(if place.name == b"." { Errno::INVAL } else { Errno::NOTEMPTY }.into());
        }
        self.check_removable(index, is_directory)?;
        self.changeable(place)?;
        self.unlink(index, meter);
        self.collect(index);
        Ok(())
    }

    fn check_removable(&self, index: usize, is_directory: bool) -> Result<(), Errno> {
        match (is_directory, self.nodes[index].is_directory()) {
            (true, false) => Err(Errno::NOTDIR),
            (false, true) => Err(Errno::ISDIR),
            _ => self.children(index).next().map_or(Ok(()), |_| Err(Errno::NOTEMPTY)),
        }
    }

    pub(super) fn rename(&mut self, from: &Place, to: &Place, stdout_bytes: usize, meter: &mut Meter) -> HostResult {
        meter.charge(price::NODE)?;
        if from.is_dots() || to.is_dots() {
            return Err(Errno::BUSY.into());
        }
        let index = self.existing(from)?;
        let is_directory = self.nodes[index].is_directory();
        if to.has_slash && !is_directory {
            return Err(Errno::NOTDIR.into());
        }
        self.changeable(from)?;
        let name = self.changeable(to)?;
        if self.contains(index, to.directory, meter)? {
            return Err(Errno::INVAL.into());
        }
        match to.node {
            Some(target) if self.inode(target) == self.inode(index) => return Ok(()),
            Some(target) if self.contains(target, from.directory, meter)? => return Err(Errno::NOTEMPTY.into()),
            Some(target) => self.check_removable(target, is_directory)?,
            None => {}
        }
        let area = self.nodes[to.directory].area;
        if area != self.nodes[index].area {
            let freed = to.node.map(|target| &self.nodes[target]).filter(|target| !target.is_shared());
            self.move_to(area, index, freed.map_or(0, Node::held), stdout_bytes, meter)?;
        }
        // A running listing must still reach a name that gets a new file.
        self.serial += 1;
        let serial = to.node.map_or(self.serial, |target| self.nodes[target].serial);
        if let Some(target) = to.node {
            self.unlink(target, meter);
            self.collect(target);
        }
        self.unlink(index, meter);
        self.link(index, to.directory, name, serial);
        self.nodes[to.directory].touch(meter);
        let inode = self.inode(index);
        self.nodes[inode].times[2] = meter.now();
        Ok(())
    }

    /// Whether `inner` is `outer` or lies below it.
    fn contains(&self, outer: usize, mut inner: usize, meter: &mut Meter) -> Result<bool, Stop> {
        while inner != outer && inner != ROOT {
            meter.charge(price::ENTRY)?;
            inner = self.nodes[inner].parent.unwrap_or(ROOT);
        }
        Ok(inner == outer)
    }

    /// Counts a node and everything below it against the limit of another area, which is about to get `freed` bytes.
    fn move_to(&mut self, area: Area, index: usize, freed: u64, stdout_bytes: usize, meter: &mut Meter) -> HostResult {
        let (mut moved, mut visited) = (vec![index], 0);
        while let Some(&parent) = moved.get(visited) {
            for child in self.children(parent) {
                meter.charge(price::NODE)?;
                moved.push(child);
            }
            visited += 1;
        }
        let bytes: u64 = moved.iter().map(|index| self.nodes[*index].held()).sum();
        self.check_room(area, bytes.saturating_sub(freed), stdout_bytes)?;
        self.held[self.nodes[index].area as usize] -= bytes;
        self.held[area as usize] += bytes;
        moved.into_iter().for_each(|index| self.nodes[index].area = area);
        Ok(())
    }
}
