"""Other genesis roots, which show whether a test relies on one outcome of the lottery."""

import os

VARIANT = int(os.environ.get("NORIA_GENESIS") or 0)
"""Selects the genesis root of in-process networks and simulations. Test vectors do not depend on it."""


def chain_name(base: str) -> str:
    """Return a chain's name for this variant. The genesis root covers the name and seeds the lottery."""
    return f"{base}-{VARIANT}" if VARIANT else base
