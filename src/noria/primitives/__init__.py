"""Building blocks for all other packages: hashes, RLP, keys, amounts, hexadecimal text and addresses.

Each module can be read on its own. Byte strings stay plain `bytes`, and `noria.primitives.types` gives them
distinct types for the type checker.
"""
