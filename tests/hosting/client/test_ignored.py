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
        ("site/\nsite/*\nsite/**\n*", ""),
    ],
)
def test_the_rules_of_the_repository_count_unless_they_list_the_whole_folder(tmp_path, rules, ignored):
    write(tmp_path, {".git": "", ".gitignore": rules})
    assert ignored_files(tmp_path / "site", ["#x", "a.log", "d/a.log", "d/e/b.log", "e"]) == ignored.split()


def test_a_site_publishes_an_ignored_file_only_if_it_links_to_it(tmp_path):
    built = {"index.html": '<link href="/out/a.css?1">', "out/a.css": "url(b%20c.png)", "out/b c.png": ""}
    write(tmp_path, {**built, "pay.csv": "", ".gitignore": "out/\n*.csv"})
    packed = pack(str(tmp_path))
    assert sent(packed) == set(built)
    assert "pay.csv. --send-ignored publishes them" in "".join(packed.lines)
    assert sent(pack(str(tmp_path), sends_ignored=True)) == {*built, "pay.csv"}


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
