//! Spares consecutive units of a program their page faults, which cost more than a short unit itself.
//!
//! Every unit gets a new instance, with its own globals, tables, segments and exceptions. Only the pages of the initial
//! memory are recycled. After a unit, the kernel lists the written pages; they are restored from an instance that never
//! runs, and their page tables move to the next instance. If a step fails, the next unit gets new pages.
//!
//! wasmtime's pooling allocator has a similar reset, but it restores only 32 regions and skips swapped pages.

use std::mem;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::mm::{Advice, MprotectFlags, MremapFlags, madvise, mprotect, mremap_fixed};
use rustix::param::page_size;

use super::pages;
use crate::engine::{Instance, MachineError};
use crate::unit::Outcome;

/// The most written memory that a process keeps between units.
const KEPT_BYTES_MAX: usize = 32 << 20;
/// The most by which the kept memory that a unit left unchanged may exceed the memory that it changed. Otherwise one
/// large unit would slow down all later ones.
const UNCHANGED_BYTES_MAX: usize = 2 << 20;

/// The program that ran last, and its next instance. Nobody waits for this lock, which a fork can leave locked.
static LATEST: Mutex<Option<(u64, Option<Kept>)>> = Mutex::new(None);
static KERNEL_REFUSES: AtomicBool = AtomicBool::new(false);

/// Recycles the pages of one loaded program.
pub(in crate::engine) struct Recycler {
    program: u64,
    is_unsuitable: AtomicBool,
    caller_cleans_up: AtomicBool,
}

/// What a process keeps between two units.
enum Kept {
    /// The instance of the last unit, which awaits its clean-up. It cannot run again.
    Used(Instance, Option<Original>),
    Spare(Spare),
}

struct Spare {
    instance: Instance,
    original: Original,
}

impl Recycler {
    pub(in crate::engine) fn new() -> Option<Self> {
        static PROGRAMS: AtomicU64 = AtomicU64::new(0);
        let program = PROGRAMS.fetch_add(1, Ordering::Relaxed);
        Some(Self { program, is_unsuitable: AtomicBool::new(false), caller_cleans_up: AtomicBool::new(false) })
    }

    /// Calls `run` with an unused instance that `prepare` has made, now or after the previous unit.
    pub(in crate::engine) fn run(
        &self,
        prepare: impl Fn() -> Result<Instance, MachineError>,
        run: impl FnOnce(&mut Instance) -> Result<Outcome, MachineError>,
    ) -> Result<Outcome, MachineError> {
        // Recycling would only slow down programs that run once or take turns.
        let Some(kept) = self.exchange(None) else { return run(&mut prepare()?) };
        let (mut used, original) = match self.spare(kept, &prepare) {
            Some(spare) => (spare.instance, Some(spare.original)),
            None => (prepare()?, None),
        };
        let initial = used.memory().len();
        let outcome = run(&mut used)?;
        // A large unit frees its memory at once, because the caller needs room for copies of the output.
        let is_small = used.memory().len() - initial + outcome.output.len() <= KEPT_BYTES_MAX;
        if is_small && self.caller_cleans_up.load(Ordering::Relaxed) {
            self.exchange(Some(Kept::Used(used, original)));
        } else {
            self.exchange(self.recycle(used, original, prepare).map(Kept::Spare));
        }
        Ok(outcome)
    }

    /// Recycles the pages of the last unit. From the first call on, `run` leaves that to this method or the next unit.
    pub(in crate::engine) fn clean_up(&self, prepare: impl Fn() -> Result<Instance, MachineError>) {
        self.caller_cleans_up.store(true, Ordering::Relaxed);
        if let Some(kept) = self.exchange(None) {
            self.exchange(self.spare(kept, prepare).map(Kept::Spare));
        }
    }

    /// Frees what the last unit has left.
    pub(in crate::engine) fn discard(&self) {
        self.exchange(None);
    }

    /// Returns what was kept, if this program ran last.
    #[expect(clippy::option_option, reason = "a program that ran last may have nothing kept")]
    fn exchange(&self, kept: Option<Kept>) -> Option<Option<Kept>> {
        let (program, before) = LATEST.try_lock().ok()?.replace((self.program, kept))?;
        (program == self.program).then_some(before)
    }

    fn spare(&self, kept: Option<Kept>, prepare: impl Fn() -> Result<Instance, MachineError>) -> Option<Spare> {
        match kept? {
            Kept::Used(used, original) => self.recycle(used, original, prepare),
            Kept::Spare(spare) => Some(spare),
        }
    }

    fn recycle(
        &self,
        mut used: Instance,
        original: Option<Original>,
        prepare: impl Fn() -> Result<Instance, MachineError>,
    ) -> Option<Spare> {
        if self.is_unsuitable.load(Ordering::Relaxed) || KERNEL_REFUSES.load(Ordering::Relaxed) {
            return None;
        }
        let original = if original.is_some() { original } else { Original::new(prepare().ok()?) };
        self.is_unsuitable.store(original.is_none(), Ordering::Relaxed);
        let original = original?;
        let mut instance = prepare().ok()?;
        let (from, to) = (used.memory_mut(), instance.memory_mut());
        let Some((changed, unchanged)) = original.restore(from) else { return Some(Spare { instance, original }) };
        if unchanged > changed + UNCHANGED_BYTES_MAX {
            // Start afresh, and without transparent huge pages, which would have this effect after every unit.
            // SAFETY: this advice changes no contents.
            unsafe { madvise(to.as_mut_ptr().cast(), to.len(), Advice::LinuxNoHugepage) }.ok();
        } else if original.move_pages(from, to).is_err() {
            // The failure can leave a hole that another thread has mapped since. Dropping would unmap that too.
            mem::forget(instance);
            KERNEL_REFUSES.store(true, Ordering::Relaxed);
            return None;
        }
        Some(Spare { instance, original })
    }
}

impl Drop for Recycler {
    fn drop(&mut self) {
        if let Ok(mut latest) = LATEST.try_lock() {
            latest.take_if(|(program, _)| *program == self.program);
        }
    }
}

/// An instance that never runs. Its memory is read-only and consists of the program's file and zeros.
struct Original {
    instance: Instance,
    mappings: Vec<Range<usize>>,
}

impl Original {
    /// Returns `None` if the kernel is too old, or if wasmtime copies the program's data instead of mapping it.
    fn new(mut instance: Instance) -> Option<Self> {
        let memory = instance.memory_mut();
        if memory.is_empty() || !pages::private(memory).ok()?.is_empty() {
            return None;
        }
        let mappings = pages::mappings(memory)?;
        // Read-only memory does not count towards a worker's limit.
        // SAFETY: the instance owns these pages, and nothing writes to them again.
        unsafe { mprotect(memory.as_mut_ptr().cast(), memory.len(), MprotectFlags::READ) }.ok()?;
        Some(Self { instance, mappings })
    }

    /// Makes the initial part of `memory` equal to the original, unless too much of it was written. Returns the bytes of
    /// private pages that had changed and that had not.
    fn restore(&self, memory: &mut [u8]) -> Option<(usize, usize)> {
        let original = self.instance.memory();
        let private = pages::private(&memory[..original.len()]).ok()?;
        let kept: usize = private.iter().map(Range::len).sum();
        if kept > KEPT_BYTES_MAX {
            return None;
        }
        let mut changed = 0;
        for range in private {
            for (page, wanted) in memory[range.clone()].chunks_mut(page_size()).zip(original[range].chunks(page_size()))
            {
                if page != wanted {
                    page.copy_from_slice(wanted);
                    changed += page.len();
                }
            }
        }
        Some((changed, kept - changed))
    }

    /// Moves the page tables of the initial memory. Older kernels move only one mapping per call.
    fn move_pages(&self, from: &mut [u8], to: &mut [u8]) -> rustix::io::Result<()> {
        for range in &self.mappings {
            let (from, to) = (from[range.clone()].as_mut_ptr(), to[range.clone()].as_mut_ptr());
            let flags = MremapFlags::MAYMOVE | MremapFlags::DONTUNMAP;
            // SAFETY: both ranges are borrowed exclusively, and both stay mapped with the same contents and protection.
            unsafe { mremap_fixed(from.cast(), range.len(), range.len(), flags, to.cast()) }?;
        }
        Ok(())
    }
}
