"""A rollback passes over versions that have failed. Each command is a new process, which knows nothing."""

import secrets
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from noria.hosting.client.hosted_app import HostedApp, InstalledVersion
from noria.hosting.client.terms import Terms
from noria.hosting.services.client import hosted_service
from noria.hosting.services.client.packing import PackedService, with_settings
from noria.hosting.services.client.starting import StartupFailure
from noria.hosting.services.messages import ServiceStatus
from noria.hosting.services.settings import ServiceSettings
from noria.hosting.version import CHUNK_BYTES, Update
from noria.primitives.errors import OperationError
from noria.work.files.manifest import Folder


class Hosts:
    """They keep five versions. The server of a command that begins with "bad" ends at once."""

    def __init__(self):
        self.updates, self.folders, self.chunks, self.said = [], {}, {}, []
        self.app = SimpleNamespace(is_frozen=False)

    @property
    def command(self):
        return ServiceSettings.of(self.folders[self.updates[0].root], self.chunks.__getitem__).command[0]

    async def install(self, folder, chunks, *_, basis, is_native):
        self.updates = [Update(basis.number + 1, folder.id, is_native=is_native), *self.updates[:4]]
        self.folders[folder.id] = folder
        self.chunks |= chunks
        return InstalledVersion(Mock(), basis.number + 1, 3, None, 0, [])

    async def await_serving(self, *_):
        return StartupFailure("it has ended", is_own=True) if self.command.startswith("bad") else None

    async def expelled(self, _app):
        return []

    async def standing(self):
        serves = not (self.app.is_frozen or await self.await_serving())
        phase = "running" if serves else "stopped"
        return SimpleNamespace(
            app=self.app, running=ServiceStatus(phase, version=self.updates[0].number, has_served=serves)
        )

    def service(self):
        owner = AsyncMock(versions=lambda _: self.updates)
        owner.folder.side_effect = self.folders.__getitem__
        owner.reader.return_value = lambda chunk: self.chunks[chunk]
        owner.ask_all.return_value = {}, {}
        owner.survey.return_value.confirmed = None
        hosted = AsyncMock(
            report=self.said.append, owner=lambda _: owner, install=self.install, keep_terms=Mock()
        )
        hosted.warn_of_empty_hosts = Mock()
        hosted.known_survey.return_value.update = self.updates[0] if self.updates else None
        hosted.find_open.return_value = MagicMock(draws=1)
        hosted.earlier_version = partial(HostedApp.earlier_version, hosted)
        return hosted_service.HostedService(hosted)

    async def deploy(self, command, visitors=None):
        settings = ServiceSettings((command,), "3.12")
        version, chunks = with_settings(Folder([], CHUNK_BYTES, secrets.token_bytes(32)), {}, settings)
        with suppress(OperationError):
            await self.service().deploy(
                lambda _: PackedService(version, chunks, settings, visitors, (), False, []), Terms(), Mock()
            )

    async def rollback(self, to=None):
        await self.service().rollback(to, Mock())
        return self.command


@pytest.fixture
def hosts(monkeypatch):
    hosts = Hosts()
    monkeypatch.setattr(hosted_service, "ServiceHosts", lambda *_: hosts)
    monkeypatch.setattr(hosted_service, "await_serving", hosts.await_serving)
    monkeypatch.setattr(hosted_service, "check_seated", AsyncMock())
    return hosts


@pytest.mark.long
@pytest.mark.parametrize("visitors", [None, "owner"])
async def test_a_rollback_passes_over_a_failed_version_and_a_second_one_undoes_the_first(hosts, visitors):
    await hosts.deploy("first")
    await hosts.deploy("second")
    await hosts.deploy("bad", visitors)
    assert (hosts.updates[0].number, hosts.command) == (4, "second")
    assert await hosts.rollback() == "first"
    assert "passing over what has failed: version 3" in hosts.said
    assert await hosts.rollback() == "second"


async def test_a_version_that_was_left_broken_counts_as_failed(hosts, monkeypatch):
    await hosts.deploy("first")
    with monkeypatch.context() as patch:
        patch.setattr(hosted_service, "await_serving", AsyncMock(side_effect=OperationError("interrupted")))
        await hosts.deploy("bad")
    await hosts.deploy("second")
    assert await hosts.rollback() == "first"


async def test_a_version_has_not_failed_because_its_host_has_restarted_while_it_was_frozen(hosts):
    await hosts.deploy("first")
    hosts.app.is_frozen = True
    await hosts.deploy("second")
    hosts.app.is_frozen = False
    assert await hosts.rollback() == "first"


async def test_only_its_number_brings_a_failed_version_back(hosts):
    await hosts.deploy("first")
    await hosts.deploy("bad")
    with pytest.raises(OperationError, match=r"version 3 stays\. Version 2 has failed"):
        await hosts.rollback()
    assert hosts.updates[0].number == 3
    with pytest.raises(OperationError, match="version 4 does not serve"):
        await hosts.rollback(2)
    assert "warning: version 2 has failed before" in hosts.said
