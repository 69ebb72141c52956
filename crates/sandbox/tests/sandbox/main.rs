//! The tests of the sandbox. Those in `recycling.rs` observe their whole process, so they are another program.

mod common;
mod engines;
mod everywhere;
mod folders;
mod fuel;
mod gemm;
mod hostile_calls;
mod nan;
mod optimise;
mod processes;
mod profile;
mod properties;
mod random_modules;
mod snapshot;
mod v8;
