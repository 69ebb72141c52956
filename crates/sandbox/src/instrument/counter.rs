//! The counter of a running program: remaining fuel and used stack units, packed into one 64-bit integer.
//!
//! Two counters in memory would each add dependent stores and loads to every call. Fuel occupies the high bits, so the
//! counter is negative once the fuel limit is exceeded. Stack units occupy the low [`STACK_BITS`] bits; the highest of
//! these is set once they exceed [`STACK_MAX`].

use crate::profile::{FUEL_MAX, STACK_MAX};

/// Number of bits that hold stack units.
pub(super) const STACK_BITS: u32 = 17;
/// Mask of the stack units.
pub(super) const STACK_MASK: i64 = (1 << STACK_BITS) - 1;
/// At least one of these bits is set if either limit is exceeded.
pub(crate) const BEYOND: i64 = i64::MIN | BEYOND_STACK;
const BEYOND_STACK: i64 = 1 << (STACK_BITS - 1);

const _: () = assert!(STACK_MAX + 1 == BEYOND_STACK.cast_unsigned() && FUEL_MAX << STACK_BITS < 1 << 63);

/// A counter with the given fuel and an empty stack.
#[must_use]
pub const fn with_fuel(fuel: i64) -> i64 {
    fuel << STACK_BITS
}

/// The remaining fuel; negative if the limit was exceeded.
#[must_use]
pub const fn fuel_of(counter: i64) -> i64 {
    counter >> STACK_BITS
}

/// Replaces the fuel and keeps the stack units.
#[must_use]
pub const fn set_fuel(counter: i64, fuel: i64) -> i64 {
    with_fuel(fuel) | (counter & STACK_MASK)
}

/// The stack units in use. After a trap, they include those of the trapping function.
#[must_use]
pub const fn stack_of(counter: i64) -> u64 {
    (counter & STACK_MASK).cast_unsigned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::{LOCALS_MAX, OPERANDS_MAX};

    #[test]
    fn fuel_and_stack_do_not_meet() {
        for fuel in [-1, 0, 1, FUEL_MAX.cast_signed(), -FUEL_MAX.cast_signed()] {
            for used in [0, 1, STACK_MAX, STACK_MAX + 1 + (LOCALS_MAX + OPERANDS_MAX) / 8] {
                let counter = with_fuel(fuel) + used.cast_signed();
                assert_eq!((fuel_of(counter), stack_of(counter)), (fuel, used));
                assert_eq!(counter & BEYOND != 0, fuel < 0 || used > STACK_MAX);
                assert_eq!(set_fuel(counter, 7), with_fuel(7) + used.cast_signed());
            }
        }
    }
}
