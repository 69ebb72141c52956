"""Nodes of a chain that pins ``python-science``. A small module stands in for it in some tests."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from noria._core import Sandbox
from noria.execution.spec.chain_spec import ChainSpec, dev_spec
from noria.node.config import NodeConfig
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.devnet.layout import Network
from noria.node.full import FullNode
from noria.node.group.invitation import new_code
from noria.node.programs import precompile
from noria.node.programs.files import pinned_programs, runtime_programs
from noria.node.programs.science import MachineTooSmall, prepare_science
from noria.node.storage.data_dir import save_spec
from noria.operate.network.group.folder import Member, save_member
from noria.work.folders import compiled_folder, runtimes_folder
from noria.work.runtimes import SCIENCE, Runtime, pinned
from noria.work.runtimes.local import module_path
from tests.cli.command import assert_one_line_error, noria_here
from tests.work.modules import SPIN, place


def test_all_nodes_of_a_local_network_use_the_installed_module(science: Runtime, tmp_path: Path) -> None:
    network = make_network(tmp_path, NetworkPlan(nodes=2, units=1, science=True))
    assert network.has_science
    assert pinned_programs(ChainSpec.load(network.spec), [])[science.program_id] == science.path
    assert not list(tmp_path.rglob("*.wasm"))


def test_a_module_of_its_size_is_found_in_a_folder(science: Runtime, tmp_path: Path) -> None:
    (tmp_path / "fetched.wasm").symlink_to(science.path)
    spec = replace(dev_spec([], 1), programs=(science.program_id,))
    assert pinned_programs(spec, [tmp_path]) == {science.program_id: tmp_path / "fetched.wasm"}


async def test_a_small_machine_refuses_the_main_networks_runtimes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("noria.work.runtimes.memory.total_memory_bytes", lambda: 2 * 10**9)
    (tmp_path / "spec").write_bytes(replace(dev_spec([], 1), programs=runtime_programs()).to_json())
    config = NodeConfig(data_dir=tmp_path / "node", spec=tmp_path / "spec", listen=("/ip4/127.0.0.1/tcp/0",))
    with pytest.raises(MachineTooSmall, match=r"needs 4 GB of memory, but this machine has 2\.0 GB"):
        await FullNode(config, "test").start()


async def test_a_fetched_module_is_shared_and_compiled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = place(tmp_path, SPIN)
    pin = replace(pinned(SCIENCE), program_id=source.id)
    monkeypatch.setattr("noria.node.programs.science.pinned", lambda name: pin)
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path / "cache"))
    await prepare_science({source.id: source.path}, print)
    assert module_path(pin, runtimes_folder()).samefile(source.path)
    assert Sandbox(compiled_folder()).load_cached(source.id) is not None


async def test_a_failed_compilation_stops_the_start(tmp_path: Path) -> None:
    with pytest.raises(precompile.RuntimeNotCompiled, match="pins python-science, which cannot be compiled"):
        await precompile.compile_runtime(SCIENCE, place(tmp_path, b"no module"), tmp_path / "cache")


def test_an_existing_network_cannot_add_the_runtime(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    Network(tmp_path, ()).save()
    save_spec(tmp_path, dev_spec([], 1))
    outcome = noria_here(capsys, "network", "up", "--dir", tmp_path, "--science")
    assert_one_line_error(outcome, 2, "was created without --science: pass another --dir")


def test_an_existing_group_cannot_add_the_runtime(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    save_member(tmp_path, Member("uni", new_code(), is_creator=True, host="127.0.0.1", service=False))
    (tmp_path / "node").mkdir()
    save_spec(tmp_path / "node", dev_spec([], 1))
    outcome = noria_here(capsys, "network", "create", "uni", "--dir", tmp_path, "--science")
    assert_one_line_error(outcome, 2, "uni was created without --science")
