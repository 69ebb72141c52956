"""Ways to break the court and its programs. Each invariant must catch one of them."""

from dataclasses import replace

from noria.bindings.court import views
from noria.client.disputes import reading
from noria.execution.spec.forks import DEFENCES, FORKS, HANDOVER
from noria.execution.system_contracts import COURT, MINER_REGISTRY
from noria.market.jury import duty
from tests.simulation.court.parties import OUTSIDER, Parties


def the_court_lacks_the_fork() -> None:
    del FORKS[DEFENCES].contracts[COURT]


def the_registry_lacks_the_fork() -> None:
    del FORKS[DEFENCES].contracts[MINER_REGISTRY]
    del FORKS[HANDOVER].contracts[MINER_REGISTRY]


def the_court_and_its_jurors_are_old() -> None:
    """As in release 0.4.0, each run goes on to its end, and no deadline moves."""
    the_court_lacks_the_fork()
    duty.FIRST_SLICE_SECONDS = 10**6


def the_client_forgets_its_own_case() -> None:
    async def unchanged(access, dispute, *_):
        return dispute

    reading._with_own_case = unchanged


def jurors_never_claim() -> None:
    duty.JuryDuty._claim = lambda *_: None


def jurors_overlook_their_fees() -> None:
    read_juror = views.read_juror

    async def without_fee(*arguments):
        return replace(await read_juror(*arguments), fee=0)

    views.read_juror = without_fee


def _mint_a_wei(account: bytes) -> None:
    prepare = Parties.prepare

    async def prepare_and_mint(parties: Parties) -> None:
        await prepare(parties)
        await parties.dev.edit({"0x" + account.hex(): {"balance": hex(parties.balance(account) + 1)}})

    Parties.prepare = prepare_and_mint


def the_court_strands_a_wei() -> None:
    _mint_a_wei(COURT)


def the_stranger_makes_a_wei() -> None:
    _mint_a_wei(OUTSIDER.address)


VARIANTS = {
    each.__name__: each
    for each in (
        the_court_lacks_the_fork,
        the_registry_lacks_the_fork,
        the_court_and_its_jurors_are_old,
        the_client_forgets_its_own_case,
        jurors_never_claim,
        jurors_overlook_their_fees,
        the_court_strands_a_wei,
        the_stranger_makes_a_wei,
    )
}
