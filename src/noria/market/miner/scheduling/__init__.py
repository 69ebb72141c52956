"""The rules that `noria.market.miner.unit_scheduler` applies: fair turns, and the room for a unit."""
