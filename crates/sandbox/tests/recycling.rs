//! A unit that runs on recycled pages sees nothing of the units before it.

#![cfg(all(target_os = "linux", not(feature = "portable")))]

#[path = "../src/engine/linux/pages.rs"]
mod pages;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, ptr, slice, thread};

use noria_sandbox::engine::THREAD_STACK;
use noria_sandbox::wasi::Files;
use noria_sandbox::{EngineKind, Outcome, Program, Sandbox, Status};
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};
use rustix::param::page_size;

const PAGES: u32 = 80;
const BYTES: u32 = PAGES << 16;

#[derive(Clone, Copy, Debug)]
enum Action {
    Return,
    Trap,
    Spin,
    Throw,
    Recurse,
    Exit,
    Grow,
    ReadBeyond,
    /// Output the whole memory and one new page.
    Show,
}

/// A program with zeros, data and zeros again. It traps unless its global, table and passive segment are unused.
fn module(pages: u32, data: &str, more: &str) -> Vec<u8> {
    let data = data.repeat(200_000);
    wat::parse_str(format!(
        r#"(module
        (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") {pages}) (table 1 funcref) (tag $thrown) (elem declare func $recurse)
        (global $used (mut i32) (i32.const 0))
        (data $passive "p") (data (i32.const 200000) "{data}") {more}
        (func $recurse (call $recurse))
        (func $is (param i32) (result i32) (i32.eq (i32.load (i32.const 16)) (local.get 0)))
        (func $size (result i32) (i32.shl (memory.size) (i32.const 16)))
        (func (export "_start") (local $at i32)
          (if (i32.or (global.get $used) (i32.eqz (ref.is_null (table.get (i32.const 0))))) (then unreachable))
          (global.set $used (i32.const 1))
          (table.set (i32.const 0) (ref.func $recurse))
          (memory.init $passive (i32.const 12) (i32.const 0) (i32.const 1))
          (data.drop $passive)
          (i64.store (i32.const 0) (i64.const 0x1000000010))
          (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 8)))
          (if (i32.or (call $is (i32.const 6)) (call $is (i32.const 8))) (then (drop (memory.grow (i32.const 1)))))
          (if (call $is (i32.const 8)) (then
            (i32.store (i32.const 0) (i32.const 0))
            (i32.store (i32.const 4) (call $size))
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))
            (return)))
          (local.set $at (i32.load (i32.const 20)))
          (loop $next
            (if (i32.load (i32.const 28))
              (then (drop (call $random (local.get $at) (i32.const 1))))
              (else (i32.store8 (local.get $at) (i32.const 255))))
            (br_if $next (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.load (i32.const 24)))) (call $size))))
          (i32.store8 (i32.sub (call $size) (i32.const 1)) (i32.const 255))
          (if (call $is (i32.const 1)) (then unreachable))
          (if (call $is (i32.const 2)) (then (loop $spin (br $spin))))
          (if (call $is (i32.const 3)) (then (throw $thrown)))
          (if (call $is (i32.const 4)) (then (call $recurse)))
          (if (call $is (i32.const 5)) (then (call $exit (i32.const 3))))
          (if (call $is (i32.const 7)) (then (global.set $used (i32.load8_u (call $size)))))))"#
    ))
    .unwrap()
}

fn load(module: &[u8], kind: EngineKind) -> Program {
    let folder = tempfile::tempdir().unwrap();
    Sandbox::new(&folder.path().join("cache"), kind).unwrap().load(module, Arc::new(Files::default())).unwrap()
}

/// Writes one byte in every `step`, from the guest or from the host, and then acts.
fn run(program: &Program, action: Action, step: u32, by_host: bool) -> Outcome {
    let input = [action as u32, 32 + step % 1000, step, by_host.into()].map(u32::to_le_bytes).concat();
    program.run(input.into(), if matches!(action, Action::Spin) { 5_000_000 } else { 1 << 32 }).unwrap()
}

fn show(program: &Program) -> Outcome {
    let shown = run(program, Action::Show, 0, false);
    assert!(shown.status == Status::Ok && shown.output.len() > BYTES as usize);
    shown
}

/// A process recycles for one program at a time, so the tests take turns. Their units run on the test's thread.
fn alone(test: impl FnOnce() + Send + 'static) {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    thread::Builder::new().stack_size(THREAD_STACK + (1 << 20)).spawn(test).unwrap().join().unwrap();
}

fn new_pages(count: usize) -> &'static mut [u8] {
    let (length, access) = (count * page_size(), ProtFlags::READ | ProtFlags::WRITE);
    // SAFETY: the mapping is new and is never removed.
    unsafe {
        let start = mmap_anonymous(ptr::null_mut(), length, access, MapFlags::PRIVATE).unwrap();
        libc::madvise(start, length, libc::MADV_NOHUGEPAGE);
        slice::from_raw_parts_mut(start.cast(), length)
    }
}

fn kernel_scans() -> bool {
    let missing =
        |error: std::io::Error| matches!(error.raw_os_error(), Some(libc::ENOTTY | libc::ENOENT | libc::EACCES));
    let is_missing = pages::private(new_pages(1)).is_err_and(missing);
    if is_missing {
        eprintln!("skipped: this kernel has no PAGEMAP_SCAN");
    }
    !is_missing
}

fn page_faults() -> u64 {
    let stat = fs::read_to_string("/proc/thread-self/stat").unwrap();
    stat.rsplit_once(") ").unwrap().1.split(' ').nth(7).unwrap().parse().unwrap()
}

fn mebibytes(field: &str) -> i64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    status.split_once(field).unwrap().1.split_whitespace().next().unwrap().parse::<i64>().unwrap() >> 10
}

#[test]
fn no_ending_leaves_a_trace() {
    alone(|| {
        let module = module(PAGES, "abc", "");
        let (program, reference) = (load(&module, EngineKind::Wasmtime), load(&module, EngineKind::Baseline));
        let unused = show(&reference);
        for (action, status) in [
            (Action::Return, Status::Ok),
            (Action::Trap, Status::Failed),
            (Action::Spin, Status::OutOfFuel),
            (Action::Throw, Status::Failed),
            (Action::Recurse, Status::StackLimit),
            (Action::Exit, Status::Failed),
            (Action::Grow, Status::Ok),
            (Action::ReadBeyond, Status::Failed),
        ] {
            for (step, by_host) in [(4093, false), (8192, false), (8192, true), (70_001, true)] {
                let expected = run(&reference, action, step, by_host);
                assert_eq!(expected.status, status);
                run(&program, Action::Grow, step + 1, by_host);
                assert_eq!(run(&program, action, step, by_host), expected);
                assert!(show(&program) == unused, "{action:?} with step {step}");
            }
        }
    });
}

#[test]
fn later_units_need_almost_no_page_faults() {
    alone(|| {
        let program = load(&module(PAGES, "abc", ""), EngineKind::Wasmtime);
        let faults = [(); 10].map(|()| {
            let before = page_faults();
            run(&program, Action::Trap, 4096, false);
            page_faults() - before
        });
        assert!(!kernel_scans() || faults.iter().any(|&count| count < 10), "{faults:?}");
    });
}

#[test]
fn a_late_omitted_or_repeated_clean_up_leaves_no_trace() {
    alone(|| {
        let [program, other] = ["abc", "xyz"].map(|data| load(&module(PAGES, data, ""), EngineKind::Wasmtime));
        let (unused, other_unused) = (show(&program), show(&other));
        program.clean_up();
        for action in [Action::Return, Action::Trap, Action::Spin, Action::Throw, Action::Grow] {
            for calls in [1, 0, 2] {
                run(&program, action, 4093, false);
                (0..calls).for_each(|_| program.clean_up());
                assert!(show(&program) == unused, "{action:?} with {calls} calls");
            }
            run(&program, action, 4093, true);
            other.clean_up();
            assert!(show(&other) == other_unused);
            program.clean_up();
            assert!(show(&program) == unused);
        }
    });
}

#[test]
fn a_unit_leaves_its_pages_to_the_clean_up() {
    alone(|| {
        let program = load(&module(1536, "abc", ""), EngineKind::Wasmtime);
        program.clean_up();
        run(&program, Action::Return, 4096, false);
        let resident = mebibytes("RssAnon:");
        program.clean_up();
        assert!(resident - mebibytes("RssAnon:") > 64);
    });
}

#[test]
fn programs_and_threads_share_nothing() {
    alone(|| {
        // wasmtime copies the data of the last module, because it is too sparse for an image.
        let sparse = module(300, "s", r#"(data (i32.const 19000000) "far")"#);
        let programs = [module(PAGES, "abc", ""), module(PAGES, "xyz", ""), sparse]
            .map(|module| (load(&module, EngineKind::Wasmtime), show(&load(&module, EngineKind::Baseline))));
        let take_turns = || {
            for (program, unused) in [0, 0, 1, 1, 2, 0, 1].map(|index| &programs[index]) {
                run(program, Action::Return, 9001, false);
                run(program, Action::Trap, 9002, true);
                assert!(show(program) == *unused);
                run(program, Action::Return, 9003, false);
            }
        };
        take_turns();
        thread::scope(|scope| {
            scope.spawn(take_turns);
            take_turns();
        });
    });
}

/// Without swap space, the kernel can only reclaim the pages of the program's file.
#[test]
fn reclaiming_pages_changes_nothing() {
    alone(|| {
        let program = load(&module(PAGES, "abc", ""), EngineKind::Wasmtime);
        let unused = show(&program);
        let is_done = Arc::new(AtomicBool::new(false));
        let watched = is_done.clone();
        let reclaimer = thread::spawn(move || {
            while !watched.load(Ordering::Relaxed) {
                let maps = fs::read_to_string("/proc/self/maps").unwrap();
                for (range, _) in maps.lines().filter_map(|line| line.split_once(" rw-p ")) {
                    let bounds: Vec<_> = range.split('-').map(|hex| usize::from_str_radix(hex, 16).unwrap()).collect();
                    let start = ptr::without_provenance_mut(bounds[0]);
                    // SAFETY: this advice changes no contents.
                    unsafe { libc::madvise(start, bounds[1] - bounds[0], libc::MADV_PAGEOUT) };
                }
            }
        });
        let is_clean = (0..8).all(|round| {
            run(&program, Action::Spin, 8000 + round, false);
            show(&program) == unused
        });
        is_done.store(true, Ordering::Relaxed);
        reclaimer.join().unwrap();
        assert!(is_clean);
    });
}

#[test]
fn the_scan_reports_scattered_zero_and_swapped_pages() {
    const MADV_GUARD_INSTALL: i32 = 102;
    alone(|| {
        if !kernel_scans() {
            return;
        }
        let (memory, page) = (new_pages(2000), page_size());
        let expected: Vec<_> = (0..1000).map(|index| 2 * index * page..(2 * index + 1) * page).collect();
        for range in &expected[1..] {
            memory[range.start] = 1;
        }
        // SAFETY: the pages belong to this test, which does not access them afterwards.
        unsafe {
            memory.as_ptr().read_volatile();
            libc::madvise(memory[2 * page..].as_mut_ptr().cast(), page, libc::MADV_PAGEOUT);
            // A guard marker is a swap entry that needs no swap space.
            libc::madvise(memory[4 * page..].as_mut_ptr().cast(), page, MADV_GUARD_INSTALL);
        }
        assert_eq!(pages::private(memory).unwrap(), expected);
        assert_eq!(pages::mappings(memory).unwrap().pop(), Some(0..memory.len()));
    });
}

#[test]
fn kept_memory_is_bounded_and_released() {
    alone(|| {
        let program = load(&module(1536, "abc", ""), EngineKind::Wasmtime);
        let (resident, writable) = (mebibytes("RssAnon:"), mebibytes("VmData:"));
        for (step, units, most) in [(4096, 3, 12), (16_384, 3, 36), (1 << 30, 300, 12)] {
            for _ in 0..units {
                run(&program, Action::Grow, step, false);
            }
            assert!(mebibytes("RssAnon:") - resident <= most, "step {step}");
            assert!(mebibytes("VmData:") - writable < 96 + 48);
        }
        drop(program);
        assert!(mebibytes("VmData:") - writable < 48);
    });
}
