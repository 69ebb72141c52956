"""What a jail sees of this machine, as options of bubblewrap."""

from __future__ import annotations

import json
import os
import pwd
import re
import shutil
import stat
import subprocess
import sys
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Final

from noria.jail.folder import HOME, LEVEL, OWN, WORK
from noria.jail.gpus.devices import Gpu, jail_options
from noria.jail.mounts.libraries import VARIABLE, library_folders, needed_libraries
from noria.jail.protocol.calls import Call, is_plain_path
from noria.native.bootstrap.references import OUTSIDE_VARIABLE

SYSTEM: Final = (
    *("/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64"),
    *("/etc/ld.so.cache", "/etc/alternatives", "/etc/fonts", "/sys/devices/system/cpu"),
)
HOST_ETC: Final = Path("/etc")
SETTINGS: Final = (
    *("R/Renviron", "R/Makeconf", "R/ldpaths", "R/repositories"),
    *("java-*/jvm-*.cfg", "java-*/logging.properties", "java-*/psfont*", "java-*/jfr/*.jfc"),
    *("java-*/security/java.security", "java-*/security/*.policy", "java-*/security/policy/*/*.policy"),
    *("java-*/security/nss.cfg", "java-*/security/blocked.certs", "java-*/security/public_suffix_list.dat"),
)
"""The files in ``/etc`` to which Debian's R and Java link. Their neighbours, such as ``Renviron.site`` and
``jmxremote.password``, are where an owner keeps secrets."""
SITES_FILE: Final = "noria-sites.pth"
"""In a folder of packages, this adds those of the interpreter."""
ACTIVATION: Final = re.compile(
    r"""^\s*export "?(\w+)="?\$\{?CONDA_PREFIX\}?/([\w./-]+)"?\s*$""", re.MULTILINE
)
"""A line with which a conda package names one of its own files or folders."""
LIBRARIES: Final = "/.libraries"
"""Has a folder for each interpreter that needs libraries from ``LD_LIBRARY_PATH``."""
RESERVED: Final = (WORK, HOME, OWN, LIBRARIES, "/packages", "/proc", "/dev", "/sys", "/run")
"""The jail has its own, or must not see the machine's."""
LINKS_MAX: Final = 64
"""As many as a client asks for."""
THREAD_COUNTS: Final = (
    *(
        f"{library}_NUM_THREADS"
        for library in ("OMP", "OPENBLAS", "MKL", "BLIS", "NUMEXPR", "NUMBA", "RAYON")
    ),
    # Without a number, ONNX Runtime pins a thread to each core of the machine, reserved or not.
    *("ORT_INTRA_OP_NUM_THREADS", "ORT_INTER_OP_NUM_THREADS"),
    *("POLARS_MAX_THREADS", "LOKY_MAX_CPU_COUNT", "PYTHON_CPU_COUNT"),
    # R's package parallel reads the first, and parallelly and BiocParallel read the second.
    *("MC_CORES", "R_PARALLELLY_AVAILABLECORES_FALLBACK"),
)
CUDA_PROGRAMS: Final = "/usr/local/cuda/bin"
ETC: Final = {
    "passwd": f"noria:x:1000:1000::{HOME}:/bin/sh\n",
    "group": "noria:x:1000:\n",
    "hosts": "127.0.0.1 localhost noria\n::1 localhost\n",
}
SCRATCH: Final = {"work": WORK, "tmp": "/tmp", "home": HOME}
"""The writable folders: their names in a jail's folder, and their paths in the jail."""
CONDA: Final = "/packages/conda"
"""The prefix of a call's conda environment."""
CPU_LIST: Final = "/proc/cpuinfo"
DATA: Final = "/data"
"""A service's working folder."""
VENV: Final = f"{OWN}/venv"
"""A service's virtual environment."""
_DESCRIBE: Final = (
    "import json, sys; v = sys.version_info; "
    "print(json.dumps([v[0], v[1], sys.abiflags, sys._base_executable, sys.base_prefix]))"
)


def site_folder(index: int) -> str:
    """Return where a service sees a folder of packages. By this name, Streamlit knows it is installed."""
    return f"/packages/{index}/site-packages"


@dataclass(frozen=True, slots=True)
class Python:
    """An interpreter outside any virtual environment, with a version such as ``3.12``."""

    version: str
    program: Path
    prefix: Path

    @classmethod
    def find(cls, program: Path | None) -> Python:
        """Describe the interpreter behind a program, or that of this process. May raise `ValueError`."""
        facts = [*sys.version_info[:2], sys.abiflags, vars(sys)["_base_executable"], sys.base_prefix]
        try:
            if program is not None:
                command = [str(program), "-I", "-c", _DESCRIBE]
                facts = json.loads(subprocess.run(command, capture_output=True, timeout=30).stdout)
            major, minor, flags, base, prefix = facts
            if (major, minor) >= (3, 11):
                version = f"3.{minor}t" if "t" in flags else f"3.{minor}"
                return cls(version, Path(base).resolve(), Path(prefix).resolve())
        except (OSError, ValueError, TypeError, subprocess.TimeoutExpired):
            pass
        raise ValueError(f"{program} is not Python 3.11 or later: give --native-python an interpreter's path")


@dataclass(frozen=True, slots=True)
class JailMount:
    """A further file or folder of the machine, and its `place` in a jail.

    If it `is_link`, the place gets a link instead, and `source` is a path in the jail.
    """

    source: Path
    place: str
    is_writable: bool = False
    is_link: bool = False


@dataclass(frozen=True, slots=True)
class JailConda:
    """A conda environment: its `prefix` on the machine, and what a jail gets with it.

    `search` are the first folders of ``PATH``, and `programs` the names in them. Only the call's processes
    get the `variables`, which replace its own. With `needs_cuda`, a package depends on NVIDIA's driver.
    """

    prefix: Path
    search: Sequence[str]
    programs: frozenset[str]
    variables: Mapping[str, str]
    needs_cuda: bool

    def has_program(self, name: str) -> bool:
        """Return whether a name or a path in the jail is that of one of its programs."""
        folder, _, program = name.rpartition("/")
        return program in self.programs and (name == program or folder in self.search)


class View:
    """The folders and interpreters of this machine that jails may read, and the options that mount them.

    An interpreter that does not start, or that is removed later, leaves the others working.

    Raises
    ------
    ValueError
        If a folder is missing, or contains a home folder or one of `hidden`.
    """

    def __init__(self, paths: Sequence[Path], pythons: Sequence[Path], hidden: Sequence[Path]) -> None:
        self.own = Python.find(None)
        self.pythons = {self.own.version: self.own}
        self._broken: list[Path] = []
        for program in pythons:
            try:
                python = Python.find(program)
                self.pythons[python.version] = python
            except ValueError:
                self._broken.append(program)
        paths = [Path(os.path.normpath(path.absolute())) for path in paths]
        homes = [
            os.environ.get("HOME") or "/home",
            "/root",
            *(u.pw_dir for u in pwd.getpwall() if u.pw_uid >= 1000),
        ]
        private = [Path(os.path.realpath(path)) for path in (*map(str, hidden), "/home", *homes)]
        self._system = [Path(path) for path in SYSTEM if Path(path).exists()]
        self._added = [*paths, *(python.prefix for python in (self.own, *self.pythons.values()))]
        for folder in (*self._system, *self._added):
            for secret in private:
                if secret.is_relative_to(folder.resolve()):
                    raise ValueError(
                        f"native calls cannot get {folder}, because they could then read {secret}: "
                        "keep programs in a folder without keys or home folders"
                    )
        for folder in paths:
            if not folder.is_dir():
                raise ValueError(f"{folder} is not a folder: correct --native-path")
            real = folder.resolve()
            if real == Path("/tmp") or any(p.is_relative_to(r) for p in (folder, real) for r in RESERVED):
                raise ValueError(f"native calls cannot get {folder}: move the programs, for example to /opt")
        self._paths = paths
        self._highest_free = lru_cache(256)(self._find_highest_free)
        self._libraries = {one: self._libraries_of(one) for one in {self.own, *self.pythons.values()}}
        self._search = [str(path / "bin" if (path / "bin").is_dir() else path) for path in paths]
        self._search += "/usr/local/bin", "/usr/bin", "/bin", str(self.own.program.parent)
        # NVIDIA installs its compiler there, and leaves it to each user to extend the PATH.
        self._search += [CUDA_PROGRAMS] if Path(CUDA_PROGRAMS).is_dir() else []

    def versions(self) -> list[str]:
        """Return the versions of the Pythons that are still there."""
        return [version for version, python in self.pythons.items() if os.access(python.program, os.X_OK)]

    def python_problem(self) -> str:
        """Name the interpreters that have not started, with the remedy; empty if all have."""
        if not self._broken:
            return ""
        return (
            f"calls cannot use {', '.join(map(str, self._broken))}, which did not start as Python 3.11 or "
            "later: restore it and restart, or give --native-python its version instead"
        )

    def has_command(self, name: str) -> bool:
        """Return whether a jail finds this program. A relative path names one of the call's own files."""
        return ("/" in name and not name.startswith("/")) or self.find_command(name) is not None

    def find_command(self, name: str) -> str | None:
        """Return the path of one of the machine's own programs, if a jail finds it."""
        if "\0" in name or (found := shutil.which(name, path=":".join(self._search))) is None:
            return None
        folders = [form for f in (*self._system, *self._added) for form in (f, f.resolve())]
        forms = Path(os.path.normpath(found)), Path(found).resolve()
        return found if all(any(map(form.is_relative_to, folders)) for form in forms) else None

    def folders_below(self, place: str) -> list[Path]:
        """Return the added folders and interpreters that a mount at `place` would hide."""
        return [folder for folder in self._added if folder.is_relative_to(place)]

    def commands(self) -> set[str]:
        """Return the names of the programs on a jail's ``PATH``."""
        names = {path.name for folder in self._search for path in Path(folder).glob("*")}
        return set(filter(self.has_command, names))

    def options(
        self,
        folder: Path,
        python: Python | None,
        packages: Sequence[Path],
        cores: int,
        memory_bytes: int,
        gpus: Sequence[Gpu] = (),
        data: Path | None = None,
        link: str = "",
        outside: str = "",
        work: str = "",
        mounts: Sequence[JailMount] = (),
        conda: JailConda | None = None,
    ) -> list[str]:
        """Return the options for the jail in `folder`. Its packages appear as ``/packages/0`` and so on.

        A service has `data` as its working folder, and each folder of packages at its `site_folder`.
        `link` is a client's name for the working folder, which the jail gets if that name is free. Each line
        of `outside` has a further such name, a tab, and a path in that folder.

        `work` is a free path for the working folder. It is mounted only there, and ``/job`` is a link to it,
        because no file can be renamed between two mounts.

        The places of `mounts` must be free, and apart from the links.
        """
        words: list[object] = ["--unshare-all", "--unshare-user", "--disable-userns", "--cap-drop", "ALL"]
        words += "--uid", 1000, "--gid", 1000, "--hostname", "noria", "--as-pid-1"
        words += "--new-session", "--die-with-parent", "--clearenv", "--proc", "/proc", "--dev", "/dev"
        words += "--size", memory_bytes, "--tmpfs", "/dev/shm", "--ro-bind", folder / "own", OWN
        top = self.mount_point(work, outside, gpus)
        for name, path in SCRATCH.items():
            words += ("--symlink", work, WORK) if work and path == WORK else ("--bind", folder / name, path)
        # A call must not move or fill the folders that lead to a mount below /tmp.
        covers = {Path(*path.parts[:3]) for path in self._added if path.is_relative_to("/tmp")}
        lines = [at_own_path(line, work) for line in outside.split("\n")[:LINKS_MAX]]
        links = self._links([f"{link}\t", *lines], top, gpus)
        covered = top, *links, *(Path(mount.place) for mount in mounts)
        covers |= {Path(*path.parts[:3]) for path in covered if Path("/tmp") in path.parents[1:]}
        covers -= {Path(mount.place) for mount in mounts}
        for cover in covers:
            words += "--tmpfs", cover
        if work:
            words += "--bind", folder / "work", top
        # An interpreter may lie in a project, so these come first.
        for mount in mounts:
            kind = "--symlink" if mount.is_link else "--bind" if mount.is_writable else "--ro-bind"
            words += kind, mount.source, mount.place
        mounted: list[Path] = []
        gone = {python.prefix for python in self.pythons.values() if not os.access(python.prefix, os.F_OK)}
        for source in (*self._system, *sorted(set(self._added) - gone), *_settings()):
            if not any(map(source.is_relative_to, mounted)):
                mounted.append(source)
                is_link = source.parent == Path("/") and source in self._system and source.is_symlink()
                words += (
                    ("--symlink", source.readlink(), source) if is_link else ("--ro-bind", source, source)
                )
        places = [site_folder(n) if data else f"/packages/{n}" for n in range(len(packages))]
        for source, place in zip(packages, places, strict=True):
            words += "--ro-bind", source, place
        if conda:
            words += "--ro-bind", conda.prefix, CONDA
        if conda and conda.has_program("Rscript"):
            # R's detectCores() counts its lines, and reads no variable. Other jails keep the true list.
            words += "--ro-bind", folder / "own" / Path(CPU_LIST).name, CPU_LIST
        if data:
            words += "--bind", data, DATA
        words += jail_options(gpus)
        # A service's worker runs under the node's interpreter, whichever the service has.
        pythons = [python or self.own, *([self.own] if data else [])]
        if python is None and packages:
            # A command's virtual environment may have any of them.
            pythons += self.pythons.values()
        words += self._library_options(pythons)
        for name in ETC:
            words += "--symlink", f"{OWN}/{name}", f"/etc/{name}"
        # Blender prints an error in each call without it.
        words += "--symlink", "/proc/self/mounts", "/etc/mtab"
        words += "--symlink", f"{OWN}/files/.noria", "/.noria", "--chdir", DATA if data else top
        for free, target in links.items():
            words += "--symlink", target, free
        for fixed in (*covers, "/dev", "/"):
            words += "--remount-ro", fixed
        search = [f"{VENV}/bin"] if data else []
        search += [f"{OWN}/bin", *conda.search] if conda else []
        search += [f"{at}/bin" for at, one in zip(places, packages, strict=True) if (one / "bin").is_dir()]
        search += self._search if python is None else [str(python.program.parent), *self._search]
        variables = self._conda_variables(python, packages)
        variables |= {"PATH": ":".join(search), "HOME": HOME, "USER": "noria", "LANG": "C.UTF-8"}
        # Bytecode beside a sent module would return as a written file. With a folder for bytecode, Python
        # would ignore what pip has compiled.
        variables["PYTHONDONTWRITEBYTECODE"] = "1"
        # Forked workers share one hash seed, so they all list a set of strings in the same order. A service
        # keeps a random seed, which protects its dictionaries from the keys that visitors choose.
        if python is not None and data is None:
            variables["PYTHONHASHSEED"] = "0"
        for name, value in (variables | dict.fromkeys(THREAD_COUNTS, str(cores))).items():
            words += "--setenv", name, value
        return [str(word) for word in words]

    def mount_point(self, work: str, outside: str, gpus: Sequence[Gpu]) -> Path:
        """Return the working folder, or the highest free folder above `work` in which an outside path lies.

        Such a path then needs no link, which ``find`` and ``tar`` would not follow.
        """
        targets = (line.rpartition("\t")[2] for line in outside.split("\n")[:LINKS_MAX])
        levels = {int(found[1]) for found in map(LEVEL.match, targets) if found}
        parents = [parent for level, parent in enumerate(Path(work).parents, 1) if level in levels]
        free = (parent for parent in reversed(parents) if self.is_free(str(parent), gpus))
        return next(free, Path(work or WORK))

    def pythons_in(self, roots: Sequence[str]) -> set[Path]:
        """Return the interpreters' folders below a project's roots, as with Pixi. They lie over its view."""
        prefixes = {python.prefix for python in (self.own, *self.pythons.values())}
        return {prefix for prefix in prefixes if not set(map(str, prefix.parents)).isdisjoint(roots)}

    def highest_free(self, name: str, gpus: Sequence[Gpu], roots: Sequence[str]) -> str:
        """Return the highest of a stranger's path and its folders that is free for a project, or nothing."""
        return self._highest_free(name, tuple(gpus), tuple(roots))

    def _find_highest_free(self, name: str, gpus: tuple[Gpu, ...], roots: tuple[str, ...]) -> str:
        paths = (*reversed(Path(name).parents), name) if is_plain_path(name) else ()
        inside = self.pythons_in(roots)
        return next((path for path in map(str, paths) if self.is_free(path, gpus, inside)), "")

    def taken_output(self, call: Call, gpus: Sequence[Gpu]) -> str:
        """Return the path of an outside output that would lie in one of this machine's folders, if any."""
        outside = dict(call.env).get(OUTSIDE_VARIABLE, "")
        top = self.mount_point(call.folder, outside, gpus)
        lines = [at_own_path(line, call.folder) for line in outside.split("\n")[:LINKS_MAX]]
        reached = top, *self._links(lines, top, gpus)
        outputs = {name.removesuffix("/") for name in call.outputs}
        names = (name for name, _, target in (line.rpartition("\t") for line in lines) if target in outputs)
        return next((name for name in names if not any(map(Path(name).is_relative_to, reached))), "")

    def _links(self, lines: Sequence[str], top: Path, gpus: Sequence[Gpu]) -> dict[Path, Path]:
        """Return the target of each free name. None lies in another, so bubblewrap follows none of them."""
        links: dict[Path, Path] = {}
        for line in lines:
            name, _, below = line.rpartition("\t")
            target = f"{WORK}/{below}".removesuffix("/")
            if self.is_free(name, gpus) and _is_apart(name, (top, *links)) and is_plain_path(target):
                links[Path(name)] = Path(target)
        return links

    def is_free(self, name: str, gpus: Sequence[Gpu], ignored: Container[Path] = ()) -> bool:
        """Return whether a stranger's path is plain, and neither holds nor enters a mount or a link.

        Bubblewrap creates its folders while it still sees the machine, so it must follow nothing on the way.
        """
        if not is_plain_path(name) or name == "/tmp":
            return False
        drivers = (word for word in map(str, jail_options(gpus)) if word.startswith("/"))
        taken = map(Path, (*RESERVED, *SYSTEM, "/etc", *drivers))
        added = (path for path in self._added if path not in ignored)
        return _is_apart(name, (*taken, *added))

    def _libraries_of(self, python: Python) -> dict[str, Path]:
        extensions = sorted(python.prefix.glob(f"lib*/python{python.version}/lib-dynload/*.so"))
        # Some systems have both lib and lib64.
        extensions = [file for file in extensions if file.parent == extensions[0].parent]
        shown = [folder.resolve() for folder in (*self._system, *self._added)]
        try:
            return needed_libraries(python.program, extensions, shown)
        except (OSError, subprocess.TimeoutExpired) as error:
            raise ValueError(
                f"the libraries of {python.program} cannot be listed ({error}): check {VARIABLE}"
            ) from error

    def _library_options(self, pythons: Sequence[Python]) -> list[object]:
        """Return the options that let these interpreters find their libraries; none if they do so anyway."""
        words: list[object] = []
        search = []
        for index, python in enumerate(filter(self._libraries.get, dict.fromkeys(pythons))):
            search.append(f"{LIBRARIES}/{index}")
            for name, file in self._libraries[python].items():
                words += "--ro-bind", file, f"{search[-1]}/{name}"
        if search:
            # The site's own packages and programs may need more of the folders that the owner has lent.
            search += [str(one) for one in library_folders() if any(map(one.is_relative_to, self._added))]
            words += "--setenv", VARIABLE, ":".join(search)
        return words

    def _conda_variables(self, python: Python | None, packages: Sequence[Path]) -> dict[str, str]:
        """Return the paths that activation sets in the conda environments whose packages a call uses.

        Without ``PROJ_DATA``, for example, GDAL knows no coordinate system. Wheels bring their own data.
        """
        if python is None:
            prefixes = [self.own.prefix, *reversed(self._paths)]
        elif any(one.is_relative_to(python.prefix) or (one / SITES_FILE).exists() for one in packages):
            prefixes = [python.prefix]
        else:
            return {}
        variables: dict[str, str] = {}
        for prefix in prefixes:
            for script in sorted(prefix.glob("etc/conda/activate.d/*.sh")):
                with suppress(OSError):
                    lines = ACTIVATION.findall(script.read_text(errors="replace"))
                    variables |= {
                        name: str(prefix / path) for name, path in lines if (prefix / path).exists()
                    }
        return variables


def _is_apart(name: str, paths: Iterable[Path]) -> bool:
    return not any(path.is_relative_to(name) or Path(name).is_relative_to(path) for path in paths)


def at_own_path(line: str, work: str) -> str:
    """Return the line of an outside path's link, with the name that the path has as seen from `work`."""
    target = line.rpartition("\t")[2]
    if not work or not (found := LEVEL.match(target)):
        return line
    name = os.path.normpath(f"{work}/{'../' * int(found[1])}{target[found.end() :]}")
    return f"{name}\t{target}"


def _settings() -> list[Path]:
    """Return those of `SETTINGS` that exist, are no links, and that every user may read."""
    files = [file for pattern in SETTINGS for file in HOST_ETC.glob(pattern)]
    return [file for file in files if file.resolve() == file and file.stat().st_mode & stat.S_IROTH]
