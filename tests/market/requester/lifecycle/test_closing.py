"""A job closes only when its miners hold vouchers and approvals for all accepted work."""

import pytest

from tests.market.requester.fakes import FakeAssignment
from tests.market.requester.verification.audited_jobs import audited, four, virtually


def release_on_trust(monkeypatch):
    release = FakeAssignment.release

    def without_voucher(self):
        allowed, self.allowed = self.allowed, 2**96
        release(self)
        self.allowed = allowed

    monkeypatch.setattr(FakeAssignment, "release", without_voucher)


@pytest.mark.parametrize("hurry", [False, True], ids=["finished", "interrupted"])
@pytest.mark.parametrize("is_trusting", [False, True], ids=["waits for vouchers", "releases on trust"])
@virtually
async def test_each_miner_can_commit_all_its_receipts_when_the_job_closes(monkeypatch, hurry, is_trusting):
    if is_trusting:
        release_on_trust(monkeypatch)
    miners, at_close = four(), []
    async with audited(miners, audit=0) as user:
        user.submit(3)
        # The last unit burns far more than the vouchers expect.
        await user.until(lambda: not user.runner.scheduler.live)
        user.submit(1, shared=b"heavy", fuel_limit=10**9)
        await user.until(lambda: not user.runner.scheduler.live)
        close = user.job.chain.close

        async def observed(*job):
            for each in (each for miner in miners for each in miner.assignments.values()):
                at_close.append((each.earned <= each.allowed, each.unbatched, each.offers))
            await close(*job)

        user.job.chain.close = observed
        await user.runner.close(hurry=hurry)
    assert at_close == [(True, [], [])] * 4
