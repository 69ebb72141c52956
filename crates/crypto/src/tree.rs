//! Verifies a long input piece by piece against its BLAKE3 hash.
//!
//! Every piece except the last is [`LEAF_BYTES`] long and has a 32-byte chaining value. A list of values that combines
//! to the expected hash is authentic, or else consists of inner nodes, which no piece matches.

use ::blake3::Hasher;
use ::blake3::hazmat::{HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};

/// The length of a piece: 256 chunks of BLAKE3, so that each piece is a whole subtree.
pub const LEAF_BYTES: usize = 256 << 10;

/// An invalid piece or list of chaining values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// The piece is empty or too long.
    #[error("a piece must have 1 to {LEAF_BYTES} bytes, not {0}")]
    Leaf(usize),
    /// The list is empty or its length is not a multiple of 32.
    #[error("expected one or more chaining values of 32 bytes each, not {0} bytes")]
    Leaves(usize),
    /// The piece index is out of range.
    #[error("piece index {0} is out of range")]
    Index(u64),
}

/// The chaining value of the piece at a zero-based index. If the piece is the whole input (`alone`), returns its hash.
pub fn leaf(position: u64, data: &[u8], alone: bool) -> Result<[u8; 32], TreeError> {
    if alone && position == 0 && data.len() <= LEAF_BYTES {
        return Ok(*::blake3::hash(data).as_bytes());
    }
    if data.is_empty() || data.len() > LEAF_BYTES {
        return Err(TreeError::Leaf(data.len()));
    }
    if alone || position >= 1 << 44 {
        return Err(TreeError::Index(position));
    }
    Ok(Hasher::new().set_input_offset(position * LEAF_BYTES as u64).update(data).finalize_non_root())
}

/// Combines concatenated chaining values into the hash of the whole input.
pub fn root(leaves: &[u8]) -> Result<[u8; 32], TreeError> {
    let (values, rest) = leaves.as_chunks::<32>();
    match values {
        [] => Err(TreeError::Leaves(leaves.len())),
        _ if !rest.is_empty() => Err(TreeError::Leaves(leaves.len())),
        [alone] => Ok(*alone),
        _ => {
            let (left, right) = values.split_at(left_count(values.len()));
            Ok(*merge_subtrees_root(&subtree(left), &subtree(right), Mode::Hash).as_bytes())
        }
    }
}

fn subtree(values: &[[u8; 32]]) -> [u8; 32] {
    if let [value] = values {
        return *value;
    }
    let (left, right) = values.split_at(left_count(values.len()));
    merge_subtrees_non_root(&subtree(left), &subtree(right), Mode::Hash)
}

/// Number of pieces in the left subtree: the largest power of two below `count`.
fn left_count(count: usize) -> usize {
    count.next_power_of_two() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(input: &[u8]) -> Vec<u8> {
        let alone = input.len() <= LEAF_BYTES;
        if alone {
            return leaf(0, input, true).unwrap().to_vec();
        }
        let pieces = input.chunks(LEAF_BYTES).enumerate();
        pieces.flat_map(|(position, piece)| leaf(position as u64, piece, false).unwrap()).collect()
    }

    #[test]
    fn the_pieces_give_the_hash_of_the_whole() {
        let input: Vec<u8> = (0..LEAF_BYTES * 7 + 5).map(|index| (index % 251) as u8).collect();
        let whole = LEAF_BYTES;
        for length in
            [0, 1, 1024, whole - 1, whole, whole + 1, 2 * whole, 2 * whole + 1, 3 * whole, 5 * whole, input.len()]
        {
            let input = &input[..length];
            assert_eq!(root(&leaves(input)).unwrap(), *::blake3::hash(input).as_bytes(), "{length} bytes");
        }
    }

    #[test]
    fn changing_or_moving_a_piece_changes_the_hash() {
        let input: Vec<u8> = (0..LEAF_BYTES * 3).map(|index| (index % 251) as u8).collect();
        let values = leaves(&input);
        let (first, second) = (&input[..LEAF_BYTES], &input[LEAF_BYTES..2 * LEAF_BYTES]);
        assert_ne!(leaf(0, second, false), leaf(1, second, false));
        assert_ne!(leaf(0, first, false), leaf(0, &first[1..], false));
        let swapped = [&values[32..64], &values[..32], &values[64..]].concat();
        assert_ne!(root(&swapped), root(&values));
    }

    #[test]
    fn invalid_pieces_are_rejected() {
        assert_eq!(leaf(1, &[], false), Err(TreeError::Leaf(0)));
        assert_eq!(leaf(0, &vec![0; LEAF_BYTES + 1], true), Err(TreeError::Leaf(LEAF_BYTES + 1)));
        assert_eq!(leaf(u64::MAX, &[1], false), Err(TreeError::Index(u64::MAX)));
        assert_eq!(leaf(1, &[1], true), Err(TreeError::Index(1)));
        for bad in [0, 31, 33] {
            assert_eq!(root(&vec![0; bad]), Err(TreeError::Leaves(bad)));
        }
    }
}
