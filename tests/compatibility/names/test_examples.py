"""The examples of each release still find the names and attributes that they use (``examples-*.txt``)."""

import inspect
from pathlib import Path

import pytest

from noria.client.wallet import Wallet

RECORDS = Path(__file__).parent.glob("examples-*.txt")
USED = sorted({line for record in RECORDS for line in record.read_text().splitlines()[1:]})


def has(owner: object, attribute: str) -> bool:
    """Return whether a module or a class has an attribute, or gives it to its instances."""
    return hasattr(owner, attribute) or any(
        attribute in inspect.get_annotations(kind)
        or (inspect.isfunction(kind.__init__) and attribute in kind.__init__.__code__.co_names)
        for kind in getattr(owner, "__mro__", ())
    )


@pytest.mark.parametrize("row", USED, ids=lambda row: ".".join(row.split()[:2]))
def test_a_name_of_the_released_examples_resolves(row: str) -> None:
    module, name, *attributes = row.split()
    names: dict[str, object] = {}
    exec(f"from {module} import {name}", names)
    assert [attribute for attribute in attributes if not has(names[name], attribute)] == []


def test_a_missing_attribute_is_noticed() -> None:
    assert [has(Wallet, name) for name in ("key", "address", "balance")] == [True, True, False]
