//! The manifest of a folder: its paths, their sizes and the blob ids of their chunks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use noria_crypto::B256;

use crate::wasi::files::{PATH_MAX, is_relative_path};

const TAG: &[u8] = b"noria/manifest/1";
/// Maximum entries of a manifest, and maximum files and directories that a unit adds.
pub(super) const ENTRIES_MAX: usize = 16_384;
const MANIFEST_BYTES_MAX: usize = 8 << 20;
/// Maximum total size of a folder's files.
const FOLDER_BYTES_MAX: u64 = 900 << 20;

/// The reason why bytes are not a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid folder manifest: {0}")]
pub struct InvalidManifest(pub(super) &'static str);

/// A file, or an empty directory if the path ends with `/`.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) path: Arc<str>,
    pub(super) size: u64,
    pub(super) chunks: Arc<[B256]>,
}

#[derive(Clone)]
pub(super) struct Manifest {
    pub(super) chunk_bytes: u64,
    pub(super) entries: Vec<Entry>,
    /// The number of files and directories.
    pub(super) nodes: usize,
}

impl Manifest {
    /// Like [`parse`](Self::parse), but remembers the last manifest, because an application's requests share its version.
    pub(super) fn parse_again(bytes: &[u8]) -> Result<Self, InvalidManifest> {
        static LATEST: Mutex<Option<(Vec<u8>, Manifest)>> = Mutex::new(None);
        // A fork can leave the lock locked.
        let Ok(mut latest) = LATEST.try_lock() else { return Self::parse(bytes) };
        if let Some((_, known)) = latest.as_ref().filter(|(known, _)| known == bytes) {
            return Ok(known.clone());
        }
        let parsed = Self::parse(bytes)?;
        *latest = Some((bytes.to_vec(), parsed.clone()));
        Ok(parsed)
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self, InvalidManifest> {
        let require = |holds: bool, reason| if holds { Ok(()) } else { Err(InvalidManifest(reason)) };
        require(bytes.len() <= MANIFEST_BYTES_MAX, "it exceeds 8 MiB")?;
        let mut rest = bytes.strip_prefix(TAG).ok_or(InvalidManifest("it has another format"))?;
        let chunk_bytes = number(&mut rest, 4)?;
        let is_allowed = chunk_bytes.is_power_of_two() && (4 << 10..=1 << 20).contains(&chunk_bytes);
        require(is_allowed, "the chunk size is not a power of two from 4 KiB to 1 MiB")?;
        let salt_bytes = number(&mut rest, 1)?;
        take(&mut rest, salt_bytes)?;
        let (mut entries, mut total, mut sizes) = (Vec::<Entry>::new(), 0_u64, BTreeMap::new());
        while !rest.is_empty() {
            let length = number(&mut rest, 2)?;
            let path = str::from_utf8(take(&mut rest, length)?).map_err(|_| InvalidManifest("a path is not UTF-8"))?;
            let size = number(&mut rest, 8)?;
            total = total.saturating_add(size);
            require(entries.len() < ENTRIES_MAX && total <= FOLDER_BYTES_MAX, "it exceeds 16,384 files or 900 MiB")?;
            let name = path.strip_suffix('/').unwrap_or(path);
            require(path.len() <= PATH_MAX as usize && is_relative_path(name), "a path is invalid")?;
            require(!matches!(path.split('/').next(), Some("tmp" | "dev")), "the names tmp and dev are reserved")?;
            require(size == 0 || name == path, "a directory has a size")?;
            require(entries.last().is_none_or(|last| *last.path < *path), "the paths are not strictly sorted")?;
            let ids = take(&mut rest, 32 * size.div_ceil(chunk_bytes))?;
            let chunks: Arc<[B256]> = ids.chunks_exact(32).map(B256::from_slice).collect();
            for (number, id) in (0..).zip(&*chunks) {
                let length = chunk_bytes.min(size - number * chunk_bytes);
                require(*sizes.entry(*id).or_insert(length) == length, "a chunk has two sizes")?;
            }
            entries.push(Entry { path: path.into(), size, chunks });
        }
        for (index, entry) in entries.iter().enumerate() {
            let below = format!("{}/", entry.path.trim_end_matches('/'));
            let later = &entries[index + 1..];
            let first = later.get(later.partition_point(|other| *other.path < *below));
            require(first.is_none_or(|other| !other.path.starts_with(&below)), "an entry lies below another")?;
        }
        let nodes = count_nodes(entries.iter().map(|entry| &*entry.path));
        require(nodes <= 2 * ENTRIES_MAX, "it exceeds 32,768 files and directories")?;
        Ok(Self { chunk_bytes, entries, nodes })
    }
}

/// Counts the files and directories that sorted paths name or imply.
fn count_nodes<'a>(paths: impl Iterator<Item = &'a str>) -> usize {
    let (mut previous, mut nodes) = ("", 0);
    for path in paths {
        let shared = path.bytes().zip(previous.bytes()).take_while(|(one, other)| one == other).count();
        nodes += path.bytes().skip(shared).filter(|byte| *byte == b'/').count() + usize::from(!path.ends_with('/'));
        previous = path;
    }
    nodes
}

fn take<'a>(rest: &mut &'a [u8], length: u64) -> Result<&'a [u8], InvalidManifest> {
    rest.split_off(..length as usize).ok_or(InvalidManifest("it is cut short"))
}

fn number(rest: &mut &[u8], length: u64) -> Result<u64, InvalidManifest> {
    Ok(take(rest, length)?.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte)))
}
