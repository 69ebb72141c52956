//! Checks the thread's floating-point mode.
//!
//! Any library in the process can change the mode; some that were built with `-ffast-math` do so when they are loaded.
//! Results would then differ from those of other machines, and an honest miner would sign them.
//!
//! This module uses only `std`, so that `rustc` alone can compile it for another architecture.

use std::arch::asm;

/// Requires IEEE 754's default mode: rounding to nearest, subnormal numbers and no traps. The error holds the bits of
/// the control register that differ.
pub(crate) fn check() -> Result<(), u64> {
    match changed_bits() {
        0 => Ok(()),
        bits => Err(bits),
    }
}

#[cfg(target_arch = "x86_64")]
fn changed_bits() -> u64 {
    const DEFAULT: u32 = 0x1f80;
    // The lowest six bits only record past exceptions.
    const CONTROL: u32 = 0xffc0;
    let mut mxcsr = 0_u32;
    // SAFETY: the instruction writes four bytes to the variable.
    unsafe { asm!("stmxcsr [{}]", in(reg) &raw mut mxcsr, options(nostack, preserves_flags)) };
    u64::from((mxcsr ^ DEFAULT) & CONTROL)
}

#[cfg(target_arch = "aarch64")]
fn changed_bits() -> u64 {
    let fpcr;
    // SAFETY: the instruction only reads a register, whose default is zero.
    unsafe { asm!("mrs {}, fpcr", out(reg) fpcr, options(nomem, nostack, preserves_flags)) };
    fpcr
}
