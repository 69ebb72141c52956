//! Fuel prices of host calls. They are part of the chain's rules: changing one changes results.
//!
//! A call pays on entry and again before it moves any bytes, so the host never does unpaid work. Ordinary code takes
//! 0.02 to 0.10 ns per fuel. Moving a byte costs the same as in a bulk instruction.

use super::{EPOCH_NS, Stop};

/// Base price of every call: switching between guest and host, and reading the arguments.
pub const CALL: u64 = 40;
/// Each vector of a scattered read or gathered write, each subscription of a poll.
pub const VECTOR: u64 = 4;
/// Each byte of a path: it is compared, component by component, with a directory's names.
pub const PATH_BYTE: u64 = 4;
/// Each random byte: an eighth of a compression function or less.
pub const RANDOM_BYTE: u64 = 1;
/// Each directory entry that a listing visits.
pub const ENTRY: u64 = 8;
/// Mounting any folder: the root, `/tmp` and the devices.
pub const MOUNT: u64 = 4096;
/// Each file or directory of a folder that is mounted, created, resized, moved, removed or examined for the output.
/// Also each symbolic link that is followed, and the search for the duplicates of a descriptor.
pub const NODE: u64 = 256;
/// Each page of a folder's file that a vector reads or writes: finding the page or its chunk.
pub const PAGE_VISIT: u64 = 32;
/// The first write to a page of a folder's file: allocating it, copying it, and freeing it later.
pub const NEW_PAGE: u64 = 512;

/// The price of loading and verifying a chunk of a folder.
#[must_use]
pub fn chunk(size: u64) -> u64 {
    20_000 + size / 8
}

/// The price of copying `length` bytes between guest and host.
#[must_use]
pub fn copy(length: u64) -> u64 {
    1 + length / 8
}

/// The price of a matrix product whose operands fit a memory: reading `a` and `b`, updating `c`, and the multiply-adds.
#[must_use]
pub fn gemm([m, n, k]: [u64; 3], element_bytes: u64) -> u64 {
    2 * (m * k + k * n) + 16 * m * n + m * n * k * element_bytes / 8
}

/// Tracks used fuel against a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meter {
    used: u64,
    limit: u64,
    /// The first time on an application's clocks.
    start: Option<u64>,
}

impl Meter {
    /// A meter that has counted `used` of `limit`.
    #[must_use]
    pub fn new(used: u64, limit: u64) -> Self {
        Self { used, limit, start: None }
    }

    /// Fuel used so far. Exceeds the limit after a failed charge.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used
    }

    /// The time on every clock, in nanoseconds since 1970.
    pub(super) fn now(&self) -> u64 {
        self.start.map_or(EPOCH_NS.saturating_add(self.used), |start| start.saturating_add(self.used / 16))
    }

    /// Gives an application its own time, which passes about as fast as on a real machine.
    pub(super) fn start_clock(&mut self, time: u64) {
        self.start = Some(time);
    }

    pub(super) fn left(&self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    /// Charges `fuel`.
    ///
    /// # Errors
    /// [`Stop::Fuel`] if the total exceeds the limit. The charge is not undone.
    pub fn charge(&mut self, fuel: u64) -> Result<(), Stop> {
        self.used = self.used.saturating_add(fuel);
        if self.used > self.limit { Err(Stop::Fuel) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_itself_may_be_used_and_no_charge_wraps_around() {
        let mut meter = Meter::new(90, 100);
        assert_eq!(meter.charge(10), Ok(()));
        assert_eq!(meter.charge(1), Err(Stop::Fuel));
        assert_eq!(meter.used(), 101);
        assert_eq!(meter.charge(u64::MAX), Err(Stop::Fuel));
        assert_eq!(meter.charge(u64::MAX), Err(Stop::Fuel));
        assert_eq!(meter.used(), u64::MAX);
    }
}
