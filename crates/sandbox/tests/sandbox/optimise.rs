//! The optimiser's limits and shortcuts, each compared with the exact code. `properties.rs` adds random modules.

use crate::common::{End, Guest, PLENTY, wat};
use noria_sandbox::instrument;
use noria_sandbox::optimise::{FAST, GUARD_EXPORT, optimise, profile_of};
use wasmtime::Val;

/// Calls `run` in the exact module and in the fast one, in which every call is hot and names the slots 0 and 1.
fn exact_and_fast(text: &str, argument: i32, fuel: i64) -> (End, End) {
    let exact = instrument(&wat(text)).expect("the module is accepted").bytes;
    let profile: String = (0..9).map(|index| format!("{index}{}\n", " 30,0,1".repeat(20))).collect();
    let mut fast = Guest::new(&optimise(&exact, &profile).expect("the module is optimised"));
    fast.set(GUARD_EXPORT, FAST);
    (Guest::new(&exact).call("run", &[Val::I32(argument)], fuel), fast.call("run", &[Val::I32(argument)], fuel))
}

#[test]
fn an_address_that_wraps_around_traps_only_in_the_fast_version() {
    let text = r#"(module (memory 1) (data (i32.const 4) "\07")
        (func (export "run") (param i32) (result i32) (i32.load (i32.add (local.get 0) (i32.const 8)))))"#;
    let (exact, fast) = exact_and_fast(text, -4, PLENTY);
    assert_eq!(exact.results, Some(vec![7]));
    assert!(fast.trapped() && fast.used(PLENTY).is_some());
    let (exact, fast) = exact_and_fast(text, 0, PLENTY);
    assert_eq!(fast, exact);
}

#[test]
fn an_inlined_call_meets_the_stack_limit_where_the_exact_one_does() {
    // `down` has 101 stack units and `leaf` 91. At a depth of 647, only `leaf` exceeds the limit.
    let (many, some) = ("i64 ".repeat(800), "i64 ".repeat(720));
    let text = format!(
        r#"(module (func $leaf (local {some}))
            (func $down (export "run") (param i32) (local {many})
              (if (local.get 0) (then (call $down (i32.sub (local.get 0) (i32.const 1)))) (else (call $leaf)))))"#
    );
    let ends = [646, 647, 648].map(|depth| exact_and_fast(&text, depth, PLENTY));
    assert_eq!(ends.each_ref().map(|(exact, _)| exact.trapped()), [false, true, true]);
    for (exact, fast) in ends {
        assert_eq!(fast, exact);
    }
}

#[test]
fn a_loop_whose_only_check_was_in_an_inlined_call_runs_out_of_fuel() {
    let text = r#"(module (func $nothing) (func (export "run") (param i32) (loop (call $nothing) (br 0))))"#;
    assert_eq!(exact_and_fast(text, 0, 100_000).1.used(100_000), None);
}

#[test]
fn an_inlined_function_starts_with_zeros_in_every_call() {
    let text = r#"(module (func $next (result i32) (local i32) (local.tee 0 (i32.add (local.get 0) (i32.const 1))))
        (func (export "run") (param i32) (result i32)
          (loop (br_if 0 (local.tee 0 (i32.sub (local.get 0) (call $next))))) (local.get 0)))"#;
    let (exact, fast) = exact_and_fast(text, 5, PLENTY);
    assert_eq!((&fast, &exact.results), (&exact, &Some(vec![0])));
}

#[test]
fn a_likely_slot_calls_what_the_table_holds() {
    let text = |change| {
        format!(
            r#"(module (table 4 funcref) (elem (i32.const 0) $one $wrong $three) (elem (i32.const 0) $two)
                (func $one (result i32) (i32.const 1)) (func $two (result i32) (i32.const 2))
                (func $three (result i32) (i32.const 3)) (func $wrong (result i64) (i64.const 4))
                (func (export "run") (param i32) (result i32) {change} (call_indirect (result i32) (local.get 0))))"#
        )
    };
    let change = "(table.set (i32.const 0) (ref.func $one))";
    for (change, slot, result) in
        [("", 0, Some(2)), ("", 1, None), ("", 2, Some(3)), ("", 3, None), (change, 0, Some(1))]
    {
        let (exact, fast) = exact_and_fast(&text(change), slot, PLENTY);
        assert_eq!(fast.results, result.map(|result| vec![result]));
        assert!(fast.trapped() || fast == exact);
    }
}

#[test]
fn a_module_that_is_not_pinned_has_no_profile() {
    assert_eq!(profile_of(&instrument(&wat("(module (func))")).expect("the module is accepted").bytes), None);
}
