//! Guest memories for an enclave, where address space is scarce and every new mapping is slow.
//!
//! A linear memory gets a buffer of the largest size, so growing it never needs a second copy. The buffer is wiped and
//! reused when its instance is dropped. The heap of exceptions is usually tiny and grows on demand.

use std::alloc::{Layout, alloc_zeroed};
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};

use wasmtime::{Error, LinearMemory, MemoryCreator, MemoryType};

use super::state::MEMORY_MAX;

/// The element type gives the alignment that wasmtime needs.
type Buffer = Vec<u128>;
const ELEMENT: usize = size_of::<u128>();

/// Unused buffers of [`MEMORY_MAX`] zero bytes.
#[derive(Clone, Default)]
pub(super) struct Reservations(Arc<Mutex<Vec<Buffer>>>);

impl Reservations {
    fn take(&self) -> Option<Buffer> {
        const LENGTH: usize = MEMORY_MAX / ELEMENT;
        let unused = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop();
        unused.or_else(|| {
            // SAFETY: the layout is not empty. Unlike `vec!`, this call reports a failure instead of aborting.
            let start = unsafe { alloc_zeroed(Layout::array::<u128>(LENGTH).ok()?) };
            // SAFETY: the global allocator has returned `LENGTH` initialised elements.
            (!start.is_null()).then(|| unsafe { Vec::from_raw_parts(start.cast(), LENGTH, LENGTH) })
        })
    }
}

// SAFETY: each memory is zeroed, has its own buffer and covers its reservation. Requests for guard pages are refused.
unsafe impl MemoryCreator for Reservations {
    fn new_memory(
        &self,
        _type: MemoryType,
        minimum: usize,
        _maximum: Option<usize>,
        reserved: Option<usize>,
        guard: usize,
    ) -> Result<Box<dyn LinearMemory>, String> {
        let (buffer, home) = match (reserved.unwrap_or(0), guard) {
            (0, 0) => (Buffer::new(), None),
            (MEMORY_MAX, 0) => (self.take().ok_or("cannot reserve 1 GiB for a unit")?, Some(self.clone())),
            _ => return Err("the engine's settings do not match its reserved memory".into()),
        };
        let mut memory = GuestBuffer { buffer, size: 0, home };
        memory.grow_to(minimum).map_err(|error| error.to_string())?;
        Ok(Box::new(memory))
    }
}

/// A memory of `size` bytes. The rest of its buffer is zero.
struct GuestBuffer {
    buffer: Buffer,
    size: usize,
    home: Option<Reservations>,
}

// SAFETY: the buffer has at least `size` bytes, and it moves only if it grows beyond `byte_capacity`.
unsafe impl LinearMemory for GuestBuffer {
    fn byte_size(&self) -> usize {
        self.size
    }

    fn byte_capacity(&self) -> usize {
        self.buffer.len() * ELEMENT
    }

    fn grow_to(&mut self, size: usize) -> Result<(), Error> {
        let length = size.div_ceil(ELEMENT);
        if length > self.buffer.len() {
            self.buffer.try_reserve_exact(length - self.buffer.len())?;
            self.buffer.resize(length, 0);
        }
        self.size = size;
        Ok(())
    }

    fn as_ptr(&self) -> *mut u8 {
        self.buffer.as_ptr().cast_mut().cast()
    }
}

impl Drop for GuestBuffer {
    fn drop(&mut self) {
        if let Some(home) = &self.home {
            self.buffer[..self.size.div_ceil(ELEMENT)].fill(0);
            home.0.lock().unwrap_or_else(PoisonError::into_inner).push(mem::take(&mut self.buffer));
        }
    }
}
