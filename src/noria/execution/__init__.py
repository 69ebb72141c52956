"""The execution chain around the EVM engine: chain specification, system contracts, accounts and mempool."""
