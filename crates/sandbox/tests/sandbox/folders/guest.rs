//! A guest without code, whose methods are host calls in a unit with a folder.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use noria_crypto::B256;
use noria_sandbox::blob_id;
use noria_sandbox::wasi::{Errno, Files, Folder, Function, GuestMemory, HOST_PARAMETERS_MAX, Host, Meter, Stop};

pub const CHUNK: usize = 8192;
pub const MIB: u64 = 1 << 20;

/// Flags of [`Guest::open`]: those of `path_open`, then the access mode.
pub const CREATE: u64 = 1;
pub const DIRECTORY: u64 = 2;
pub const EXCLUSIVE: u64 = 4;
pub const TRUNCATE: u64 = 8;
pub const READ: u64 = 16;
pub const WRITE: u64 = 32;
pub const APPEND: u64 = 64;
pub const NO_FOLLOW: u64 = 128;

const RESULT: u64 = 64;
const DATA: u64 = 16_384;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Errno(Errno),
    Stop(Stop),
}

pub type Answer<T = ()> = Result<T, Refusal>;

pub fn fails<T>(errno: Errno) -> Answer<T> {
    Err(Refusal::Errno(errno))
}

pub fn stops<T>(stop: Stop) -> Answer<T> {
    Err(Refusal::Stop(stop))
}

pub fn noise(seed: u8, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
    bytes
}

/// Encodes the files in the given order. Also returns their chunks.
pub fn manifest(files: &[(&str, &[u8])]) -> (Vec<u8>, HashMap<B256, Vec<u8>>) {
    let mut manifest = [&b"noria/manifest/1"[..], &(CHUNK as u32).to_le_bytes(), &[0]].concat();
    let mut chunks = HashMap::new();
    for (path, bytes) in files {
        manifest.extend((path.len() as u16).to_le_bytes());
        manifest.extend(path.bytes().chain((bytes.len() as u64).to_le_bytes()));
        for chunk in bytes.chunks(CHUNK) {
            let id = blob_id(chunk);
            manifest.extend(id.0);
            chunks.entry(id).or_insert_with(|| chunk.to_vec());
        }
    }
    (manifest, chunks)
}

pub fn folder(files: &[(&str, &[u8])]) -> Folder {
    let (manifest, chunks) = manifest(files);
    Folder::new(&manifest, Box::new(move |id| chunks.get(id).cloned())).expect("a valid manifest")
}

pub struct Guest {
    pub host: Host,
    pub memory: Vec<u8>,
    pub meter: Meter,
}

impl Guest {
    pub fn new(files: &[(&str, &[u8])]) -> Self {
        Self::with(folder(files), Files::default())
    }

    pub fn with(folder: Folder, program: Files) -> Self {
        let host = Host::new(&B256::ZERO, Arc::from(&b"input"[..]), Arc::new(program)).with_folder(folder);
        Self { host, memory: vec![0; 1 << 17], meter: Meter::new(0, 1 << 40) }
    }

    pub fn call(&mut self, function: Function, given: &[u64]) -> Answer {
        let mut arguments = [0; HOST_PARAMETERS_MAX];
        arguments[..given.len()].copy_from_slice(given);
        match self.host.call(function, &arguments, &mut GuestMemory::new(&mut self.memory), &mut self.meter) {
            Ok(Errno::SUCCESS) => Ok(()),
            Ok(errno) => fails(errno),
            Err(stop) => stops(stop),
        }
    }

    /// The fuel that an action uses.
    pub fn price<T>(&mut self, action: impl FnOnce(&mut Self) -> Answer<T>) -> u64 {
        let before = self.meter.used();
        action(self).expect("the action succeeds");
        self.meter.used() - before
    }

    fn put(&mut self, at: u64, bytes: &[u8]) -> u64 {
        self.memory[at as usize..][..bytes.len()].copy_from_slice(bytes);
        bytes.len() as u64
    }

    fn number(&self, at: u64, length: usize) -> u64 {
        self.memory[at as usize..][..length].iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
    }

    pub fn open(&mut self, path: impl AsRef<[u8]>, flags: u64) -> Answer<u64> {
        let length = self.put(DATA, path.as_ref());
        let rights = u64::from(flags & READ != 0) << 1 | u64::from(flags & WRITE != 0) << 6;
        let follow = u64::from(flags & NO_FOLLOW == 0);
        self.call(Function::PathOpen, &[3, follow, DATA, length, flags & 15, rights, 0, flags / APPEND % 2, RESULT])?;
        Ok(self.number(RESULT, 4))
    }

    pub fn close(&mut self, fd: u64) -> Answer {
        self.call(Function::FdClose, &[fd])
    }

    /// Reads or writes through two vectors, at the position or at `offset`.
    fn transfer(&mut self, functions: [Function; 2], fd: u64, length: u64, offset: Option<u64>) -> Answer<usize> {
        let vectors = [DATA, length / 3, DATA + length / 3, length - length / 3];
        self.put(0, vectors.map(|number| (number as u32).to_le_bytes()).as_flattened());
        match offset {
            None => self.call(functions[0], &[fd, 0, 2, RESULT]),
            Some(offset) => self.call(functions[1], &[fd, 0, 2, offset, RESULT]),
        }?;
        Ok(self.number(RESULT, 4) as usize)
    }

    pub fn read(&mut self, fd: u64, length: u64, offset: Option<u64>) -> Answer<Vec<u8>> {
        let read = self.transfer([Function::FdRead, Function::FdPread], fd, length, offset)?;
        Ok(self.memory[DATA as usize..][..read].to_vec())
    }

    pub fn write(&mut self, fd: u64, bytes: &[u8], offset: Option<u64>) -> Answer {
        let length = self.put(DATA, bytes);
        assert_eq!(self.transfer([Function::FdWrite, Function::FdPwrite], fd, length, offset)?, bytes.len());
        Ok(())
    }

    pub fn seek(&mut self, fd: u64, offset: i64, whence: u64) -> Answer<u64> {
        self.call(Function::FdSeek, &[fd, offset.cast_unsigned(), whence, RESULT])?;
        Ok(self.number(RESULT, 8))
    }

    pub fn resize(&mut self, fd: u64, size: u64) -> Answer {
        self.call(Function::FdFilestatSetSize, &[fd, size])
    }

    /// Creates a file of `size` zeros, and closes it.
    pub fn create(&mut self, path: &str, size: u64) -> Answer {
        let fd = self.open(path, CREATE | WRITE)?;
        self.resize(fd, size).and(self.close(fd))
    }

    fn on_path(&mut self, function: Function, path: &str) -> Answer {
        let length = self.put(DATA, path.as_bytes());
        self.call(function, &[3, DATA, length])
    }

    pub fn mkdir(&mut self, path: &str) -> Answer {
        self.on_path(Function::PathCreateDirectory, path)
    }

    pub fn rmdir(&mut self, path: &str) -> Answer {
        self.on_path(Function::PathRemoveDirectory, path)
    }

    pub fn unlink(&mut self, path: &str) -> Answer {
        self.on_path(Function::PathUnlinkFile, path)
    }

    pub fn rename(&mut self, from: &str, to: &str) -> Answer {
        let lengths = (self.put(DATA, from.as_bytes()), self.put(2 * DATA, to.as_bytes()));
        self.call(Function::PathRename, &[3, DATA, lengths.0, 3, 2 * DATA, lengths.1])
    }

    pub fn symlink(&mut self, target: &str, path: &str) -> Answer {
        let lengths = (self.put(DATA, target.as_bytes()), self.put(2 * DATA, path.as_bytes()));
        self.call(Function::PathSymlink, &[DATA, lengths.0, 3, 2 * DATA, lengths.1])
    }

    pub fn link(&mut self, from: &str, to: &str, follows: bool) -> Answer {
        let lengths = (self.put(DATA, from.as_bytes()), self.put(2 * DATA, to.as_bytes()));
        self.call(Function::PathLink, &[3, follows.into(), DATA, lengths.0, 3, 2 * DATA, lengths.1])
    }

    pub fn readlink(&mut self, path: &str) -> Answer<Vec<u8>> {
        let length = self.put(DATA, path.as_bytes());
        self.call(Function::PathReadlink, &[3, DATA, length, DATA, 4096, RESULT])?;
        Ok(self.memory[DATA as usize..][..self.number(RESULT, 4) as usize].to_vec())
    }

    /// Whether the path is a symbolic link, its link count and its size; `None` for a directory.
    pub fn lstat(&mut self, path: &str) -> Answer<Option<(bool, u64, u64)>> {
        let length = self.put(DATA, path.as_bytes());
        self.call(Function::PathFilestatGet, &[3, 0, DATA, length, RESULT])?;
        let [kind, links, size] = [16, 24, 32].map(|at| self.number(RESULT + at, 8));
        Ok((kind != 3).then_some((kind == 7, links, size)))
    }

    /// The size, which is `None` for a directory, and the time of modification.
    pub fn stat(&mut self, path: &str) -> Answer<(Option<u64>, u64)> {
        let length = self.put(DATA, path.as_bytes());
        self.call(Function::PathFilestatGet, &[3, 1, DATA, length, RESULT])?;
        Ok(((self.number(RESULT + 16, 1) != 3).then(|| self.number(RESULT + 32, 8)), self.number(RESULT + 48, 8)))
    }

    /// Lists a directory one entry at a time, without the dots, and calls `visit` after each.
    pub fn walk(&mut self, path: &str, mut visit: impl FnMut(&mut Self, &str)) -> Answer<Vec<String>> {
        let (fd, mut cookie, mut names) = (self.open(path, READ | DIRECTORY)?, 0, Vec::new());
        loop {
            self.call(Function::FdReaddir, &[fd, DATA, 280, cookie, RESULT])?;
            if self.number(RESULT, 4) == 0 {
                return self.close(fd).map(|()| names);
            }
            cookie = self.number(DATA, 8);
            let name = &self.memory[DATA as usize + 24..][..self.number(DATA + 16, 4) as usize];
            let name = String::from_utf8(name.to_vec()).expect("names are UTF-8");
            if cookie > 2 {
                visit(self, &name);
                names.push(name);
            }
        }
    }

    pub fn list(&mut self, path: &str) -> Answer<Vec<String>> {
        self.walk(path, |_, _| ())
    }

    /// Ends the unit, and returns its changed files.
    pub fn finish(mut self) -> Answer<BTreeMap<String, Vec<u8>>> {
        self.host.complete(&mut self.meter).map_err(Refusal::Stop)?;
        let (output, mut files) = (self.host.into_written().0, Vec::new());
        let mut rest = &output[..];
        let part = |rest: &mut &[u8], width: usize| {
            let length = rest[..width].iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte));
            rest.split_off(..width + length).expect("a whole part")[width..].to_vec()
        };
        part(&mut rest, 4);
        while !rest.is_empty() {
            files.push((String::from_utf8(part(&mut rest, 2)).expect("paths are UTF-8"), part(&mut rest, 4)));
        }
        assert!(files.is_sorted_by(|one, other| one.0 < other.0));
        Ok(files.into_iter().collect())
    }
}
