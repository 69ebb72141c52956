//! Changes the floating-point mode, as a careless library does.

use std::arch::asm;

/// Bits of the control register that flush subnormal numbers or change the rounding.
pub const HARMFUL: &[u32] =
    if cfg!(target_arch = "x86_64") { &[1 << 15, 1 << 6, 1 << 13, 1 << 14] } else { &[1 << 24, 1 << 22, 1 << 23] };

/// Calls a function, which must not compute with floats, with these bits set on this thread.
pub fn with_bits<T>(bits: u32, function: impl FnOnce() -> T) -> T {
    set(bits);
    let result = function();
    set(0);
    result
}

fn set(bits: u32) {
    // SAFETY: no float is computed before the default is restored.
    unsafe {
        #[cfg(target_arch = "x86_64")]
        asm!("ldmxcsr [{}]", in(reg) &(0x1f80 | bits));
        #[cfg(target_arch = "aarch64")]
        asm!("msr fpcr, {}", in(reg) u64::from(bits));
    }
}
