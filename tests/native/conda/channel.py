"""Makes small conda packages, and serves their channel on loopback.

::

    with Channel(tmp_path / "channel") as channel:
        lock = (channel.add("hello", files={"bin/hello": "#!/bin/sh ..."}),)
        monkeypatch.setenv("NORIA_CONDA_CHANNELS", channel.option)
"""

import hashlib
import io
import json
import platform
import tarfile
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from noria.jail.conda.locks import NOARCH, SUBDIRS

SUBDIR = SUBDIRS.get(platform.machine(), "linux-64")
PLACEHOLDER = "/opt/anaconda1anaconda2anaconda3"
"""In a package's file, the installer replaces this with the prefix."""


def archive_of(index: dict, files: dict[str, str | bytes], links: dict[str, str]) -> bytes:
    """Return a ``.tar.bz2``. Files that begin with ``#!`` are executable."""
    contents = {path: data.encode() if isinstance(data, str) else data for path, data in files.items()}
    paths = [{"_path": path, "path_type": "softlink"} for path in links]
    for path, data in contents.items():
        entry = {"_path": path, "path_type": "hardlink", "size_in_bytes": len(data)}
        entry["sha256"] = hashlib.sha256(data).hexdigest()
        if PLACEHOLDER.encode() in data:
            entry |= {"prefix_placeholder": PLACEHOLDER, "file_mode": "text"}
        paths.append(entry)
    info = {"info/index.json": index, "info/paths.json": {"paths": paths, "paths_version": 1}}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:bz2") as archive:
        for path, target in links.items():
            member = tarfile.TarInfo(path)
            member.type, member.linkname = tarfile.SYMTYPE, target
            archive.addfile(member)
        for path, data in ({path: json.dumps(one).encode() for path, one in info.items()} | contents).items():
            member = tarfile.TarInfo(path)
            member.size, member.mode = len(data), 0o755 if data.startswith(b"#!") else 0o644
            archive.addfile(member, io.BytesIO(data))
    return packed.getvalue()


class _Handler(SimpleHTTPRequestHandler):
    def do_GET(self):
        self.server.channel.requests.append(self.path)
        self.server.channel.on_request(self)
        super().do_GET()

    def log_message(self, *_):
        pass


class Channel:
    """A channel in a new folder. `option` is its entry for ``--native-conda`` and ``NORIA_CONDA_CHANNELS``.

    `requests` has the path of each GET. `on_request` gets its handler first, and may block.
    """

    def __init__(self, folder: Path, name: str = "tiny") -> None:
        self.name = name
        self.folder = folder / name
        self.requests: list[str] = []
        self.on_request = lambda handler: None
        self._records: dict[str, dict] = {subdir: {} for subdir in (NOARCH, *SUBDIRS.values())}
        self._write_index()
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), partial(_Handler, directory=str(folder)))
        self._server.channel = self
        self._server.handle_error = lambda *_: None
        self.url = f"http://127.0.0.1:{self._server.server_port}/{name}"
        self.option = f"{name}={self.url}"
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    @property
    def downloads(self) -> list[str]:
        """The names of the archives that were asked for."""
        return [path.rpartition("/")[2] for path in self.requests if path.endswith(".tar.bz2")]

    def add(
        self, name, version="1.0", *, files=None, links=None, depends=(), post_link="", activate="",
        subdir=SUBDIR, **fields,
    ) -> str:  # fmt: skip
        """Publish a package, and return its line for a lock. By default, ``bin/NAME`` prints "NAME VERSION".

        `post_link` and `activate` are shell scripts. `fields` go into its ``index.json``.
        """
        files = {f"bin/{name}": f"#!/bin/sh\necho {name} {version}\n"} if files is None else dict(files)
        if post_link:
            files[f"bin/.{name}-post-link.sh"] = post_link
        if activate:
            files[f"etc/conda/activate.d/{name}.sh"] = activate
        index = {"name": name, "version": version, "build": "0", "build_number": 0, "subdir": subdir}
        index |= {"depends": list(depends)} | ({"noarch": "generic"} if subdir == NOARCH else {}) | fields
        data = archive_of(index, files, links or {})
        file = f"{name}-{version}-{index['build']}.tar.bz2"
        (self.folder / subdir / file).write_bytes(data)
        sha256 = hashlib.sha256(data).hexdigest()
        md5 = hashlib.md5(data).hexdigest()
        self._records[subdir][file] = index | {"sha256": sha256, "md5": md5, "size": len(data)}
        self._write_index()
        return f"{self.name}/{subdir}/{file}#{sha256}"

    def _write_index(self) -> None:
        for subdir, records in self._records.items():
            (self.folder / subdir).mkdir(parents=True, exist_ok=True)
            index = {"info": {"subdir": subdir}, "packages": records, "packages.conda": {}}
            (self.folder / subdir / "repodata.json").write_text(json.dumps(index))
