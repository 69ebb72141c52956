"""Confidential jobs need no hard fork if their miners have bonds."""

import pytest

from noria.bindings.attestation_registry import has_registry
from noria.client.receipt_files import verify_receipt
from tests.client.enclave_world import BONDED, WAIT_SECONDS, confidential, enclave_world
from tests.contracts.network import address

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1200),  # The first enclave on a machine compiles Python.
    pytest.mark.filterwarnings("ignore::noria.SimulatedEnclaves"),
    pytest.mark.filterwarnings("ignore::noria.JobWaits"),
    pytest.mark.filterwarnings("ignore::noria.NetworkTrouble"),
]


@pytest.mark.long
def test_a_bonded_miner_is_found_and_hired_without_the_registry(tmp_path, monkeypatch):
    with enclave_world(tmp_path, (BONDED,), has_fork=False) as world:
        world.install(monkeypatch, tmp_path)
        assert not world.run(has_registry(world.access))
        with confidential() as executor:
            future = executor.submit(repr, "Rumpelstiltskin")
            assert future.result(WAIT_SECONDS) == "'Rumpelstiltskin'"
    (replica,) = verify_receipt(future.receipt.encode()).replicas
    assert (replica.miner, replica.enclave.simulated) == (address(BONDED), True)
    assert future.receipt.replicas[0].receipt.weight == 0
    assert b"Rumpelstiltskin" not in b"".join(world.frames)
