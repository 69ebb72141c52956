"""What miners learn of a project."""

import pytest

from noria.workflows.files.listing import list_project
from tests.workflows.running import project_with


@pytest.mark.parametrize(
    "names",
    [
        ["network.json", "chain.json", "node-1.toml"],
        ["miner.key.json", "node.toml"],
        ["chain.json", "store/data"],
    ],
)
def test_norias_own_folders_are_left_out_by_their_content(tmp_path, monkeypatch, names):
    files = dict.fromkeys([*(f"deep/any/{name}" for name in names), "noria-network/network.json"], "")
    monkeypatch.chdir(project_with(tmp_path, "", files))
    listed = {row[0] for row in list_project([], [], set()).rows}
    assert listed == {"Snakefile", "deep", "noria-network", "noria-network/network.json"}
