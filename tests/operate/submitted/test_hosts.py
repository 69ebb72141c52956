"""Which members `noria job submit` refuses by their offers."""

from types import SimpleNamespace

import pytest

from noria.market.messages import Scripts
from noria.operate.submitted.hosts import ScriptNeeds, lack_of

FITTING = {"free": 1, "uptime_percent": 9, "memory_bytes": 8, "storage_bytes": 8}


def lack(**changes: object) -> str:
    offer = SimpleNamespace(scripts=Scripts(**FITTING | changes), storage_bytes=1 << 30, has_command=False)
    return lack_of(offer, ScriptNeeds(8, 8, ""))


@pytest.mark.parametrize(
    ("changes", "remedy"),
    [
        ({"free": 0}, "--native-scripts"),
        ({"memory_bytes": 7}, "--memory"),
        ({"storage_bytes": 7}, ".gitignore"),
    ],
)
def test_a_member_that_lacks_something_is_refused_with_a_remedy(changes: dict, remedy: str) -> None:
    assert lack() == ""
    assert remedy in lack(**changes)


def test_a_member_without_the_conda_channels_is_refused_with_the_option() -> None:
    offer = SimpleNamespace(scripts=Scripts(**FITTING), storage_bytes=1 << 30, has_command=False)
    assert "--native-conda a,b" in lack_of(offer, ScriptNeeds(8, 8, "conda:a,b@linux-64"))
