"""The chain specification: parameters, hard forks and the genesis state.

A specification is the JSON file that all nodes of a chain share. A *fork* is a named change of Noria's rules
that begins at an agreed time, and the *schedule* lists the forks with their times. An *upgrade* is the forks
that begin together after genesis. The *origin* is a hash of the chain's name, id and genesis time. Signatures
and receipts inside the genesis state contain it, because they cannot contain the root that covers them.

`ChainSpec` (``chain_spec.py``) reads, validates and writes the file. It uses:

- ``parsing.py`` and ``checks.py`` for strict JSON and the bounds of values;
- ``parameters.py`` for the protocol's constants and their presets (protocol 9);
- ``hub_parameters.py``, ``oracle_parameters.py`` and ``court_parameters.py`` for those of later forks;
- ``genesis.py`` for the first miners and their work, and ``genesis_storage.py`` for the contracts' storage
  that holds them;
- ``forks.py`` for the content of each fork. ``upgrades.py`` compares and changes schedules.

Invariants:

- Constructing a `ChainSpec` validates it, so every instance is valid. An error names the first invalid field.
- Equal specifications make equal genesis blocks.
- A released fork never changes, because chains have executed it. A new fork is appended to `FORKS`.

A specification is immutable, so any thread may use it. ``docs/operate/deployment.md`` describes
the format.
"""
