"""A service's loop steps at each head, and survives only the errors that it names."""

from types import SimpleNamespace

import pytest

from noria.bindings.access import ChainAccessError
from noria.bindings.following import on_each_head


class Chain:
    """Begins at block 5, and grows as far as a caller waits for."""

    number = 5

    async def wait_head(self, after, timeout_seconds):
        self.number = max(self.number, after + 1)
        return SimpleNamespace(number=self.number)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, [5, 6, 6, 7]),
        ({"after": 5}, [6, 7, 7, 8]),
        ({"retry_blocks": 1}, [5, 6, 7, 8]),
        ({"retry_blocks": 16}, [5, 6, 22, 23]),
    ],
)
async def test_a_failed_step_is_reported_and_repeated(options, expected):
    failures = {2: ChainAccessError("away"), 4: KeyError("a bug")}
    seen = []
    reported = []

    async def step(head):
        seen.append(head.number)
        if len(seen) in failures:
            raise failures[len(seen)]

    with pytest.raises(KeyError):
        await on_each_head(Chain(), step, on_error=reported.append, retry_seconds=0, **options)
    assert seen == expected
    assert reported == [failures[2]]
