//! Snapshots preserve a module's state on every engine and reject state that they cannot capture.

use std::sync::Arc;

use noria_sandbox::snapshot::{Constant, Data, Hosted, Recipe, SnapshotError, Word, record, take};
use noria_sandbox::wasi::Files;
use noria_sandbox::{EngineKind, Sandbox, Status};

/// A reactor whose turns add their bytes to a sum in memory and count in a global; the status is 1 for the text `fail`.
/// The last turn, from `_start`, writes sum and count.
const REACTOR: &str = r#"
(module
  (import "foreign" "call" (func $foreign (param i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "path_open"
    (func $path_open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $proc_exit (param i32)))
  (memory (export "memory") 1)
  (table 3 funcref)
  (elem (i32.const 0) $unwanted $wanted $unwanted_constructor)
  (global $next (mut i32) (i32.const 4096))
  (global $turns (mut i64) (i64.const 0))
  (global $half (mut f64) (f64.const 0))
  (data (i32.const 100) "kept")
  (data (i32.const 200) "file")
  (func $constructors call $unwanted_constructor)
  (func $unwanted_constructor unreachable)
  (func $unwanted (result i32) (call $foreign (i32.const 1)))
  (func $wanted (result i32) i32.const 7)
  (func (export "_initialize")
    call $constructors
    (i32.store (i32.const 16) (call_indirect (result i32) (i32.const 1)))
    (global.set $half (f64.const 0.5))
    (drop (memory.grow (i32.const 1))))
  (func (export "host_alloc") (param $length i32) (result i32)
    global.get $next
    (global.set $next (i32.add (global.get $next) (local.get $length))))
  (func (export "turn") (param $at i32) (param $length i32) (result i32)
    (global.set $turns (i64.add (global.get $turns) (i64.const 1)))
    (if (i32.eq (local.get $length) (i32.const 1)) (then (return (i32.const 1))))
    (if (i32.eq (local.get $length) (i32.const 2)) (then unreachable))
    (if (i32.eq (local.get $length) (i32.const 3)) (then (call $proc_exit (i32.const 5))))
    (if (i32.eq (local.get $length) (i32.const 4)) (then
      (drop (call $path_open (i32.const 3) (i32.const 0) (i32.const 200) (i32.const 4) (i32.const 0)
        (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 48)))))
    (if (i32.eq (local.get $length) (i32.const 6)) (then
      (drop (call_indirect (result i32) (i32.const 0)))))
    (i32.store (i32.const 16) (i32.add (i32.load (i32.const 16)) (local.get $length)))
    (if (i32.eq (local.get $length) (i32.const 5)) (then
      (i64.store (i32.const 24) (global.get $turns))
      (f64.store (i32.const 32) (global.get $half))
      (i32.store (i32.const 40) (memory.size))
      (i32.store (i32.const 0) (i32.const 16))
      (i32.store (i32.const 4) (i32.const 32))
      (drop (call $fd_write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))
    (i32.const 0)))
"#;

/// Function indices in the reactor, after its four imports.
const CONSTRUCTORS: u32 = 4;
const UNWANTED: std::ops::Range<u32> = 5..7;

fn module(text: &str) -> Vec<u8> {
    wat::parse_str(text).expect("a module in text form")
}

fn recipe<'a>(turns: &'a [&'a str], entry: &'a str) -> Recipe<'a> {
    let file: Arc<[u8]> = Arc::from(&b"contents"[..]);
    let files = Files::new([("file".to_owned(), file)]).expect("a valid path");
    Recipe {
        constants: &[],
        hosted: &[],
        data: &[],
        cut: &[UNWANTED],
        constructors: Some(CONSTRUCTORS),
        padded: &[],
        words: &[],
        files: Arc::new(files),
        turns,
        entry,
        called: None,
    }
}

#[test]
fn a_snapshot_goes_on_where_the_module_was_on_every_engine() {
    let taken = take(&module(REACTOR), &recipe(&["0123456789", "01234567"], "write")).expect("a snapshot");
    let mut expected = Vec::new();
    expected.extend(30_u64.to_le_bytes()); // 7 from the start, 10, 8, and 5 of the entry
    expected.extend(3_u64.to_le_bytes());
    expected.extend(0.5_f64.to_le_bytes());
    expected.extend(2_u64.to_le_bytes());
    let mut fuel = Vec::new();
    for kind in EngineKind::ALL {
        let cache = tempfile::tempdir().expect("a folder");
        let program =
            Sandbox::new(cache.path(), kind).expect("an engine").load(&taken, Arc::default()).expect("a program");
        for _ in 0..2 {
            let outcome = program.run(Arc::from(&[][..]), 1_000_000).expect("a run");
            assert_eq!((outcome.status, &outcome.output), (Status::Ok, &expected), "{kind}");
            fuel.push(outcome.fuel);
        }
    }
    assert!(fuel.iter().all(|used| *used == fuel[0]), "{fuel:?}");
}

#[test]
fn a_snapshot_has_the_same_bytes_each_time() {
    let take = || take(&module(REACTOR), &recipe(&["0123456789"], "write")).expect("a snapshot");
    assert_eq!(take(), take());
}

#[test]
fn a_record_of_calls_leaves_the_snapshot_unchanged() {
    // Only the entry calls the last function.
    let text = REACTOR
        .replace("(i32.store (i32.const 40) (memory.size))", "(i32.store (i32.const 40) (call $late))")
        .replace("(i32.const 0)))\n", "(i32.const 0))\n(func $late (result i32) memory.size))");
    let with = |called| take(&module(&text), &Recipe { called, ..recipe(&["0123456789"], "write") });
    let called = record(&module(&text), &recipe(&["0123456789"], "write")).expect("a record");
    assert_eq!(called, [0, 0, 0, 0, 1, 0, 0, 1, 1, 1, 1]);
    assert_eq!(with(Some(&called)).expect("a snapshot"), with(None).expect("a snapshot"));
}

#[test]
fn a_call_that_the_record_lacks_fails_the_turn() {
    // One function is called directly, and the other through the table.
    for missing in [CONSTRUCTORS, UNWANTED.end] {
        let mut called = [1; 11];
        called[missing as usize] = 0;
        let error = take(&module(REACTOR), &Recipe { called: Some(&called), ..recipe(&[], "write") });
        assert!(matches!(error, Err(SnapshotError::Turn { turn: 0, .. })), "{error:?}");
    }
}

#[test]
fn a_function_that_was_cut_traps_where_a_table_named_it() {
    let taken = take(&module(REACTOR), &recipe(&[], "sixsix")).expect("a snapshot");
    let cache = tempfile::tempdir().expect("a folder");
    let sandbox = Sandbox::new(cache.path(), EngineKind::Wasmtime).expect("an engine");
    let outcome = sandbox.load(&taken, Arc::default()).expect("a program").run(Arc::from(&[][..]), 1_000_000);
    assert_eq!(outcome.expect("a run").status, Status::Failed);
}

#[test]
fn a_padded_function_takes_more_of_the_stack_until_it_ends() {
    // `deep` records the stack pointer and has four exits: a return, one from a loop, a branch and its end.
    const PADDED: &str = r#"
(module
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func (param i32)))
  (memory (export "memory") 1)
  (global $stack (mut i32) (i32.const 5000))
  (data (i32.const 100) "kept")
  (func $deep (param $way i32)
    (i32.store (i32.add (i32.const 16) (i32.mul (local.get $way) (i32.const 8))) (global.get $stack))
    (block $out
      (loop $again
        (if (i32.eq (local.get $way) (i32.const 0)) (then return))
        (br_if 2 (i32.eq (local.get $way) (i32.const 1)))
        (br_if $out (i32.eq (local.get $way) (i32.const 2)))))
    (i32.store (i32.const 200) (local.get $way)))
  (func $noted (param $way i32)
    (call $deep (local.get $way))
    (i32.store (i32.add (i32.const 20) (i32.mul (local.get $way) (i32.const 8))) (global.get $stack)))
  (func (export "_initialize"))
  (func (export "host_alloc") (param i32) (result i32) i32.const 4096)
  (func (export "turn") (param i32 i32) (result i32)
    (call $noted (i32.const 0)) (call $noted (i32.const 1)) (call $noted (i32.const 2)) (call $noted (i32.const 3))
    (i32.store (i32.const 0) (i32.const 16))
    (i32.store (i32.const 4) (i32.const 32))
    (call $fd_write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8))))
"#;
    for (padded, inside) in [(&[][..], 5000_u32), (&[(2, 80)][..], 4920)] {
        let recipe = Recipe { cut: &[], constructors: None, padded, ..recipe(&[], "x") };
        let taken = take(&module(PADDED), &recipe).expect("a snapshot");
        let cache = tempfile::tempdir().expect("a folder");
        let sandbox = Sandbox::new(cache.path(), EngineKind::Wasmtime).expect("an engine");
        let program = sandbox.load(&taken, Arc::default()).expect("a program");
        let outcome = program.run(Arc::from(&[][..]), 1_000_000).expect("a run");
        let expected: Vec<u8> = [inside, 5000].repeat(4).into_iter().flat_map(u32::to_le_bytes).collect();
        assert_eq!((outcome.status, outcome.output), (Status::Ok, expected));
    }
}

#[test]
fn words_are_changed_only_if_they_hold_what_is_expected() {
    let changed = |from| {
        let words = [Word { address: 16, from, to: 1000 }];
        take(&module(REACTOR), &Recipe { words: &words, ..recipe(&["0123456789"], "write") })
    };
    let error = changed(16).expect_err("no snapshot").to_string();
    assert!(error.contains("its word at 16 is 17, the recipe expects 16"), "{error}");
    let taken = changed(17).expect("a snapshot");
    let cache = tempfile::tempdir().expect("a folder");
    let sandbox = Sandbox::new(cache.path(), EngineKind::Wasmtime).expect("an engine");
    let program = sandbox.load(&taken, Arc::default()).expect("a program");
    let outcome = program.run(Arc::from(&[][..]), 1_000_000).expect("a run");
    assert_eq!(outcome.output[..8], 1005_u64.to_le_bytes());
    let words = [Word { address: u32::MAX, from: 0, to: 0 }];
    let error = take(&module(REACTOR), &Recipe { words: &words, ..recipe(&[], "write") }).expect_err("no snapshot");
    assert!(error.to_string().contains("no memory at"), "{error}");
}

#[test]
fn turns_that_fail_are_named() {
    for (text, reason) in [("1", "status 1"), ("22", "unreachable"), ("333", "exited with status 5")] {
        let error = take(&module(REACTOR), &recipe(&["0123456789", text], "write")).expect_err("no snapshot");
        assert!(matches!(error, SnapshotError::Turn { turn: 1, .. }), "{error}");
        assert!(error.to_string().contains(reason), "{error}");
    }
    let open = take(&module(REACTOR), &recipe(&["file"], "write")).expect_err("no snapshot");
    assert!(open.to_string().contains("a file is still open"), "{open}");
}

#[test]
fn remaining_functions_must_not_need_removed_ones() {
    let needed = Recipe { constructors: None, ..recipe(&[], "write") };
    let error = take(&module(REACTOR), &needed).expect_err("no snapshot");
    assert!(matches!(error, SnapshotError::Needed { user: CONSTRUCTORS, needed: 5 }), "{error}");
    let cut = 5..6;
    let foreign = Recipe { cut: std::slice::from_ref(&cut), ..recipe(&[], "write") };
    let error = take(&module(REACTOR), &foreign).expect_err("no snapshot");
    assert!(error.to_string().contains("the host does not provide"), "{error}");
}

#[test]
fn unsuitable_reactors_are_rejected() {
    let refused = |text: &str, why: &str| {
        let error = take(&module(text), &Recipe { cut: &[], constructors: None, ..recipe(&[], "x") });
        let error = error.expect_err("no snapshot").to_string();
        assert!(error.contains(why), "{error}");
    };
    refused("(module)", "exports no memory");
    refused(r#"(module (memory (export "memory") 1))"#, "_initialize");
    refused(r#"(module (import "wasi_snapshot_preview1" "x" (memory 1)))"#, "is not a function");
    refused("(module (table 1 funcref) (func (table.set (i32.const 0) (ref.null func))))", "changes tables");
    refused("(module (global (mut funcref) (ref.null func)))", "is not numeric");
    let error = take(b"\0asm\x01\0\0\0\x01", &recipe(&[], "x")).expect_err("no snapshot");
    assert!(matches!(error, SnapshotError::Invalid(_)), "{error}");
}

/// A reactor that writes five words: three constants, the initial word at 100, and the result of `$kernel`. It then
/// writes the first element of `c`. `FLOAT` and `SIZES` are placeholders.
const PATCHED: &str = r#"
(module
  (import "foreign" "unused" (func))
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func (param i32)))
  (memory (export "memory") 1)
  (table funcref (elem $constants))
  (global (mut i32) (i32.const 0))
  (data (i32.const 0) "\10\00\00\00\18")
  (data (i32.const 100) "\01")
  (func $constants
    (i32.store (i32.const 16) (i32.const 3))
    (i32.store (i32.const 20) (i32.const 7))
    (i32.store (i32.const 24) (i32.const 7)))
  (func $kernel (param i32 i32 i32 FLOAT i32 i32 i32 i32) (result i32) i32.const 99)
  (func $other (param i32 i32 i32 f64 i32 i32 i32 i32) (result i32) unreachable)
  (func (@name "twin")) (func (@name "twin"))
  (func (export "_initialize") (i32.store (i32.const 28) (i32.load (i32.const 100))))
  (func (export "host_alloc") (param i32) (result i32) i32.const 4096)
  (func (export "turn") (param i32 i32) (result i32)
    (call_indirect (i32.const 0))
    (FLOAT.store (i32.const 200) (FLOAT.const 3))
    (FLOAT.store (i32.const 400) (FLOAT.const 5))
    (i32.store (i32.const 32)
      (call $kernel SIZES (FLOAT.const 2) (i32.const 200) (i32.const 400) (i32.const 600) (i32.const 2)))
    (i32.store (i32.const 36) (i32.trunc_FLOAT_s (FLOAT.load (i32.const 600))))
    (call $fd_write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8))))
"#;

fn uncut<'a>() -> Recipe<'a> {
    Recipe { cut: &[], constructors: None, ..recipe(&[], "x") }
}

fn constant(function: &str, from: i32, to: i32, occurrence: usize) -> Constant {
    Constant { function: function.into(), from, to, occurrences: vec![occurrence] }
}

fn hosted(function: &str, host: &str) -> Hosted {
    Hosted { function: function.into(), host: host.into(), threshold: 12 }
}

fn patched(float: &str, sizes: [i32; 3], recipe: &Recipe<'_>) -> Result<Vec<u32>, SnapshotError> {
    let sizes = sizes.map(|size| format!("(i32.const {size})")).concat();
    let taken = take(&module(&PATCHED.replace("FLOAT", float).replace("SIZES", &sizes)), recipe)?;
    let cache = tempfile::tempdir().expect("a folder");
    let sandbox = Sandbox::new(cache.path(), EngineKind::Wasmtime).expect("an engine");
    let outcome = sandbox.load(&taken, Arc::default()).expect("a program").run(Arc::default(), 1_000_000);
    Ok(outcome.expect("a run").output.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect())
}

#[test]
fn constants_are_counted_in_the_original_code_and_data_changes_before_the_start() {
    let constants = &[constant("constants", 3, 7, 1), constant("constants", 7, -1, 2)];
    let data = &[Data { address: 100, from: vec![1, 0], to: vec![2, 1] }];
    let words = |recipe| patched("f64", [2, 2, 3], &recipe).expect("a snapshot");
    assert_eq!(words(uncut()), [3, 7, 7, 1, 99, 0]);
    assert_eq!(words(Recipe { constants, data, ..uncut() }), [7, 7, u32::MAX, 258, 99, 0]);
}

#[test]
fn a_hosted_kernel_keeps_the_products_that_are_small_or_beyond_the_limits() {
    for float in ["f32", "f64"] {
        let hosted = &[hosted("other", "gemm_f64"), hosted("kernel", &format!("gemm_{float}"))];
        // One product precedes the snapshot, and one follows it.
        let words = |sizes| patched(float, sizes, &Recipe { hosted, turns: &["x"], ..uncut() }).expect("a snapshot");
        assert_eq!(words([2, 2, 3]), [3, 7, 7, 1, 0, 60]);
        for sizes in [[1, 1, 11], [1, 1, 4097], [2, 1 << 20, 4096], [-1, 1, 1], [1, -1, 1], [1, 1, -1], [3, 2, 2]] {
            assert_eq!(words(sizes), [3, 7, 7, 1, 99, 0], "{sizes:?}");
        }
    }
}

#[test]
fn patches_that_do_not_match_the_module_are_rejected() {
    let refused = |recipe: Recipe<'_>, why: &str| {
        let error = patched("f64", [1; 3], &recipe).expect_err(why).to_string();
        assert!(error.contains(why), "{error}");
    };
    for (constants, why) in [
        (vec![constant("missing", 7, 9, 1)], "0 functions named missing"),
        (vec![constant("fd_write", 7, 9, 1)], "0 functions named fd_write"),
        (vec![constant("twin", 7, 9, 1)], "2 functions named twin"),
        (vec![constant("constants", 7, 9, 0)], "no occurrence 0"),
        (vec![constant("constants", 7, 9, 3)], "no occurrence 3 of the constant 7 in constants, which has 2"),
        (vec![constant("constants", 7, 9, 1); 2], "twice"),
    ] {
        refused(Recipe { constants: &constants, ..uncut() }, why);
    }
    refused(Recipe { constants: &[constant("constants", 7, 9, 1)], padded: &[(3, 16)], ..uncut() }, "cuts or pads");
    for (hosted, why) in [
        (vec![hosted("kernel", "gemm_i8")], "no matrix product named gemm_i8"),
        (vec![hosted("kernel", "gemm_f32")], "does not have the parameters"),
        (vec![hosted("kernel", "gemm_f64"); 2], "hosts kernel twice"),
    ] {
        refused(Recipe { hosted: &hosted, ..uncut() }, why);
    }
    for (address, to, why) in [
        (100, vec![3], "its bytes at 100 are [01], the recipe expects [02]"),
        (100, vec![3, 4], "replaces 1 bytes at 100 with 2"),
        (u32::MAX, vec![3], "no memory at"),
    ] {
        refused(Recipe { data: &[Data { address, from: vec![2], to }], ..uncut() }, why);
    }
}
