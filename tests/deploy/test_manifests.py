"""The manifests agree with each other and with Noria, which no API server can check."""

import pytest

from noria.cli.shared.quantities import parse_memory
from tests.cli.command_tree import tree
from tests.deploy.manifests import CONTAINER, ROOT, manifest

AUTOSCALER = manifest("autoscaler.yaml")["spec"]
METRIC = AUTOSCALER["metrics"][0]["external"]


@pytest.mark.slow
def test_an_agent_lends_what_its_pod_has_and_the_autoscaler_assumes():
    name, *words = CONTAINER["args"]
    options = tree()[name].make_context(name, words).params
    resources = CONTAINER["resources"]
    assert str(options["cores"]) == resources["requests"]["cpu"] == METRIC["target"]["averageValue"]
    assert parse_memory(options["memory"]) < parse_memory(resources["limits"]["memory"] + "B")


def test_the_autoscaler_sizes_the_agents_by_a_documented_metric():
    assert AUTOSCALER["scaleTargetRef"]["name"] == manifest("agents.yaml")["metadata"]["name"]
    assert f"`{METRIC['metric']['name']}`" in (ROOT / "docs/operate/node.md").read_text()
