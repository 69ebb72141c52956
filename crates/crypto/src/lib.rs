//! Hashes, RLP and signatures shared by all other crates.
//!
//! Each module is a thin, typed wrapper around a maintained implementation. It adds specific errors and strict handling
//! of untrusted input: canonical encodings only, bounded depth, and no allocation based on a length prefix.
//!
//! - [`hash`]: Keccak-256 and BLAKE3.
//! - [`tree`]: BLAKE3 subtrees, for verifying a long input as it arrives.
//! - [`rlp`]: Ethereum's recursive length prefix, decoded strictly.
//! - [`ecdsa`]: recoverable secp256k1 signatures, for accounts.
//! - [`bls`]: BLS12-381 signatures with keys in G1, for consensus.

#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod bls;
pub mod ecdsa;
pub mod hash;
pub mod rlp;
pub mod tree;

pub use alloy_primitives::{Address, B256};
