//! The bytes of a folder's files: chunks that are loaded on first use, and the pages that the unit wrote over them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use noria_crypto::B256;

use super::manifest::Manifest;
use crate::wasi::{Meter, Stop, price};
use crate::{MachineError, blob_id};

/// The number of chunks that a unit can read again without paying for them.
const CACHED_CHUNKS: usize = 16;
/// The unit of copy-on-write. It divides every chunk size.
const PAGE: u64 = 4096;

/// Returns the chunk with this blob id, or `None` if this machine cannot read it.
pub type ChunkReader = Box<dyn FnMut(&B256) -> Option<Vec<u8>> + Send>;

/// A manifest with access to its chunks.
pub(super) struct Chunks {
    pub(super) manifest: Arc<Manifest>,
    /// Set when a chunk is unusable. The unit then stops and has no result.
    pub(super) failure: Option<MachineError>,
    reader: Arc<Mutex<ChunkReader>>,
    /// The most recently used chunk comes first.
    cache: VecDeque<(B256, Vec<u8>)>,
}

impl Chunks {
    pub(super) fn new(manifest: Manifest, reader: ChunkReader) -> Self {
        let reader = Arc::new(Mutex::new(reader));
        Self { manifest: Arc::new(manifest), failure: None, reader, cache: VecDeque::new() }
    }

    /// The same chunks, none of which has been read.
    pub(super) fn duplicate(&self) -> Self {
        Self { manifest: self.manifest.clone(), failure: None, reader: self.reader.clone(), cache: VecDeque::new() }
    }

    /// Borrows the bytes of an entry from `offset` to the end of their chunk.
    fn bytes(&mut self, entry: usize, offset: u64, meter: &mut Meter) -> Result<&[u8], Stop> {
        let (entry, chunk_bytes) = (&self.manifest.entries[entry], self.manifest.chunk_bytes);
        let (id, within) = (entry.chunks[(offset / chunk_bytes) as usize], offset % chunk_bytes);
        if let Some(place) = self.cache.iter().position(|(cached, _)| *cached == id) {
            let chunk = self.cache.remove(place).unwrap_or_default();
            self.cache.push_front(chunk);
        } else {
            let size = chunk_bytes.min(entry.size - (offset - within));
            meter.charge(price::chunk(size))?;
            let bytes = self.reader.lock().ok().and_then(|mut reader| reader(&id));
            let Some(bytes) = bytes.filter(|bytes| bytes.len() as u64 == size && blob_id(bytes) == id) else {
                self.failure = Some(MachineError::Chunk(id));
                return Err(Stop::Trap);
            };
            self.cache.truncate(CACHED_CHUNKS - 1);
            self.cache.push_front((id, bytes));
        }
        Ok(&self.cache[0].1[within as usize..])
    }
}

/// A file. A byte comes from its page if the unit wrote to that page, and otherwise from the manifest's entry.
/// Bytes that neither has are zero.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) size: u64,
    pub(super) entry: Option<usize>,
    /// The length of the entry's beginning that no truncation has removed.
    kept: u64,
    pages: BTreeMap<u64, Vec<u8>>,
    /// The number of pages that start within `kept`.
    copied: u64,
}

impl Contents {
    pub(super) fn of_entry(entry: usize, size: u64) -> Self {
        Self { size, entry: Some(entry), kept: size, ..Self::default() }
    }

    /// Whether this is the folder's file at `path`, as the unit found it.
    pub(super) fn is_original(&self, path: &str, manifest: &Manifest) -> bool {
        self.is_intact(manifest) && self.entry.is_some_and(|entry| *manifest.entries[entry].path == *path)
    }

    /// Whether this is one of the folder's files, with all its bytes.
    pub(super) fn is_intact(&self, manifest: &Manifest) -> bool {
        self.entry.is_some_and(|entry| self.held() == 0 && self.size == manifest.entries[entry].size)
    }

    /// The bytes that count against a limit. Holes count, so a limit also bounds the number of pages.
    pub(super) fn held(&self) -> u64 {
        self.size - self.kept + self.copied * PAGE
    }

    /// The amount by which a write of the bytes from `start` to `end` increases [`held`](Self::held).
    pub(super) fn growth(&self, start: u64, end: u64) -> u64 {
        let pages = start / PAGE..end.min(self.kept).div_ceil(PAGE);
        end.saturating_sub(self.size) + PAGE * pages.filter(|page| !self.pages.contains_key(page)).count() as u64
    }

    /// Fills `buffer`, which must end within the file.
    pub(super) fn read(
        &self,
        mut at: u64,
        mut buffer: &mut [u8],
        chunks: &mut Chunks,
        meter: &mut Meter,
    ) -> Result<(), Stop> {
        while !buffer.is_empty() {
            meter.charge(price::PAGE_VISIT)?;
            let within = (at % PAGE) as usize;
            let (part, later) = buffer.split_at_mut(buffer.len().min(PAGE as usize - within));
            let known = match self.pages.get(&(at / PAGE)) {
                Some(page) => page.get(within..).unwrap_or_default(),
                None => self.original(at, chunks, meter)?,
            };
            let (filled, zeros) = part.split_at_mut(part.len().min(known.len()));
            filled.copy_from_slice(&known[..filled.len()]);
            zeros.fill(0);
            at += part.len() as u64;
            buffer = later;
        }
        Ok(())
    }

    pub(super) fn write(
        &mut self,
        mut at: u64,
        mut bytes: &[u8],
        chunks: &mut Chunks,
        meter: &mut Meter,
    ) -> Result<(), Stop> {
        while !bytes.is_empty() {
            meter.charge(price::PAGE_VISIT)?;
            let (number, within) = (at / PAGE, (at % PAGE) as usize);
            if !self.pages.contains_key(&number) {
                meter.charge(price::NEW_PAGE)?;
                let page = self.original(number * PAGE, chunks, meter)?.to_vec();
                self.copied += u64::from(!page.is_empty());
                self.pages.insert(number, page);
            }
            let (part, later) = bytes.split_at(bytes.len().min(PAGE as usize - within));
            let (page, end) = (self.pages.entry(number).or_default(), within + part.len());
            if page.len() < end {
                // Doubling any other capacity could exceed a page.
                page.reserve_exact(end.next_power_of_two() - page.len());
                page.resize(end, 0);
            }
            page[within..end].copy_from_slice(part);
            at += part.len() as u64;
            self.size = self.size.max(at);
            bytes = later;
        }
        Ok(())
    }

    /// The id of one of the file's chunks. Its bytes are empty if the entry has that chunk.
    pub(super) fn chunk(&self, number: u64, chunks: &mut Chunks, meter: &mut Meter) -> Result<(B256, Vec<u8>), Stop> {
        meter.charge(price::NODE)?;
        let (start, full) = (number * chunks.manifest.chunk_bytes, (number + 1) * chunks.manifest.chunk_bytes);
        let end = full.min(self.size);
        let is_untouched = end <= self.kept && self.pages.range(start / PAGE..full / PAGE).next().is_none();
        let entry = self.entry.map(|entry| &chunks.manifest.entries[entry]);
        if let Some(entry) = entry.filter(|entry| is_untouched && end == full.min(entry.size)) {
            return Ok((entry.chunks[number as usize], Vec::new()));
        }
        meter.charge(price::chunk(end - start))?;
        let mut bytes = vec![0; (end - start) as usize];
        self.read(start, &mut bytes, chunks, meter)?;
        Ok((blob_id(&bytes), bytes))
    }

    /// Sets the size. The price of a new page covers its removal.
    pub(super) fn resize(&mut self, size: u64) {
        let removed = self.pages.split_off(&size.div_ceil(PAGE));
        self.copied -= removed.range(..self.kept.div_ceil(PAGE)).count() as u64;
        if let Some(page) = self.pages.get_mut(&(size / PAGE)) {
            page.truncate((size % PAGE) as usize);
            page.shrink_to_fit();
        }
        (self.size, self.kept) = (size, self.kept.min(size));
    }

    /// Borrows the entry's kept bytes from `at` to the end of their page.
    fn original<'a>(&self, at: u64, chunks: &'a mut Chunks, meter: &mut Meter) -> Result<&'a [u8], Stop> {
        let Some(entry) = self.entry.filter(|_| at < self.kept) else { return Ok(&[]) };
        Ok(&chunks.bytes(entry, at, meter)?[..(self.kept - at).min(PAGE - at % PAGE) as usize])
    }
}
