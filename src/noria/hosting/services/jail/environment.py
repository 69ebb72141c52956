"""What a service finds in its jail: the worker's code, a virtual environment, and variables."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from noria.hosting.services.jail import processes, worker
from noria.hosting.services.settings import SENT_PACKAGES
from noria.native.jail import copies, folder
from noria.native.jail import worker as native_worker
from noria.native.jail.process import ServiceJailOptions
from noria.native.jail.view import VENV, Python, site_folder
from noria.native.jail.worker import HOME, OWN

PREFIX_FOLDERS: Final = ("share", "etc", "include")
"""pip puts these beside the packages, but programs such as Jupyter seek them below ``sys.prefix``."""
VARIABLES: Final = {
    "VIRTUAL_ENV": VENV,
    "PYTHONUNBUFFERED": "1",
    # With a folder for bytecode, Python would ignore what pip has compiled.
    "PYTHONDONTWRITEBYTECODE": "1",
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
    sites = "".join(f"import site; site.addsitedir({site_folder(n)!r})\n" for n in range(len(packages)))
    sites += f"/data/{SENT_PACKAGES}\n"
    files = {
        f"{venv}/pyvenv.cfg": b"home = %b\ninclude-system-site-packages = false\n"
        % os.fsencode(python.program.parent),
        f"{venv}/lib/python{python.version}/site-packages/noria.pth": sites.encode(),
        "jupyter/jupyter_server_config.json": json.dumps(JUPYTER).encode(),
    }
    for module in (copies, folder, native_worker, processes, worker):
        files[f"code/{module.__name__.replace('.', '/')}.py"] = Path(str(module.__file__)).read_bytes()
    names = "python", "python3", f"python{python.version}", python.program.name
    links = {f"{venv}/bin/{name}": str(python.program) for name in names}
    for index, package in enumerate(packages):
        for name in PREFIX_FOLDERS:
            if (package / name).is_dir():
                links.setdefault(f"{venv}/{name}", f"{site_folder(index)}/{name}")
    return ServiceJailOptions(data, _START, files, links)


def variables_of(port: int, own: Mapping[str, str]) -> dict[str, str]:
    """Return what a command gets beside the jail's variables. The owner's `own` win."""
    return VARIABLES | ({"PORT": str(port)} if port else {}) | dict(own)
