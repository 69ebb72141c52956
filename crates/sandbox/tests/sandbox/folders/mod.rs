//! The rules of units with a folder (`docs/protocol/sandbox.md`, "Folders").

#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only the comparison with Linux makes every call"))]
mod guest;
mod hostile;
#[cfg(target_os = "linux")]
mod native;

use std::sync::Arc;

use crate::everywhere::{Everywhere, PLENTY, wat};
use guest::*;
use noria_sandbox::unit::folder_program;
use noria_sandbox::wasi::{EPOCH_NS, Errno, Files, Folder, Function, Meter, Stop};
use noria_sandbox::{EngineKind, MachineError, Status, blob_id, program_id, unit_id};

fn paths(guest: Guest) -> Vec<String> {
    guest.finish().expect("the files fit").into_keys().collect()
}

#[test]
fn only_canonical_manifests_within_the_limits_are_accepted() {
    let accepts = |bytes: &[u8]| Folder::new(bytes, Box::new(|_| None)).is_ok();
    let of = |paths: &[&str]| manifest(&paths.iter().map(|path| (*path, &b""[..])).collect::<Vec<_>>()).0;
    let (longest, too_long) = ("a/".repeat(2048), "a/".repeat(2048) + "a");
    for paths in [&[][..], &["a", "a-", "b/"], &["a-", "a/b", "a/c/"], &["a/tmp", "tmpx"], &["é f"], &[&longest]] {
        assert!(accepts(&of(paths)), "{paths:?}");
    }
    for path in ["", "/", "/a", "a//", "a/./b", "..", "a\0", "tmp", "tmp/", "dev/a", &"a".repeat(256), &too_long] {
        assert!(!accepts(&of(&[path])), "{path}");
    }
    for paths in [&["b", "a"][..], &["a", "a"], &["a", "a/"], &["a", "a-", "a/b"], &["a/", "a/b"]] {
        assert!(!accepts(&of(paths)), "{paths:?}");
    }
    assert!(!accepts(&manifest(&[("a/", b"x")]).0));
    for (count, last, is_valid) in [(16_384, "", true), (16_385, "", false), (16_384, "/b", false)] {
        let mut names: Vec<String> = (0..count).map(|number| format!("{number:05}/a")).collect();
        names[count - 1] += last;
        assert_eq!(accepts(&of(&names.iter().map(String::as_str).collect::<Vec<_>>())), is_valid);
    }
    let file = |chunk: u32, size: u64| {
        let ids = vec![7; 32 * size.div_ceil(chunk.into()) as usize];
        [&b"noria/manifest/1"[..], &chunk.to_le_bytes(), b"\x01s\x01\0a", &size.to_le_bytes(), &ids].concat()
    };
    assert!(accepts(&file(1 << 20, 900 * MIB)) && !accepts(&file(1 << 20, 901 * MIB)));
    assert!(accepts(&file(4096, 1)) && [2048, 5000, 1 << 21].iter().all(|chunk| !accepts(&file(*chunk, 1))));
    assert!(!accepts(&file(4096, 4097)), "one id has two sizes");
}

#[test]
fn sixteen_chunks_stay_cached_and_the_least_recently_used_one_leaves() {
    let mut guest = Guest::new(&[("a", &noise(1, 17 * CHUNK + 80))]);
    let fd = guest.open("a", READ).expect("it opens");
    let mut price = |chunk: usize| guest.price(|guest| guest.read(fd, 1, Some((chunk * CHUNK) as u64)));
    let (hit, miss) = (40 + 8 + 1 + 32, 40 + 8 + 1 + 32 + 20_000 + 1024);
    assert!((0..16).all(|chunk| price(chunk) == miss));
    assert_eq!([0, 16, 0, 2, 1, 17].map(&mut price), [hit, miss, hit, hit, miss, hit + 20_010]);
}

#[test]
fn operations_have_the_prices_of_the_protocol() {
    let mut guest = Guest::new(&[]);
    assert_eq!(guest.price(|guest| guest.mkdir("d")), 40 + 4 + 256);
    assert_eq!(guest.price(|guest| guest.open("d/a", CREATE | WRITE)), 40 + 12 + 256);
    assert_eq!(guest.price(|guest| guest.write(4, &[1; 6000], None)), 40 + 8 + 751 + 3 * 32 + 2 * 512);
    assert_eq!(guest.price(|guest| guest.write(4, &[1], Some(MIB - 1))), 40 + 8 + 1 + 32 + 512);
    assert_eq!(guest.price(|guest| guest.resize(4, 2 * MIB)), 40 + 256);
    assert_eq!(guest.price(|guest| guest.rename("d", "tmp/d")), 40 + 24 + 256 + 8 + 256);
    assert_eq!(guest.price(|guest| guest.rename("tmp/d/a", "b")), 40 + 32 + 256);
    let output = guest.price(|guest| guest.host.complete(&mut guest.meter).map_err(Refusal::Stop));
    assert_eq!(output, 2 * 256 + 1 + (11 + 2 * MIB) / 8 + 4 + 512 * 32);
}

#[test]
fn only_changed_files_outside_tmp_return() {
    let mut guest = Guest::new(&[("back", b"1"), ("d/moved", b"2"), ("gone", b"3"), ("opened", b"4"), ("z", b"5")]);
    let fd = guest.open("opened", READ | WRITE).expect("it opens");
    assert_eq!(guest.write(fd, b"", Some(9)).and(guest.resize(fd, 1)), Ok(()));
    assert_eq!(guest.rename("back", "tmp/b").and(guest.rename("tmp/b", "back")), Ok(()));
    assert_eq!(guest.rename("d", "e").and(guest.unlink("gone")).and(guest.mkdir("empty")), Ok(()));
    assert_eq!(guest.create("tmp/x", 1).and(guest.create("e-", 0)).and(guest.create("z", 0)), Ok(()));
    assert_eq!(paths(guest), ["e-", "e/moved", "z"]);
}

#[test]
fn changes_share_the_output_limit_with_stdout() {
    let mut guest = Guest::new(&[]);
    assert_eq!(guest.write(1, b"12", None).and(guest.create("a", 64 * MIB - 3)), Ok(()));
    assert_eq!(guest.write(1, b"3", None), Ok(()));
    assert_eq!(guest.write(1, b"4", None), stops(Stop::Output));
    assert_eq!(guest.create("b", 1), stops(Stop::Output));
    let fd = guest.open("b", WRITE).expect("it opens");
    assert_eq!(guest.write(fd, b"x", Some(1 << 62)), stops(Stop::Output));
    for (size, fits) in [(64 * MIB - 11, true), (64 * MIB - 10, false)] {
        let mut guest = Guest::new(&[]);
        assert_eq!(guest.create("a", size), Ok(()));
        assert_eq!(guest.host.complete(&mut guest.meter).is_ok(), fits, "lengths and paths count at the end");
    }
}

#[test]
fn tmp_has_its_own_limit_which_follows_moved_and_removed_files() {
    let mut guest = Guest::new(&[]);
    assert_eq!(guest.create("tmp/a", 64 * MIB).and(guest.mkdir("d")).and(guest.create("d/b", 40 * MIB)), Ok(()));
    assert_eq!(guest.create("tmp/b", 1), fails(Errno::NOSPC));
    assert_eq!(guest.rename("d", "tmp/d"), fails(Errno::NOSPC));
    assert_eq!(guest.rename("tmp/a", "a"), stops(Stop::Output));
    assert_eq!(guest.rename("tmp/a", "d/b"), Ok(()), "the replaced file makes room");
    assert_eq!(guest.rename("d", "tmp/d").and(guest.create("c", 64 * MIB)), Ok(()));
    let fd = guest.open("tmp/d/b", READ).expect("it opens");
    assert_eq!(guest.unlink("tmp/d/b"), Ok(()));
    assert_eq!(guest.create("tmp/b", 1), fails(Errno::NOSPC), "an open file keeps its room");
    assert_eq!(guest.close(fd).and(guest.create("tmp/b", 64 * MIB)), Ok(()));
}

#[test]
fn a_large_input_file_counts_only_if_it_has_to_return() {
    let large = vec![7; 65 << 20];
    let patched = || {
        let mut guest = Guest::new(&[("large", &large)]);
        let fd = guest.open("large", READ | WRITE).expect("it opens");
        assert!(guest.price(|guest| guest.write(fd, b"ab", Some(MIB))) < 30_000);
        assert_eq!(guest.read(fd, 4, Some(MIB - 1)), Ok(b"\x07ab\x07".to_vec()));
        assert_eq!(guest.create("other", 64 * MIB - 4096).and(guest.unlink("other")), Ok(()));
        guest
    };
    assert_eq!(patched().create("other", 64 * MIB - 4095), stops(Stop::Output), "the written page counts");
    assert_eq!(patched().finish(), stops(Stop::Output));
    let mut guest = patched();
    assert_eq!(guest.rename("large", "tmp/large").map(|()| paths(guest)), Ok(vec![]));
    let mut guest = Guest::new(&[("large", &large)]);
    assert_eq!(guest.rename("large", "other").and_then(|()| guest.finish()), stops(Stop::Output));
}

#[test]
fn a_unit_has_at_most_16384_added_entries_at_a_time() {
    let mut guest = Guest::new(&[("given", b"")]);
    assert!((0..16_384).all(|number| guest.mkdir(&format!("tmp/{number}")).is_ok()));
    assert_eq!(guest.unlink("given").and(guest.create("a", 0)), fails(Errno::NOSPC));
    assert_eq!(guest.rmdir("tmp/0").and(guest.create("a", 0)), Ok(()));
}

#[test]
fn a_path_follows_at_most_forty_links_and_pays_for_each() {
    let mut guest = Guest::new(&[("00", b"1")]);
    assert!((0..41).all(|number| guest.symlink(&format!("{number:02}"), &format!("{:02}", number + 1)).is_ok()));
    assert_eq!(guest.price(|guest| guest.stat("40")), 40 + 8 + 40 * (256 + 8));
    assert_eq!(guest.stat("41"), fails(Errno::LOOP));
    assert_eq!(guest.price(|guest| guest.symlink("/", "r")), 40 + 8 + 256);
    assert!(guest.stat("r/39").is_ok());
    assert_eq!(guest.stat("r/40"), fails(Errno::LOOP), "the links of all parts count");
    guest.meter = Meter::new(0, 100_000);
    assert_eq!(guest.finish(), stops(Stop::Fuel), "the output pays for its links");
}

#[test]
fn links_return_as_copies_of_regular_files() {
    let program = Files::new([("lib/a".to_owned(), Arc::from(&b"program"[..]))]).expect("a valid path");
    let mut guest = Guest::with(folder(&[("d/a", b"given")]), program);
    assert_eq!(guest.create("tmp/a", 1).and(guest.link("tmp/a", "hard", false)).and(guest.unlink("tmp/a")), Ok(()));
    for (number, target) in ["/d/a", "lib/a", "d", "/", "gone", "5", "..", "/dev/zero", "d/a/"].iter().enumerate() {
        assert_eq!(guest.symlink(target, &number.to_string()), Ok(()));
    }
    assert_eq!(guest.link("lib/a", "x", false), fails(Errno::XDEV));
    assert_eq!(guest.open("1", WRITE), fails(Errno::ROFS));
    let expected = [("0", &b"given"[..]), ("1", b"program"), ("hard", b"\0")];
    assert_eq!(guest.finish(), Ok(expected.map(|(path, bytes)| (path.to_owned(), bytes.to_vec())).into()));
}

#[test]
fn links_count_against_the_limits() {
    let mut guest = Guest::new(&[]);
    assert_eq!(guest.symlink(&"a".repeat(4096), "b"), fails(Errno::NAMETOOLONG));
    assert_eq!(guest.create("tmp/a", 64 * MIB - 2).and(guest.symlink("ab", "tmp/b")), Ok(()));
    assert_eq!(guest.symlink("a", "tmp/c"), fails(Errno::NOSPC));
    assert_eq!(guest.link("tmp/a", "tmp/d", false).and(guest.unlink("tmp/a")), Ok(()));
    assert_eq!(guest.symlink("a", "tmp/c"), fails(Errno::NOSPC), "a file with a name keeps its room");
    assert_eq!(guest.unlink("tmp/d").and(guest.unlink("tmp/b")).and(guest.create("tmp/a", 64 * MIB)), Ok(()));
    assert_eq!(guest.create("a", 22 * MIB).and(guest.link("a", "b", false)).and(guest.symlink("a", "c")), Ok(()));
    assert_eq!((0..20_000).take_while(|name| guest.link("a", &format!("tmp/{name}"), false).is_ok()).count(), 16_380);
    assert_eq!(guest.finish(), stops(Stop::Output), "each copy counts");
}

#[test]
fn an_open_that_finds_no_descriptor_changes_nothing() {
    let mut guest = Guest::new(&[("a", b"1")]);
    while guest.open("a", READ).is_ok() {}
    assert_eq!(guest.open("a", WRITE | TRUNCATE), fails(Errno::MFILE));
    assert_eq!(guest.open("b", WRITE | CREATE), fails(Errno::MFILE));
    assert_eq!(paths(guest), [""; 0]);
}

#[test]
fn every_returned_path_fits_the_format() {
    let deep = |leaf: &str| {
        let mut guest = Guest::new(&[]);
        assert_eq!(guest.open(b"\xff", CREATE), fails(Errno::ILSEQ));
        assert_eq!(guest.mkdir(&"a".repeat(256)), fails(Errno::NAMETOOLONG));
        assert_eq!(guest.mkdir("a").and(guest.create(&format!("a/{leaf}"), 0)), Ok(()));
        for _ in 0..2046 {
            assert_eq!(guest.mkdir("b").and(guest.rename("a", "b/a")).and(guest.rename("b", "a")), Ok(()));
        }
        guest
    };
    assert_eq!(paths(deep("xy")), ["a/".repeat(2047) + "xy"]);
    assert_eq!(deep("xyz").finish(), stops(Stop::Output));
}

#[test]
fn a_listing_survives_changes_and_omits_later_entries() {
    let mut guest = Guest::new(&[("a", b""), ("b", b""), ("c", b""), ("d", b"")]);
    let seen = guest.walk(".", |guest, name| {
        assert_eq!(guest.rename(name, &format!("{name}2")), Ok(()));
        if name == "a" {
            assert_eq!(guest.unlink("b").and(guest.create("new", 0)).and(guest.rename("new", "d")), Ok(()));
        }
    });
    assert_eq!(seen, Ok(["a", "c", "d"].map(String::from).into()));
    assert_eq!(guest.list("."), Ok(["a2", "c2", "d2"].map(String::from).into()));
}

#[test]
fn times_tell_files_and_their_versions_apart() {
    let mut guest = Guest::new(&[("a", b"1"), ("b", b"2")]);
    assert_eq!(guest.stat("a"), Ok((Some(1), EPOCH_NS - 2_000_000_000)));
    assert_eq!(guest.stat("b"), Ok((Some(1), EPOCH_NS - 1_000_000_000)));
    let fd = guest.open("a", WRITE).expect("it opens");
    let mut latest = EPOCH_NS;
    let mut advances = |guest: &mut Guest, path| {
        let time = guest.stat(path).expect("it exists").1;
        time > std::mem::replace(&mut latest, time)
    };
    assert!(guest.write(fd, b"3", None).is_ok() && advances(&mut guest, "a"));
    assert!(guest.resize(fd, 1).is_ok() && advances(&mut guest, "a"));
    assert!(guest.mkdir("d").is_ok() && advances(&mut guest, "."));
    assert!(guest.unlink("b").is_ok() && advances(&mut guest, "."));
    assert_eq!(guest.call(Function::FdFilestatSetTimes, &[fd, 5, 6, 4]).and(guest.stat("a")), Ok((Some(1), 6)));
    assert_eq!(guest.call(Function::FdFilestatSetTimes, &[fd, 5, 6, 12]), fails(Errno::INVAL));
}

#[test]
fn devices_use_the_units_streams() {
    let mut guest = Guest::new(&[]);
    let mut open = |name| guest.open(format!("dev/{name}"), READ | WRITE | CREATE | TRUNCATE).expect("it opens");
    let [null, zero, random, stdin, stdout, stderr] =
        ["null", "zero", "urandom", "stdin", "stdout", "stderr"].map(&mut open);
    assert_eq!(guest.write(null, b"x", None).and(guest.read(null, 9, None)), Ok(vec![]));
    assert_eq!(guest.read(stdin, 9, None), Ok(b"input".to_vec()));
    assert_eq!(guest.read(zero, 9, None), Ok(vec![0; 9]));
    let mut stream = [0; 12];
    blake3::Hasher::new_keyed(&[0; 32]).finalize_xof().fill(&mut stream);
    assert_eq!(guest.call(Function::RandomGet, &[999, 3]).and(guest.read(random, 9, None)), Ok(stream[3..].to_vec()));
    assert_eq!(guest.write(stdout, b"out", None).and(guest.write(stderr, b"log", None)), Ok(()));
    assert_eq!(guest.call(Function::FdRenumber, &[null, 1]).and(guest.write(1, b"lost", None)), Ok(()));
    assert_eq!(guest.close(null), fails(Errno::BADF));
    assert_eq!(guest.host.into_written(), (b"out".to_vec(), b"log".to_vec()));
}

#[test]
fn a_duplicate_shares_its_position_and_keeps_its_file() {
    let mut guest = Guest::new(&[("a", b"012345")]);
    let [one, two, other, its] =
        ["a", "dev/fd/4", "a", "dev/fd/6"].map(|path| guest.open(path, READ).expect("it opens"));
    assert_eq!([one, two, other, one, its].map(|fd| guest.read(fd, 1, None).expect("a byte")[0]), *b"01021");
    assert_eq!(guest.price(|guest| guest.seek(two, 1, 1)), 40 + 256);
    assert_eq!([guest.unlink("a"), guest.close(one), guest.close(other), guest.close(its)], [Ok(()); 4]);
    assert_eq!(guest.create("b", 9).and(guest.read(two, 9, None)), Ok(b"45".to_vec()));
    assert_eq!(guest.open("dev/fd/99", READ), fails(Errno::BADF));
    assert_eq!(guest.open("dev/fd/+1", READ), fails(Errno::NOENT));
}

#[test]
fn the_programs_files_and_the_mount_points_stay() {
    let program = Files::new([("lib/a".to_owned(), Arc::from(&b"program"[..]))]).expect("a valid path");
    let mut guest = Guest::with(folder(&[("lib/a", b"folder"), ("lib/b", b""), ("own", b"")]), program);
    assert_eq!(guest.open("lib/a", READ).and_then(|fd| guest.read(fd, 9, Some(1))), Ok(b"rogram".to_vec()));
    assert_eq!(guest.stat("lib/b"), fails(Errno::NOENT));
    assert_eq!(guest.open("lib/a", WRITE), fails(Errno::ROFS));
    for path in ["lib/a", "lib/new", "dev/new"] {
        assert_eq!(guest.rename("own", path), fails(Errno::ROFS), "{path}");
    }
    assert_eq!([guest.unlink("lib/a"), guest.rename("lib", "x"), guest.unlink("dev/null")], [fails(Errno::ROFS); 3]);
    assert_eq!([guest.rmdir("tmp"), guest.rename("tmp", "x"), guest.rename(".", "x")], [fails(Errno::BUSY); 3]);
    assert_eq!(guest.stat("tmp/../.."), fails(Errno::NOTCAPABLE));
    assert_eq!(guest.list("."), Ok(["lib", "own"].map(String::from).into()));
    assert_eq!(paths(guest), [""; 0]);
}

#[test]
fn a_chunk_that_is_not_paid_for_is_not_requested() {
    let folder = Folder::new(&manifest(&[("a", b"1")]).0, Box::new(|_| panic!("unpaid"))).expect("a valid manifest");
    let mut guest = Guest::with(folder, Files::default());
    let fd = guest.open("a", READ).expect("it opens");
    guest.meter = Meter::new(0, 20_000);
    assert_eq!(guest.read(fd, 1, None), stops(Stop::Fuel));
}

/// Renames `a` to `b`, prints four random bytes and, if it has any input, appends them to `b`.
const RENAME: &str = r#"(module
    (import "wasi_snapshot_preview1" "path_rename" (func $rename (param i32 i32 i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "\20\00\00\00\04\00\00\00ab")
    (func (export "_start")
        (if (call $rename (i32.const 3) (i32.const 8) (i32.const 1) (i32.const 3) (i32.const 9) (i32.const 1))
            (then unreachable))
        (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 16)))
        (drop (call $random (i32.const 32) (i32.const 4)))
        (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 20)))
        (br_if 0 (i32.eqz (i32.load (i32.const 16))))
        (drop (call $open (i32.const 3) (i32.const 0) (i32.const 9) (i32.const 1) (i32.const 0) (i64.const 64)
            (i64.const 0) (i32.const 1) (i32.const 20)))
        (drop (call $write (i32.const 4) (i32.const 0) (i32.const 1) (i32.const 20)))))"#;

#[test]
fn all_engines_agree_on_files_fuel_and_failures() {
    let (everywhere, module, given) = (Everywhere::new(), wat(RENAME), [("a", &b"old"[..])]);
    let (bytes, _) = manifest(&given);
    let id = unit_id(&folder_program(&program_id(&module), &blob_id(&bytes)), &blob_id(b"x"), PLENTY);
    let mut random = [0; 4];
    blake3::Hasher::new_keyed(&id.0).finalize_xof().fill(&mut random);
    for kind in EngineKind::ALL {
        let program = everywhere.try_load(kind, &module).expect("it loads");
        let run = |limit| program.run_in_folder(Arc::from(&b"x"[..]), limit, folder(&given)).expect("an outcome");
        let outcome = run(PLENTY);
        assert_eq!(outcome.output, [&b"\x04\0\0\0"[..], &random, b"\x01\0b\x07\0\0\0old", &random].concat(), "{kind}");
        assert_eq!((outcome.status, outcome.fuel), (Status::Ok, 27_351), "{kind}");
        assert_eq!(run(outcome.fuel).status, Status::Ok, "{kind}");
        for limit in [0, 4_000, 5_000, 10_000, outcome.fuel - 1] {
            let short = run(limit);
            assert_eq!((short.status, short.fuel, short.output), (Status::OutOfFuel, limit, vec![]), "{kind}");
        }
        // Without input, only the output needs the chunk.
        for (input, chunk) in [(&b"x"[..], None), (b"x", Some(b"bad")), (b"", None), (b"", Some(b"bad"))] {
            let folder = Folder::new(&bytes, Box::new(move |_| chunk.map(Vec::from))).expect("a valid manifest");
            let failure = MachineError::Chunk(blob_id(b"old"));
            assert_eq!(program.run_in_folder(Arc::from(input), PLENTY, folder), Err(failure), "{kind}");
        }
        assert_eq!(program.run(Arc::default(), PLENTY).map(|outcome| outcome.status), Ok(Status::Failed), "{kind}");
    }
}
