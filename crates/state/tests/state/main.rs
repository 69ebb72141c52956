//! The tests of the store and its tries. `kill.rs` has a harness of its own, so it is another program.

mod common;
mod prune;
mod public_tries;
mod refusals;
mod store;
mod trie;
