"""Import whole packages inside a runtime. Unit ids depend on the text and line number of `mount`."""

from typing import Any


def mount(bundle: bytes) -> None:
    """Make the modules, data files and metadata in a zip archive available below ``/sent``."""
    import builtins
    import io
    import os
    import stat
    import sys
    import zipfile
    from importlib.machinery import SourceFileLoader
    from importlib.util import spec_from_file_location

    root = "/sent/"
    if any(getattr(finder, "root", None) == root for finder in sys.meta_path):
        return
    archive = zipfile.ZipFile(io.BytesIO(bundle))
    archive.filename = root
    names = dict.fromkeys(archive.namelist())
    # Two versions of one package must not mix.
    loaded = set(sys.modules)

    class Loader(SourceFileLoader):
        def get_data(self, path: str) -> bytes:
            with open(path, "rb") as file:  # noqa: PTH123
                return file.read()

        def path_stats(self, path: str) -> Any:
            raise OSError("bytecode is not cached")

        def get_resource_reader(self, name: object = None) -> Any:
            return self

        def files(self) -> Any:
            return zipfile.Path(archive, self.path.removeprefix(root)).parent

    class Finder:
        def __init__(self) -> None:
            self.root = root

        def find_spec(self, name: str, path: object = None, target: object = None) -> Any:
            stem = name.replace(".", "/")
            if name.partition(".")[0] in loaded:
                return None
            for file in (f"{stem}/__init__.py", f"{stem}.py"):
                if file in names:
                    return spec_from_file_location(name, root + file, loader=Loader(name, root + file))
            if f"{stem}/" not in names:
                return None
            from importlib.machinery import ModuleSpec

            return ModuleSpec(name, None, is_package=True)

        def find_distributions(self, context: Any) -> Any:
            from importlib.metadata import PathDistribution

            wanted = (context.name or "").lower().replace("-", "_").replace(".", "_")
            for name in names:
                if name.endswith(".dist-info/") and wanted in ("", name.partition(".")[0]):
                    folder: Any = zipfile.Path(archive, name)
                    yield PathDistribution(folder)

    def redirect(usual: Any, keyword: str, ours: Any) -> Any:
        def call(*positional: Any, **named: Any) -> Any:
            path = positional[0] if positional else named.get(keyword)
            if not isinstance(path, str | os.PathLike) or not str(path).startswith(root):
                return usual(*positional, **named)
            name = os.path.normpath(path).removeprefix(root)
            for found in (name, f"{name}/"):
                if found in names:
                    return ours(found, *positional[1:], **named)
            return usual(*positional, **named)

        return call

    def read(name: str, mode: str = "r", buffering: int = -1, *text: Any, **named: Any) -> Any:
        if name.endswith("/") or mode.strip("rbt"):
            raise PermissionError(f"{root}{name}: a unit can only read the files of a package")
        data = io.BytesIO(archive.read(name))
        options = {key: named[key] for key in ("encoding", "errors", "newline") if key in named}
        return data if "b" in mode else io.TextIOWrapper(data, *text[:3], **options)

    def status(name: str, **_: Any) -> Any:
        mode = stat.S_IFDIR | 0o555 if name.endswith("/") else stat.S_IFREG | 0o444
        return os.stat_result((mode, 0, 0, 1, 0, 0, archive.getinfo(name).file_size, 0, 0, 0))

    def children(name: str, **_: Any) -> list[str]:
        return [child.name for child in zipfile.Path(archive, name).iterdir()]

    builtins.open = io.open = redirect(io.open, "file", read)
    os.stat, os.listdir = redirect(os.stat, "path", status), redirect(os.listdir, "path", children)
    sys.meta_path.insert(0, Finder())
