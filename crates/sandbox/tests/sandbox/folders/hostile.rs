//! Arbitrary manifests and host calls cause no panic and no unpaid output.

use noria_sandbox::wasi::{Files, Folder, Function, Meter, OUTPUT_MAX};
use proptest::prelude::*;

use super::guest::*;

/// Small numbers, addresses in the first page, and the ends of the integer types.
fn argument() -> impl Strategy<Value = u64> {
    let ends = (proptest::sample::select(&[1 << 26, 1 << 32, 1 << 63, 0_u64][..]), 0_u64..3);
    prop_oneof![6 => 0_u64..10, 2 => 0_u64..4_100, 2 => ends.prop_map(|(end, less)| end.wrapping_sub(less))]
}

fn call() -> impl Strategy<Value = (Function, u64, [u64; 9])> {
    let on_files = |function: &Function| function.name().starts_with("fd_") || function.name().starts_with("path_");
    let functions: Vec<Function> = Function::ALL.iter().copied().filter(on_files).collect();
    (proptest::sample::select(functions), prop_oneof![Just(3), 0_u64..10], proptest::array::uniform9(argument()))
}

proptest! {
    #![proptest_config(crate::common::cases(1_000))]

    #[test]
    fn any_calls_are_answered_within_their_limits(
        calls in proptest::collection::vec(call(), 1..200),
        memory in proptest::collection::vec(proptest::sample::select(&b"\0\0\0\0\0\0\x01\x09aad/.\xff"[..]), 4_096),
        limit in 0_u64..2_000_000,
    ) {
        let mut guest = Guest::new(&[("a", &noise(1, 20_000)), ("d/a", b"second"), ("d/d/", b"")]);
        for (path, flags) in [("a", WRITE), ("d", 0), ("tmp/a", CREATE | WRITE), ("dev/zero", WRITE), ("d/d", 0), ("dev/fd/6", 0)] {
            guest.open(path, flags | READ).expect("it opens");
        }
        guest.meter = Meter::new(0, limit);
        for (function, fd, mut arguments) in calls {
            // Two vectors, then letters that form paths.
            guest.memory[..4_096].copy_from_slice(&memory);
            guest.memory[..20].copy_from_slice(b"\x09\0\0\0\x00\x11\0\0a\0\0\0d\0\0\0d/a/");
            arguments[0] = fd;
            let before = guest.meter.used();
            let answer = guest.call(function, &arguments);
            prop_assert!(guest.meter.used() > before, "{} costs nothing", function.name());
            if matches!(answer, Err(Refusal::Stop(_))) {
                break;
            }
            prop_assert!(guest.meter.used() <= limit, "{} went on beyond the limit", function.name());
        }
        let _ = guest.host.complete(&mut guest.meter);
        prop_assert_eq!(guest.host.take_failure(), None);
        let length = guest.host.into_written().0.len();
        prop_assert!(length <= OUTPUT_MAX && length as u64 <= 8 * limit);
    }

    #[test]
    fn a_damaged_manifest_is_refused_or_mounts_unchanged(
        changes in proptest::collection::vec((any::<usize>(), proptest::sample::select(&b"\0\x01\x10\x20/.ad\xff"[..])), 1..4),
        cut in prop_oneof![3 => Just(0), 1 => 0_usize..100],
    ) {
        let (mut bytes, _) = manifest(&[("a/a", b""), ("a/d/", b""), ("aa", b"x"), ("d/a/a", b""), ("d/d", b"")]);
        let length = bytes.len();
        changes.into_iter().for_each(|(at, byte)| bytes[at % length] = byte);
        if let Ok(folder) = Folder::new(&bytes[..length - cut], Box::new(|_| None)) {
            prop_assert_eq!(Guest::with(folder, Files::default()).finish(), Ok([].into()));
        }
    }
}
