//! An enclave's seal keys and job keys, and how often it has started each unit.
//!
//! Quotes measure time here, because the host sets the clock. If a table is full, a job key is wiped together with its
//! counts. The host cannot use this to reset the counts: each wrapped key works only once, and only the requester can
//! wrap the key again.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use noria_crypto::B256;

use crate::refusal::Refusal;
use crate::sealing::{JobKey, SealedUnit};
use crate::wrapping::{Recipient, SealKey, WrappedKey};

/// A requester may still use the previous quote while the node publishes the next.
const SEAL_KEYS: usize = 2;
/// A job key is wiped at this many quotes after its admission.
const KEY_QUOTES: u8 = 7;
/// More starts would let the host average out the noise in its measurements.
const STARTS_MAX: u8 = 3;

/// The sizes of the tables.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Job keys.
    pub keys: usize,
    /// Wrapped keys for each seal key.
    pub admissions: usize,
    /// Started units of all job keys.
    pub units: usize,
}

impl Default for Limits {
    /// Full tables take less than 200 MiB.
    fn default() -> Self {
        Self { keys: 4096, admissions: 200_000, units: 3_000_000 }
    }
}

struct Admitted {
    job: u64,
    /// The only program that may read what the key opens.
    program: B256,
    key: Arc<JobKey>,
    fingerprint: [u8; 32],
    quotes: u8,
    /// Indexed by the first half of the unit id.
    starts: HashMap<[u8; 16], u8>,
}

/// The keys of an enclave.
#[derive(Default)]
pub struct Keyring {
    limits: Limits,
    /// Newest first, each with the hashes of the wrapped keys that it has opened.
    seal_keys: Vec<(SealKey, HashSet<blake3::Hash>)>,
    /// Least recently used first.
    admitted: Vec<Admitted>,
}

impl Keyring {
    /// Creates an empty keyring. Each limit must be at least 1.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Adds the seal key of a new quote and wipes the keys that are now too old.
    pub fn rotate(&mut self, seal_key: SealKey) {
        self.seal_keys.insert(0, (seal_key, HashSet::new()));
        self.seal_keys.truncate(SEAL_KEYS);
        self.admitted.retain_mut(|each| {
            each.quotes += 1;
            each.quotes < KEY_QUOTES
        });
    }

    /// Adds a job key. A key that the job already has keeps its age and its counts.
    ///
    /// # Errors
    /// [`Refusal::KeyInvalid`], [`Refusal::KeySpent`] or [`Refusal::Full`].
    pub fn admit(&mut self, wrapped: &WrappedKey, recipient: &Recipient) -> Result<(), Refusal> {
        let opened = self.seal_keys.iter_mut().find_map(|(key, spent)| Some((key.open(wrapped, recipient)?, spent)));
        let (key, spent) = opened.ok_or(Refusal::KeyInvalid)?;
        let message = blake3::hash(wrapped);
        if spent.len() >= self.limits.admissions && !spent.contains(&message) {
            return Err(Refusal::Full);
        }
        let is_new = spent.insert(message);
        let (job, program, fingerprint) = (recipient.job, recipient.program, key.fingerprint());
        if self.admitted.iter().any(|each| (each.job, each.program, each.fingerprint) == (job, program, fingerprint)) {
            return Ok(());
        }
        if !is_new {
            return Err(Refusal::KeySpent);
        }
        if self.admitted.len() >= self.limits.keys {
            self.admitted.remove(0);
        }
        self.admitted.push(Admitted {
            job,
            program,
            key: Arc::new(key),
            fingerprint,
            quotes: 0,
            starts: HashMap::new(),
        });
        Ok(())
    }

    /// Counts a start of a unit and returns its key.
    ///
    /// # Errors
    /// [`Refusal::KeyMissing`] or [`Refusal::Starts`].
    pub fn start(&mut self, job: u64, unit: &SealedUnit) -> Result<Arc<JobKey>, Refusal> {
        let opens = |each: &Admitted| (each.job, each.program) == (job, unit.program()) && unit.is_closed_by(&each.key);
        let index = self.admitted.iter().rposition(opens).ok_or(Refusal::KeyMissing)?;
        let (admitted, id) = (&mut self.admitted[index], unit.id());
        let starts = admitted.starts.entry(std::array::from_fn(|at| id[at])).or_default();
        if *starts == STARTS_MAX {
            return Err(Refusal::Starts);
        }
        *starts += 1;
        let key = admitted.key.clone();
        self.admitted[index..].rotate_left(1);
        self.make_room();
        Ok(key)
    }

    /// Wipes the key with the most units if the counts have reached their limit.
    fn make_room(&mut self) {
        let units = self.admitted.iter().map(|each| each.starts.len());
        if units.clone().sum::<usize>() >= self.limits.units
            && let Some((largest, _)) = units.enumerate().max_by_key(|&(_, units)| units)
        {
            self.admitted.remove(largest);
        }
    }
}
