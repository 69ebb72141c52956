"""Builds folders, manifests and outputs for tests."""

from collections.abc import Iterable, Mapping
from pathlib import Path

from hypothesis import strategies as st

from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import BlobId, blob_id

SMALL_CHUNK = 4096

NAMES = [b"a", b"b", b"a.b", b"a b", "é".encode(), b"x" * 255, b"tmp", b"dev", b".", b"..", b"", b"x" * 256]
PATHS = st.builds(
    lambda names, end: b"/".join(names) + end,
    st.lists(
        st.sampled_from(NAMES[:6] * 6 + NAMES + [b"\0", b"\xff", b"\xed\xa0\x80"]), min_size=1, max_size=3
    ),
    st.sampled_from([b"", b"", b"", b"/"]),
)


def source_of(root: Path, files: Mapping[str, bytes], chunk_bytes: int = SMALL_CHUNK) -> FolderSource:
    """Write files below `root` and return their folder."""
    entries = []
    places: dict[BlobId, tuple[Path, int]] = {}
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)
        offsets = range(0, len(content), chunk_bytes)
        chunks = tuple(blob_id(content[at : at + chunk_bytes]) for at in offsets)
        places.update((chunk, (root / name, at)) for chunk, at in zip(chunks, offsets, strict=True))
        entries.append(Entry(name, len(content), chunks))
    return FolderSource(Folder(entries, chunk_bytes), places)


def raw_entry(path: bytes, size: int = 0, ids: bytes = b"") -> bytes:
    return len(path).to_bytes(2, "little") + path + size.to_bytes(8, "little") + ids


def raw_manifest(*entries: bytes, chunk_bytes: int = SMALL_CHUNK, salt: bytes = b"") -> bytes:
    return b"".join(
        (b"noria/manifest/1", chunk_bytes.to_bytes(4, "little"), bytes([len(salt)]), salt, *entries)
    )


def raw_output(stdout: bytes, files: Iterable[tuple[bytes, bytes]] = ()) -> bytes:
    parts = [len(stdout).to_bytes(4, "little"), stdout]
    for path, content in files:
        parts += len(path).to_bytes(2, "little"), path, len(content).to_bytes(4, "little"), content
    return b"".join(parts)


@st.composite
def damaged(draw: st.DrawFn, originals: st.SearchStrategy[bytes]) -> bytes:
    """Bytes of which one stretch may be replaced."""
    data = draw(originals)
    if draw(st.booleans()):
        return data
    at = draw(st.integers(0, len(data)))
    return data[:at] + draw(st.binary(max_size=2)) + data[at + draw(st.sampled_from([0, 1, 2, 9999])) :]


@st.composite
def manifests(draw: st.DrawFn) -> bytes:
    """Manifests that are valid or nearly so."""
    paths = draw(st.lists(PATHS, max_size=4))
    entries = []
    for path in sorted(paths) if draw(st.integers(0, 9)) else paths:
        size = draw(st.sampled_from([0, 0, 0, 1, 4095, 4096, 4097, 8192]))
        ids = b"".join(bytes([draw(st.integers(0, 5))]) * 32 for _ in range(0, size, SMALL_CHUNK))
        entries.append(raw_entry(path, size, ids))
    return raw_manifest(*entries, salt=draw(st.binary(max_size=2)))


def _files(count: int, form: bytes = b"%05d") -> list[bytes]:
    return [raw_entry(form % number) for number in range(count)]


def _large(size: int) -> bytes:
    ids = bytes(32) * (size >> 20) + b"\1" * 32 * bool(size % (1 << 20))
    return raw_manifest(raw_entry(b"a", size, ids), chunk_bytes=1 << 20)


def _long(salt: int) -> bytes:
    entries = _files(2047, (b"x" * 255 + b"/") * 15 + b"%0246d")
    return raw_manifest(*entries, raw_entry((b"y" * 255 + b"/") * 15 + b"y" * 225), salt=bytes(salt))


DEEP = (b"x" * 127 + b"/") * 32
VALID = {
    "empty": raw_manifest(),
    "salt": raw_manifest(salt=bytes(255)),
    "a name between a directory and its children": raw_manifest(*map(raw_entry, [b"a.b", b"a/b", b"a0"])),
    "reserved names further down": raw_manifest(*map(raw_entry, [b"a/dev/", b"a/tmp", b"tmp2"])),
    "longest path": raw_manifest(raw_entry(DEEP)),
    "most files and nodes": raw_manifest(*_files(16_384, b"%05d/a")),
    "most bytes": _large(900 << 20),
    "longest manifest": _long(0),
}
INVALID = {
    "nothing": b"",
    "another tag": raw_manifest().replace(b"/1", b"/2"),
    **{f"chunks of {size}": raw_manifest(chunk_bytes=size) for size in (0, 2048, 5000, 2 << 20)},
    "short salt": raw_manifest(salt=b"abc")[:-1],
    "trailing byte": raw_manifest(b"\0"),
    "missing id": raw_manifest(raw_entry(b"a", 4097, bytes(32))),
    "huge size": raw_manifest(raw_entry(b"a", 2**64 - 1)),
    "directory with a size": raw_manifest(raw_entry(b"a/", 1, bytes(32))),
    "one id with two sizes": raw_manifest(raw_entry(b"a", 4097, bytes(64))),
    **{
        repr(paths)[:40]: raw_manifest(*map(raw_entry, paths))
        for paths in (
            *([path] for path in (b"", b"/", b"/a", b"a//b", b"a//", b".", b"a/../b", b"a\0", b"\xff")),
            *([path] for path in (b"\xed\xa0\x80", b"y" * 256, DEEP + b"a", b"tmp", b"tmp/", b"dev/null")),
            *([b"a", b"a"], [b"b", b"a"], [b"a", b"a/"], [b"a", b"a.b", b"a/b"], [b"a/", b"a/b"]),
        )
    },
    "too many files": raw_manifest(*_files(16_385)),
    "too many nodes": raw_manifest(*_files(16_383, b"%05d/a"), raw_entry(b"a/b/c")),
    "too many bytes": _large((900 << 20) + 1),
    "too long": _long(1),
}
