//! The engine gives the specified bits with every kernel, and survives hostile models.

mod cases;
mod equality;
mod limits;
mod prompt_cache;
mod specification;

#[path = "../../src/kernel/plain.rs"]
mod plain;
#[path = "../../src/kernel/self_test.rs"]
mod self_test;
