//! Ethereum's precompiles and Noria's additions: BLAKE3, and verification of BLS signatures, enclave quotes and the
//! blocks of child chains.

use std::collections::BTreeMap;

use alloy_primitives::{Address, Bytes, U256, address};
use revm::context::{Block, Cfg};
use revm::context_interface::ContextTr;
use revm::handler::{EthPrecompiles, PrecompileProvider, precompile_output_to_interpreter_result};
use revm::interpreter::{CallInputs, InterpreterResult};
use revm::precompile::{PrecompileHalt, PrecompileOutput};
use revm::primitives::hardfork::SpecId;
use revm::primitives::{AddressMap, AddressSet};
use serde::{Deserialize, Serialize};

use crate::child::{posted, proof};
use crate::errors::BlockError;

/// BLAKE3-256 of the input.
pub const BLAKE3_ADDRESS: Address = address!("4e6f726961000000000000000000000000000101");
/// BLS12-381 signature verification.
pub const BLS_VERIFY_ADDRESS: Address = address!("4e6f726961000000000000000000000000000102");
/// Verification of an SGX or TDX quote.
pub const QUOTE_ADDRESS: Address = address!("4e6f726961000000000000000000000000000103");
/// Execution of a child's block from a proof.
pub const EXECUTE_ADDRESS: Address = address!("4e6f726961000000000000000000000000000105");
/// Summary of the posted blocks of a batch.
pub const BLOCKS_ADDRESS: Address = address!("4e6f726961000000000000000000000000000106");

const BLAKE3_GAS: u64 = 60;
const BLS_VERIFY_GAS: u64 = 120_000;
const QUOTE_GAS: u64 = 150_000;
const WORD_GAS: u64 = 6;
const PUBLIC_KEY_BYTES: usize = 48;
const SIGNATURE_BYTES: usize = 96;
const QUOTE_HEADER_BYTES: usize = 12;
/// The limits of a quote's input and collateral, unless they are doubled.
const QUOTE_INPUT_BYTES: usize = 32 << 10;
const COLLATERAL_BYTES: usize = 24 << 10;
const _: () = assert!(2 * COLLATERAL_BYTES <= noria_attestation::MAX_COLLATERAL_BYTES);

fn words(bytes: usize) -> u64 {
    (bytes as u64).div_ceil(32)
}

fn finish(gas: u64, limit: u64, reservoir: u64, output: impl FnOnce() -> Bytes) -> PrecompileOutput {
    if gas > limit {
        return PrecompileOutput::halt(PrecompileHalt::OutOfGas, reservoir);
    }
    PrecompileOutput::new(gas, output(), reservoir)
}

/// `input -> 32 bytes`, 60 + 6 gas per word.
fn blake3(input: &[u8], gas_limit: u64, reservoir: u64) -> PrecompileOutput {
    finish(BLAKE3_GAS + WORD_GAS * words(input.len()), gas_limit, reservoir, || {
        Bytes::copy_from_slice(noria_crypto::hash::blake3(input).as_slice())
    })
}

/// `public key (48) ‖ signature (96) ‖ message -> 32-byte 1 or 0`, 120,000 + 6 gas per message word.
fn bls_verify(input: &[u8], gas_limit: u64, reservoir: u64) -> PrecompileOutput {
    let Some((key, rest)) = input.split_at_checked(PUBLIC_KEY_BYTES) else {
        return PrecompileOutput::halt(PrecompileHalt::other("BLS verify: input shorter than 144 bytes"), reservoir);
    };
    let Some((signature, message)) = rest.split_at_checked(SIGNATURE_BYTES) else {
        return PrecompileOutput::halt(PrecompileHalt::other("BLS verify: input shorter than 144 bytes"), reservoir);
    };
    finish(BLS_VERIFY_GAS + WORD_GAS * words(message.len()), gas_limit, reservoir, || {
        let mut word = [0u8; 32];
        word[31] = u8::from(noria_crypto::bls::verify(key, message, signature).is_ok());
        Bytes::copy_from_slice(&word)
    })
}

/// `time (8) ‖ quote length (4) ‖ quote ‖ collateral -> ten words, or the word 0`, 150,000 + 6 gas per word.
fn verify_quote(root: &[u8], doubled: bool, input: &[u8], gas_limit: u64, reservoir: u64) -> PrecompileOutput {
    let factor = if doubled { 2 } else { 1 };
    let max_bytes = factor * QUOTE_INPUT_BYTES;
    if !(QUOTE_HEADER_BYTES..=max_bytes).contains(&input.len()) {
        let reason = format!("quote: input is not {QUOTE_HEADER_BYTES} to {max_bytes} bytes");
        return PrecompileOutput::halt(PrecompileHalt::other(reason), reservoir);
    }
    finish(QUOTE_GAS + WORD_GAS * words(input.len()), gas_limit, reservoir, || {
        quote_claims(root, input, factor * COLLATERAL_BYTES).unwrap_or(Bytes::from_static(&[0; 32]))
    })
}

/// The output for a valid quote.
fn quote_claims(root: &[u8], input: &[u8], max_collateral_bytes: usize) -> Option<Bytes> {
    let (time, rest) = input.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (quote, collateral) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    if collateral.len() > max_collateral_bytes {
        return None;
    }
    let claims = noria_attestation::verify(quote, collateral, root, u64::from_be_bytes(*time)).ok()?;
    let word = |number: u64| U256::from(number).to_be_bytes::<32>();
    let fields: [&[u8]; 9] = [
        &word(1),
        &word(claims.kind as u64),
        &word(claims.status as u64),
        &claims.code,
        &claims.report_data,
        &claims.platform,
        &word(claims.evaluation.into()),
        &word(claims.issued),
        &word(claims.expires),
    ];
    Some(fields.concat().into())
}

/// The result of a precompile that meters itself. Any error consumes all gas.
fn metered(name: &str, result: Result<(Bytes, u64), BlockError>, reservoir: u64) -> PrecompileOutput {
    match result {
        Ok((output, gas)) => PrecompileOutput::new(gas, output, reservoir),
        Err(BlockError::Invalid { kind: "out-of-gas", .. }) => {
            PrecompileOutput::halt(PrecompileHalt::OutOfGas, reservoir)
        }
        Err(error) => PrecompileOutput::halt(PrecompileHalt::other(format!("{name}: {error}")), reservoir),
    }
}

/// One of Noria's precompiles, with its settings.
///
/// Stores hash the JSON of their forks, so a setting that a later fork has added is omitted while it has its default.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "name", rename_all = "snake_case", deny_unknown_fields)]
pub enum Precompile {
    /// At [`BLAKE3_ADDRESS`].
    Blake3,
    /// At [`BLS_VERIFY_ADDRESS`].
    BlsVerify,
    /// At [`QUOTE_ADDRESS`].
    Quote {
        /// The trusted root certificate, in DER.
        root: Bytes,
        /// Whether the input and the collateral may be twice as large.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        doubled: bool,
    },
    /// At [`EXECUTE_ADDRESS`].
    Execute {
        /// The code of every child's `Gateway`.
        gateway: Bytes,
        /// Whether blocks can take letters.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        letters: bool,
    },
    /// At [`BLOCKS_ADDRESS`].
    Blocks {
        /// The price of a call, in addition to that of its words and blocks.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        base_gas: Option<u64>,
    },
}

impl Precompile {
    fn address(&self) -> Address {
        match self {
            Self::Blake3 => BLAKE3_ADDRESS,
            Self::BlsVerify => BLS_VERIFY_ADDRESS,
            Self::Quote { .. } => QUOTE_ADDRESS,
            Self::Execute { .. } => EXECUTE_ADDRESS,
            Self::Blocks { .. } => BLOCKS_ADDRESS,
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Blake3 => "NORIA_BLAKE3",
            Self::BlsVerify => "NORIA_BLS_VERIFY",
            Self::Quote { .. } => "NORIA_QUOTE",
            Self::Execute { .. } => "NORIA_EXECUTE",
            Self::Blocks { .. } => "NORIA_BLOCKS",
        }
    }

    fn run(&self, input: &[u8], gas_limit: u64, reservoir: u64, now: u64) -> PrecompileOutput {
        match self {
            Self::Blake3 => blake3(input, gas_limit, reservoir),
            Self::BlsVerify => bls_verify(input, gas_limit, reservoir),
            Self::Quote { root, doubled } => verify_quote(root, *doubled, input, gas_limit, reservoir),
            Self::Execute { gateway, letters } => {
                metered("EXECUTE", proof::execute(input, gateway, *letters, gas_limit, now), reservoir)
            }
            Self::Blocks { base_gas } => {
                metered("BLOCKS", posted::summarise(input, base_gas.unwrap_or(0), gas_limit), reservoir)
            }
        }
    }
}

/// The precompiles of a block.
#[derive(Debug, Clone)]
pub struct Precompiles {
    ethereum: EthPrecompiles,
    noria: Vec<Precompile>,
    warm: AddressSet,
    /// For each address that a state override has changed, the original address of the precompile that it now runs.
    overridden: AddressMap<Option<Address>>,
}

impl Precompiles {
    /// Ethereum's precompiles for the hardfork, plus Noria's. Of two at one address, the later one applies.
    pub fn new(rules: SpecId, noria: Vec<Precompile>) -> Self {
        let ethereum = EthPrecompiles::new(rules);
        let mut warm = AddressSet::default();
        warm.clone_from(ethereum.warm_addresses());
        warm.extend(noria.iter().map(Precompile::address));
        Self { ethereum, noria, warm, overridden: AddressMap::default() }
    }

    /// Names and addresses, as `eth_config` lists them.
    pub fn names(&self) -> BTreeMap<&str, Address> {
        let ethereum = self.ethereum.precompiles.inner().values().map(|each| (each.id().name(), *each.address()));
        ethereum.chain(self.noria.iter().map(|each| (each.name(), each.address()))).collect()
    }

    /// Makes `address` an ordinary account, and moves its precompile to `target`. Returns whether it had one.
    pub(crate) fn displace(&mut self, address: Address, target: Option<Address>) -> bool {
        if !self.ethereum.contains(&address) && self.noria.iter().all(|each| each.address() != address) {
            return false;
        }
        self.overridden.entry(address).or_insert(None);
        self.overridden.extend(target.map(|target| (target, Some(address))));
        true
    }

    fn run_original<C: ContextTr<Cfg: Cfg<Spec = SpecId>>>(
        &mut self,
        context: &mut C,
        inputs: &CallInputs,
    ) -> Result<Option<InterpreterResult>, String> {
        if let Some(precompile) = self.noria.iter().rfind(|each| each.address() == inputs.bytecode_address) {
            let now = context.block().timestamp().saturating_to();
            let output = precompile.run(&inputs.input.as_bytes(context), inputs.gas_limit, inputs.reservoir, now);
            return Ok(Some(precompile_output_to_interpreter_result(output, inputs.gas_limit)));
        }
        self.ethereum.run(context, inputs)
    }
}

impl<C: ContextTr<Cfg: Cfg<Spec = SpecId>>> PrecompileProvider<C> for Precompiles {
    type Output = InterpreterResult;

    fn set_spec(&mut self, spec: SpecId) -> bool {
        let changed = <EthPrecompiles as PrecompileProvider<C>>::set_spec(&mut self.ethereum, spec);
        if changed {
            *self = Self::new(spec, std::mem::take(&mut self.noria));
        }
        changed
    }

    fn run(&mut self, context: &mut C, inputs: &CallInputs) -> Result<Option<InterpreterResult>, String> {
        match self.overridden.get(&inputs.bytecode_address).copied() {
            None => self.run_original(context, inputs),
            Some(None) => Ok(None),
            Some(Some(original)) => {
                self.run_original(context, &CallInputs { bytecode_address: original, ..inputs.clone() })
            }
        }
    }

    fn warm_addresses(&self) -> &AddressSet {
        &self.warm
    }
}
