//! Passes on the output of a unit while it runs.
//!
//! Each part comes with the fuel `F` that the unit had used on entering the write. The same input with the limit `F`
//! ends with status 2, fuel `F` and an empty output, so a miner can sign that result without running it:
//!
//! 1. Only random bytes depend on the limit, through the unit id. There are no parts after a call of `random_get`, so
//!    both runs are equal up to the write.
//! 2. The second run has no fuel left there, and every host call has a price. Fuel counted after the write would not
//!    do: the rest of a program may be paid for already.
//! 3. The output of status 2 is the log, and there are no parts once the log has a byte.

use crate::wasi::{Function, Host};

/// A part takes far more time than its write pays for, so their number is limited.
const PARTS_MAX: u32 = 1 << 18;

/// Receives a part's offset, bytes and fuel. If it returns false, the unit is interrupted and has no result.
pub type Listener = Box<dyn FnMut(usize, &[u8], u64) -> bool + Send>;

pub(super) struct Stream {
    listener: Listener,
    sent_bytes: usize,
    parts_left: u32,
}

impl Stream {
    pub(super) fn new(listener: Listener) -> Self {
        Self { listener, sent_bytes: 0, parts_left: PARTS_MAX }
    }

    /// Passes on what a completed host call has written. Returns whether the unit may continue.
    pub(super) fn after_call(&mut self, function: Function, host: &Host, fuel_on_entry: u64) -> bool {
        let (output, log) = host.written();
        if function == Function::RandomGet || !log.is_empty() {
            self.parts_left = 0;
        }
        if self.parts_left == 0 || output.len() == self.sent_bytes {
            return true;
        }
        self.parts_left -= 1;
        let offset = std::mem::replace(&mut self.sent_bytes, output.len());
        (self.listener)(offset, &output[offset..], fuel_on_entry)
    }
}
