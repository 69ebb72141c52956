//! A model's file, mapped read-only, so that all processes share one copy in the page cache.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use std::{io, ptr, slice};

use noria_inference::{InvalidModel, Model};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use crate::MachineError;
use crate::prompts::Prompts;

/// Opens a file for reading.
///
/// # Errors
/// If it is missing or not a regular file. A named pipe fails instead of blocking.
pub fn open_regular(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
}

/// The bytes of a file that nobody should modify in place. Replacing or deleting it is harmless.
pub struct Mapping {
    start: *mut libc::c_void,
    length: usize,
    origin: Arc<Origin>,
}

// SAFETY: the mapping is read-only and belongs to no thread.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps a whole file.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub fn new(file: File) -> io::Result<Self> {
        let version = version(&file)?;
        let length = usize::try_from(version.0).map_err(io::Error::other)?;
        // SAFETY: the kernel chooses an unused address. It accepts no length of zero.
        let start = unsafe { mmap(ptr::null_mut(), length.max(1), ProtFlags::READ, MapFlags::PRIVATE, &file, 0) }?;
        Ok(Self { start, length, origin: Arc::new(Origin { file, version }) })
    }
}

impl AsRef<[u8]> for Mapping {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the range stays mapped until `drop`, and the model store never modifies a file.
        unsafe { slice::from_raw_parts(self.start.cast(), self.length) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: `new` mapped this range, and nothing borrows it any more.
        unsafe { munmap(self.start, self.length.max(1)) }.ok();
    }
}

#[derive(Debug)]
struct Origin {
    file: File,
    version: (u64, SystemTime),
}

fn version(file: &File) -> io::Result<(u64, SystemTime)> {
    let metadata = file.metadata()?;
    Ok((metadata.len(), metadata.modified()?))
}

/// The model of a loaded program. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Weights {
    pub model: Model,
    pub prompts: Option<Prompts>,
    origin: Arc<Origin>,
}

impl Weights {
    pub fn new(mapping: Mapping) -> Result<Self, InvalidModel> {
        Ok(Self { origin: mapping.origin.clone(), model: Model::load(mapping)?, prompts: None })
    }

    /// Fails if the file was overwritten after its hash was verified, because the mapping shows the new bytes.
    pub fn check_unchanged(&self) -> Result<(), MachineError> {
        if version(&self.origin.file).is_ok_and(|now| now == self.origin.version) {
            return Ok(());
        }
        Err(MachineError::Blob("the model's file changed while it was in use; install the model again".into()))
    }
}
