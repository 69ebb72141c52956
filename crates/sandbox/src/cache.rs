//! On-disk cache of compiled code, shared by all processes of one user on one machine.
//!
//! Compiled code runs unchecked, so write access to the cache gives control of this process. The directory and its
//! entries must therefore belong to the current user and must not be writable by others. Entries are opened without
//! following symbolic links. Each entry carries a hash, which detects disk faults and partial writes but not tampering.
//!
//! One process builds an entry while it holds the entry's `.lock` file; other processes wait and then read the result.
//! An entry is published by an atomic rename and never modified. If the cache exceeds its quota, it evicts the least
//! recently used entries.

use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use noria_crypto::B256;

/// Marker between an entry's contents and its hash.
const MAGIC: &[u8; 8] = b"noria/1\n";
const TRAILER: u64 = 8 + 32;

/// Default size limit in bytes: enough for several runtimes and hundreds of programs.
const QUOTA: u64 = 8 << 30;
/// Resolution of an entry's last-use time.
const TOUCH_INTERVAL: Duration = Duration::from_secs(60);

/// A directory of compiled code.
#[derive(Clone, Debug)]
pub struct Cache {
    directory: PathBuf,
    quota: u64,
}

/// A cache entry with a verified hash. The first `length` bytes of the file are its contents.
#[derive(Debug)]
pub struct Entry {
    /// The open file. It stays readable even if the entry is evicted or replaced.
    pub file: File,
    /// Length of the contents in bytes.
    pub length: u64,
}

/// An error that prevents use of the cache.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    /// The directory, or a file in it, belongs to another user or is writable by others.
    #[error(
        "{path} is not safe for compiled code: {reason}; choose a directory of your own, or remove it and start again"
    )]
    Unsafe {
        /// The directory or file.
        path: PathBuf,
        /// The check that failed.
        reason: String,
    },
    /// The directory is on a file system mounted `noexec`.
    #[error(
        "compiled code cannot run from {0}: its disk forbids execution (mounted noexec); set NORIA_CACHE to a folder on \
         another disk, or mount this one with exec"
    )]
    NoExec(PathBuf),
    /// The disk is full.
    #[error("no space left for compiled code in {0}; free some and retry")]
    Full(PathBuf),
    /// Any other file system error.
    #[error("cannot access the cache of compiled code at {path}: {error}")]
    Io {
        /// The directory or file.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
}

/// An error while building a missing entry.
#[derive(Debug)]
pub enum BuildError<E> {
    /// The cache failed.
    Cache(CacheError),
    /// The builder failed.
    Build(E),
}

impl<E> From<CacheError> for BuildError<E> {
    fn from(error: CacheError) -> Self {
        Self::Cache(error)
    }
}

impl Cache {
    /// Opens the cache in `directory`, creating it with mode 0700 if necessary.
    ///
    /// # Errors
    /// [`CacheError::Unsafe`] if other users could write to it, [`CacheError::Io`] if it cannot be created.
    pub fn open(directory: &Path) -> Result<Self, CacheError> {
        let fails = |error| CacheError::Io { path: directory.to_owned(), error };
        if fs::symlink_metadata(directory).is_err() {
            let made = DirBuilder::new().recursive(true).mode(0o700).create(directory);
            made.map_err(fails)?;
        }
        // Resolve symbolic links once, so that the ownership check applies to the real directory.
        let directory = directory.canonicalize().map_err(fails)?;
        let metadata = fs::metadata(&directory).map_err(fails)?;
        if !metadata.is_dir() {
            return Err(CacheError::Unsafe { path: directory, reason: "it is not a directory".into() });
        }
        check_owner(&directory, &metadata)?;
        Ok(Self { directory, quota: QUOTA })
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Sets the size limit in bytes. The newest entry is kept even if it alone exceeds the limit.
    #[must_use]
    pub fn with_quota(self, quota: u64) -> Self {
        Self { quota, ..self }
    }

    /// Checks that the file system allows executing code from the cache.
    ///
    /// # Errors
    /// [`CacheError::NoExec`] if it is mounted `noexec`.
    pub fn check_executable(&self) -> Result<(), CacheError> {
        let is_forbidden = crate::engine::system::forbids_code(&self.directory)
            .map_err(|error| CacheError::Io { path: self.directory.clone(), error })?;
        if is_forbidden {
            return Err(CacheError::NoExec(self.directory.clone()));
        }
        Ok(())
    }

    /// Returns the entry for `key`, or `None` if it is missing or corrupt.
    ///
    /// # Errors
    /// [`CacheError`] if the file system fails or the file belongs to another user.
    pub fn get(&self, key: &B256) -> Result<Option<Entry>, CacheError> {
        let path = self.path(key, "code");
        let fails = |error| CacheError::Io { path: path.clone(), error };
        let mut file = match open(OpenOptions::new().read(true), &path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(fails(error)),
        };
        let metadata = file.metadata().map_err(fails)?;
        check_owner(&path, &metadata)?;
        let Some(length) = metadata.len().checked_sub(TRAILER) else { return Ok(None) };
        let found = hash(&mut file, length).map_err(fails)?;
        let mut trailer = [0; TRAILER as usize];
        if let Err(error) = file.read_exact(&mut trailer) {
            return if error.kind() == io::ErrorKind::UnexpectedEof { Ok(None) } else { Err(fails(error)) };
        }
        let sound = trailer[..8] == MAGIC[..] && trailer[8..] == found[..];
        file.seek(SeekFrom::Start(0)).map_err(fails)?;
        let used = metadata.modified().ok().and_then(|used| used.elapsed().ok());
        if used.is_some_and(|used| used > TOUCH_INTERVAL) {
            // The time only orders evictions, so a failure to update it is harmless.
            file.set_modified(SystemTime::now()).ok();
        }
        Ok(sound.then_some(Entry { file, length }))
    }

    /// Returns the entry for `key`, calling `build` to create it if it is missing. If several processes request the
    /// same key, one builds it and the others call `waiting` repeatedly until it is ready.
    ///
    /// # Errors
    /// The error from `build`, or [`CacheError`].
    pub fn get_or_build<E>(
        &self,
        key: &B256,
        mut waiting: impl FnMut(),
        build: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Entry, BuildError<E>> {
        if let Some(entry) = self.get(key)? {
            return Ok(entry);
        }
        let _lock = self.lock(key, &mut waiting)?;
        // Another process may have built the entry while we waited.
        if let Some(entry) = self.get(key)? {
            return Ok(entry);
        }
        let contents = build().map_err(BuildError::Build)?;
        self.put(key, &contents)?;
        drop(contents);
        self.evict(key);
        let path = self.path(key, "code");
        self.get(key)?.ok_or_else(|| {
            let error = io::Error::other("the new entry failed its hash check; check the disk");
            BuildError::Cache(CacheError::Io { path, error })
        })
    }

    /// Acquires the lock for `key`. It is released when the file is closed or the process dies.
    fn lock(&self, key: &B256, waiting: &mut impl FnMut()) -> Result<File, CacheError> {
        let path = self.path(key, "lock");
        let fails = |error| CacheError::Io { path: path.clone(), error };
        let lock = open(OpenOptions::new().read(true).write(true).create(true), &path).map_err(fails)?;
        check_owner(&path, &lock.metadata().map_err(fails)?)?;
        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(lock),
                Err(TryLockError::WouldBlock) => waiting(),
                Err(TryLockError::Error(error)) => return Err(fails(error)),
            }
            // Poll so that the caller can report progress: compilation takes seconds to a minute.
            sleep(Duration::from_millis(20));
        }
    }

    /// Writes an entry. The caller must hold its lock.
    fn put(&self, key: &B256, contents: &[u8]) -> Result<(), CacheError> {
        let part = self.path(key, "part");
        let written = open(OpenOptions::new().write(true).create(true).truncate(true), &part).and_then(|mut file| {
            file.write_all(contents)?;
            file.write_all(MAGIC)?;
            file.write_all(blake3::hash(contents).as_bytes())?;
            file.sync_all()?;
            fs::rename(&part, self.path(key, "code"))
        });
        written.map_err(|error| {
            // Remove the partial file if possible, but report the original error.
            let _ = fs::remove_file(&part);
            match error.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
                    CacheError::Full(self.directory.clone())
                }
                _ => CacheError::Io { path: part, error },
            }
        })
    }

    /// Evicts the least recently used entries until the cache fits its quota. Loaded entries stay usable.
    fn evict(&self, written: &B256) {
        let Ok(files) = fs::read_dir(&self.directory) else { return };
        let kept = self.path(written, "code");
        let mut entries: Vec<(SystemTime, u64, PathBuf)> = files
            .filter_map(Result::ok)
            .map(|file| (file.path(), file.metadata()))
            .filter(|(path, _)| path.extension().is_some_and(|kind| kind == "code"))
            .filter_map(|(path, metadata)| {
                metadata.ok().map(|is| (is.modified().unwrap_or(UNIX_EPOCH), is.len(), path))
            })
            .collect();
        let mut total: u64 = entries.iter().map(|entry| entry.1).sum();
        entries.sort();
        for (_, length, path) in entries {
            if total <= self.quota {
                break;
            }
            // Ignore failures: another process may have removed the file, and the program can run either way.
            if path != kept && fs::remove_file(&path).is_ok() {
                total -= length;
            }
        }
    }

    fn path(&self, key: &B256, kind: impl fmt::Display) -> PathBuf {
        self.directory.join(format!("{}.{kind}", hex(key)))
    }
}

fn hex(key: &B256) -> String {
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Opens a cache file without following symbolic links. New files get mode 0600.
fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.mode(0o600).custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed()).open(path)
}

fn check_owner(path: &Path, metadata: &fs::Metadata) -> Result<(), CacheError> {
    let user = rustix::process::geteuid().as_raw();
    let reason = if metadata.uid() != user {
        format!("it belongs to user {}, and you are user {user}", metadata.uid())
    } else if metadata.mode() & 0o022 != 0 {
        format!("others may write to it (mode {:o})", metadata.mode() & 0o777)
    } else {
        return Ok(());
    };
    Err(CacheError::Unsafe { path: path.to_owned(), reason })
}

fn hash(file: &mut File, length: u64) -> io::Result<B256> {
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; 1 << 20];
    let mut left = length;
    while left > 0 {
        let wanted = left.min(buffer.len() as u64) as usize;
        let read = file.read(&mut buffer[..wanted])?;
        if read == 0 {
            break;
        }
        hasher.update(&buffer[..read]);
        left -= read as u64;
    }
    Ok(B256::new(*hasher.finalize().as_bytes()))
}

#[cfg(test)]
mod tests;
