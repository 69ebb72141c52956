//! What makes units faster on Linux. `portable.rs` has the same names for other systems.

mod pages;
mod recycling;

use std::fs::File;
use std::mem::MaybeUninit;
use std::path::Path;
use std::{io, ptr};

use rustix::fs::{MemfdFlags, StatVfsMountFlags, memfd_create, statvfs};

pub(super) use self::recycling::Recycler;
use super::THREAD_STACK;

/// Creates a file without a name.
pub(super) fn unnamed_file() -> io::Result<File> {
    Ok(memfd_create("noria-image", MemfdFlags::CLOEXEC)?.into())
}

/// Whether a folder's file system is mounted `noexec`.
pub(crate) fn forbids_code(folder: &Path) -> io::Result<bool> {
    Ok(statvfs(folder)?.f_flag.contains(StatVfsMountFlags::NOEXEC))
}

/// The end of this thread's stack. The main thread has none to rely on, because its stack grows on demand.
pub(super) fn lowest_stack_address() -> Option<usize> {
    let mut attributes = MaybeUninit::uninit();
    let (mut lowest, mut size) = (ptr::null_mut(), 0);
    // SAFETY: the attributes are read and destroyed only after the C library has initialised them.
    unsafe {
        let is_main = libc::syscall(libc::SYS_gettid) == libc::c_long::from(libc::getpid());
        if is_main || libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) != 0 {
            return None;
        }
        let error = libc::pthread_attr_getstack(attributes.as_ptr(), &raw mut lowest, &raw mut size);
        libc::pthread_attr_destroy(attributes.as_mut_ptr());
        (error == 0 && size >= THREAD_STACK).then_some(lowest.addr())
    }
}
