"""Released artefacts never change, and each later version of a contract keeps its storage."""

import hashlib
from importlib import resources

import pytest

from contracts.build import installed_versions, released_texts
from noria.childchain.genesis import FIRST_GENESIS, GUARDED_GENESIS, KEPT_GENESIS, PORTAL_GENESIS
from noria.execution.system_contracts import artifact

FOLDER = resources.files("noria.execution") / "artifacts"
RELEASED = {
    "AttestationRegistry.handover": "c03972abce368ff8",
    "AttestationRegistry": "51f064b25b165c43",
    "ChainHub.applications": "d32b905b9e878f52",
    "ChainHub.defences": "9fcd4914ba5b3650",
    "ChainHub": "ebfef300cdd407c9",
    "ChainHub.keepers": "fb544205e278dca8",
    "ChainHub.safeguards": "604ce69b7ac39aa7",
    "ChildPortal": "4770e50765681615",
    "Consensus.handover": "2fdbd90178e93089",
    "Consensus": "7ce9e02e7d9f0a6f",
    "Consensus.wages": "4336fc128f7d24bb",
    "Court.defences": "96ff3721c5e2f063",
    "Court": "840f0910cb38d3c7",
    "Court.wages": "352b7057498e4a98",
    "DataMarket": "81e38b974a8997ae",
    "FeedMirror": "b6c35df204b2c074",
    "Gateway": "caba9b8a0e4af118",
    "Hosting.defences": "3627d0494ebe8163",
    "Hosting": "eb18e55dccfc1311",
    "Hosting.repairs": "78251b7f935e99cf",
    "JobMarket.court": "23d16886edb018b4",
    "JobMarket.enclaves": "625bd0ec705f175f",
    "JobMarket.defences": "eaf962d0b4ecc188",
    "JobMarket": "af940e8b3cd29a6e",
    "JobMarket.wages": "c26aa707808f0d7b",
    "Keepers": "c737407d5cdeafd9",
    "Members": "09fac7e2065faa82",
    "Members.repairs": "d799c8acb5e6f508",
    "MinerRegistry.defences": "07018b304ba9c991",
    "MinerRegistry.handover": "f704bb0bad6ca048",
    "MinerRegistry": "5d4f204bea246a23",
    "MinerRegistry.wages": "7750acb619900e42",
    "OracleFeed": "9f8f89fe7123367f",
    "OracleHub.applications": "f5d73351b7f6b03b",
    "OracleHub": "0e1e39442de5bc52",
    "Portal.defences": "c8d6f0800a917bec",
    "Portal": "6584f468110ea903",
    "Portal.keepers": "7e84865a4c64a14c",
    "Portal.repairs": "43d2be3a03adc8e7",
    "PortalToken": "8f50f24b5a846c5a",
    "ProgramRegistry": "dbd38bb84e8698da",
    "ReporterRegistry": "de3d4f4700c7ec57",
    "ReporterRegistry.safeguards": "d0a33bd3b7507372",
    "RewardPool.data": "9f3d231e76b24d4e",
    "RewardPool": "62ad588e6622012c",
    "RewardPool.oracle": "9c7b8b5b5d0cbb19",
    "RewardPool.wages": "1d2e37de254cda21",
    "Settlement.hosting": "4e72387ceca8d91b",
    "Settlement.handover": "eb8320229ed0acb5",
    "Settlement": "c5b041b5ab2f69d7",
    "Settlement.wages": "08d44efc29516d6b",
    "WorkLedger": "304fbabb29677ea3",
    "WorkLedger.wages": "af5f6074acd575d2",
    "WrongChain": "4c6d494b94e08efe",
}
"""The start of each file's SHA-256. Add the new files for a release."""
INSTALLED = installed_versions()


@pytest.mark.parametrize("name", RELEASED)
def test_a_released_artefact_never_changes(name):
    assert hashlib.sha256((FOLDER / f"{name}.json").read_bytes()).hexdigest()[:16] == RELEASED[name]


def test_the_archive_holds_exactly_the_released_versions():
    assert released_texts().keys() == RELEASED.keys()


def test_the_genesis_of_a_child_never_changes():
    """The tests of each kind of child compare these hashes with the block that an engine makes."""
    hashes = [each.hex()[:16] for each in (FIRST_GENESIS, GUARDED_GENESIS, PORTAL_GENESIS, KEPT_GENESIS)]
    assert hashes == ["5d372608d186755c", "9e267d608e791557", "e025f87a10b65239", "82ae994b24ff8cee"]


@pytest.mark.parametrize("name", [name for name in INSTALLED if "." in name])
def test_a_fork_only_appends_storage(name):
    contract = name.partition(".")[0]
    earlier = [each for each in INSTALLED[: INSTALLED.index(name)] if each.startswith(f"{contract}.")]
    old, new = artifact([contract, *earlier][-1]).storage, artifact(name).storage
    assert old.items() <= new.items()
    assert all(new[added] > max(old.values()) for added in new.keys() - old.keys())
