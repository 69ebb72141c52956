"""Schedules of forks after genesis, and the instrumenter's version."""

import json
from dataclasses import replace

import pytest

from noria.account.providers.light.folder import genesis_root_of
from noria.execution.spec import chain_spec
from noria.execution.spec.chain_spec import ChainSpec, SpecError, dev_spec
from noria.execution.spec.forks import FORKS, FORKS_AT_GENESIS
from noria.execution.spec.hub_parameters import GROUP_HUB, LOCAL_HUB, MAIN_HUB
from noria.execution.spec.oracle_parameters import GROUP_ORACLE, LOCAL_ORACLE, MAIN_ORACLE
from noria.execution.spec.upgrades import cancelled, first_difference, missing_forks, scheduled, upgrades_of

START = 1_700_000_000
OLD = dev_spec([], START)


@pytest.mark.parametrize(
    ("kind", "settings"),
    [
        (b"noria-group", (GROUP_HUB, GROUP_ORACLE)),
        (b"noria-devnet", (LOCAL_HUB, LOCAL_ORACLE)),
        (b"", (MAIN_HUB, MAIN_ORACLE)),
    ],
)
def test_missing_forks_get_the_settings_of_their_kind_of_chain(kind: bytes, settings: tuple) -> None:
    old = replace(OLD, extra_data=kind)
    new = scheduled(old, START + 9, START)
    assert new.forks == tuple((name, START + 9) for name in FORKS)
    assert (new.hub, new.oracle) == settings
    assert (missing_forks(old), missing_forks(new)) == (tuple(FORKS), ())
    assert genesis_root_of(new) == genesis_root_of(old)
    assert cancelled(new, START + 8) == old
    assert cancelled(new, START + 9) == new


def test_forks_that_have_begun_keep_their_times_and_settings() -> None:
    old = replace(OLD, forks=(("enclaves", 0), ("children", START + 5), ("oracle", START + 7)), hub=GROUP_HUB)
    new = scheduled(old, START + 9, START + 5)
    assert new.forks[:3] == (("enclaves", 0), ("children", START + 5), ("oracle", START + 9))
    assert (new.hub, new.oracle) == (old.hub, old.oracle)
    assert [(each.seconds - START, each.names[0]) for each in upgrades_of(new)] == [
        (5, "children"),
        (9, "oracle"),
    ]
    assert first_difference(upgrades_of(old), upgrades_of(new)) == START + 7
    for seconds, words in ((START, "not after the chain's start"), (START + 4, "earlier than children")):
        with pytest.raises(SpecError, match=words):
            scheduled(old, seconds, START + 5)


def test_a_digest_covers_times_settings_and_earlier_upgrades() -> None:
    spec = replace(OLD, forks=(("enclaves", START + 1), ("children", START + 2), ("oracle", START + 3)))
    variants = [
        spec,
        replace(spec, simulated_enclaves=True),
        replace(spec, hub=GROUP_HUB),
        replace(spec, oracle=GROUP_ORACLE),
        replace(spec, forks=(*spec.forks[:2], ("oracle", START + 4))),
        replace(spec, forks=(*spec.forks, ("science", START + 3))),
    ]
    assert len({upgrades_of(each)[-1].digest for each in variants}) == len(variants)
    differences = [first_difference(upgrades_of(spec), upgrades_of(each)) for each in variants]
    assert differences == [None, START + 1, START + 2, START + 3, START + 3, START + 3]
    assert upgrades_of(replace(OLD, forks=FORKS_AT_GENESIS)) == ()


def test_the_digest_of_released_forks_never_changes() -> None:
    """Nodes of two versions would otherwise disconnect."""
    [upgrade] = upgrades_of(replace(OLD, forks=tuple((name, START + 1) for name in list(FORKS)[:5])))
    assert upgrade.digest.hex() == "5fa2f5263269360563df27e0fa7f9997b65fc902d2ed5ca8235e1ec14f4b8c5d"


def test_a_version_with_a_newer_instrumenter_opens_an_old_chain(monkeypatch: pytest.MonkeyPatch) -> None:
    data, root = OLD.to_json(), genesis_root_of(OLD)
    assert b"instrumenter" not in data
    monkeypatch.setattr(chain_spec, "INSTRUMENTERS", (6, 7))
    assert genesis_root_of(ChainSpec.from_json(data)) == root
    newer = ChainSpec.from_json(replace(OLD, instrumenter_version=7).to_json())
    assert newer.instrumenter_version == 7
    assert genesis_root_of(newer) != root
    assert not newer.is_same_chain(OLD)


@pytest.mark.parametrize("version", [5, 7, -1, 0, 10**30])
def test_an_instrumenter_that_this_version_lacks_is_refused(version: int) -> None:
    data = json.dumps(json.loads(OLD.to_json()) | {"instrumenter_version": version}).encode()
    with pytest.raises(SpecError, match=r"runs only version 6, not .*: install the version"):
        ChainSpec.from_json(data)
