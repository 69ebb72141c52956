//! Matrix products have the same results, traps and prices with every kernel and engine.

mod cases;
mod modes;

use std::sync::Arc;

use crate::everywhere::{Everywhere, PLENTY, wat};
use cases::{Case, Random};
use noria_crypto::B256;
use noria_sandbox::wasi::{Errno, Function, GuestMemory, Host, Meter, Stop};
use noria_sandbox::{EngineKind, MachineError, Status, gemm};
use proptest::prelude::*;

const PAGE: usize = 65_536;
const NEGATIVE: u64 = 0xffff_ffff;
const LARGEST: u64 = 0x7fff_ffff;

/// Calls the host directly. Returns its answer and the fuel.
fn call(width: u64, arguments: [u64; 8], memory: &mut [u8], limit: u64) -> (Result<Errno, Stop>, u64) {
    let function = if width == 8 { Function::GemmF64 } else { Function::GemmF32 };
    let (mut all, mut meter) = ([0; 9], Meter::new(0, limit));
    all[..8].copy_from_slice(&arguments);
    let mut host = Host::new(&B256::ZERO, Arc::default(), Arc::default());
    (host.call(function, &all, &mut GuestMemory::new(memory), &mut meter), meter.used())
}

/// Whether the host rejects the arguments. The fuel suffices only for the call, so nothing is computed.
fn traps(width: u64, arguments: [u64; 8], memory_bytes: usize) -> bool {
    call(width, arguments, &mut vec![0; memory_bytes], 40) == (Err(Stop::Trap), 40)
}

/// A program that reads its memory from address 16, calls the host with the first eight words, and writes the memory.
fn program(width: usize) -> Vec<u8> {
    let load = |index: usize| format!("(i{}.load (i32.const {}))", if index == 3 { 64 } else { 32 }, 16 + 8 * index);
    wat(&format!(
        r#"(module
        (import "noria" "gemm_f{bits}" (func $gemm (param i32 i32 i32 i64 i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1)
        (data (i32.const 0) "\10\00\00\00\f0\ff")
        (func (export "_start")
            (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 8)))
            (if (call $gemm {arguments}) (then unreachable))
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"#,
        bits = 8 * width,
        arguments = (0..8).map(load).collect::<String>(),
    ))
}

fn input(arguments: [u64; 8], memory: &[u8]) -> Vec<u8> {
    [&arguments.map(u64::to_le_bytes).concat(), &memory[80..]].concat()
}

#[test]
fn results_have_the_pinned_digest() {
    assert_eq!(cases::digest(), cases::DIGEST);
    cases::check_single_rounding();
}

#[test]
fn terms_are_fused_and_added_in_order() {
    let dot = |a: &[f64], b: &[f64]| {
        let mut memory: Vec<u8> = [&[-0.0], a, b].concat().into_iter().flat_map(f64::to_le_bytes).collect();
        let k = a.len() as u64;
        call(8, [1, 1, k, 1_f64.to_bits(), 8, 8 + 8 * k, 0, 1], &mut memory, PLENTY).0.expect("valid");
        u64::from_le_bytes(memory.as_chunks().0[0])
    };
    let tiny = f64::EPSILON;
    assert_eq!(dot(&[-1.0, 1.0 + tiny], &[1.0, 1.0 - tiny]), (-tiny * tiny).to_bits());
    assert_eq!(dot(&[1.0, 1e20, -1e20, 3.0], &[1.0; 4]), 3_f64.to_bits());
    assert_eq!(dot(&[-0.0], &[1.0]), 0, "a sum starts at positive zero");
    assert_eq!(dot(&[f64::INFINITY], &[0.0]), 0x7ff8 << 48);
    assert_eq!(dot(&[f64::from_bits(u64::MAX)], &[1.0]), 0x7ff8 << 48);
}

fn hostile() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0_u64..6, 4 => 0_u64..520, 1 => LARGEST - 1..LARGEST + 3, 1 => NEGATIVE - 64..=NEGATIVE]
}

proptest! {
    #![proptest_config(crate::common::cases(1_000))]

    #[test]
    fn both_kernels_follow_the_definition(seed: u64, sizes in proptest::array::uniform3(0_usize..56)) {
        for width in [4, 8] {
            Case::new(&mut Random(seed), width, sizes, 0).check();
        }
    }

    /// The product is half of the addend's last bit, or just less.
    #[test]
    fn sums_near_a_tie_are_rounded_once(addend in proptest::num::f32::ANY, offset in 0_u8..200, sign in prop_oneof![Just(1.0), Just(-1.0)]) {
        let step = f64::from(addend.abs().next_up() - addend.abs());
        let (scale, offset) = (if step < 1.0 { 2_f64.powi(-70) } else { 1.0 }, f64::from(offset) * f64::from(f32::EPSILON));
        let (x, y) = ((sign * scale * (1.0 + offset)) as f32, (step / 2.0 / scale * (1.0 - offset)) as f32);
        let expected = if offset == 0.0 { (f64::from(addend) + sign * step / 2.0) as f32 } else { addend };
        // The steps on the two sides of a power of two differ.
        if step.is_finite() && addend.to_bits() << 9 != 0 {
            prop_assert_eq!(gemm::Element::fma(x, y, addend), expected);
        }
    }

    #[test]
    fn any_arguments_change_only_c_or_nothing(arguments in proptest::array::uniform8(hostile())) {
        // The memory holds NaNs with a payload, so every element that is written changes.
        let mut memory = [0xff; 512];
        let is_valid = call(4, arguments, &mut memory, PLENTY).0.is_ok();
        let [m, n, .., c, ldc] = arguments;
        for (at, byte) in (0..).zip(memory) {
            let in_c = is_valid && m > 0 && at >= c && (at - c) / 4 % ldc < m && (at - c) / 4 / ldc < n;
            prop_assert_eq!(byte != 0xff, in_c);
        }
    }
}

/// The native engines have a guard page after the memory, so a read beyond the last operand would crash.
#[test]
fn every_engine_computes_up_to_the_last_byte_of_memory() {
    let (everywhere, mut random) = (Everywhere::new(), Random(2));
    for width in [4, 8] {
        for sizes in [[1, 1, 1], [16, 6, 5], [15, 7, 9], [32, 24, 3], [33, 29, 20], [3, 3, 0]].repeat(6) {
            let case = Case::new(&mut random, width, sizes, PAGE);
            let outcome = everywhere.run(&program(width), &input(case.arguments, &case.before), PLENTY);
            assert!(outcome.output == input(case.arguments, &case.after), "{sizes:?}: {:?}", outcome.status);
        }
    }
}

#[test]
fn every_engine_traps_on_invalid_arguments() {
    let everywhere = Everywhere::new();
    for width in [4, 8] {
        let status = |arguments, limit| everywhere.run(&program(width), &input(arguments, &[0; 80]), limit).status;
        let valid = [20, 20, 20, 0, 0, 4_000, 8_000, 20];
        assert_eq!(status(valid, PLENTY), Status::Ok);
        assert_eq!(status(valid, 10_000), Status::OutOfFuel);
        for index in [0, 1, 2, 4, 5, 6, 7] {
            for value in [NEGATIVE, LARGEST, LARGEST + 1, PAGE as u64] {
                let mut arguments = valid;
                arguments[index] = value;
                assert_eq!(status(arguments, 10_000), Status::Failed, "{arguments:?}");
            }
        }
    }
}

#[test]
fn sizes_are_accepted_up_to_their_limits() {
    let sized = |m, n, k, ldc| traps(4, [m, n, k, 0, 0, 0, 20 << 20, ldc], 32 << 20);
    assert!(!sized(3, 1, 1, 3) && sized(3, 1, 1, 2));
    assert!(!sized(1, 1, 4096, 1) && sized(1, 1, 4097, 1));
    assert!(!sized(1024, 1024, 4096, 1024) && sized(1024, 1025, 4096, 1024));
    assert!(!sized(1, 1, 1, LARGEST) && sized(1, 1, 1, NEGATIVE));
    assert!(sized(NEGATIVE, 0, 0, NEGATIVE) && sized(0, NEGATIVE, 0, 0) && sized(0, 0, NEGATIVE, 0));
    // These lengths are small if they wrap around at 32 or 64 bits.
    assert!(sized(1, 2, 1, 1 << 30) && sized(1 << 30, 1 << 30, 16, 1 << 30));
    assert!(traps(8, [LARGEST, LARGEST, 0, 0, 0, 0, 0, LARGEST], PAGE));
}

#[test]
fn one_byte_of_overlap_or_beyond_the_memory_traps() {
    for width in [4, 8] {
        let c_end = 200 + 8 * width;
        for at in 0..520 {
            let is_bad = |elements| at + elements * width > 512 || (at < c_end && at + elements * width > 200);
            assert_eq!(traps(width, [3, 2, 1, 0, at, 0, 200, 5], 512), is_bad(3), "a at {at}");
            assert_eq!(traps(width, [3, 2, 1, 0, 0, at, 200, 5], 512), is_bad(2), "b at {at}");
            assert_eq!(traps(width, [3, 2, 1, 0, 0, 0, at, 5], 512), at < 3 * width || at + 8 * width > 512);
            assert_eq!(traps(width, [3, 2, 0, 0, at, at, 200, 5], 512), at > 512, "empty operands overlap nothing");
        }
    }
}

#[test]
fn a_product_is_paid_before_it_runs() {
    for (width, price) in [(8, 40 + 112 + 240 + 105), (4, 40 + 112 + 240 + 52)] {
        let case = Case::new(&mut Random(3), width as usize, [3, 5, 7], 0);
        let mut memory = case.before.clone();
        assert_eq!(call(width, case.arguments, &mut memory, price - 1).0, Err(Stop::Fuel));
        assert_eq!(memory, case.before);
        assert_eq!(call(width, case.arguments, &mut memory, price), (Ok(Errno::SUCCESS), price));
        assert!(memory == case.after && memory != case.before);
    }
}

#[test]
fn an_empty_product_costs_only_the_call() {
    for [m, n] in [[0, LARGEST], [LARGEST, 0]] {
        assert_eq!(call(8, [m, n, 0, 0, 0, 0, 0, m], &mut [], 40), (Ok(Errno::SUCCESS), 40));
    }
}

#[test]
fn no_engine_runs_a_unit_in_a_changed_floating_point_mode() {
    let everywhere = Everywhere::new();
    for kind in EngineKind::ALL {
        let program = everywhere.try_load(kind, &program(8)).expect("a program");
        let run = || program.run(Arc::default(), PLENTY).map(|outcome| outcome.status);
        for bits in modes::HARMFUL {
            assert!(matches!(modes::with_bits(*bits, run), Err(MachineError::FloatMode(_))), "{kind}, {bits:#x}");
        }
        assert_eq!(run(), Ok(Status::Ok));
    }
}

#[test]
fn nothing_is_compiled_in_a_changed_floating_point_mode() {
    let (everywhere, module) = (Everywhere::new(), program(8));
    let loaded = modes::with_bits(modes::HARMFUL[0], || everywhere.try_load(EngineKind::Wasmtime, &module));
    assert!(matches!(loaded, Err(noria_sandbox::LoadError::Machine(MachineError::FloatMode(_)))));
}
