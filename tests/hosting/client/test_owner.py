"""What an owner gets from hosts in one process."""

from dataclasses import replace

import pytest

from noria.hosting.client.owner import Owner
from noria.hosting.hub import money
from noria.hosting.version import Update
from noria.primitives.types import NOR
from tests.hosting.chain import OWNER, PRICE
from tests.hosting.cluster import hosting_cluster
from tests.hosting.list_app import version_of

pytestmark = pytest.mark.long


async def test_a_frozen_application_with_one_host_gives_its_backup(tmp_path):
    version, read = version_of({"app/index.html": b"x" * (5 << 20) + b"end"}, "static")
    chunks = {chunk: read(chunk) for chunk in version.chunks}
    async with hosting_cluster(tmp_path) as cluster:
        chain = cluster.chain
        leader, second, third = await cluster.open(budget=money.least_budget(PRICE, 30 * NOR), use=30 * NOR)
        owner = Owner(cluster.links(), app := await chain.app(), OWNER)
        confirmed = await owner.install(version, chunks, is_static=True, seconds=60)
        assert Update.decode(confirmed.head.roots.update).root == version.id
        assert owner.uploaded == 3 * sum(version.chunks.values())

        await chain.send(chain.miners[leader], chain.collect_call(app, fuel=10 * NOR // PRICE))
        await cluster.until(lambda: cluster.replica(third).app.is_frozen)
        await cluster.stop(leader)
        await cluster.stop(second)
        backup = await owner.backup(survey := await owner.survey())
        assert (list(survey.answers), backup.version, backup.chunks) == ([third], version, chunks)


async def test_an_installation_follows_a_draw_that_has_replaced_the_one_it_knew(tmp_path):
    version, read = version_of({"app/index.html": b"hello"}, "static")
    async with hosting_cluster(tmp_path) as cluster:
        await cluster.open()
        app = await cluster.chain.app()
        owner = Owner(cluster.links(), replace(app, lease=b"o" * 32), OWNER)
        chunks = {chunk: read(chunk) for chunk in version.chunks}
        confirmed = await owner.install(version, chunks, is_static=True, seconds=60)
        assert (confirmed.head.lease, confirmed.head.roots.version) == (app.lease, version.id)
