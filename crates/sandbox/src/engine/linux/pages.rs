//! Linux's view of a range of memory: its mappings, and the pages that have been written.

use std::fs::{self, File};
use std::io;
use std::ops::Range;

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

const PAGEMAP_SCAN: Opcode = opcode::read_write::<Scan>(b'f', 16);
const PAGE_IS_FILE: u64 = 1 << 2;
const PAGE_IS_PRESENT: u64 = 1 << 3;
const PAGE_IS_SWAPPED: u64 = 1 << 4;
const REGIONS_PER_SCAN: usize = 256;

/// The kernel's `pm_scan_arg`.
#[derive(Default)]
#[repr(C)]
struct Scan {
    size: u64,
    flags: u64,
    start: u64,
    end: u64,
    walk_end: u64,
    vec: u64,
    vec_len: u64,
    max_pages: u64,
    category_inverted: u64,
    category_mask: u64,
    category_anyof_mask: u64,
    return_mask: u64,
}

/// The kernel's `page_region`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Region {
    start: u64,
    end: u64,
    categories: u64,
}

/// The offsets of all pages of `memory` that can differ from a new mapping. Fails before Linux 6.7.
///
/// Swapped and migrating pages count. So does the shared zero page, with which the kernel can replace a written page.
pub(super) fn private(memory: &[u8]) -> io::Result<Vec<Range<usize>>> {
    // A descriptor that stayed open would describe the parent after a fork.
    let pagemap = File::open("/proc/self/pagemap")?;
    let base = memory.as_ptr().addr() as u64;
    let (mut start, end) = (base, base + memory.len() as u64);
    let mut found = Vec::new();
    while start < end {
        let mut regions = [Region::default(); REGIONS_PER_SCAN];
        let mut scan = Scan {
            size: size_of::<Scan>() as u64,
            start,
            end,
            vec: regions.as_mut_ptr().expose_provenance() as u64,
            vec_len: REGIONS_PER_SCAN as u64,
            category_inverted: PAGE_IS_FILE,
            category_mask: PAGE_IS_FILE,
            category_anyof_mask: PAGE_IS_PRESENT | PAGE_IS_SWAPPED,
            ..Scan::default()
        };
        // SAFETY: the structures have the kernel's layout, and it writes at most `vec_len` regions.
        unsafe { ioctl(&pagemap, Updater::<PAGEMAP_SCAN, Scan>::new(&mut scan)) }?;
        if scan.walk_end <= start {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let filled = regions.iter().take_while(|region| region.end > 0);
        found.extend(filled.map(|region| (region.start - base) as usize..(region.end - base) as usize));
        start = scan.walk_end;
    }
    Ok(found)
}

/// The offsets of the mappings that make up `memory`.
pub(super) fn mappings(memory: &[u8]) -> Option<Vec<Range<usize>>> {
    let offset = |address| {
        let address = usize::from_str_radix(address, 16).ok()?;
        Some(address.saturating_sub(memory.as_ptr().addr()).min(memory.len()))
    };
    let maps = fs::read("/proc/self/maps").ok()?;
    let maps = String::from_utf8_lossy(&maps);
    let mut found = Vec::new();
    let mut covered = 0;
    for line in maps.lines() {
        let (start, end) = line.split_once(' ')?.0.split_once('-')?;
        let range = offset(start)?..offset(end)?;
        if range.start == covered && !range.is_empty() {
            covered = range.end;
            found.push(range);
        }
    }
    (covered == memory.len()).then_some(found)
}
