//! Generates and erases secrets.

use zeroize::Zeroizing;

/// Returns random bytes. Gramine answers this system call from the processor, without asking the host.
pub fn random<const N: usize>() -> Zeroizing<[u8; N]> {
    let mut bytes = Zeroizing::new([0; N]);
    getrandom::fill(&mut *bytes).expect("the system provides random numbers");
    bytes
}

/// Erases a buffer. This is much faster than `Zeroize`, which writes one byte at a time.
pub fn wipe(bytes: &mut [u8]) {
    bytes.fill(0);
    zeroize::optimization_barrier(bytes);
}

/// Calls `work`, then erases the copies of keys that moves and ciphers have left on the stack.
pub fn with_wiped_stack<T>(work: impl FnOnce() -> T) -> T {
    #[inline(never)]
    fn in_own_frame<T>(work: impl FnOnce() -> T) -> T {
        work()
    }
    let result = in_own_frame(work);
    zeroize::zeroize_stack::<{ 64 << 10 }>();
    result
}
