//! Locking and marker files of the data directory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use crate::errors::StoreError;

/// Locked while the store is open. Its presence identifies the directory as a store.
const LOCK: &str = "noria.lock";
/// Written once a new store is initialised. After that, a missing or empty data file indicates damage.
const MARK: &str = "noria.store";
const MARK_TEXT: &[u8] = b"This directory holds a Noria chain store. Do not edit, move or copy single files of it.\n";
const DATA: &str = "data.mdb";
/// Subdirectory in which compaction builds the new data file.
const COPY: &str = "compacting";
/// Exists while syncing is deferred, and contains the boot id.
const DEFERRED_SYNC: &str = "noria.unsettled";
/// Source of the boot id. Without it, the store cannot detect a power loss.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A locked data directory; dropping it releases the lock.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    /// Whether the store was fully initialised.
    pub(crate) complete: bool,
    _lock: File,
}

impl Directory {
    /// Creates the directory if necessary, checks that it is empty or a store, and locks it.
    pub(crate) fn acquire(path: &Path) -> Result<Self, StoreError> {
        let foreign = |reason: &str| StoreError::Foreign { path: path.to_owned(), reason: reason.to_owned() };
        if path.exists() && !path.is_dir() {
            return Err(foreign("is not a directory"));
        }
        let failed = |what: &str, error: io::Error| StoreError::io(&format!("{what} {}", path.display()), &error);
        fs::create_dir_all(path).map_err(|error| failed("cannot create the directory", error))?;
        if !path.join(LOCK).exists() {
            let mut entries = fs::read_dir(path).map_err(|error| failed("cannot list the directory", error))?;
            if entries.next().is_some() {
                return Err(foreign("holds files that are not a Noria store"));
            }
        }
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(path.join(LOCK));
        let lock = lock.map_err(|error| failed("cannot open the lock file in", error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(StoreError::Locked(path.to_owned())),
            Err(TryLockError::Error(error)) => return Err(failed("cannot lock", error)),
        }
        Ok(Self { path: path.to_owned(), complete: path.join(MARK).exists(), _lock: lock })
    }

    /// Path of the data file.
    pub(crate) fn data_file(&self) -> PathBuf {
        self.path.join(DATA)
    }

    /// Directory for the copy that compaction writes.
    pub(crate) fn copy_path(&self) -> PathBuf {
        self.path.join(COPY)
    }

    /// Atomically and durably replaces the data file with that of the copy.
    pub(crate) fn adopt_copy(&self) -> Result<(), StoreError> {
        let replace = || {
            let (copy, old) = (self.copy_path().join(DATA), fs::metadata(self.data_file())?);
            // An administrator may compact the store of a service account.
            chown(&copy, Some(old.uid()), None)?;
            fs::set_permissions(&copy, old.permissions())?;
            File::open(&copy)?.sync_all()?;
            fs::rename(&copy, self.data_file())?;
            File::open(&self.path)?.sync_all()
        };
        replace().map_err(|error| StoreError::io("cannot replace the data file", &error))
    }

    /// Removes the directory of the copy, if it exists.
    pub(crate) fn remove_copy(&self) -> Result<(), StoreError> {
        match fs::remove_dir_all(self.copy_path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(StoreError::io("cannot remove the copy of an earlier compaction", &error))
            }
            _ => Ok(()),
        }
    }

    /// Durably records that the store is initialised.
    pub(crate) fn mark_complete(&mut self) -> Result<(), StoreError> {
        if !self.complete {
            self.write_mark().map_err(|error| StoreError::io("cannot mark the new store", &error))?;
            self.complete = true;
        }
        Ok(())
    }

    /// Durably records that syncing is deferred. Returns `false` if there is no boot id; commits must then keep
    /// syncing, because a power loss would go undetected.
    pub(crate) fn mark_deferred_sync(&self) -> Result<bool, StoreError> {
        let Ok(boot_id) = fs::read(BOOT_ID) else { return Ok(false) };
        let write = || {
            let mut file = File::create(self.path.join(DEFERRED_SYNC))?;
            file.write_all(&boot_id)?;
            file.sync_all()?;
            File::open(&self.path)?.sync_all()
        };
        write().map_err(|error| StoreError::io("cannot write the deferred sync marker", &error))?;
        Ok(true)
    }

    /// Reads the marker of [`Self::mark_deferred_sync`]: `None` if it is absent, otherwise whether it is from the current boot.
    pub(crate) fn deferred_sync_marker(&self) -> Result<Option<bool>, StoreError> {
        match fs::read(self.path.join(DEFERRED_SYNC)) {
            Ok(boot_id) => Ok(Some(fs::read(BOOT_ID).is_ok_and(|now| now == boot_id))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StoreError::io("cannot read the deferred sync marker", &error)),
        }
    }

    /// Removes the marker. All commits must already be on disk.
    pub(crate) fn clear_deferred_sync(&self) -> Result<(), StoreError> {
        let remove = || {
            fs::remove_file(self.path.join(DEFERRED_SYNC))?;
            File::open(&self.path)?.sync_all()
        };
        match remove() {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(StoreError::io("cannot remove the deferred sync marker", &error))
            }
            _ => Ok(()),
        }
    }

    fn write_mark(&self) -> io::Result<()> {
        let unfinished = self.path.join("noria.store.new");
        let mut file = File::create(&unfinished)?;
        file.write_all(MARK_TEXT)?;
        file.sync_all()?;
        fs::rename(&unfinished, self.path.join(MARK))?;
        File::open(&self.path)?.sync_all()
    }
}
