//! Random sequences of operations give the same answers and files in a folder as on Linux.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::Path;

use noria_sandbox::wasi::Errno;
use proptest::prelude::*;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, linkat};

use super::guest::*;

fn native<T>(answer: io::Result<T>) -> Answer<T> {
    answer.or_else(|error| {
        fails(match error.raw_os_error() {
            Some(libc::EBADF) => Errno::BADF,
            Some(libc::EBUSY) => Errno::BUSY,
            Some(libc::EEXIST) => Errno::EXIST,
            Some(libc::EINVAL) => Errno::INVAL,
            Some(libc::EISDIR) => Errno::ISDIR,
            Some(libc::ELOOP) => Errno::LOOP,
            Some(libc::EPERM) => Errno::PERM,
            Some(libc::ENOENT) => Errno::NOENT,
            Some(libc::ENOTDIR) => Errno::NOTDIR,
            Some(libc::ENOTEMPTY) => Errno::NOTEMPTY,
            _ => panic!("{error}"),
        })
    })
}

fn open(path: &Path, flags: u64) -> io::Result<File> {
    let access = [OFlags::RDONLY, OFlags::RDONLY, OFlags::WRONLY, OFlags::RDWR][(flags / READ % 4) as usize];
    let others = [
        (CREATE, OFlags::CREATE),
        (EXCLUSIVE, OFlags::EXCL),
        (TRUNCATE, OFlags::TRUNC),
        (APPEND, OFlags::APPEND),
        (NO_FOLLOW, OFlags::NOFOLLOW),
    ];
    let all = others.into_iter().filter(|(flag, _)| flags & flag != 0).fold(access, |all, (_, flag)| all | flag);
    Ok(rustix::fs::open(path, all, Mode::RWXU)?.into())
}

fn names(path: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn sorted(mut names: Vec<String>) -> Vec<String> {
    names.sort();
    names
}

fn read_tree(root: &Path, below: &str, files: &mut BTreeMap<String, Vec<u8>>) {
    for name in names(&root.join(below)).expect("a directory") {
        let path = format!("{below}{name}");
        match fs::read(root.join(&path)) {
            Ok(bytes) => drop(files.insert(path, bytes)),
            Err(_) if root.join(&path).is_symlink() => {}
            Err(_) => read_tree(root, &format!("{path}/"), files),
        }
    }
}

/// As the target of a link, no such path leads to the root, so none leaves it.
fn path() -> impl Strategy<Value = String> {
    let start =
        proptest::sample::select(&["", "", "", "d/", "d/", "tmp/", "tmp/", "a/", "d/d/", "tmp/d/", "d/../"][..]);
    let name = proptest::sample::select(&["a", "a", "d", "d", "d-", "é f", "a/", "d/"][..]);
    (start, name).prop_map(|(start, name)| format!("{start}{name}"))
}

/// Small numbers, and numbers around the ends of pages and chunks.
fn amount() -> impl Strategy<Value = u64> {
    prop_oneof![0_u64..40, 0_u64..30_000, (1_u64..7, 0_u64..3).prop_map(|(page, near)| page * 4096 + near - 1)]
}

proptest! {
    #![proptest_config(crate::common::cases(300))]

    #[test]
    fn operations_succeed_and_fail_as_on_linux(
        steps in proptest::collection::vec((0..21, path(), path(), amount(), amount(), any::<u8>()), 1..150),
    ) {
        let given: [(&str, &[u8]); 3] = [("a", &noise(1, 20_000)), ("d/a", &noise(2, CHUNK)), ("d/é f", b"short")];
        let (mut guest, temporary) = (Guest::new(&given), tempfile::tempdir()?);
        let root = temporary.path();
        ["d", "tmp"].iter().try_for_each(|name| fs::create_dir(root.join(name)))?;
        given.iter().try_for_each(|(path, bytes)| fs::write(root.join(path), bytes))?;
        let mut opened: Vec<(u64, File)> = Vec::new();
        for (kind, path, other, offset, length, seed) in steps {
            let (real, which) = (root.join(&path), usize::from(seed) % opened.len().max(1));
            let at = (seed & 64 != 0).then_some(offset);
            match (kind, opened.get_mut(which)) {
                (0, _) => prop_assert_eq!(guest.mkdir(&path), native(fs::create_dir(real))),
                (1, _) => prop_assert_eq!(guest.rmdir(&path), native(fs::remove_dir(real))),
                (2, _) => prop_assert_eq!(guest.unlink(&path), native(fs::remove_file(real))),
                // Kernels differ in which error comes first if a file is also named like a directory.
                (3 | 4, _) if path.ends_with('/') || other.ends_with('/') => {
                    prop_assert_eq!(guest.rename(&path, &other).is_ok(), fs::rename(real, root.join(&other)).is_ok());
                }
                (3 | 4, _) => prop_assert_eq!(guest.rename(&path, &other), native(fs::rename(real, root.join(&other)))),
                (5, _) => {
                    let size = fs::metadata(&real).map(|found| found.is_file().then_some(found.len()));
                    prop_assert_eq!(guest.stat(&path).map(|found| found.0), native(size));
                    prop_assert_eq!(guest.list(&path).map(sorted), native(names(&real)).map(sorted));
                }
                (16 | 17, _) => prop_assert_eq!(guest.symlink(&other, &path), native(symlink(&other, real))),
                (18 | 19, _) => {
                    let flags = if at.is_some() { AtFlags::SYMLINK_FOLLOW } else { AtFlags::empty() };
                    let linked = linkat(CWD, real, CWD, root.join(&other), flags).map_err(io::Error::from);
                    prop_assert_eq!(guest.link(&path, &other, at.is_some()), native(linked));
                }
                (20, _) => {
                    let found = native(fs::symlink_metadata(&real));
                    let found = found.map(|it| (!it.is_dir()).then_some((it.is_symlink(), it.nlink(), it.len())));
                    prop_assert_eq!(guest.lstat(&path), found);
                    let target = fs::read_link(real).map(|target| target.into_os_string().into_vec());
                    prop_assert_eq!(guest.readlink(&path), native(target));
                }
                (6, Some(_)) => prop_assert_eq!(guest.close(opened.swap_remove(which).0), Ok(())),
                (14, Some((fd, file))) if at.is_some() => {
                    let pair = (guest.open(format!("dev/fd/{fd}"), READ).expect("it is open"), file.try_clone()?);
                    opened.push(pair);
                }
                (7, Some((fd, file))) => prop_assert_eq!(guest.resize(*fd, offset), native(file.set_len(offset))),
                (8, Some((fd, file))) if file.metadata()?.is_file() => {
                    let by = offset.cast_signed() - 10_000;
                    let (whence, from) = if at.is_some() { (1, SeekFrom::Current(by)) } else { (2, SeekFrom::End(by)) };
                    prop_assert_eq!(guest.seek(*fd, by, whence), native(file.seek(from)));
                }
                (9 | 10, Some((fd, file))) => {
                    let mut bytes = vec![0; length as usize + 1];
                    let read = if at.is_some() { file.read_at(&mut bytes, offset) } else { file.read(&mut bytes) };
                    prop_assert!(guest.read(*fd, length + 1, at) == native(read).map(|read| bytes[..read].to_vec()));
                }
                (11..=13, Some((fd, file))) => {
                    let bytes = noise(seed, length as usize);
                    let written = if at.is_some() { file.write_at(&bytes, offset) } else { file.write(&bytes) };
                    prop_assert_eq!(guest.write(*fd, &bytes, at), native(written).map(drop));
                }
                _ => {
                    let flags = u64::from(seed) & !DIRECTORY | if offset % 2 == 0 { READ | WRITE } else { 0 };
                    let (ours, theirs) = (guest.open(&path, flags), native(open(&real, flags)));
                    prop_assert_eq!(ours.err(), theirs.as_ref().err().copied());
                    opened.extend(ours.into_iter().zip(theirs));
                }
            }
        }
        let mut expected = BTreeMap::new();
        read_tree(root, "", &mut expected);
        expected.retain(|path, _| !path.starts_with("tmp/"));
        let mut files = guest.finish().expect("the files are small");
        for (path, bytes) in given.into_iter().filter(|(path, _)| expected.contains_key(*path)) {
            files.entry(path.to_owned()).or_insert_with(|| bytes.to_vec());
        }
        prop_assert!(files == expected, "{:?} instead of {:?}", files.keys(), expected.keys());
    }
}
