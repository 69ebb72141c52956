//! Checks the processor-specific code and prints the kernel's name. `tests/conformance/test_processors.py` compiles this
//! program without Cargo and runs it on emulated processors.

#![allow(dead_code)] // the crate uses more of these modules

mod cases;
#[path = "../../../src/float_mode.rs"]
mod float_mode;
#[path = "../../../src/gemm/mod.rs"]
mod gemm;
mod modes;

fn main() {
    for bits in modes::HARMFUL {
        assert!(modes::with_bits(*bits, float_mode::check).is_err());
    }
    assert_eq!(cases::digest(), cases::DIGEST);
    cases::check_single_rounding();
    assert!(float_mode::check().is_ok());
    println!("{}", gemm::Kernel::Vector.name());
}
