//! The precompile `EXECUTE`, which checks a child's block against a proof.
//!
//! Anyone can invent its input, including the previous state. Each step is paid for before it starts.

use std::panic::{AssertUnwindSafe, catch_unwind};

use alloy_consensus::Header;
use alloy_primitives::{Bytes, U256, keccak256};

use super::entry::{AMOUNT_BITS, Entry, LETTER};
use super::fields::{Fields, join, list, word};
use super::genesis::{self, BASE_FEE, GAS_LIMIT};
use super::posted::{Posted, charge, input_gas};
use super::rules::{self, Anchor, ChildBlock, Record};
use crate::block::Parent;
use crate::engine::genesis_block;
use crate::errors::BlockError;
use crate::overlay::read_account;
use crate::recorder::MAX_CODE_BYTES;
use crate::spec::ChainSpec;
use crate::witness::Witness;

const BASE_GAS: u64 = 150_000;
/// For each node and each code: even the shortest needs a hash.
const ITEM_GAS: u64 = 60;

/// The proof of an executed block.
pub(super) fn encode(chain_id: u64, previous: &Header, record: &Record, block: &ChildBlock) -> Vec<u8> {
    let previous = alloy_rlp::encode(previous);
    let (nodes, codes) = (block.reads.nodes(), block.reads.codes());
    list(&[&chain_id, &record.anchor, &previous.as_slice(), &record.entries, &block.posted.as_slice(), &nodes, &codes])
}

struct Proof<'a> {
    chain_id: u64,
    anchor: Anchor<'a>,
    previous: &'a [u8],
    entries: Vec<Entry>,
    posted: Posted<'a>,
    nodes: Vec<&'a [u8]>,
    codes: Vec<&'a [u8]>,
}

impl<'a> Proof<'a> {
    /// Decodes `any bytes ‖ proof ‖ length`, and takes the price of the nodes and codes from `gas`.
    fn decode(input: &'a [u8], gas: &mut u64) -> Result<Self, BlockError> {
        let rlp = input.split_last_chunk::<32>().and_then(|(rest, length)| {
            let length = usize::try_from(U256::from_be_bytes(*length)).ok()?;
            rest.get(rest.len().checked_sub(length)?..)
        });
        let mut fields = Fields::of(rlp.ok_or(alloy_rlp::Error::InputTooShort)?)?;
        let mut paid = |list: Fields<'a>| {
            let items = list.strings(*gas / ITEM_GAS + 1)?;
            *gas = charge(*gas, ITEM_GAS * items.len() as u64)?;
            Ok::<_, BlockError>(items)
        };
        let proof = Self {
            chain_id: fields.value()?,
            anchor: Anchor::decode(fields.string()?)?,
            previous: fields.string()?,
            entries: fields.value()?,
            posted: Posted::decode(fields.string()?)?,
            nodes: paid(fields.list()?)?,
            codes: paid(fields.list()?)?,
        };
        fields.end()?;
        Ok(proof)
    }

    /// The fields of the previous header that the rules use, read by position like those of the anchor.
    fn previous_header(&self) -> Result<Header, BlockError> {
        let fields = Fields::of(self.previous)?;
        let header = Header {
            state_root: fields.at(3)?,
            number: fields.at(8)?,
            gas_limit: fields.at(9)?,
            gas_used: fields.at(10)?,
            timestamp: fields.at(11)?,
            base_fee_per_gas: Some(fields.at(15)?),
            ..Header::default()
        };
        if header.gas_limit != GAS_LIMIT
            || header.base_fee_per_gas != Some(BASE_FEE)
            || header.gas_used > rules::MAX_WORK
            || header.number == u64::MAX
        {
            return Err(BlockError::invalid("previous-header", "the previous header cannot be that of a child"));
        }
        Ok(header)
    }

    /// The previous state, if it is safe to run a block on it.
    fn witness(&self, spec: &'a ChainSpec, previous: &Header) -> Result<Witness<'a>, BlockError> {
        if self.codes.iter().any(|code| code.len() > MAX_CODE_BYTES) {
            return Err(BlockError::invalid("witness", format!("a code is longer than {MAX_CODE_BYTES} bytes")));
        }
        let mut codes = self.codes.clone();
        codes.extend(genesis::system_contracts(spec).map(|(_, code)| code));
        let witness = Witness::new(previous.state_root, &self.nodes, &codes)
            .ok_or_else(|| BlockError::invalid("witness", "the nodes are not part of a valid state"))?;
        if witness.highest_balance.bit_len() > AMOUNT_BITS {
            return Err(BlockError::invalid("balance", format!("an account has 2^{AMOUNT_BITS} wei or more")));
        }
        // The base price covers the system calls only with this code.
        for (address, code) in genesis::system_contracts(spec) {
            let stored = read_account(&witness, witness.root, &address)?;
            if stored.is_none_or(|stored| stored.account.code_hash != keccak256(code)) {
                return Err(BlockError::invalid("system-code", format!("{address} does not have its genesis code")));
            }
        }
        Ok(witness)
    }
}

/// `EXECUTE` in a main-chain block with the time `now`. Returns the output and the gas used.
///
/// Without `letters`, it refuses entries of that kind.
pub fn execute(
    input: &[u8],
    gateway: &[u8],
    letters: bool,
    gas_limit: u64,
    now: u64,
) -> Result<(Bytes, u64), BlockError> {
    // No input is known to panic. If one does, it must fail this call and not stop the main chain.
    match catch_unwind(AssertUnwindSafe(|| run(input, gateway, letters, gas_limit, now))) {
        Ok(Err(BlockError::Store(_))) => {
            Err(BlockError::invalid("witness", "the block reads state that is missing from the proof or malformed"))
        }
        Ok(result) => result,
        Err(_) => Err(BlockError::invalid("panic", "the engine panicked")),
    }
}

fn child_spec(chain_id: u64, gateway: &[u8]) -> ChainSpec {
    ChainSpec::parse(&genesis::specification(chain_id, gateway)).expect("a child's specification is valid")
}

fn run(input: &[u8], gateway: &[u8], letters: bool, gas_limit: u64, now: u64) -> Result<(Bytes, u64), BlockError> {
    let mut gas = charge(gas_limit, BASE_GAS + input_gas(input))?;
    if input.is_empty() {
        return Ok((genesis_block(&child_spec(0, gateway))?.hash.into(), BASE_GAS));
    }
    let proof = Proof::decode(input, &mut gas)?;
    let posted = proof.posted;
    if posted.time > now {
        return Err(BlockError::invalid("future", format!("time {} is after the main chain's {now}", posted.time)));
    }
    let spec = child_spec(proof.chain_id, gateway);
    let previous = proof.previous_header()?;
    let witness = proof.witness(&spec, &previous)?;
    if !letters && let Some(index) = proof.entries.iter().position(|entry| entry.kind == LETTER) {
        return Err(BlockError::invalid("entry", format!("entry {index} is outside the hub's limits")));
    }
    let parent = Parent { header: &previous, hash: keccak256(proof.previous), state: witness.root };
    let block = rules::execute(&spec, &witness, parent, proof.anchor, &proof.entries, posted, gas)?;
    let output = join(&[
        posted.hash,
        keccak256(posted.bytes),
        parent.hash,
        word(posted.time),
        block.executed.header.parent_beacon_block_root.unwrap_or_default(),
        word(proof.chain_id),
        word(block.inbox),
        block.inbox_hash,
        block.outbox_root,
        word(posted.transactions.0.is_empty() && posted.fee_recipient.is_zero()),
    ]);
    Ok((output.into(), gas_limit - gas + block.work))
}
