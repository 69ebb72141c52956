//! Memory images: the state of the Python runtime after an application's start-up.
//!
//! An image holds only the memory. The runtime changes no table, and its stack pointer is back after each turn.

use std::fs::File;
use std::io::Write;

use rustix::mm::{MapFlags, ProtFlags, mmap};
use wasmtime::{Error, Instance, Memory, Store};

use super::wasmtime::Stopped;
use super::{MachineError, system};

/// The pointer and length of a script.
type Script = (i32, i32);

/// How a run enters its program.
#[derive(Clone)]
pub(super) enum Entry {
    /// It calls `_start`.
    Command,
    /// It runs the first script and places the second. It then becomes a `Turn`.
    StartUp([String; 2]),
    /// It runs a script that is in the memory.
    Turn(Script),
}

impl Entry {
    /// Runs a script through the exports `host_alloc` and `turn`.
    pub(super) fn turn<T>(&mut self, instance: Instance, store: &mut Store<T>) -> Result<(), Error> {
        let place = |text: &str, store: &mut Store<T>| -> Result<Script, Error> {
            let length = i32::try_from(text.len())?;
            let pointer = instance.get_typed_func::<i32, i32>(&mut *store, "host_alloc")?.call(&mut *store, length)?;
            let memory = instance.get_memory(&mut *store, "memory").filter(|_| pointer != 0).ok_or(Stopped)?;
            memory.write(store, pointer.cast_unsigned() as usize, text.as_bytes()).map_err(|_| Stopped)?;
            Ok((pointer, length))
        };
        let script = match self {
            Self::Command => return Err(Stopped.into()),
            Self::StartUp([first, _]) => place(first, store)?,
            Self::Turn(script) => *script,
        };
        if instance.get_typed_func::<Script, i32>(&mut *store, "turn")?.call(&mut *store, script)? != 0 {
            return Err(Stopped.into());
        }
        if let Self::StartUp([_, second]) = self {
            *self = Self::Turn(place(second, store)?);
        }
        Ok(())
    }
}

/// A memory in a file that never changes.
pub(super) struct Image {
    file: File,
    bytes: usize,
}

fn no_memory(error: impl ToString) -> MachineError {
    MachineError::NoMemory(error.to_string())
}

impl Image {
    pub(super) fn new(memory: &[u8]) -> Result<Self, MachineError> {
        let mut file = system::unnamed_file().map_err(no_memory)?;
        file.write_all(memory).map_err(no_memory)?;
        Ok(Self { file, bytes: memory.len() })
    }

    /// Replaces the memory of an unused instance of the same module with a private copy.
    pub(super) fn map<T>(&self, memory: Memory, store: &mut Store<T>) -> Result<(), MachineError> {
        let missing_pages = (self.bytes - memory.data_size(&*store)) as u64 / memory.page_size(&*store);
        memory.grow(&mut *store, missing_pages).map_err(no_memory)?;
        let (protection, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE | MapFlags::FIXED);
        // SAFETY: the store owns exactly these bytes, nothing borrows them, and dropping it unmaps them.
        unsafe { mmap(memory.data_ptr(&*store).cast(), self.bytes, protection, flags, &self.file, 0) }
            .map(drop)
            .map_err(no_memory)
    }
}
