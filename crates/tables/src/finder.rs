//! Counts the rows that have given values in some columns.

use foldhash::HashMap;

use crate::Cells;

struct Entry {
    index: usize,
    count: u64,
}

/// Looks for values, each with a cell for each of its columns. Capitals and outer blanks do not matter.
///
/// It compares only hashes of 64 bits, so it must not decide anything against an adversary.
pub struct Finder {
    columns: Vec<usize>,
    values: Vec<u64>,
    entries: HashMap<u64, Entry>,
    limit: u64,
}

impl Finder {
    /// Each row of `values` is a value. `add` returns the first `limit` rows that have it.
    pub fn new(columns: Vec<usize>, values: &Cells, limit: u64) -> Self {
        let values = hash_rows(values, 0..columns.len());
        let entries = values.iter().enumerate().map(|(index, &hash)| (hash, Entry { index, count: 0 })).collect();
        Self { columns, values, entries, limit }
    }

    /// Counts more rows, and returns those within the limit, each with the index of its value.
    pub fn add(&mut self, cells: &Cells) -> Vec<(usize, usize)> {
        let mut found = Vec::new();
        for (row, hash) in hash_rows(cells, self.columns.iter().copied()).iter().enumerate() {
            if let Some(entry) = self.entries.get_mut(hash) {
                entry.count += 1;
                if entry.count <= self.limit {
                    found.push((row, entry.index));
                }
            }
        }
        found
    }

    /// How many rows have had each value.
    pub fn counts(&self) -> Vec<u64> {
        self.values.iter().map(|hash| self.entries[hash].count).collect()
    }
}

fn hash_rows(cells: &Cells, columns: impl Iterator<Item = usize>) -> Vec<u64> {
    let mut hashes = vec![0_u64; cells.height()];
    for column in columns {
        for (hash, cell) in hashes.iter_mut().zip(cells.hashes(column)) {
            *hash = hash.rotate_left(5).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ cell;
        }
    }
    hashes
}
