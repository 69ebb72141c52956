//! The folder of a unit: input files, scratch space and files that return (`docs/protocol/sandbox.md`, "Folders").
//!
//! The unit changes a private copy in memory. A unit without a folder runs none of this code.

mod app;
mod calls;
mod contents;
mod manifest;
mod tree;

use std::collections::BTreeMap;

use noria_crypto::B256;

use super::files::{PATH_MAX, ROOT};
use super::{Files, Meter, OUTPUT_MAX, Stop, price};
use crate::{MachineError, blob_id};
use app::App;
pub(crate) use app::Kept;
pub use app::{AppInputs, Derive};
pub(super) use calls::{Call, Handle};
pub use contents::ChunkReader;
use contents::Chunks;
pub use manifest::InvalidManifest;
use manifest::Manifest;
use tree::{Area, Kind, Tree};

/// A valid manifest and the source of its chunks.
pub struct Folder {
    id: B256,
    manifest_bytes: u64,
    chunks: Chunks,
    app: Option<App>,
}

impl Folder {
    /// Parses a manifest. The unit calls `reader` for each chunk that it loads, and verifies the answer.
    ///
    /// # Errors
    /// [`InvalidManifest`] if the bytes are malformed, not canonical or beyond a limit.
    pub fn new(manifest: &[u8], reader: ChunkReader) -> Result<Self, InvalidManifest> {
        let chunks = Chunks::new(Manifest::parse(manifest)?, reader);
        Ok(Self { id: blob_id(manifest), manifest_bytes: manifest.len() as u64, chunks, app: None })
    }

    /// Parses `manifest length (u32, big-endian) ‖ manifest ‖ each distinct chunk, in the order of first use`.
    ///
    /// # Errors
    /// [`InvalidManifest`] as in [`new`](Self::new), or if the rest is not exactly the manifest's chunks.
    pub fn unpack(packed: impl AsRef<[u8]> + Send + 'static) -> Result<Self, InvalidManifest> {
        let bytes = packed.as_ref();
        let (manifest, _) = bytes
            .split_first_chunk()
            .and_then(|(length, rest)| rest.split_at_checked(u32::from_be_bytes(*length) as usize))
            .ok_or(InvalidManifest("it is cut short"))?;
        let (id, manifest_bytes, parsed) = (blob_id(manifest), manifest.len() as u64, Manifest::parse(manifest)?);
        let (mut places, mut end) = (BTreeMap::new(), 4 + manifest.len());
        for entry in &parsed.entries {
            for (number, chunk) in (0..).zip(&*entry.chunks) {
                if places.contains_key(chunk) {
                    continue;
                }
                let place = end..end + parsed.chunk_bytes.min(entry.size - number * parsed.chunk_bytes) as usize;
                if bytes.get(place.clone()).map(blob_id) != Some(*chunk) {
                    return Err(InvalidManifest("a chunk is missing or damaged"));
                }
                end = place.end;
                places.insert(*chunk, place);
            }
        }
        if end < bytes.len() {
            return Err(InvalidManifest("bytes follow its last chunk"));
        }
        let reader = move |chunk: &B256| Some(packed.as_ref()[places.get(chunk)?.clone()].to_vec());
        Ok(Self { id, manifest_bytes, chunks: Chunks::new(parsed, Box::new(reader)), app: None })
    }

    /// The blob id of the manifest.
    #[must_use]
    pub fn id(&self) -> B256 {
        self.id
    }

    /// A second folder with the same contents, for a run that may be repeated. Neither may have been mounted.
    pub(crate) fn duplicate(&self) -> Self {
        Self { chunks: self.chunks.duplicate(), app: self.app.clone(), ..*self }
    }

    /// The fuel that a unit pays before it starts.
    pub(crate) fn price(&self, program: &Files) -> u64 {
        let nodes = program.node_count() + self.chunks.manifest.nodes;
        let kept = self.app.as_ref().and_then(|app| app.kept.as_ref()?.get()).map_or(0, Kept::bytes);
        price::MOUNT + kept as u64 / 4 + self.manifest_bytes * price::PATH_BYTE + nodes as u64 * price::NODE
    }
}

/// The file system of a running unit with a folder.
pub(super) struct Mount {
    tree: Tree,
    chunks: Chunks,
    pub(super) app: Option<App>,
}

impl Mount {
    pub(super) fn new(folder: Folder, program: &Files) -> Self {
        Self { tree: Tree::new(program, &folder.chunks.manifest), chunks: folder.chunks, app: folder.app }
    }

    /// The bytes that share the output limit with stdout.
    pub(super) fn held_bytes(&self) -> usize {
        self.tree.held[Area::Output as usize] as usize
    }

    pub(super) fn take_failure(&mut self) -> Option<MachineError> {
        self.chunks.failure.take()
    }

    /// Builds the output of a unit that succeeded: stdout and the changed files. A link returns as a copy.
    pub(super) fn output(&mut self, stdout: &[u8], meter: &mut Meter) -> Result<Vec<u8>, Stop> {
        let (mut changed, mut length) = (Vec::new(), 4 + stdout.len() as u64);
        let (mut path, mut waiting) = (String::new(), vec![(ROOT, 0)]);
        let mut exceeds_limit = false;
        while let Some((index, parent_length)) = waiting.pop() {
            meter.charge(price::NODE)?;
            let node = &self.tree.nodes[index];
            path.truncate(parent_length);
            path.push_str(&node.name);
            let Some(inode) = self.tree.resolve(index, meter)? else { continue };
            let kind = &self.tree.nodes[inode].kind;
            let size = match kind {
                Kind::File(contents) if !contents.is_original(&path, &self.chunks.manifest) => contents.size,
                Kind::ProgramFile(bytes) => bytes.len() as u64,
                Kind::Directory(_) if inode == index => {
                    path.extend((index != ROOT).then_some('/'));
                    let inside = self.tree.children(index).filter(|child| self.tree.nodes[*child].area == Area::Output);
                    waiting.extend(inside.map(|child| (child, path.len())));
                    continue;
                }
                _ => continue,
            };
            length += 6 + path.len() as u64 + size;
            // The walk goes on, so that the fuel does not depend on its order.
            exceeds_limit |= path.len() > PATH_MAX as usize || length > OUTPUT_MAX as u64;
            changed.extend((!exceeds_limit).then(|| (path.clone(), (kind, size))));
        }
        if exceeds_limit || length > OUTPUT_MAX as u64 {
            return Err(Stop::Output);
        }
        let path_bytes: usize = changed.iter().map(|(path, _)| path.len()).sum();
        meter.charge(price::copy(length) + path_bytes as u64 * price::PATH_BYTE)?;
        changed.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let mut output = Vec::with_capacity(length as usize);
        output.extend_from_slice(&(stdout.len() as u32).to_le_bytes());
        output.extend_from_slice(stdout);
        for (path, (kind, size)) in changed {
            output.extend_from_slice(&(path.len() as u16).to_le_bytes());
            output.extend_from_slice(path.as_bytes());
            output.extend_from_slice(&(size as u32).to_le_bytes());
            if let Kind::File(contents) = kind {
                let start = output.len();
                output.resize(start + size as usize, 0);
                contents.read(0, &mut output[start..], &mut self.chunks, meter)?;
            } else if let Kind::ProgramFile(bytes) = kind {
                output.extend_from_slice(bytes);
            }
        }
        Ok(output)
    }
}
