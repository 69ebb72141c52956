//! The enclave's identity, and its answer to each request.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock};

use noria_crypto::ecdsa::PrivateKey;
use noria_crypto::hash::keccak256;
use noria_crypto::{Address, B256};
use noria_sandbox::wasi::Folder;
use noria_sandbox::{MachineError, Outcome, Program, Unit, blob_id};

use crate::frames::{Order, Reply};
use crate::keyring::Keyring;
use crate::refusal::Refusal;
use crate::run::{OpenUnit, digest};
use crate::sealing::SealedUnit;
use crate::secrets::random;
use crate::wrapping::{Recipient, SealKey, WrappedKey};

const QUOTE_MAX: usize = 8 << 10;

/// The state that all connections share.
pub struct Worker {
    /// At least one. They share an engine, and so its reserved memory.
    pub programs: Vec<Program>,
    signing_key: PrivateKey,
    signer: Address,
    /// The miner and the genesis root of the first request for a quote.
    employer: OnceLock<(Address, B256)>,
    /// The folder of the quote service, which serves one request at a time.
    reports: Mutex<PathBuf>,
    keyring: Mutex<Keyring>,
}

impl Worker {
    pub fn new(programs: Vec<Program>, reports: PathBuf) -> Self {
        let signing_key = PrivateKey::from_bytes(&*random::<32>()).expect("all but 2^-127 of the values are keys");
        Self {
            programs,
            signer: signing_key.address(),
            signing_key,
            employer: OnceLock::new(),
            reports: Mutex::new(reports),
            keyring: Mutex::default(),
        }
    }

    /// Attests a new seal key. If the quote service fails, the published keys stay valid.
    pub fn quote(&self, miner: Address, genesis_root: B256, block_hash: B256) -> Result<Reply, Refusal> {
        if *self.employer.get_or_init(|| (miner, genesis_root)) != (miner, genesis_root) {
            return Err(Refusal::OtherMiner);
        }
        let (signer, private) = (self.signer, SealKey::generate());
        let seal_key = private.public();
        let keys = [&b"noria/enclave/1"[..], &genesis_root.0, miner.as_slice(), signer.as_slice(), &seal_key].concat();
        let reports = lock(&self.reports);
        let quote = request_quote(&reports, &[keccak256(&keys).0, block_hash.0].concat()).ok();
        let quote = quote.filter(|quote| (1..=QUOTE_MAX).contains(&quote.len())).ok_or(Refusal::NoQuote)?;
        lock(&self.keyring).rotate(private);
        Ok(Reply::Quote { signer, seal_key, quote })
    }

    /// Accepts a job key.
    pub fn admit(&self, job: u64, program: B256, wrapped: &WrappedKey) -> Result<Reply, Refusal> {
        self.program(program)?;
        let &(_, genesis_root) = self.employer.get().ok_or(Refusal::KeyInvalid)?;
        lock(&self.keyring).admit(wrapped, &Recipient { genesis_root, job, signer: self.signer, program })?;
        Ok(Reply::Admitted)
    }

    /// Opens a unit, runs it with `execute`, and seals and signs its result.
    pub fn run<'a>(
        &'a self,
        order: Order,
        input: Vec<u8>,
        execute: impl FnOnce(&'a Program, &Unit, Option<Folder>) -> Result<Outcome, MachineError>,
    ) -> Result<Reply, Refusal> {
        let program = self.program(order.program)?;
        let (_, genesis_root) = self.employer.get().ok_or(Refusal::KeyMissing)?;
        let unit = SealedUnit::parse(order.program, input, order.fuel_limit).map_err(|_| Refusal::Input)?;
        let id = unit.id();
        let key = lock(&self.keyring).start(order.job, &unit)?;
        let opened = OpenUnit::new(&key, unit).map_err(|_| Refusal::Input)?;
        let Ok(sealed) = opened.run(|unit, folder| execute(program, unit, folder)) else {
            return Ok(Reply::Failed("the enclave could not finish the unit, perhaps for lack of memory"));
        };
        let digest = digest(genesis_root, &id, &blob_id(&sealed.output), sealed.status as u8, sealed.fuel);
        Ok(Reply::Done { sealed, signature: self.signing_key.sign(&digest) })
    }

    /// Signs the digest that a page has on the enclave's chain.
    pub fn sign_page(&self, digest: impl FnOnce(&B256) -> B256) -> Result<[u8; 65], Refusal> {
        let (_, genesis_root) = self.employer.get().ok_or(Refusal::NoChain)?;
        Ok(self.signing_key.sign(&digest(genesis_root)))
    }

    fn program(&self, id: B256) -> Result<&Program, Refusal> {
        self.programs.iter().find(|program| program.id() == id).ok_or(Refusal::Program)
    }
}

/// Gramine takes the report data when its file is closed, and creates the quote when the other file is opened.
fn request_quote(reports: &Path, report_data: &[u8]) -> io::Result<Vec<u8>> {
    File::options().write(true).open(reports.join("user_report_data"))?.write_all(report_data)?;
    let mut quote = Vec::new();
    File::open(reports.join("quote"))?.take(QUOTE_MAX as u64 + 1).read_to_end(&mut quote)?;
    Ok(quote)
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the process")
}
