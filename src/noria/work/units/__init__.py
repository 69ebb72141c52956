"""The protocol's records of a unit: its ids, receipt, batch, seal and log (protocol 2 and 3).

1. `ids` hashes programs, blobs and units.
2. A receipt (`receipts`) is a miner's claim about one unit's status, output and fuel.
3. A batch (`batches`) puts consecutive receipts under one Merkle root, which the miner commits on chain.
4. `sealing` encrypts the inputs of a confidential job and opens its results.
5. `logs` bounds what a unit prints. A long log keeps its start and its end, and says how much it lacks.

Contracts and other machines compute the same hashes, so no encoding here may change. A result's log is the
exception, because no receipt covers it.
"""
