//! Pruning deletes exactly the nodes and blocks that no remaining state needs.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::common::{QUICK, assert_complete, assert_stored, child, genesis, id, open};
use alloy_primitives::B256;
use noria_state::{
    BLOCKHASH_DEPTH, Horizon, Layered, Leaf, NewBlock, NodeBatch, NodeId, NodeSource, Options, Reader, Root,
    StateError, Store, StoreError, compact, get, update, verify,
};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

/// A change of an account: `None` destroys it. Otherwise: whether to wipe its storage, and slots (0 deletes).
type Edit = Option<(bool, BTreeMap<Vec<u8>, u8>)>;
/// One update of the account trie. A block with several of them replaces its own nodes.
type Edits = BTreeMap<Vec<u8>, Edit>;

#[derive(Clone, Debug)]
enum Action {
    Block { back: usize, updates: Vec<Edits>, head: bool },
    SetHead { back: usize },
    Prune { keep: u64, limit: usize },
    Reopen { compacted: bool },
}

/// Short keys over few nibbles give extensions, collapsing branches and values in branches.
fn key() -> impl Strategy<Value = Vec<u8>> {
    vec(prop::sample::select(vec![0x00, 0x01, 0x70]), 1..4)
}

fn action() -> impl Strategy<Value = Action> {
    let edit = prop::option::weighted(0.7, (prop::bool::weighted(0.15), btree_map(key(), 0..3u8, 0..10)));
    let block = (0..3usize, vec(btree_map(key(), edit, 0..6), 0..3), any::<bool>());
    prop_oneof![
        30 => block.prop_map(|(back, updates, head)| Action::Block { back, updates, head }),
        3 => (0..8usize).prop_map(|back| Action::SetHead { back }),
        15 => (0..5u64, 1..60usize).prop_map(|(keep, limit)| Action::Prune { keep, limit }),
        1 => prop::bool::weighted(0.2).prop_map(|compacted| Action::Reopen { compacted }),
    ]
}

fn storage_of(leaf: Leaf<'_>) -> Root {
    if leaf.aux == 0 { Root::EMPTY } else { Root { hash: B256::from_slice(leaf.value), id: leaf.aux } }
}

fn block_with(reader: &Reader, parent: B256, salt: u64, updates: &[Edits]) -> NewBlock {
    let (mut state_root, mut nodes) = (reader.header(parent).unwrap().unwrap().state_root, NodeBatch::new());
    for edits in updates {
        let mut accounts = Vec::new();
        for (account, edit) in edits {
            let value = edit.as_ref().map(|(wipe, slots)| {
                let old = get(&Layered::new(reader, &nodes), state_root, account).unwrap().map(storage_of);
                let slots: Vec<_> = slots.iter().map(|(slot, &to)| (slot, (to != 0).then_some(([to], 0)))).collect();
                let storage = update(reader, old.filter(|_| !wipe).unwrap_or_default(), &slots, &mut nodes).unwrap();
                (storage.hash, storage.id)
            });
            accounts.push((account, value));
        }
        state_root = update(reader, state_root, &accounts, &mut nodes).unwrap();
    }
    NewBlock { state_root, nodes, ..child(reader, parent, salt, 2) }
}

/// Records the nodes that `verify` reads, so that reachability does not depend on the pruner's own walk.
struct Recording<'a>(&'a Reader, RefCell<BTreeSet<NodeId>>);

impl NodeSource for Recording<'_> {
    fn node(&self, id: NodeId) -> Result<&[u8], StateError> {
        self.1.borrow_mut().insert(id);
        self.0.node(id)
    }
}

/// Rehashes the states of genesis and of these blocks, and returns their nodes.
fn reachable(reader: &Reader, blocks: &[B256]) -> BTreeSet<NodeId> {
    let source = Recording(reader, RefCell::default());
    for &hash in blocks.iter().chain(&reader.genesis().unwrap()) {
        let root = reader.header(hash).unwrap().expect("a needed block is stored").state_root;
        verify(&source, root, &mut |_, leaf| verify(&source, storage_of(leaf), &mut |_, _| Ok(())).map(drop)).unwrap();
    }
    source.1.into_inner()
}

/// A block and its descendants, oldest first. `links` holds (block, parent) in the order of creation.
fn descendants(links: &[(B256, B256)], base: B256) -> Vec<B256> {
    let mut found = vec![base];
    for (hash, parent) in links {
        if found.contains(parent) {
            found.push(*hash);
        }
    }
    found
}

fn states_from(first_state: u64) -> Horizon {
    Horizon { first_state, first_block: 1 }
}

fn check_history(actions: &[Action]) {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path(), QUICK).unwrap();
    let (mut links, mut base, mut first_state) = (Vec::new(), genesis(0).hash, 0);
    for (salt, action) in (1..).zip(actions) {
        let live = descendants(&links, base);
        let pick = |back: usize| live[live.len() - 1 - back % live.len()];
        match action {
            Action::Block { back, updates, head } => {
                let block = block_with(&store.reader().unwrap(), pick(*back), salt, updates);
                store.commit(&block, *head).unwrap();
                links.push((block.hash, block.parent_hash));
            }
            Action::SetHead { back } => drop(store.set_head(pick(*back)).unwrap()),
            Action::Prune { keep, limit } => {
                let reader = store.reader().unwrap();
                let head = reader.header(reader.head().unwrap().unwrap()).unwrap().unwrap().number;
                first_state = head.saturating_sub(*keep).max(first_state);
                base = reader.canonical(first_state).unwrap().unwrap();
                store.enable_pruning().unwrap();
                let done = store.prune(states_from(first_state), *limit).unwrap();
                check_nodes(&store, &links, base, done);
            }
            Action::Reopen { compacted } => {
                drop(store);
                if *compacted {
                    compact(directory.path(), &mut |_, _| {}).unwrap();
                }
                store = open(directory.path(), QUICK).unwrap();
            }
        }
    }
    // A last block without children leaves one state beside that of genesis.
    let last = block_with(&store.reader().unwrap(), store.head().unwrap().unwrap(), 1 << 20, &[]);
    store.commit(&last, true).unwrap();
    links.push((last.hash, last.parent_hash));
    store.enable_pruning().unwrap();
    while !store.prune(states_from(u64::MAX), 25).unwrap() {}
    check_nodes(&store, &links, last.hash, true);
}

/// Asserts that the states from `base` on are whole and, after a finished pruning, that no other node remains.
fn check_nodes(store: &Store, links: &[(B256, B256)], base: B256, done: bool) {
    let (reader, live) = (store.reader().unwrap(), descendants(links, base));
    let mut expected = reachable(&reader, &live);
    let (stored, reached) = store.count_nodes().unwrap();
    if !done {
        return;
    }
    assert_eq!(reached, expected.len() as u64);
    // The nodes that a block created and replaced itself stay until pruning reaches that block.
    for &hash in &live[1..] {
        expected.extend(reader.header(hash).unwrap().unwrap().nodes);
    }
    assert_eq!(stored, expected.len() as u64);
    for &(hash, _) in links {
        let stays = live.contains(&hash) || descendants(links, hash).contains(&base);
        assert_eq!(reader.header(hash).unwrap().is_some(), stays);
        assert_eq!(reader.receipts(hash).unwrap().is_some(), stays);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn the_stored_nodes_are_the_reachable_ones(actions in vec(action(), 1..90)) {
        check_history(&actions);
    }
}

fn grow(store: &Store, count: u64) -> Vec<NewBlock> {
    let mut blocks = vec![genesis(0)];
    for salt in 1..=count {
        blocks.push(child(&store.reader().unwrap(), store.head().unwrap().unwrap(), salt, 3));
        store.commit(&blocks[salt as usize], true).unwrap();
    }
    blocks
}

#[test]
fn a_large_destroyed_storage_goes_in_bounded_steps() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), QUICK).unwrap();
    let slots = (0..2000).map(|slot| (id(&[slot]).to_vec(), 1)).collect();
    for (salt, edit) in [(1, Some((false, slots))), (2, None)] {
        let edits = Edits::from([(vec![1], edit)]);
        let block = block_with(&store.reader().unwrap(), store.head().unwrap().unwrap(), salt, &[edits]);
        store.commit(&block, true).unwrap();
    }
    store.enable_pruning().unwrap();
    let (mut before, mut done) = (store.count_nodes().unwrap().0, false);
    assert!(before > 2000);
    while !done {
        done = store.prune(states_from(2), 100).unwrap();
        let after = store.count_nodes().unwrap().0;
        assert!(before - after <= 100);
        before = after;
    }
    assert!(before < 30, "{before} nodes remain");
}

#[test]
fn old_blocks_go_with_their_receipts_and_index() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), Options { sync: true, ..QUICK }).unwrap();
    store.defer_sync().unwrap();
    let blocks = grow(&store, BLOCKHASH_DEPTH + 20);
    let everything = Horizon { first_state: u64::MAX, first_block: u64::MAX };
    assert!(matches!(store.prune(everything, 1), Err(StoreError::NotPrunable)));
    let earlier = store.reader().unwrap();
    store.enable_pruning().unwrap();
    while !store.prune(everything, 2000).unwrap() {}

    let reader = store.reader().unwrap();
    assert_eq!(reader.horizon().unwrap(), Horizon { first_state: BLOCKHASH_DEPTH + 20, first_block: 20 });
    for block in &blocks[1..20] {
        assert!(reader.header(block.hash).unwrap().is_none() && reader.receipts(block.hash).unwrap().is_none());
        assert!(reader.transactions(block.hash).unwrap().is_none());
        assert_eq!(reader.canonical(block.number).unwrap(), None);
        assert_eq!(reader.transaction_location(block.transaction_hashes[1]).unwrap(), None);
        assert_complete(&earlier, block);
    }
    blocks[20..].iter().for_each(|block| assert_stored(&reader, block));
    assert_complete(&reader, &blocks[0]);

    let late = child(&earlier, blocks[30].hash, 9999, 0);
    assert!(matches!(store.commit(&late, false), Err(StoreError::StateRemoved { number: 30, .. })));
    assert!(matches!(store.set_head(blocks[0].hash), Err(StoreError::StateRemoved { number: 0, .. })));
    // No replay can rebuild this store, so it must stay safe against a power loss.
    store.defer_sync().unwrap();
    assert!(!directory.path().join("noria.unsettled").exists());
}

#[test]
fn compaction_shrinks_the_file_and_ignores_an_unfinished_copy() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), QUICK).unwrap();
    let blocks = grow(&store, 200);
    store.enable_pruning().unwrap();
    while !store.prune(states_from(190), 2000).unwrap() {}
    let (before, nodes) = (store.disk_bytes().unwrap(), store.count_nodes().unwrap());
    assert!(matches!(compact(directory.path(), &mut |_, _| {}), Err(StoreError::Locked(_))));
    drop(store);
    let copy = directory.path().join("compacting");
    fs::create_dir(&copy).unwrap();
    fs::write(copy.join("data.mdb"), b"cut off").unwrap();

    let mut last = (0, 1);
    compact(directory.path(), &mut |copied, total| last = (copied, total)).unwrap();
    assert!(last.0 == last.1 && !copy.exists());
    let store = open(directory.path(), QUICK).unwrap();
    assert!(store.disk_bytes().unwrap() < before / 2);
    assert_eq!(store.count_nodes().unwrap(), nodes);
    let reader = store.reader().unwrap();
    blocks.iter().for_each(|block| assert_stored(&reader, block));
    blocks[190..].iter().for_each(|block| assert_complete(&reader, block));
}
