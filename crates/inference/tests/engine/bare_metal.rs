//! A boot disk that runs the test vectors on the AVX-512 kernel. qemu lacks these instructions, and Bochs emulates
//! only whole machines. `tests/conformance/test_processors.py` builds and boots it.

#![no_std]
#![no_main]

#[path = "../../src/kernel/avx512.rs"]
mod avx512;
#[path = "../../src/kernel/lanes.rs"]
mod lanes;
#[path = "../../src/kernel/plain.rs"]
mod plain;
#[path = "../../src/kernel/self_test.rs"]
mod self_test;

core::arch::global_asm!(include_str!("bare_metal.s"), options(att_syntax));

const CONSOLE: u16 = 0xe9;
const POWER: u16 = 0x8900;

fn finish(message: &str) -> ! {
    loop {
        for (port, text) in [(CONSOLE, message), (POWER, "Shutdown")] {
            for byte in text.bytes() {
                // SAFETY: these ports of Bochs affect no memory.
                unsafe { core::arch::asm!("out dx, al", in("dx") port, in("al") byte) };
            }
        }
    }
}

#[unsafe(no_mangle)]
extern "C" fn check() -> ! {
    // SAFETY: without the instructions, the emulated machine stops before it prints a result.
    let passes =
        |seed| self_test::passes(seed, &|blocks, inputs, sums| unsafe { avx512::multiply(blocks, inputs, sums) });
    finish(if (1..=16).all(passes) { "the kernels agree\n" } else { "the kernels differ\n" })
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo) -> ! {
    finish("panic\n")
}
