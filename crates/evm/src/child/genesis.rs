//! The genesis of all children (rule 1).

use std::sync::LazyLock;

use alloy_eips::{eip2935, eip4788};
use alloy_primitives::{Address, B256, Bytes, U256, address, keccak256};
use serde_json::json;

use super::fields::join;
use crate::engine::to_json;
use crate::spec::ChainSpec;

/// Gas limit of every block.
pub const GAS_LIMIT: u64 = 17_000_000;
/// Base fee of every block, in wei per gas.
pub const BASE_FEE: u64 = 7;
/// The contract that holds the inbox position and the outbox.
pub const GATEWAY: Address = address!("4e6f72696100000000000000000000000000000c");
/// The contract that receives letters. Only some children have it, so it is ordinary state and no system contract.
pub const PORTAL: Address = address!("4e6f726961000000000000000000000000000010");

/// `Portal`'s mapping from a letter's hash to whether it has arrived.
pub(super) const ARRIVED_SLOT: B256 = B256::ZERO;
pub(super) const INBOX_COUNT_SLOT: U256 = U256::ZERO;
pub(super) const INBOX_HASH_SLOT: U256 = U256::ONE;
pub(super) const OUTBOX_ROOT_SLOT: U256 = U256::from_limbs([2, 0, 0, 0]);
const OUTBOX_DEPTH: usize = 48;

/// The root of the empty Merkle tree of each depth.
pub(super) static EMPTY_TREES: LazyLock<Vec<B256>> = LazyLock::new(|| {
    let above = |root: &B256| Some(keccak256(join(&[*root, *root])));
    std::iter::successors(Some(B256::ZERO), above).take(OUTBOX_DEPTH + 1).collect()
});

/// The JSON of a child's [`ChainSpec`], given the code of `Gateway`.
pub fn specification(chain_id: u64, gateway: &[u8]) -> Vec<u8> {
    to_json(&json!({
        "child": true,
        "chain_id": chain_id,
        "hardforks": [["osaka", 0]],
        "noria_precompiles": true,
        "timestamp": 0,
        "gas_limit": GAS_LIMIT,
        "base_fee_per_gas": BASE_FEE,
        "alloc": {
            format!("{GATEWAY:#x}"): {
                "nonce": "0x1",
                "code": Bytes::copy_from_slice(gateway),
                "storage": { B256::from(OUTBOX_ROOT_SLOT).to_string(): EMPTY_TREES[OUTBOX_DEPTH] },
            },
            format!("{:#x}", eip4788::BEACON_ROOTS_ADDRESS): { "nonce": "0x1", "code": eip4788::BEACON_ROOTS_CODE },
            format!("{:#x}", eip2935::HISTORY_STORAGE_ADDRESS): {
                "nonce": "0x1",
                "code": eip2935::HISTORY_STORAGE_CODE,
            },
        },
    }))
}

/// Address and genesis code of the three contracts that every block calls.
pub(super) fn system_contracts(spec: &ChainSpec) -> impl Iterator<Item = (Address, &[u8])> {
    [GATEWAY, eip4788::BEACON_ROOTS_ADDRESS, eip2935::HISTORY_STORAGE_ADDRESS]
        .into_iter()
        .filter_map(|address| Some((address, &spec.alloc.get(&address)?.code[..])))
}
