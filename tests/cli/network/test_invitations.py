"""Invitations and the fund of an old group, with real processes on loopback."""

import asyncio
import json
import re
import subprocess
import time
from dataclasses import replace

import pytest

from noria.account.providers.endpoint import Endpoint
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.devnet.founding import founding_spec
from noria.node.group.genesis import FUND, PARAMETERS
from noria.node.group.invitation import GroupKeys, new_code
from noria.node.group.old_fund import DUST
from noria.operate.miner.folder import MineFolder
from noria.operate.network.group.candidate import Candidate
from noria.operate.network.group.folder import Member, load_member, save_member
from tests.cli.command import LIMIT_SECONDS, assert_one_line_error, file_with, noria, unwrapped
from tests.cli.network import computers
from tests.cli.network.balances import balance
from tests.cli.network.computers import LOCAL, QUICK_CHANGES, Computer, Computers
from tests.contracts.network import BEFORE_WAGES
from tests.node.networks import wait_for

pytestmark = pytest.mark.long
computer = computers.computer


def invite(member: Computer, *options: str) -> tuple[str, str]:
    """Return a new invitation's id and line."""
    words = member.output("invite", *options).split()
    return words[1], words[-1]


def take(user: Computer, amount: str) -> subprocess.CompletedProcess[str]:
    return noria("wallet", "faucet", "--amount", amount, environment=user.environment)


@pytest.mark.soak
@pytest.mark.usefixtures("runtime")
def test_invitations_pay_until_they_are_spent_expired_or_revoked(computer: Computers) -> None:
    founder, late, laptop = map(computer, ("founder", "late", "laptop"))
    founder.found_alone()
    _, expiring = invite(founder, "--expires", "1s")
    name, line = invite(founder, "--allowance", "130 NOR", "--note", "Ada's laptop")

    used = noria("network", "use", "-", stdin=f"{line}\n", environment=laptop.environment)
    assert "Your wallet contains 100 NOR.\nThe invitation can pay 30 NOR more" in used.stdout, used
    assert_one_line_error(take(laptop, "31 NOR"), 1, "has 30 NOR left", "noria network invite")
    assert take(laptop, "20 NOR").returncode == 0
    assert re.search(rf"{name} +valid .* 120 NOR +130 NOR +Ada's laptop", founder.output("invite", "--list"))
    assert_one_line_error(late.run("join", line, *LOCAL), 1, "has 10 NOR left, too little for 4082 NOR")
    assert_one_line_error(laptop.run("use", expiring), 1, "expired at", "noria network invite")

    for machine in (founder, laptop):
        for words in (["status"], ["network", "status"]):
            shown = " ".join(noria(*words, environment=machine.environment).stdout.split())
            assert re.search(rf"has 10 NOR left until .* invite --extend {name}", shown), shown
    assert "can take 130 NOR" in founder.output("invite", "--extend", name)
    assert "has 130 NOR left" in unwrapped(laptop.output("status"))
    assert re.search(rf"Ada's laptop +wallet +{name} +0x", founder.output("members"))

    assert "It has paid out 120 NOR" in founder.output("invite", "--revoke", name)
    assert_one_line_error(take(laptop, "1 NOR"), 1, "revoked")
    assert_one_line_error(laptop.run("use", line), 1, "revoked")
    script = file_with(laptop.home / "script.py", "def main(): return 1\n")
    job = noria("job", "run", script, "--budget", "500 NOR", environment=laptop.environment)
    assert_one_line_error(job, 1, "has 120 NOR", "revoked", "noria network use")
    assert balance(laptop) == "120 NOR"

    # The refused machine joins with a better invitation, and stays a member without it.
    _, bonding = invite(founder, "--allowance", "4100 NOR")
    assert "The invitation paid the bond." in late.output("join", bonding, *LOCAL)
    assert take(late, "10 NOR").returncode == take(founder, "20000 NOR").returncode == 0
    founder.output("invite", "--revoke", bonding)
    assert "has 2 miners" in late.output("join", bonding, *LOCAL, "--relay", "off")
    late.output("join", invite(founder, "--allowance", "5000 NOR")[1], *LOCAL)
    assert take(late, "5000 NOR").returncode == 0
    poor = late.run("invite")
    assert "less than the allowance" in poor.stderr
    assert_one_line_error(computer("guest").run("use", poor.stdout.split()[-1]), 1, "can spare", "empty")

    codes = [each[-16:] for each in (line, bonding)]
    for member in (founder, late):
        log = member.output("logs", "--lines", "9999")
        assert not any(code in log for code in codes)
        for path in (*member.folder.glob("invitations.*"), member.home / "noria" / "group-network.json"):
            assert path.stat().st_mode & 0o077 == 0


def found_old_group(founder: Computer, code: str) -> ChainSpec:
    """Write the folder that release 0.2 gave to a group's only founder, with quicker blocks."""
    keys = GroupKeys(code)

    async def found(home: MineFolder) -> ChainSpec:
        member = Member(
            "uni", code, True, "127.0.0.1", port=0, rpc_port=0, service=False, settings={"job_workers": 1}
        )
        async with Candidate(home, member) as own:
            await own.run_first_work()
            now = int(time.time())
            spec = founding_spec(
                [own.sign(now)],
                name="uni",
                chain_id=keys.chain_id,
                timestamp=now,
                extra_data=b"noria-group",
                parameters=replace(PARAMETERS, **QUICK_CHANGES),
                funds={keys.fund.address: FUND},
            )
            own.keep(spec := replace(spec, forks=BEFORE_WAGES), ())
        return spec

    with MineFolder(founder.folder) as home:
        spec = asyncio.run(found(home))
    settings = json.loads((founder.folder / "group.json").read_text())
    del settings["group_key"], settings["invited_by"]
    (founder.folder / "group.json").write_text(json.dumps(settings))
    return spec


@pytest.mark.usefixtures("runtime")
def test_an_old_line_pays_until_the_group_has_upgraded(computer: Computers) -> None:
    founder, late, laptop = map(computer, ("founder", "late", "laptop"))
    found_old_group(founder, code := new_code())
    founder.output("up")
    member = load_member(founder.folder)
    line, node = member.invitation().line, Endpoint(member.url)
    assert "Your wallet contains 100 NOR." in laptop.output("use", line)
    assert_one_line_error(founder.run("invite", "--revoke", line), 1, "noria network upgrade")
    issued = founder.run("invite")
    assert "can still spend its whole fund" in issued.stderr
    late.output("join", issued.stdout.split()[-1], *LOCAL)
    assert code not in (late.folder / "group.json").read_text()

    for each in (late, founder):
        each.output("down")
    founder.output("upgrade", "--at", str(int(time.time()) + 2))
    fund = "0x" + GroupKeys(code).fund.address.hex()
    wait_for("the move", lambda: node.quantity("eth_getBalance", fund, "latest") < DUST, LIMIT_SECONDS)
    assert_one_line_error(take(laptop, "1 NOR"), 1, "has moved to its members", "noria network invite")
    assert_one_line_error(computer("thief").run("join", line, *LOCAL), 1, "has moved to its members")
    assert take(founder, "4000000000 NOR").returncode == 0
    assert_one_line_error(take(founder, "2000000000 NOR"), 1, "can spare")
    laptop.output("use", invite(founder)[1])
    assert take(laptop, "1 NOR").returncode == 0
    assert balance(laptop) == "101 NOR"


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["--expires", "soon"], 2, "not a duration"),
        (["--expires", "9999d"], 2, "more than 3650d"),
        (["--allowance", "5"], 2, "needs one of the units"),
        (["--note", "two\nlines"], 2, "one line"),
        (["--list", "--expires", "1d"], 2, "no other option"),
        (["--revoke", "127.0.0.1/secret"], 2, "invitation's line, or its id"),
        (["--extend", "127.0.0.1/secret"], 1, "has no invitation with that id"),
        (["--revoke", "0123abcd"], 1, "has no invitation 0123abcd"),
    ],
)
def test_invalid_options_issue_nothing(
    computer: Computers, words: list[str], code: int, message: str
) -> None:
    own = computer("own")
    own.folder.mkdir(parents=True)
    save_member(own.folder, Member("uni", new_code(), is_creator=True, host="127.0.0.1"))
    done = own.run("invite", *words)
    assert_one_line_error(done, code, message)
    assert "secret" not in done.stderr
    assert "has no invitations" in own.output("invite", "--list")
