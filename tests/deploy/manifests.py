"""Reads the files in ``deploy``."""

from pathlib import Path

import yaml

ROOT = Path(__file__).parents[2]
MANIFESTS = ROOT / "deploy/kubernetes"


def manifest(name):
    return yaml.safe_load((MANIFESTS / name).read_text())


POD = manifest("agents.yaml")["spec"]["template"]["spec"]
[CONTAINER] = POD["containers"]
