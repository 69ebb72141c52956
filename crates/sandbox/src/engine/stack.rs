//! Gives guest code the large stack that it needs.

use std::thread;

use super::{MachineError, THREAD_STACK, system};

thread_local! {
    static LOWEST_ADDRESS: Option<usize> = system::lowest_stack_address();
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
