"""What a service finds in its jail: the worker's code, a virtual environment, and variables."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from noria.hosting.services.jail import processes, worker
from noria.hosting.services.settings import SENT_PACKAGES
from noria.jail.folder import HOME, OWN
from noria.jail.mounts.venv import venv_layout
from noria.jail.mounts.view import ETC, VENV, Python, site_folder
from noria.jail.process import ServiceJailOptions, worker_sources

VARIABLES: Final = {
    "HOME": worker.HOME,
    "VIRTUAL_ENV": VENV,
    "PYTHONUNBUFFERED": "1",
    "NUMBA_CACHE_DIR": f"{HOME}/.cache/numba",
    "GRADIO_EXAMPLES_CACHE": f"{HOME}/.cache/gradio",
    "JUPYTER_CONFIG_PATH": f"{OWN}/jupyter",
}
JUPYTER: Final = {"ServerApp": {"allow_remote_access": True}}
"""Jupyter would refuse every host name but ``localhost``. The gateway checks the name."""
_START: Final = (
    f"import sys; sys.path.append('{OWN}/code'); from {worker.__name__} import main; main(*sys.argv[1:])"
)


def resident(data: Path, python: Python, packages: Sequence[Path]) -> ServiceJailOptions:
    """Return a jail's additions. Every ``python`` that the server starts sees the packages."""
    venv = VENV.removeprefix(f"{OWN}/")
    places = {site_folder(number): package for number, package in enumerate(packages)}
    layout = venv_layout(python, places, [f"/data/{SENT_PACKAGES}"])
    files = {f"{venv}/{name}": data for name, data in layout.files.items()}
    files["jupyter/jupyter_server_config.json"] = json.dumps(JUPYTER).encode()
    # Java and ssh ignore the variable, and look their home folder up here.
    files["passwd"] = ETC["passwd"].replace(HOME, worker.HOME).encode()
    files |= worker_sources("code/noria/jail")
    for module in (processes, worker):
        files[f"code/{module.__name__.replace('.', '/')}.py"] = Path(str(module.__file__)).read_bytes()
    links = {f"{venv}/{name}": target for name, target in layout.links.items()}
    return ServiceJailOptions(data, _START, files, links)


def variables_of(port: int, own: Mapping[str, str]) -> dict[str, str]:
    """Return what a command gets beside the jail's variables. The owner's `own` win."""
    return VARIABLES | ({"PORT": str(port)} if port else {}) | dict(own)
