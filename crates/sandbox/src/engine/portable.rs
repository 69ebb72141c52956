//! What any Unix can do in place of `linux/`. Results and fuel are the same, but short units take longer.
//!
//! The feature `portable` selects this module on Linux too, so that the tests can run it.

use std::fs::File;
use std::io;
use std::path::Path;

use super::{Instance, MachineError};
use crate::unit::Outcome;

/// No value of this type exists, so every unit gets new pages.
pub(super) enum Recycler {}

impl Recycler {
    pub(super) fn new() -> Option<Self> {
        None
    }

    pub(super) fn run(
        &self,
        _prepare: impl Fn() -> Result<Instance, MachineError>,
        _run: impl FnOnce(&mut Instance) -> Result<Outcome, MachineError>,
    ) -> Result<Outcome, MachineError> {
        match *self {}
    }

    pub(super) fn clean_up(&self, _prepare: impl Fn() -> Result<Instance, MachineError>) {
        match *self {}
    }

    pub(super) fn discard(&self) {
        match *self {}
    }
}

/// Creates a file without a name.
pub(super) fn unnamed_file() -> io::Result<File> {
    tempfile::tempfile()
}

/// POSIX has no flag for `noexec`. On such a file system, loading the code fails instead.
pub(crate) fn forbids_code(folder: &Path) -> io::Result<bool> {
    folder.metadata().map(|_| false)
}

/// The bounds of a stack are unknown, so every unit gets a thread.
pub(super) fn lowest_stack_address() -> Option<usize> {
    None
}
