//! The host functions of a unit with a folder. Calls on the standard streams stay with the [`Host`](crate::wasi::Host).

use super::Mount;
use super::app::App;
use super::contents::Contents;
use super::tree::{Area, Kind, Node, Place, directory};
use crate::blob_id;
use crate::wasi::descriptors::{Descriptor, Descriptors};
use crate::wasi::files::{PATH_MAX, ROOT};
use crate::wasi::paths::{CREATE, EXCLUSIVE, MUST_BE_DIRECTORY, RIGHT_TO_WRITE, TRUNCATE, dirent};
use crate::wasi::streams::{ALL_RIGHTS, DEVICE, DIRECTORY, REGULAR, filestat, seek, vectors};
use crate::wasi::{Errno, Failure, Function, GuestMemory, HOST_PARAMETERS_MAX, HostResult, Meter, price};

const RIGHT_TO_READ: u64 = 1 << 1;
const RIGHT_TO_LIST: u64 = 1 << 14;
const APPEND: u16 = 1;
const FOLLOW: u32 = 1;
const SYMBOLIC_LINK: u8 = 7;
/// Maximum bytes of a write to `/dev/kdf`.
const DERIVE_MAX: u64 = 1 << 20;

/// An open node of the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::wasi) struct Handle {
    pub(super) index: usize,
    /// In a directory: the latest serial number when its listing began.
    position: u64,
    reads: bool,
    writes: bool,
    flags: u16,
    /// Duplicates have the same number, and share their position and flags.
    group: Option<u64>,
}

impl Handle {
    pub(in crate::wasi) const ROOT: Self =
        Self { index: ROOT, position: 0, reads: true, writes: false, flags: 0, group: None };

    pub(super) fn only_appends(&self) -> bool {
        self.flags & APPEND != 0 && !self.reads
    }

    /// Moves a start-up's descriptor to a request's tree. If its file is gone, it can neither read nor write.
    pub(super) fn reopen(&mut self, index: Option<usize>, null: Option<usize>) {
        self.index = index.or(null).unwrap_or(ROOT);
        self.reads &= index.is_some();
        self.writes &= index.is_some();
        // The request's own groups must differ from these.
        self.group = self.group.map(|group| !group);
    }
}

/// Everything that one host call may use.
pub(in crate::wasi) struct Call<'a, 'guest> {
    pub(in crate::wasi) mount: &'a mut Mount,
    pub(in crate::wasi) descriptors: &'a mut Descriptors,
    pub(in crate::wasi) random: &'a mut blake3::OutputReader,
    pub(in crate::wasi) stdout_bytes: usize,
    pub(in crate::wasi) memory: &'a mut GuestMemory<'guest>,
    pub(in crate::wasi) meter: &'a mut Meter,
}

fn type_and_size(node: &Node) -> (u8, u64) {
    match &node.kind {
        Kind::Directory(_) => (DIRECTORY, 0),
        Kind::File(contents) => (REGULAR, contents.size),
        Kind::ProgramFile(bytes) => (REGULAR, bytes.len() as u64),
        Kind::Link(target) => (SYMBOLIC_LINK, target.len() as u64),
        // Callers look at the inode of an alias.
        Kind::Alias(_) => (REGULAR, 0),
        Kind::Null | Kind::Zero | Kind::Random | Kind::Derive | Kind::Stream(_) => (DEVICE, 0),
    }
}

/// Adds a length to an offset. Both are signed in POSIX.
fn end_of(offset: u64, length: u64) -> Result<u64, Errno> {
    offset.checked_add(length).filter(|end| i64::try_from(*end).is_ok()).ok_or(Errno::INVAL)
}

impl Call<'_, '_> {
    /// Runs a host function. Returns false if the folder does not affect it.
    pub(in crate::wasi) fn answer(
        &mut self,
        function: Function,
        long: &[u64; HOST_PARAMETERS_MAX],
    ) -> Result<bool, Failure> {
        let int = long.map(|argument| argument as u32);
        let fd = int[0];
        if self.mount.app.as_ref().is_some_and(App::is_starting) {
            self.watch(function, &int, long[5])?;
        }
        match (function, self.descriptors.get(fd)) {
            (Function::FdRenumber, descriptor) => self.renumber(descriptor?, fd, int[1])?,
            (Function::PathLink, _) => {
                let file = self.existing(fd, int[1], int[2], int[3])?;
                self.create(Kind::Alias(file), int[4], int[5], int[6])?;
            }
            (Function::PathSymlink, _) => self.symlink(&int)?,
            (Function::PathOpen, _) => self.open(&int, long[5])?,
            (Function::PathFilestatGet, _) => {
                let index = self.existing(fd, int[1], int[2], int[3])?;
                self.stat(index, int[4])?;
            }
            (Function::PathFilestatSetTimes, _) => {
                let index = self.existing(fd, int[1], int[2], int[3])?;
                self.set_times(index, [long[4], long[5]], int[6])?;
            }
            (Function::PathReadlink, _) => {
                let index = self.existing(fd, 0, int[1], int[2])?;
                let Kind::Link(target) = &self.mount.tree.nodes[index].kind else { return Err(Errno::INVAL.into()) };
                let length = int[4].min(target.len() as u32);
                self.meter.charge(price::copy(length.into()))?;
                self.memory.write(int[3], &target[..length as usize])?;
                self.memory.write(int[5], &length.to_le_bytes())?;
            }
            (Function::PathCreateDirectory, _) => self.create(directory(), fd, int[1], int[2])?,
            (Function::PathRemoveDirectory | Function::PathUnlinkFile, _) => {
                let place = self.place(fd, int[1], int[2])?;
                self.mount.tree.remove(&place, function == Function::PathRemoveDirectory, self.meter)?;
            }
            (Function::PathRename, _) => {
                let (from, to) = (self.place(fd, int[1], int[2])?, self.place(int[3], int[4], int[5])?);
                self.mount.tree.rename(&from, &to, self.stdout_bytes, self.meter)?;
            }
            (
                Function::FdAdvise
                | Function::FdAllocate
                | Function::FdFilestatSetSize
                | Function::FdFilestatSetTimes
                | Function::FdPwrite,
                Err(errno),
            ) => return Err(errno.into()),
            (_, Ok(Descriptor::Folder(handle))) => return self.answer_for(handle, function, long),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Records what a start-up learns from a call. It learns nothing from a file that it only writes.
    fn watch(&mut self, function: Function, int: &[u32; HOST_PARAMETERS_MAX], rights: u64) -> HostResult {
        let (tag, pointer, length) = match function {
            Function::PathOpen if rights & (RIGHT_TO_READ | RIGHT_TO_WRITE) != RIGHT_TO_WRITE => (b'r', int[2], int[3]),
            Function::PathOpen if int[4] & (CREATE | EXCLUSIVE) == CREATE => return Ok(()),
            Function::PathOpen | Function::PathFilestatGet => (b's', int[2], int[3]),
            Function::FdReaddir => (b'l', 0, 0),
            _ => return Ok(()),
        };
        if let (Ok(Descriptor::Folder(start)), ..=PATH_MAX) = (self.descriptors.get(int[0]), length) {
            self.mount.watch(tag, start.index, self.memory.bytes(pointer, length)?, self.meter)?;
        }
        Ok(())
    }

    fn answer_for(
        &mut self,
        mut handle: Handle,
        function: Function,
        long: &[u64; HOST_PARAMETERS_MAX],
    ) -> Result<bool, Failure> {
        let int = long.map(|argument| argument as u32);
        let (kind, size) = type_and_size(&self.mount.tree.nodes[handle.index]);
        match function {
            Function::FdClose => return Ok(self.close(int[0]).map(|()| true)?),
            Function::FdAdvise => {}
            Function::FdFdstatSetFlags => handle.flags = int[1] as u16,
            Function::FdFdstatGet => {
                let unreadable = if handle.reads { 0 } else { RIGHT_TO_READ | RIGHT_TO_LIST };
                let rights = ALL_RIGHTS & !unreadable & !if handle.writes { 0 } else { RIGHT_TO_WRITE };
                let record = [u64::from(kind) | u64::from(handle.flags) << 16, rights, ALL_RIGHTS];
                self.memory.write(int[1], record.map(u64::to_le_bytes).as_flattened())?;
            }
            Function::FdFilestatGet => self.stat(handle.index, int[1])?,
            Function::FdFilestatSetTimes => self.set_times(handle.index, [long[1], long[2]], int[3])?,
            Function::FdFilestatSetSize if !handle.writes || kind != REGULAR => return Err(Errno::INVAL.into()),
            Function::FdFilestatSetSize => self.resize(handle.index, end_of(long[1], 0)?)?,
            Function::FdAllocate if !handle.writes => return Err(Errno::BADF.into()),
            Function::FdAllocate => self.resize(handle.index, end_of(long[1], long[2])?.max(size))?,
            Function::FdRead => handle.position = self.read(handle, handle.position, int[1], int[2], int[3])?,
            Function::FdPread => _ = self.read(handle, long[3], int[1], int[2], int[4])?,
            Function::FdWrite => handle.position = self.write(handle, handle.position, int[1], int[2], int[3])?,
            Function::FdPwrite => _ = self.write(handle, long[3], int[1], int[2], int[4])?,
            Function::FdSeek | Function::FdTell if kind == DIRECTORY => return Err(Errno::ISDIR.into()),
            Function::FdSeek => {
                handle.position = if kind == DEVICE { 0 } else { seek(handle.position, size, long[1] as i64, int[2])? };
                self.memory.write(int[3], &handle.position.to_le_bytes())?;
            }
            Function::FdTell => self.memory.write(int[1], &handle.position.to_le_bytes())?,
            Function::FdReaddir => {
                if long[3] == 0 || handle.position == 0 {
                    handle.position = self.mount.tree.serial;
                }
                self.list(handle, int[1], int[2], long[3], int[4])?;
            }
            _ => return Ok(false),
        }
        self.descriptors.replace(int[0], Descriptor::Folder(handle));
        if handle.group.is_some() {
            self.meter.charge(price::NODE)?;
            let is_duplicate =
                |other: &&mut _| matches!(other, Descriptor::Folder(other) if other.group == handle.group);
            self.descriptors.iter_mut().filter(is_duplicate).for_each(|other| *other = Descriptor::Folder(handle));
        }
        Ok(true)
    }

    fn place(&mut self, fd: u32, pointer: u32, length: u32) -> Result<Place, Failure> {
        let Descriptor::Folder(start) = self.descriptors.get(fd)? else { return Err(Errno::NOTDIR.into()) };
        if length > PATH_MAX {
            return Err(Errno::NAMETOOLONG.into());
        }
        self.meter.charge(u64::from(length) * price::PATH_BYTE)?;
        self.mount.tree.place(start.index, self.memory.bytes(pointer, length)?, self.meter)
    }

    /// The inode at a path. A final slash follows a link whatever the `lookup` flags say.
    fn existing(&mut self, fd: u32, lookup: u32, pointer: u32, length: u32) -> Result<usize, Failure> {
        let mut place = self.place(fd, pointer, length)?;
        let tree = &self.mount.tree;
        if lookup & FOLLOW != 0 || place.has_slash {
            tree.follow(&mut place, false, self.meter)?;
        }
        Ok(tree.inode(tree.existing(&place)?))
    }

    fn create(&mut self, kind: Kind, fd: u32, pointer: u32, length: u32) -> HostResult {
        let place = self.place(fd, pointer, length)?;
        self.mount.tree.create(&place, kind, self.stdout_bytes, self.meter).map(drop)
    }

    fn symlink(&mut self, int: &[u32; HOST_PARAMETERS_MAX]) -> HostResult {
        let [target, target_length, fd, pointer, length, ..] = *int;
        if target_length >= PATH_MAX {
            return Err(Errno::NAMETOOLONG.into());
        }
        self.meter.charge(u64::from(target_length) * price::PATH_BYTE)?;
        match self.memory.bytes(target, target_length)? {
            [] => Err(Errno::NOENT.into()),
            target if target.contains(&0) => Err(Errno::INVAL.into()),
            target => self.create(Kind::Link(target.into()), fd, pointer, length),
        }
    }

    fn open(&mut self, int: &[u32; HOST_PARAMETERS_MAX], rights: u64) -> HostResult {
        let [fd, lookup, pointer, length, oflags, _, _, flags, result] = *int;
        let wants = |flag| oflags & flag != 0;
        self.memory.probe(result, 4)?;
        self.descriptors.lowest_free()?;
        if wants(CREATE) && wants(MUST_BE_DIRECTORY) {
            return Err(Errno::INVAL.into());
        }
        let mut place = self.place(fd, pointer, length)?;
        let tree = &mut self.mount.tree;
        if (lookup & FOLLOW != 0 || place.has_slash) && !(wants(CREATE) && wants(EXCLUSIVE)) {
            tree.follow(&mut place, wants(CREATE), self.meter)?;
        }
        if let Some(original) = tree.descriptor_at(&place) {
            let duplicate = self.duplicate(original)?;
            return Ok(self.memory.write(result, &duplicate.to_le_bytes())?);
        }
        let index = match wants(CREATE) {
            true if place.has_slash => return Err(Errno::ISDIR.into()),
            true if wants(EXCLUSIVE) || !place.exists() => {
                tree.create(&place, Kind::File(Contents::default()), self.stdout_bytes, self.meter)?
            }
            _ => tree.inode(tree.existing(&place)?),
        };
        let writes = rights & RIGHT_TO_WRITE != 0;
        let handle = Handle {
            index,
            position: 0,
            reads: !writes || rights & RIGHT_TO_READ != 0,
            writes,
            flags: flags as u16,
            group: None,
        };
        let is_read_only = tree.nodes[index].area == Area::ReadOnly;
        let descriptor = match tree.nodes[index].kind {
            Kind::Directory(_) if writes || wants(CREATE | TRUNCATE) => return Err(Errno::ISDIR.into()),
            Kind::Directory(_) => Descriptor::Folder(handle),
            _ if wants(MUST_BE_DIRECTORY) => return Err(Errno::NOTDIR.into()),
            Kind::Link(_) => return Err(Errno::LOOP.into()),
            Kind::ProgramFile(_) | Kind::File(_) if is_read_only && (writes || wants(TRUNCATE)) => {
                return Err(Errno::ROFS.into());
            }
            Kind::Stream(stream) => stream,
            _ => Descriptor::Folder(handle),
        };
        tree.nodes[index].descriptors += u32::from(descriptor == Descriptor::Folder(handle));
        if wants(TRUNCATE) {
            self.resize(index, 0)?;
        }
        Ok(self.memory.write(result, &self.descriptors.insert(descriptor)?.to_le_bytes())?)
    }

    /// Preview 1 has no `dup`, which NumPy needs for raw files. As on BSD, opening `/dev/fd/N` has that effect.
    fn duplicate(&mut self, fd: u32) -> Result<u32, Errno> {
        let mut descriptor = self.descriptors.get(fd)?;
        if let Descriptor::Folder(handle) = &mut descriptor {
            // No two calls have the same fuel.
            handle.group.get_or_insert(self.meter.used());
            self.mount.tree.nodes[handle.index].descriptors += 1;
        }
        self.descriptors.replace(fd, descriptor);
        self.descriptors.insert(descriptor)
    }

    fn close(&mut self, fd: u32) -> Result<(), Errno> {
        if let Descriptor::Folder(Handle { index, .. }) = self.descriptors.get(fd)? {
            self.mount.tree.nodes[index].descriptors -= 1;
            self.mount.tree.collect(index);
        }
        self.descriptors.close(fd)
    }

    /// `fd_renumber`, with which `freopen` replaces a standard stream.
    fn renumber(&mut self, descriptor: Descriptor, from: u32, to: u32) -> Result<(), Errno> {
        self.close(to)?;
        if from != to {
            self.descriptors.close(from)?;
        }
        self.descriptors.replace(to, descriptor);
        Ok(())
    }

    fn stat(&mut self, index: usize, result: u32) -> HostResult {
        // SQLite refuses to write if the inode number of its path has changed since the start-up.
        let path = if self.mount.app.is_some() { self.mount.tree.path(index, self.meter)? } else { None };
        let hash = |path: String| blob_id(path.as_bytes())[..7].iter().fold(1, |all, byte| all << 8 | u64::from(*byte));
        let node = &self.mount.tree.nodes[index];
        let (kind, size) = type_and_size(node);
        let mut record = filestat(path.map_or(index as u64 + 1, hash), kind, size);
        record[24..28].copy_from_slice(&(node.aliases + u32::from(node.parent.is_some())).to_le_bytes());
        record[40..].copy_from_slice(node.times.map(u64::to_le_bytes).as_flattened());
        Ok(self.memory.write(result, &record)?)
    }

    /// Sets the times of access and modification. Each has two flags: the given time, or now.
    fn set_times(&mut self, index: usize, given: [u64; 2], flags: u32) -> Result<(), Errno> {
        let (node, now) = (&mut self.mount.tree.nodes[index], self.meter.now());
        if node.area == Area::ReadOnly && type_and_size(node).0 != DEVICE {
            return Err(Errno::ROFS);
        }
        let time = |which: usize| match flags >> (2 * which) & 3 {
            0 => Ok(node.times[which]),
            1 => Ok(given[which]),
            2 => Ok(now),
            _ => Err(Errno::INVAL),
        };
        node.times = [time(0)?, time(1)?, now];
        Ok(())
    }

    fn resize(&mut self, index: usize, size: u64) -> HostResult {
        self.meter.charge(price::NODE)?;
        let tree = &mut self.mount.tree;
        tree.check_room(
            tree.nodes[index].area,
            size.saturating_sub(type_and_size(&tree.nodes[index]).1),
            self.stdout_bytes,
        )?;
        let node = &mut tree.nodes[index];
        if let Kind::File(contents) = &mut node.kind {
            tree.held[node.area as usize] -= contents.held();
            contents.resize(size);
            tree.held[node.area as usize] += contents.held();
            node.touch(self.meter);
        }
        Ok(())
    }

    /// Fills the vectors in order with the bytes from `start`. Returns the next position.
    fn read(&mut self, handle: Handle, start: u64, pointer: u32, count: u32, result: u32) -> Result<u64, Failure> {
        let node = &self.mount.tree.nodes[handle.index];
        let available = match node.kind {
            _ if !handle.reads => return Err(Errno::BADF.into()),
            Kind::Directory(_) => return Err(Errno::ISDIR.into()),
            Kind::Zero | Kind::Random => u64::MAX,
            Kind::Derive => self.mount.app.as_ref().map_or(0, |app| app.key.len() as u64),
            _ => type_and_size(node).1.saturating_sub(end_of(start, 0)?),
        };
        self.memory.probe(result, 4)?;
        let vectors = vectors(pointer, count, self.memory, self.meter)?;
        let room: u64 = vectors.iter().map(|(_, length)| u64::from(*length)).sum();
        let total = room.min(available).min(u64::from(u32::MAX));
        self.meter.charge(price::copy(total))?;
        let mut done = 0;
        for (at, length) in vectors {
            let buffer = self.memory.bytes_mut(at, u64::from(length).min(total - done) as u32)?;
            let length = buffer.len();
            match &node.kind {
                _ if length == 0 => {}
                Kind::File(contents) => contents.read(start + done, buffer, &mut self.mount.chunks, self.meter)?,
                Kind::ProgramFile(bytes) => buffer.copy_from_slice(&bytes[(start + done) as usize..][..length]),
                Kind::Random => {
                    self.meter.charge(price::CALL + length as u64 * price::RANDOM_BYTE)?;
                    self.random.fill(buffer);
                }
                Kind::Derive => {
                    let key = self.mount.app.iter_mut().flat_map(|app| app.key.drain(..length));
                    buffer.iter_mut().zip(key).for_each(|(byte, next)| *byte = next);
                }
                _ => buffer.fill(0),
            }
            done += length as u64;
        }
        self.memory.write(result, &(total as u32).to_le_bytes())?;
        Ok(if type_and_size(node).0 == DEVICE { 0 } else { start + total })
    }

    /// Writes all vectors or none, from `start` or at the end. Returns the next position.
    fn write(&mut self, handle: Handle, start: u64, pointer: u32, count: u32, result: u32) -> Result<u64, Failure> {
        if !handle.writes {
            return Err(Errno::BADF.into());
        }
        self.memory.probe(result, 4)?;
        let vectors = vectors(pointer, count, self.memory, self.meter)?;
        let total: u64 = vectors.iter().map(|(_, length)| u64::from(*length)).sum();
        self.meter.charge(price::copy(total))?;
        let reported = u32::try_from(total).map_err(|_| Errno::INVAL)?;
        vectors.iter().try_for_each(|(at, length)| self.memory.probe(*at, *length))?;
        if let Kind::Derive = self.mount.tree.nodes[handle.index].kind {
            if total > DERIVE_MAX {
                return Err(Errno::INVAL.into());
            }
            let parts: Result<Vec<_>, _> = vectors.iter().map(|(at, length)| self.memory.bytes(*at, *length)).collect();
            self.mount.derive(&parts?.concat(), self.meter)?;
        }
        let Mount { tree, chunks, .. } = &mut *self.mount;
        let (mut position, area) = (start, tree.nodes[handle.index].area);
        if let (Kind::File(contents), 1..) = (&tree.nodes[handle.index].kind, total) {
            position = if handle.flags & APPEND == 0 { start } else { contents.size };
            let growth = contents.growth(position, end_of(position, total)?);
            tree.check_room(area, growth, self.stdout_bytes)?;
            tree.nodes[handle.index].touch(self.meter);
        }
        if let Kind::File(contents) = &mut tree.nodes[handle.index].kind {
            for (at, length) in vectors {
                let before = contents.held();
                let written = contents.write(position, self.memory.bytes(at, length)?, chunks, self.meter);
                tree.held[area as usize] += contents.held() - before;
                written?;
                position += u64::from(length);
            }
        }
        self.memory.write(result, &reported.to_le_bytes())?;
        Ok(position)
    }

    /// `fd_readdir`. It omits entries that are newer than the listing, so a loop that adds files ends.
    fn list(&mut self, handle: Handle, pointer: u32, length: u32, cookie: u64, result: u32) -> HostResult {
        let nodes = &self.mount.tree.nodes;
        let Kind::Directory(inside) = &nodes[handle.index].kind else { return Err(Errno::NOTDIR.into()) };
        self.memory.probe(pointer, length)?;
        self.memory.probe(result, 4)?;
        let dots = nodes[handle.index].parent.map(|parent| [(0, handle.index, "."), (1, parent, "..")]);
        let dots = dots.into_iter().flatten().filter(|(serial, ..)| *serial >= cookie);
        let names = inside.listing.range(cookie..).map(|(serial, index)| (*serial, *index, &*nodes[*index].name));
        let mut filled = 0;
        for (serial, index, name) in dots.chain(names) {
            if filled == length || serial > handle.position {
                break;
            }
            let index = self.mount.tree.inode(index);
            let mut record = dirent(serial + 1, index, type_and_size(&nodes[index]).0, name);
            record.truncate((length - filled) as usize);
            self.meter.charge(price::ENTRY + price::copy(record.len() as u64))?;
            self.memory.write(pointer + filled, &record)?;
            filled += record.len() as u32;
        }
        Ok(self.memory.write(result, &filled.to_le_bytes())?)
    }
}
