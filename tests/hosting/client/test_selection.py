"""Which files `deploy` sends of an application or a site, and what becomes of an omitted entry."""

from pathlib import Path

import pytest

from noria.hosting.client.kept_options import KeptOptions
from noria.hosting.client.packing import pack
from noria.hosting.version import CannotHost
from tests.client.files.repositories import TOKEN, git, repository, write


def sent(packed):
    return {entry.path[4:] for entry in packed.version.entries if entry.path.startswith("app/")}


@pytest.mark.parametrize("has_repository", [True, False])
def test_a_site_publishes_only_the_ignored_files_that_are_named(tmp_path, monkeypatch, has_repository):
    site = tmp_path / "site"
    files = dict.fromkeys(["index.html", "notes.txt", "out/index.html", "out/notes.txt"], "")
    write(site, files | {".gitignore": "out/\nnotes.txt"})
    if has_repository:
        git(site, "init")
    assert sent(pack(str(site))) == {"index.html"}
    monkeypatch.chdir(site)
    assert pack(".").lines[3].endswith("--send-ignored: notes.txt, out")
    assert sent(pack("out")) == {"index.html", "notes.txt"}
    assert sent(pack(".", named=["out"])) == files.keys() - {"notes.txt"}
    assert sent(pack(".", sends_ignored=True)) == files.keys()


def test_a_site_inside_a_project_publishes_no_ignored_file_unasked(tmp_path, monkeypatch):
    files = dict.fromkeys(["site/index.html", "site/drafts/a.html", "site/build/a.js"], "")
    repository(tmp_path, files | {".gitignore": "drafts/\nbuild/"})
    monkeypatch.chdir(tmp_path)
    with pytest.raises(CannotHost, match=r"git ignores drafts/a\.html, which the site would publish"):
        pack("site", named=["site/build"])
    everything = {name.removeprefix("site/") for name in files}
    assert sent(pack("site", named=["site/build", "site/drafts/a.html"])) == everything
    assert sent(pack("site", sends_ignored=True)) == everything


@pytest.mark.parametrize("has_repository", [True, False])
def test_drafts_stay_without_a_repository_and_beside_a_page_that_is_tracked_by_force(
    tmp_path, monkeypatch, has_repository
):
    files = dict.fromkeys(["web/site/index.html", "web/site/drafts/a.html"], "")
    write(tmp_path, files | {".gitignore": "site/" if has_repository else "drafts/"})
    if has_repository:
        git(tmp_path, "init")
        git(tmp_path, "add", "--force", "web/site/index.html")
    monkeypatch.chdir(tmp_path)
    with pytest.raises(CannotHost, match=r"git ignores drafts/a\.html, which the site would publish"):
        pack("web/site")


def test_a_list_that_covers_the_whole_project_does_not_make_drafts_a_build(tmp_path, monkeypatch):
    files = dict.fromkeys(["web/site/index.html", "web/site/drafts/a.html"], "")
    write(tmp_path, files | {".gitignore": "*", "web/.gitignore": "drafts/"})
    monkeypatch.chdir(tmp_path / "web")
    with pytest.raises(CannotHost, match=r"git ignores drafts/a\.html, which the site would publish"):
        pack("site")


def test_a_build_whose_files_are_all_ignored_is_published(tmp_path, monkeypatch):
    write(tmp_path, {"dist/index.html": "", "dist/js/app.js": "", ".gitignore": "dist/*"})
    git(tmp_path, "init")
    monkeypatch.chdir(tmp_path)
    assert {"index.html", "js/app.js"} <= set(sent(pack("dist")))


def test_the_entries_of_noriaignore_are_never_published(tmp_path, monkeypatch):
    write(tmp_path, {"site/index.html": "", "site/drafts/a.html": "", ".noriaignore": "drafts/"})
    monkeypatch.chdir(tmp_path)
    packed = pack("site", sends_ignored=True)
    assert sent(packed) == {"index.html"}
    assert "the entries of .noriaignore stay here: drafts" in packed.lines
    for target, named in ("site", ["site/drafts/a.html"]), ("site/drafts", []):
        with pytest.raises(CannotHost, match=r"it is listed in .*take it off that list"):
            pack(target, named=named)


def test_a_file_with_a_secret_of_the_environment_must_be_named(tmp_path, monkeypatch):
    monkeypatch.setenv("API_KEY", "9f8e7d6c5b4a")
    write(tmp_path, {"index.html": "", "app.js": "fetch('/?key=9f8e7d6c5b4a')"})
    with pytest.raises(CannotHost, match=r"app\.js.*the value of your variable API_KEY"):
        pack(str(tmp_path))
    assert sent(pack(str(tmp_path), named=[str(tmp_path / "app.js")])) == {"index.html", "app.js"}


def test_a_script_brings_no_ignored_neighbours(tmp_path, monkeypatch):
    files = dict.fromkeys(["static/a.css", "static/a.csv", "seed.db", "other.txt", ".well-known/a"], "")
    repository(tmp_path, files | {"app.py": "", ".gitignore": "*.csv\n*.db\napp.py"})
    monkeypatch.chdir(tmp_path)
    assert sent(pack("app.py")) == {"app.py", "static/a.css"}
    assert sent(pack("app.py", named=["seed.db"])) == {"app.py", "static/a.css", "seed.db"}


def test_a_token_and_a_link_that_leaves_must_be_named(tmp_path, monkeypatch):
    write(tmp_path, {"store/a": "", "site/index.html": "", "site/js/a.js": TOKEN, "site/b": Path("../store")})
    monkeypatch.chdir(tmp_path)
    with pytest.raises(CannotHost, match="leaves its folder; name it in --files"):
        pack("site")
    with pytest.raises(CannotHost, match=r"js/a\.js.*GitHub token.*very file in --files"):
        pack("site", named=["site/b", "site/js"])
    assert sent(pack("site", named=["site/b", "site/js/a.js"])) == {"index.html", "js/a.js", "b/a"}
    with pytest.raises(CannotHost, match="only this folder is sent"):
        pack("site", named=["store"])


def test_a_local_network_in_the_folder_is_left_out(tmp_path):
    network = {f"net/{name}": "" for name in ("network.json", "chain.json", "node-1.toml", "password")}
    write(tmp_path, {"index.html": "", "data/network.json": "", **network})
    packed = pack(str(tmp_path))
    assert sent(packed) == {"index.html", "data/network.json"}
    assert "left out: net" in packed.lines


def test_an_entry_stays_while_its_module_does(tmp_path):
    write(tmp_path, {"app.py": "", "guarded.py": ""})
    first = pack(str(tmp_path), entry="guarded")
    kept = KeptOptions.of_sandboxed(first.version, first.read)
    assert pack(str(tmp_path), kept=kept).version.entries == first.version.entries
    assert pack(str(tmp_path), kept=kept.without(["entry"])).settings.entry == "app"
    assert pack(str(tmp_path / "app.py"), kept=kept).settings.entry == "app"
