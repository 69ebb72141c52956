"""The protocol's records of a unit: its ids, receipt, batch, seal and log (protocol 2 and 3)."""
