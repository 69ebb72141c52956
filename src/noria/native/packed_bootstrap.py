"""Pack the bootstrap: the code that opens a call in the jail, runs it and encodes its outcome."""

from __future__ import annotations

import io
import zipfile
from functools import cache
from importlib.util import MAGIC_NUMBER, find_spec
from types import CodeType
from typing import Any, Final

from noria.primitives.marshalling import stable_marshal

PACKAGES: Final = {
    "noria": "",
    "noria.native": "",
    "noria.native.bootstrap": (
        "checksums library_objects loader_files loaders object_state reuse torch_modes torch_state "
        "allocator printing repeat scratch "
        "appendix builds calls chunks copies layers lookups misses modules processes rebuild references "
        "results runner saves script_changes segments settings storages systems tensors zone"
    ),
    "noria.work": "foreign_errors frequency_names restore_guest science_forms watch_guest",
    "noria.work.carried": (
        "diagnostics_guest folder_link generator_guest globals_guest lookup_guest object_guest print_guest "
        "results_guest set_guest"
    ),
    "noria.work.guest": "container decoder encoder extensions harness kinds loader",
    "noria.work.science_guest": (
        "arrays codec columns files harness images layout libraries loader records sparse tables"
    ),
    "noria.work.science_patches": "parts values",
}
MODULES: Final = frozenset(
    f"{package}.{name}" for package, names in PACKAGES.items() for name in names.split()
)


@cache
def packed_bootstrap() -> bytes:
    """Return the start of every payload. It holds bytecode, because a call runs on this version of Python."""
    code = {f"{package}.__init__": compile("", package, "exec") for package in PACKAGES}
    code |= {name: _code(name) for name in (*sorted(MODULES), "cloudpickle.cloudpickle")}
    code |= {"noria_kit": _code("noria.native.bootstrap.entry"), "cloudpickle.__init__": _code("cloudpickle")}
    code["sitecustomize"] = _code("noria.native.bootstrap.children")
    with zipfile.ZipFile(file := io.BytesIO(), "w") as archive:
        for name, compiled in code.items():
            # The flag 1 means that no source needs to match.
            data = MAGIC_NUMBER + b"\x01" + bytes(11) + stable_marshal(compiled)
            archive.writestr(zipfile.ZipInfo(name.replace(".", "/") + ".pyc"), data, zipfile.ZIP_DEFLATED)
    return file.tell().to_bytes(4, "little") + file.getvalue()


def in_file(code: CodeType, file: str) -> CodeType:
    """Return code whose tracebacks show another name for its file."""
    if code.co_filename == file:
        return code
    constants = tuple(in_file(one, file) if type(one) is CodeType else one for one in code.co_consts)
    return code.replace(co_filename=file, co_consts=constants)


def _code(name: str) -> CodeType:
    """Return a module's code without the folder of this installation, which often lies in the project."""
    spec: Any = find_spec(name)
    return in_file(spec.loader.get_code(name), f"/noria/kit.zip/{name.replace('.', '/')}.py")
