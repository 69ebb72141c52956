//! Gives guest code the large stack that it needs.

use std::mem::MaybeUninit;
use std::{ptr, thread};

use super::{MachineError, THREAD_STACK};

thread_local! {
    static LOWEST_ADDRESS: Option<usize> = lowest_address();
}

/// Calls `run` with [`THREAD_STACK`] bytes of stack: on this thread if it has them, otherwise on a new one.
pub(super) fn with_guest_stack<T: Send>(
    run: impl FnOnce() -> Result<T, MachineError> + Send,
) -> Result<T, MachineError> {
    let lowest = LOWEST_ADDRESS.with(|lowest| *lowest);
    let here = (&raw const lowest).addr();
    if lowest.is_some_and(|lowest| here.saturating_sub(lowest) >= THREAD_STACK) {
        return run();
    }
    thread::scope(|scope| {
        let thread = thread::Builder::new()
            .name("unit".into())
            .stack_size(THREAD_STACK)
            .spawn_scoped(scope, run)
            .map_err(|error| MachineError::NoMemory(error.to_string()))?;
        thread.join().unwrap_or_else(|_| Err(MachineError::Engine("the engine panicked".into())))
    })
}

/// The end of this thread's stack. The main thread has none to rely on, because its stack grows on demand.
fn lowest_address() -> Option<usize> {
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
