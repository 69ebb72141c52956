//! The folder of a hosted application: its state above its version (`docs/protocol/sandbox.md`, "Applications").

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::contents::{Chunks, Contents};
use super::manifest::{Entry, Manifest};
use super::tree::{Area, Kind, Node, directory};
use super::{ChunkReader, Folder, InvalidManifest, Mount};
use crate::wasi::descriptors::{Descriptor, Descriptors};
use crate::wasi::files::{PATH_MAX, ROOT};
use crate::wasi::{Errno, HostResult, Meter, OUTPUT_MAX, Stop, price};
use crate::{MachineError, blob_id};

/// The read-only directory. A state's entries below it are never mounted.
const RESERVED: &str = "noria/";
/// Maximum total size of the files that one run changes.
const CHANGED_MAX: u64 = 256 << 20;
/// Maximum bytes of the paths that a start-up depends on.
const WATCHED_MAX: usize = 16 << 20;

/// Answers a write to `/dev/kdf`, given the fuel that is left. It returns the price and the key, which is empty if the
/// request is invalid or too expensive, or `None` if this machine fails.
pub type Derive = Arc<dyn Fn(&[u8], u64) -> Option<(u64, Vec<u8>)> + Send + Sync>;

/// The inputs of an application's run, other than its files and its unit.
#[derive(Clone)]
pub struct AppInputs {
    /// The time of the last start-up, in nanoseconds since 1970.
    pub start_time: u64,
    /// The first time on the run's clocks.
    pub time: u64,
    /// The bytes that the files outside `/tmp` may hold.
    pub room: u64,
    /// Variables of the form `NAME=value`.
    pub environment: Vec<String>,
    /// The device `/dev/kdf`.
    pub derive: Derive,
}

/// What a start-up leaves in the host for its requests.
pub(crate) struct Kept {
    descriptors: Descriptors,
    /// The paths of the open nodes that have a name, by their former index.
    paths: BTreeMap<usize, String>,
    scratch: Vec<(String, Option<Vec<u8>>)>,
}

impl Kept {
    pub(crate) fn bytes(&self) -> usize {
        let scratch = self.scratch.iter().map(|(path, bytes)| (path, bytes.as_ref().map_or(0, Vec::len)));
        scratch.chain(self.paths.values().map(|path| (path, 0))).map(|(path, size)| 4096 + path.len() + size).sum()
    }
}

#[derive(Clone)]
pub(in crate::wasi) struct App {
    pub(in crate::wasi) inputs: AppInputs,
    /// The entries of the state follow this many of the version.
    version_entries: usize,
    /// A start-up fills it. A WASI program has none.
    pub(super) kept: Option<Arc<OnceLock<Kept>>>,
    watched: BTreeSet<(u8, Vec<u8>)>,
    watched_bytes: usize,
    /// The unread bytes of `/dev/kdf`.
    pub(super) key: Vec<u8>,
}

impl Folder {
    /// Lays an application's state over its version.
    ///
    /// # Errors
    /// [`InvalidManifest`] as in [`new`](Self::new), or if the two have different chunk sizes.
    pub fn of_app(
        version: &[u8],
        state: &[u8],
        reader: ChunkReader,
        inputs: AppInputs,
    ) -> Result<Self, InvalidManifest> {
        let (mut merged, above) = (Manifest::parse_again(version)?, Manifest::parse(state)?);
        if merged.chunk_bytes != above.chunk_bytes {
            return Err(InvalidManifest("the version and the state have different chunk sizes"));
        }
        let taken: BTreeSet<&str> = above.entries.iter().flat_map(|entry| with_parents(&entry.path)).collect();
        let has_removals = taken.contains("noria/removed/");
        merged.entries.retain(|Entry { path, .. }| {
            // Nothing clashes below a directory that the state lacks.
            let part = with_parents(path).find(|part| !part.ends_with('/') || !taken.contains(part));
            let is_hidden = part.is_some_and(|part| match part.strip_suffix('/') {
                Some(directory) => taken.contains(directory),
                None => taken.contains(part) || taken.contains(&*format!("{part}/")),
            }) || has_removals
                && taken.contains(&*format!("noria/removed/{:x}", blob_id(path.as_bytes())));
            !is_hidden || path.starts_with(RESERVED)
        });
        let version_entries = merged.entries.len();
        merged.nodes += above.nodes;
        merged.entries.extend(above.entries.into_iter().filter(|entry| entry.path.split('/').next() != Some("noria")));
        let app = App { inputs, version_entries, kept: None, watched: BTreeSet::new(), watched_bytes: 0, key: vec![] };
        let manifest_bytes = (version.len() + state.len()) as u64;
        Ok(Self { id: blob_id(state), manifest_bytes, chunks: Chunks::new(merged, reader), app: Some(app) })
    }

    /// Makes the run a start-up if `kept` is empty, and otherwise a request that continues that start-up.
    pub(crate) fn keeping(mut self, kept: Option<Arc<OnceLock<Kept>>>) -> Self {
        if let Some(app) = &mut self.app {
            app.kept = kept;
        }
        self
    }
}

/// The directories above a path, each with its final slash, and the path itself.
fn with_parents(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..=at]).chain((!path.ends_with('/')).then_some(path))
}

fn record(output: &mut Vec<u8>, tag: u8, name: &[u8], data: &[u8]) -> Result<(), Stop> {
    let lengths = [name.len() as u32, data.len() as u32].map(u32::to_le_bytes);
    [&[tag], lengths.as_flattened(), name, data].into_iter().for_each(|part| output.extend_from_slice(part));
    if output.len() > OUTPUT_MAX { Err(Stop::Output) } else { Ok(()) }
}

impl Mount {
    /// Adapts a new mount to its application, and restores what the start-up left.
    pub(in crate::wasi) fn resume(&mut self, descriptors: &mut Descriptors) {
        let Self { tree, chunks, app: Some(app) } = self else { return };
        let reserved = tree.entry(ROOT, "noria");
        // Parents precede their children.
        for index in 0..tree.nodes.len() {
            let is_below = tree.nodes[index].parent.is_some_and(|parent| tree.nodes[parent].area == Area::ReadOnly);
            let node = &mut tree.nodes[index];
            if is_below || Some(index) == reserved {
                node.area = Area::ReadOnly;
            }
            let is_state = matches!(&node.kind, Kind::File(contents) if contents.entry >= Some(app.version_entries));
            node.times = [if is_state { app.inputs.time } else { app.inputs.start_time }; 3];
        }
        if let Some(dev) = tree.entry(ROOT, "dev") {
            tree.add(dev, "kdf", Node::new(Kind::Derive, Area::ReadOnly, app.inputs.start_time));
        }
        if let Some(kept) = app.kept.as_ref().and_then(|kept| kept.get()) {
            // The price of the mount covers this work.
            let free = &mut Meter::new(0, u64::MAX);
            free.start_clock(app.inputs.start_time);
            for (path, bytes) in &kept.scratch {
                let mut contents = Contents::default();
                _ = contents.write(0, bytes.as_deref().unwrap_or_default(), chunks, free);
                let kind = if bytes.is_some() { Kind::File(contents) } else { directory() };
                _ = tree.place(ROOT, path.as_bytes(), free).and_then(|place| tree.create(&place, kind, 0, free));
            }
            *descriptors = kept.descriptors.clone();
            for descriptor in descriptors.iter_mut() {
                if let Descriptor::Input { position } = descriptor {
                    *position = 0;
                } else if let Descriptor::Folder(handle) = descriptor {
                    let path = kept.paths.get(&handle.index);
                    let place = path.and_then(|path| tree.place(ROOT, format!("./{path}").as_bytes(), free).ok());
                    let index = place.and_then(|place| tree.existing(&place).ok());
                    handle.reopen(index, tree.entry(ROOT, "dev").and_then(|dev| tree.entry(dev, "null")));
                    tree.nodes[handle.index].descriptors += 1;
                }
            }
        }
        tree.added += chunks.manifest.entries.len() - app.version_entries;
        tree.room = app.inputs.room;
    }

    /// Records that a start-up depends on the path `below` a node.
    pub(super) fn watch(&mut self, tag: u8, index: usize, below: &[u8], meter: &mut Meter) -> Result<(), Stop> {
        let Some(app) = self.app.as_mut().filter(|app| app.is_starting()) else { return Ok(()) };
        let Some(start) = self.tree.path(index, meter)? else { return Ok(()) };
        let path = [start.as_bytes(), b"/", below].concat();
        meter.charge(price::NODE + price::copy(path.len() as u64))?;
        let bytes = 64 + path.len();
        app.watched_bytes += usize::from(app.watched.insert((tag, path))) * bytes;
        if app.watched_bytes > WATCHED_MAX { Err(Stop::Output) } else { Ok(()) }
    }

    /// Answers a write to `/dev/kdf`.
    pub(super) fn derive(&mut self, request: &[u8], meter: &mut Meter) -> HostResult {
        let app = self.app.as_mut().ok_or(Errno::INVAL)?;
        let Some((price, key)) = (app.inputs.derive)(request, meter.left()) else {
            self.chunks.failure = Some(MachineError::Engine("a key could not be derived".into()));
            return Err(Stop::Trap.into());
        };
        meter.charge(price)?;
        app.key = key;
        if app.key.is_empty() { Err(Errno::INVAL.into()) } else { Ok(()) }
    }

    /// The paths and inodes below a directory, parents first. Directories end with a slash, and links become files.
    fn below(&self, top: usize, prefix: &str, meter: &mut Meter) -> Result<Vec<(String, usize)>, Stop> {
        let (nodes, mut found, mut next) = (&self.tree.nodes, vec![(prefix.to_owned(), top)], 0);
        while let Some(&(_, parent)) = found.get(next) {
            for child in self.tree.children(parent).filter(|child| nodes[*child].area == nodes[top].area) {
                let path = [&*found[next].0, &nodes[child].name, if nodes[child].is_directory() { "/" } else { "" }];
                let path = path.concat();
                meter.charge(price::NODE + path.len() as u64 * price::PATH_BYTE)?;
                if path.len() > PATH_MAX as usize {
                    return Err(Stop::Output);
                }
                let is_kept =
                    |inode: &usize| nodes[child].is_directory() || matches!(nodes[*inode].kind, Kind::File(_));
                found.extend(self.tree.resolve(child, meter)?.filter(is_kept).map(|inode| (path, inode)));
            }
            next += 1;
        }
        Ok(found.split_off(1))
    }

    /// Saves a start-up's descriptors and its `/tmp`.
    fn keep(&mut self, descriptors: &Descriptors, meter: &mut Meter) -> Result<Kept, Stop> {
        let mut kept = Kept { descriptors: descriptors.clone(), paths: BTreeMap::new(), scratch: Vec::new() };
        for descriptor in kept.descriptors.iter_mut() {
            let Descriptor::Folder(handle) = descriptor else { continue };
            self.watch(if handle.only_appends() { b'a' } else { b'r' }, handle.index, b"", meter)?;
            kept.paths.extend(self.tree.path(handle.index, meter)?.map(|path| (handle.index, path)));
        }
        let mut room = OUTPUT_MAX as u64;
        for (path, inode) in self.below(self.tree.entry(ROOT, "tmp").ok_or(Stop::Trap)?, "tmp/", meter)? {
            let mut bytes = None;
            if let Kind::File(contents) = &self.tree.nodes[inode].kind {
                room = room.checked_sub(contents.size).ok_or(Stop::Output)?;
                contents.read(0, bytes.insert(vec![0; contents.size as usize]), &mut self.chunks, meter)?;
            }
            kept.scratch.push((path, bytes));
        }
        Ok(kept)
    }

    /// Builds the output of a run that succeeded: stdout, a start-up's dependencies, and the differences.
    pub(in crate::wasi) fn differences(
        &mut self,
        stdout: &[u8],
        descriptors: &Descriptors,
        meter: &mut Meter,
    ) -> Result<Vec<u8>, Stop> {
        let mut output = Vec::new();
        record(&mut output, b'o', b"", stdout)?;
        if let Some(kept) = self.app.as_ref().filter(|app| app.is_starting()).and_then(|app| app.kept.clone()) {
            _ = kept.set(self.keep(descriptors, meter)?);
        }
        for (tag, path) in self.app.iter().flat_map(|app| &app.watched) {
            record(&mut output, *tag, path, b"")?;
        }
        if !self.tree.is_intact(&self.chunks.manifest) {
            self.compare(&mut output, meter)?;
        }
        meter.charge(price::copy(output.len() as u64))?;
        Ok(output)
    }

    /// Records how the tree differs from the manifest.
    fn compare(&mut self, output: &mut Vec<u8>, meter: &mut Meter) -> Result<(), Stop> {
        let (found, manifest) = (self.below(ROOT, "", meter)?, self.chunks.manifest.clone());
        let mut before = BTreeMap::new();
        for entry in manifest.entries.iter().filter(|entry| !entry.path.starts_with(RESERVED)) {
            with_parents(&entry.path).for_each(|path| _ = before.entry(path).or_insert(None));
            before.insert(&entry.path, Some(entry));
        }
        let (mut room, mut sent) = (CHANGED_MAX, BTreeSet::new());
        for (path, inode) in found {
            let (old, mut data) = (before.remove(&*path), Vec::new());
            if let Kind::File(contents) = &self.tree.nodes[inode].kind {
                if contents.is_original(&path, &manifest) {
                    continue;
                }
                room = room.checked_sub(contents.size).ok_or(Stop::Output)?;
                let mut ids = Vec::new();
                for number in 0..contents.size.div_ceil(manifest.chunk_bytes) {
                    let (id, bytes) = contents.chunk(number, &mut self.chunks, meter)?;
                    let is_old = old.flatten().is_some_and(|old| old.chunks.get(number as usize) == Some(&id));
                    if !bytes.is_empty() && !is_old && sent.insert(id) {
                        record(output, b'c', &id.0, &bytes)?;
                    }
                    ids.push(id);
                }
                if old.flatten().is_some_and(|old| *old.chunks == *ids) {
                    continue;
                }
                data.extend(contents.size.to_le_bytes().into_iter().chain(ids.iter().flat_map(|id| id.0)));
            } else if old.is_some_and(|entry| entry.is_some() || self.tree.children(inode).next().is_some()) {
                // Only a directory that is new, or that has lost its last entry, needs an entry of its own.
                continue;
            }
            record(output, if old.is_some() { b'=' } else { b'+' }, path.as_bytes(), &data)?;
        }
        before.keys().try_for_each(|path| record(output, b'-', path.as_bytes(), b""))
    }
}

impl App {
    pub(super) fn is_starting(&self) -> bool {
        self.kept.as_ref().is_some_and(|kept| kept.get().is_none())
    }
}
