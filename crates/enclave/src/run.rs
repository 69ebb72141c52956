//! Runs a sealed unit. Enclaves and the requester's local runs share this code, so they get the same bytes.

use std::sync::Arc;

use noria_crypto::B256;
use noria_crypto::hash::keccak256;
use noria_sandbox::wasi::Folder;
use noria_sandbox::{FUEL_MAX, MachineError, Outcome, Status, Unit};

use crate::sealing::{DATA_MAX, JobKey, SealError, SealedUnit, Stream};
use crate::secrets::wipe;

/// The most bytes of a log. With padding it still fits in the 64 KiB of an ordinary log.
pub const LOG_MAX: usize = 60 << 10;
/// The significant binary digits of reported fuel.
const FUEL_DIGITS: u32 = 4;

/// A decrypted unit. Its input is erased when it is dropped.
pub struct OpenUnit<'a> {
    key: &'a JobKey,
    id: B256,
    unit: Unit,
    folder: Option<Folder>,
}

impl<'a> OpenUnit<'a> {
    /// Decrypts a unit.
    ///
    /// # Errors
    /// [`SealError`] unless `key` opens every part, and the folder, if any, is valid.
    pub fn new(key: &'a JobKey, sealed: SealedUnit) -> Result<Self, SealError> {
        let (id, (unit, folder)) = (sealed.id(), sealed.open(key)?);
        Ok(Self { key, id, unit, folder })
    }

    /// Runs the unit with `execute`. Returns what the host may see: sealed output and log, and rounded fuel.
    ///
    /// # Errors
    /// The error of `execute`.
    pub fn run(
        mut self,
        execute: impl FnOnce(&Unit, Option<Folder>) -> Result<Outcome, MachineError>,
    ) -> Result<Outcome, MachineError> {
        let mut plain = execute(&self.unit, self.folder.take())?;
        let (key, id, fuel) = (self.key, self.id, rounded_fuel(plain.fuel, self.unit.fuel_limit));
        // Make room for the sealed output.
        drop(self);
        let status = if plain.output.len() > DATA_MAX { Status::OutputLimit } else { plain.status };
        let log = &plain.log[..plain.log.len().min(LOG_MAX)];
        let output = key.seal(Stream::Output, &id, if status == Status::Ok { &plain.output } else { log });
        let log = key.seal(Stream::Log, &id, log);
        wipe(&mut plain.output);
        wipe(&mut plain.log);
        Ok(Outcome { status, output, log, fuel })
    }
}

impl Drop for OpenUnit<'_> {
    fn drop(&mut self) {
        if let Some(input) = Arc::get_mut(&mut self.unit.input) {
            wipe(input);
        }
    }
}

/// Rounds fuel up to four significant binary digits, but not beyond the most that the unit could have used.
#[must_use]
pub fn rounded_fuel(fuel: u64, fuel_limit: u64) -> u64 {
    let step = 1 << (u64::BITS - fuel.leading_zeros()).saturating_sub(FUEL_DIGITS);
    fuel.checked_next_multiple_of(step).unwrap_or(u64::MAX).min(fuel_limit).min(FUEL_MAX)
}

/// The digest that an enclave signs for a result. The ids are those of the sealed bytes.
#[must_use]
pub fn digest(genesis_root: &B256, unit_id: &B256, output_id: &B256, status: u8, fuel: u64) -> B256 {
    let fuel = fuel.to_be_bytes();
    keccak256(&[&b"noria/run/1"[..], &genesis_root.0, &unit_id.0, &output_id.0, &[status], &fuel].concat())
}
