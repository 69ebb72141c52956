"""Local runs."""

from unittest.mock import Mock

from noria.market.requester.verification import local_execution


async def test_the_compiled_code_is_looked_for_only_until_it_is_found(monkeypatch, tmp_path):
    sandbox = Mock()
    sandbox.load_cached.side_effect = [None, "a program"]
    monkeypatch.setattr(local_execution, "Sandbox", lambda _: sandbox)
    runs = local_execution.PoolExecution(Mock(), tmp_path)
    assert not await runs.is_ready()
    assert await runs.is_ready()
    sandbox.load_cached.side_effect = AssertionError
    assert await runs.is_ready()
