"""The gas of registering an enclave, measured on the engine."""

import tempfile
from contextlib import closing
from pathlib import Path

from tests.contracts.enclaves import attest, with_enclaves
from tests.contracts.network import Network, base_spec, with_handover


def register_gas() -> int:
    """Return the gas of a chain's first registration of a simulated enclave, as a whole transaction."""
    with tempfile.TemporaryDirectory() as folder:
        network = Network.start(Path(folder), with_handover(with_enclaves(base_spec())), market=True)
        with closing(network.engine):
            network.extend()
            return int(attest(network, 0)["gasUsed"], 16)
