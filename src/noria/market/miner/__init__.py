"""The miner's side of the market: accept assignments, run units, release results and settle batches."""
