//! The one product that has code for each processor, and the choice among its versions.
//!
//! The submodules use only `core`, so that a test can run them on an emulated machine without an operating system.

#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(target_arch = "x86_64")]
mod avx512;
#[cfg(any(target_arch = "x86_64", all(target_arch = "aarch64", target_endian = "little")))]
mod lanes;
#[cfg(all(target_arch = "aarch64", target_endian = "little"))]
mod neon;
mod plain;
mod self_test;

use std::sync::LazyLock;

pub use plain::{BLOCK_BYTES, Block, COLUMNS, Input, ROWS, Sums, offset, weight};

/// A version of the inner loops that this processor can run. All give the same results.
#[derive(Clone, Copy, Debug)]
pub struct Kernel {
    name: &'static str,
    multiply: unsafe fn(&[Block], &[Input], &mut [Sums]),
    #[cfg_attr(not(target_arch = "x86_64"), allow(dead_code))]
    has_avx2: bool,
}

impl Kernel {
    pub const PLAIN: Self = Self { name: "plain", multiply: plain::multiply, has_avx2: false };

    /// The kernels whose instructions this processor has, slowest first. They have not run the test vectors.
    pub fn available() -> Vec<Self> {
        let mut kernels = vec![Self::PLAIN];
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("bmi2") {
            kernels.push(Self { name: "avx2", multiply: avx2::multiply, has_avx2: true });
            if is_x86_feature_detected!("avx512bw") && is_x86_feature_detected!("avx512vnni") {
                kernels.push(Self { name: "avx512-vnni", multiply: avx512::multiply, has_avx2: true });
            }
        }
        #[cfg(all(target_arch = "aarch64", target_endian = "little"))]
        if std::arch::is_aarch64_feature_detected!("neon") {
            kernels.push(Self { name: "neon", multiply: neon::multiply, has_avx2: false });
        }
        kernels
    }

    /// The fastest kernel that agrees with the plain one on the test vectors, which run once per process.
    pub fn best() -> Self {
        static BEST: LazyLock<Kernel> = LazyLock::new(|| {
            let passes =
                |kernel: &Kernel| self_test::passes(1, &|blocks, inputs, sums| kernel.multiply(blocks, inputs, sums));
            Kernel::available().into_iter().rfind(passes).unwrap_or(Kernel::PLAIN)
        });
        *BEST
    }

    pub fn name(self) -> &'static str {
        self.name
    }

    /// See [`plain::multiply`].
    pub(crate) fn multiply(self, blocks: &[Block], inputs: &[Input], sums: &mut [Sums]) {
        // SAFETY: `available` has detected the kernel's instructions.
        unsafe { (self.multiply)(blocks, inputs, sums) }
    }

    /// Runs portable code. The compiler may use vector instructions for all of it that is inlined.
    #[inline(always)]
    pub(crate) fn run<T>(self, code: impl FnOnce() -> T) -> T {
        #[cfg(target_arch = "x86_64")]
        if self.has_avx2 {
            // SAFETY: `available` has detected AVX2 and BMI2.
            return unsafe { avx2::run(code) };
        }
        code()
    }
}
