"""A group whose only reachable member changes its address or stops. The others are behind routers."""

import pytest

from noria.node.group.ports import ONE_REACHABLE
from tests.compatibility.released_code import COMMIT_6, unpack_release
from tests.lab.group import FOLDER, finish_job, invitation_of, start_founding, start_job, wait_for_final
from tests.lab.machines import Machine, wait_for
from tests.lab.scenario_lab import lab as lab
from tests.lab.wiring import Lab

pytestmark = [pytest.mark.soak, pytest.mark.timeout(900)]
OLD, NEW = "10.77.0.11", "10.77.0.33"


def nodes_of(machine: Machine) -> set[str]:
    return {peer["address"].split("/")[2] for peer in machine.ask("noria_peers") if peer["headRoot"]}


def test_homes_keep_one_chain_without_their_relay_and_join_finds_it_again(lab: Lab) -> None:
    hub = lab.add("hub", OLD)
    homes = [lab.add_home(f"home{number}") for number in range(3)]
    line, commands = start_founding([hub, *homes])
    assert [ONE_REACHABLE in command.finish() for command in commands] == [True, False, False, False]
    wait_for("the holes", lambda: all(len(nodes_of(home)) == 3 for home in homes), 1)
    wait_for("the warning", lambda: ONE_REACHABLE in homes[0].noria("network status").finish())
    assert "Stopping" not in homes[0].noria(f"network join {line}").finish()

    hub.noria("network down").finish()
    wait_for_final(homes, homes[0].ask("noria_epoch"))

    lab.set_address(hub, NEW)
    hub.noria("network up").finish()
    assert NEW not in nodes_of(homes[0])
    homes[0].noria(f"network join {line.replace(OLD, NEW)}").finish()
    assert NEW in nodes_of(homes[0])
    for home in homes[1:]:
        home.noria(f"network join {line.replace(OLD, NEW)}").finish()
    wait_for_final([hub, *homes], hub.ask("noria_epoch"))


def test_a_member_with_a_folder_of_release_6_and_a_laptop_follow_a_host_name(lab: Lab, tmp_path) -> None:
    hub, home, laptop = lab.add("hub", OLD), lab.add_home("home"), lab.add_home("laptop")
    names = tmp_path / "hosts"
    names.write_text(f"{OLD} hub.test\n")
    for machine in (hub, home, laptop):
        machine.administer("mount", "--bind", str(names), "/etc/hosts")  # Each machine has its own mounts.
    released = str(unpack_release(COMMIT_6, tmp_path / "release"))
    for machine in (hub, home):
        machine.environment["PYTHONPATH"] = released
    create = hub.noria("network create uni --machines 1 --cores 1 --address hub.test")
    create.finish()
    line = invitation_of(create)
    home.noria(f"network join {line} --cores 1").finish()
    assert "hub.test" not in (home.home / FOLDER / "group.json").read_text()
    for machine in (home, hub):
        machine.noria("network down").finish()
        del machine.environment["PYTHONPATH"]
    hub.noria("network up").finish()
    home.noria(f"network join {line}").finish()
    laptop.noria(f"network use {line}").finish()

    # The member starts before its name server answers.
    home.noria("network down").finish()
    names.write_text("")
    lab.set_address(hub, NEW)
    assert "keeps dialling" in home.noria("network up").finish()
    names.write_text(f"{NEW} hub.test\n")
    wait_for("the relay", lambda: NEW in str(home.ask("noria_status")["reachability"]["relays"]), 1)

    assert "The node at http://hub.test:8545" in laptop.noria("network status").finish()
    laptop.noria("wallet faucet --amount 1NOR").finish()
    finish_job(start_job(laptop))
