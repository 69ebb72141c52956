"""The insurer's model. Contracts call `price` with ``abi.encode(mm, crop)``, and decode an int256."""

THIRST_MM = {"wheat": 60, "barley": 50, "potatoes": 90}
"""The rain that a crop needs in a month. The numbers are invented."""


def price(mm: int, crop: str) -> int:
    """Return the damage in percent of the insured sum."""
    if mm < 0:
        raise ValueError("the rainfall is negative")
    missing = max(THIRST_MM[crop] - mm, 0)
    return 100 * missing // THIRST_MM[crop]
