"""What becomes of the files that .gitignore lists, and of an entry that an update omits."""

import pytest

from noria.hosting.client.ignored import ignored_files
from noria.hosting.client.kept_options import KeptOptions
from noria.hosting.client.packing import pack


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def sent(packed):
    return {entry.path[4:] for entry in packed.version.entries if entry.path.startswith("app/")}


@pytest.mark.parametrize(
    ("rules", "ignored"),
    [
        ("*.log\n!a.log", "d/e/b.log"),
        ("/site/a.log", "a.log"),
        ("e/\n!b.log", "d/e/b.log"),
        ("site/**/b.*", "d/e/b.log"),
        ("site/d/**", "d/a.log d/e/b.log"),
        ("#x\n\\#x  \r\n", "#x"),
        ("a.log\\\n!\n[z-a]\nb.log", "d/e/b.log"),
        ("site/\nsite/*\nsite/**\n*", ""),
    ],
)
def test_the_rules_of_the_repository_count_unless_they_list_the_whole_folder(tmp_path, rules, ignored):
    write(tmp_path, {".git": "", ".gitignore": rules})
    assert ignored_files(tmp_path / "site", ["#x", "a.log", "d/a.log", "d/e/b.log", "e"]) == ignored.split()


def test_a_site_publishes_its_ignored_files_with_a_warning(tmp_path):
    write(tmp_path, {"index.html": "", "out/7.js": "", ".gitignore": "out/"})
    packed = pack(str(tmp_path))
    assert sent(packed) == {"index.html", "out/7.js"}
    assert "publishes them to everybody: out/7.js" in "".join(packed.lines)
    assert "warning" not in "".join(pack(str(tmp_path), sends_ignored=True).lines)


def test_a_local_network_in_the_folder_is_left_out(tmp_path):
    network = {f"net/{name}": "" for name in ("network.json", "chain.json", "node-1.toml", "password")}
    write(tmp_path, {"index.html": "", "data/network.json": "", **network})
    packed = pack(str(tmp_path))
    assert sent(packed) == {"index.html", "data/network.json"}
    assert "left out: net" in packed.lines


def test_an_application_gets_its_ignored_files_with_a_warning(tmp_path):
    write(tmp_path, {"app.py": "", "seed.db": "", ".gitignore": "*.db"})
    assert "warning: .gitignore lists these files, but they are sent: seed.db" in pack(str(tmp_path)).lines


def test_an_entry_stays_while_its_module_does(tmp_path):
    write(tmp_path, {"app.py": "", "guarded.py": ""})
    first = pack(str(tmp_path), entry="guarded")
    kept = KeptOptions.of_sandboxed(first.version, first.read)
    assert pack(str(tmp_path), kept=kept).version.entries == first.version.entries
    assert pack(str(tmp_path), kept=kept.without(["entry"])).settings.entry == "app"
    assert pack(str(tmp_path / "app.py"), kept=kept).settings.entry == "app"
