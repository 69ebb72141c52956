"""``files=["hf://name"]`` gives native calls a model from Hugging Face's cache."""

import json
import os
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path

import pytest

from noria import NativeExecutor, RunChanged
from noria.client.files.errors import FileNotSent
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.hub.advice import LOOKUPS_MAX, SHOWN_MAX, model_advice
from noria.client.files.hub.cache import LIBRARY_VARIABLES
from noria.client.files.inputs import snapshot
from noria.client.files.inputs.trees import amount_of, scan
from noria.functions.capture.analysis.libraries import is_without_state
from noria.functions.capture.origins import CannotTravel
from noria.native import local
from tests.cli.command import noria
from tests.native.hub.hub_cache import FIRST, SECOND, SENT, TINY, download, empty_cache, load, write  # noqa: F401
from tests.native.jails import require_jail


def models(*names, **options):
    return ExecutorFiles(names, keeps_tmp=True, **options).models()


def contents(*names):
    source = models(*names).source
    return sorted(b"".join(map(source.read, one.chunks)).decode() for one in source.folder.entries)


def test_only_the_named_revisions_are_sent(cache):
    download(cache)
    download(cache, "second", SECOND, "refs/pr/1")
    download(cache, "other", folder="models--gpt2")
    write(cache / "models--lab--tiny/blobs/c.incomplete", "half")
    assert contents(TINY) == [FIRST, "first"]
    assert contents(f"{TINY}@refs/pr/1") == [SECOND, "second"]
    assert contents(TINY, f"{TINY}@{SECOND}", "hf://gpt2") == [FIRST, FIRST, "first", "other", "second"]


def test_an_address_names_the_kind_of_its_repository(cache):
    download(cache)
    assert contents("hf://models/lab/tiny@main") == [FIRST, "first"]
    for name in "hf://datasets/squad", "hf://datasets/lab/tiny":
        with pytest.raises(ValueError, match="only models, and no datasets"):
            models(name)


def test_a_download_in_the_script_is_no_change_to_the_library():
    assert is_without_state("huggingface_hub.snapshot_download")
    assert not is_without_state("huggingface_hub.set_client_factory")


def test_a_pinned_revision_needs_a_name_only_among_several(cache):
    download(cache, ref="v1")
    assert contents(TINY) == [FIRST, "first"]
    download(cache, "second", SECOND, "v2")
    with pytest.raises(CannotTravel, match=f"{TINY}@{SECOND}"):
        models(TINY)


@pytest.mark.parametrize("name", ["HF_HOME", "HF_HUB_CACHE", "HUGGINGFACE_HUB_CACHE", *LIBRARY_VARIABLES])
def test_a_variable_moves_the_cache(name, tmp_path, monkeypatch):
    download(tmp_path / "hub")
    monkeypatch.setenv(name, str(tmp_path if name == "HF_HOME" else tmp_path / "hub"))
    assert "first" in contents(TINY)


def test_two_caches_must_agree(cache, tmp_path, monkeypatch):
    download(cache)
    download(tmp_path, "second", SECOND)
    monkeypatch.setenv("SENTENCE_TRANSFORMERS_HOME", str(tmp_path))
    with pytest.raises(CannotTravel, match="different revisions"):
        models(TINY)


def test_shared_blobs_and_plain_files_are_sent_but_no_stray_hidden_file(cache):
    snapshot = download(cache)
    blob = (snapshot / "weights").resolve()
    blob.unlink()
    blob.symlink_to(write(cache / "blobs/cd/cdef", "shared"))
    write(snapshot / ".gitattributes", "plain")
    write(snapshot / ".env", "secret")
    listing = json.dumps({"files": {".gitattributes": {}}})
    write(cache / f"models--lab--tiny/trees/{FIRST}.json", listing)
    assert contents(TINY) == [FIRST, "plain", "shared", listing]


@pytest.mark.parametrize("link", [f"snapshots/{FIRST}/weights", "blobs/*"])
def test_no_link_leads_to_the_token(cache, link):
    snapshot = download(cache)
    (path,) = cache.glob(f"*/{link}")
    path.unlink()
    path.symlink_to(cache.parent / "token")
    with pytest.raises(CannotTravel, match="neither a file nor a link"):
        models(TINY)
    for given in (snapshot, snapshot / "weights", snapshot / "../../../../token", cache):
        with pytest.raises(CannotTravel, match=r"hidden|leaves"):
            scan(given, Path.cwd(), 1000)


def test_refusals_say_what_to_do(cache):
    snapshot = download(cache)
    with pytest.raises(CannotTravel, match=f'`hf download tiny`.*"{TINY}"'):
        models("hf://tiny")
    with pytest.raises(CannotTravel, match="one format of the weights"):
        models(TINY, bytes_max=10)
    with pytest.raises(ValueError, match="use NativeExecutor"):
        ExecutorFiles([TINY])
    for name in ("hf://", "hf://../token", f"{TINY}/weights", f"{TINY}@../../../token"):
        with pytest.raises(ValueError, match="not a whole model"):
            models(name)
    for lost in ((snapshot / "weights").resolve(), snapshot / "weights"):
        lost.unlink()
        with pytest.raises(CannotTravel, match="`hf download lab/tiny`"):
            models(TINY)


def test_bookkeeping_changes_no_folder_and_calls_still_share_units(cache):
    files = ExecutorFiles([TINY], keeps_tmp=True)
    download(cache)
    before = files.models()
    write(cache / f"models--lab--tiny/.no_exist/{FIRST}/adapter.json")
    write(cache / ".locks/models--lab--tiny/a.lock")
    assert files.models() is before
    assert files.call(None, calls=2)[2].source is None


def test_a_linked_file_counts_once():
    download(Path("copy"))
    assert amount_of([scan(Path("copy"), Path.cwd(), 1000)]) == "3 files, 45 bytes"


def test_advice_omits_files_that_the_hub_lacks_and_is_bounded(cache):
    download(cache)
    sent = models(TINY).revisions
    sought = [f"{SENT}/snapshots/{FIRST}/modules.json"]
    assert "'modules.json' of hf://lab/tiny," in model_advice(sought, sent)[0]
    optional = [f"{SENT}/snapshots/{FIRST}/adapter.json"]
    assert model_advice(optional, sent) == []
    assert "'adapter.json'" in model_advice(optional, sent, has_failed=True)[0]
    flood = [f"{SENT}{number}" for number in range(LOOKUPS_MAX)]
    assert len(model_advice(flood + sought, sent)) == SHOWN_MAX
    write(cache / f"models--lab--tiny/.no_exist/{FIRST}/modules.json")
    harmless = [f"{SENT}/refs/{FIRST}", f"{SENT}/snapshots/{FIRST}/additional_chat_templates"]
    assert model_advice(sought + harmless, sent) == []
    assert "'adapter.json'" in model_advice(optional, sent)[0]
    assert f'files=["{TINY}@v2"]' in model_advice([f"{SENT}/refs/v2"], sent)[0]


@pytest.mark.long
def test_a_harmless_miss_does_not_hide_a_missing_pooling(cache):
    require_jail()
    download(cache)
    names = "models--other/refs/main", f"models--lab--tiny/snapshots/{FIRST}/modules.json"

    def look():
        return any(Path(os.environ["HF_HUB_CACHE"], name).exists() for name in names)

    warned = pytest.warns(FileNotSent, match=r"the model other.*\n.*'modules\.json'")
    with NativeExecutor.local(1, files=[TINY]) as executor, warned:
        assert not executor.submit(look).result()


def test_a_model_without_its_scheme_is_refused_with_the_right_spelling(cache):
    download(cache)
    for name in ("lab/tiny", "https://huggingface.co/lab/tiny/tree/main", "hf.co/lab/tiny", Path(TINY)):
        with pytest.raises(ValueError, match=f'write the string "{TINY}"'):
            models(name)
    with pytest.raises(ValueError, match=r"does not exist in \S+$"):
        models("data/rows")


def fetch(name="weights", **options):
    from huggingface_hub import constants, hf_hub_download

    assert constants.HF_HUB_OFFLINE
    return hf_hub_download("lab/tiny", name, **options)


@pytest.mark.long
@pytest.mark.skipif(not find_spec("huggingface_hub"), reason="huggingface_hub is not installed")
@pytest.mark.filterwarnings("error::noria.FileNotSent")
def test_the_hubs_library_loads_quietly_and_each_mistake_gets_one_hint(cache):
    require_jail()
    download(cache)

    def hint(*names, **options):
        error = executor.submit(fetch, *names, **options).exception()
        assert hasattr(error, "__notes__"), error
        (note,) = error.__notes__
        return note

    def load_as_transformers(*optional):
        import huggingface_hub as hub

        hub.HfApi().resolve_revision("lab/tiny")
        try:
            hub.snapshot_download("lab/tiny", local_files_only=True)
        except OSError as error:
            for name in optional:
                hub.try_to_load_from_cache("lab/tiny", name)
            return str(error)

    with NativeExecutor.local(1) as executor:
        assert f'send it with files=["{TINY}"]' in hint()
        assert "connect=" in hint(repo_type="dataset")
    with NativeExecutor.local(1, files=[TINY]) as executor:
        assert "without cache_dir=" in hint(cache_dir="models")
        assert "without local_dir=" in hint(local_dir="models")
        assert f"'other.onnx' of {TINY}" in hint("other.onnx")
        files = {name: {"size": 1, "blob_id": FIRST} for name in ("README.md", "tf_model.h5", "config.json")}
        listing = json.dumps({"format_version": 1, "files": files})
        write(cache / f"models--lab--tiny/trees/{FIRST}.json", listing)
        future = executor.submit(load_as_transformers)
        assert "README.md" in future.result()
        assert "Could not reach" not in str(future.log)
        with pytest.warns(FileNotSent, match=r"looked for 'config\.json' of"):
            executor.submit(load_as_transformers, "config.json").result()


def test_initargs_send_no_secret_no_result_and_no_more_of_a_named_folder():
    for name in ("model/a", "data/chosen", "data/private", "out/old", ".env"):
        write(Path(name), "text")
    files = ExecutorFiles(["data/chosen"], "out", keeps_tmp=True)
    announced = pytest.warns(UserWarning, match="the miners get 'model'.*str.path.")
    with announced, pytest.warns(FileNotSent, match=r"only the name of '\.env'"):
        files.add_initargs([list(map(Path, ("model", "data", "out", ".env", "absent")))])
    assert [one.path for one in files.call(None)[2].inputs.folder.entries] == ["data/chosen", "model/a"]


def test_initargs_send_no_open_log_and_no_empty_folder():
    Path("scratch").mkdir()
    files = ExecutorFiles(keeps_tmp=True)
    with write(Path("logs/main"), "text").open("a"), pytest.warns(FileNotSent, match="open for writing"):
        files.add_initargs([Path("logs"), Path("scratch")])
    assert files.call(None, calls=2)[2].source is None


def test_a_path_in_initargs_may_vanish():
    files = ExecutorFiles(keeps_tmp=True)
    with pytest.warns(UserWarning, match="the miners get"):
        files.add_initargs([write(Path(name), "text") for name in ("lock", "model")])
    Path("lock").unlink()
    with pytest.warns(FileNotSent, match="only the name of 'lock'"):
        assert [one.path for one in files.call(None)[2].inputs.folder.entries] == ["model"]


def test_a_path_in_initargs_may_be_written_during_a_submit(monkeypatch):
    files = ExecutorFiles(keeps_tmp=True)
    with pytest.warns(UserWarning, match="the miners get"):
        files.add_initargs([write(Path(name), "text") for name in ("log", "model")])
    hash_file = snapshot.hash_file

    def hash_growing(path, *arguments):
        with Path("log").open("a") as log:
            log.write("more")
        return hash_file(path, *arguments)

    write(Path("log"), "other text")
    monkeypatch.setattr(snapshot, "hash_file", hash_growing)
    with pytest.warns(FileNotSent, match="only the name of 'log'"):
        assert [one.path for one in files.call(None)[2].inputs.folder.entries] == ["model"]


@pytest.mark.long
def test_calls_write_the_large_files_of_initargs_anew_and_read_the_others(monkeypatch):
    require_jail()
    monkeypatch.setattr("noria.client.files.named_files.COPIED_BYTES_MAX", 0)
    monkeypatch.setattr("noria.jail.placing.COPIED_BYTES_MAX", 0)
    for name in "log", "run/last", "run/weights", "data":
        write(Path(name), "old")

    def work():
        Path("run/last").write_text(Path("run/weights").read_text() + " and new")
        with Path("log").open("a") as log:
            log.write("new")

    paths = Path("log"), Path("run")
    with pytest.warns(UserWarning, match="the miners get"):
        executor = NativeExecutor.local(1, initializer=print, initargs=paths, files=["data"], output="out")
    with executor:
        for _ in range(2):
            future = executor.submit(work)
            future.result()
            assert dict(future.files) == {"log": b"new", "run/last": b"old and new"}
        assert "str(path)" in executor.submit(os.mkdir, "run").exception().__notes__[-1]
        assert isinstance(executor.submit(open, "data", "w").exception(), OSError)


@pytest.mark.long
def test_an_initializer_still_writes_to_its_paths():
    require_jail()
    paths = write(Path("log"), "old"), write(Path("logs/worker"), "old").parent

    def start(file, folder):
        file.write_text("new")
        (folder / "worker").write_text("new")

    with pytest.warns(UserWarning, match="the miners get"):
        executor = NativeExecutor.local(1, initializer=start, initargs=paths)
    with executor:
        assert [executor.submit(abs, number).result() for number in (-1, -2)] == [1, 2]
    assert Path("log").read_text() == "old"


@pytest.mark.long
def test_resume_covers_the_weights(cache):
    require_jail()

    def run(**options):
        with NativeExecutor.local(files=[TINY], resume="run", **options) as executor:
            return list(executor.map(lambda _: (load(), os.urandom(8)), range(2)))

    download(cache)
    first = run()
    download(cache, "first", "c" * 40)
    assert run() == first
    download(cache, "second", SECOND)
    with pytest.raises(RunChanged, match=f"the model {TINY}"):
        run()
    assert run(changed="rerun")[0][0] == "second"


@pytest.mark.long
def test_an_older_resume_folder_keeps_its_keys_despite_a_path_in_initargs(monkeypatch):
    require_jail()
    path = write(Path("log"), "text")

    def run():
        with NativeExecutor.local(initializer=str, initargs=(path,), resume="run") as executor:
            return executor.submit(os.urandom, 8).result()

    with monkeypatch.context() as released:
        released.setattr("noria.native.backend.NativeCalls.send_initargs", lambda *_: None)
        first = run()
    assert run() == first


@pytest.mark.long
@pytest.mark.parametrize("is_in_project", [False, True])
def test_the_clients_own_paths_lead_to_the_model(cache, is_in_project, monkeypatch):
    require_jail()
    if is_in_project:
        cache = Path("models/hub").absolute()
        monkeypatch.setenv("HF_HUB_CACHE", "models/hub")
    snapshot = download(cache)
    held = str(snapshot / "weights")

    def read(folder, file):
        return load(), Path(held).read_text(), (folder / "weights").read_text(), file.read_text()

    # With a place for files, the link to the cache must not pass for one that the call has made.
    with NativeExecutor.local(files=[TINY], output="out", env={"HF_HUB_CACHE": str(cache)}) as executor:
        assert str(cache) not in executor.submit(lambda: str(os.environ)).result()
        for _ in range(2):
            assert executor.submit(read, snapshot, Path(held)).result() == ("first",) * 4


@pytest.mark.soak
def test_the_command_line_sends_a_model_and_notices_other_weights(cache):
    require_jail()
    download(cache)
    words = "job", "run", "--native", "--local", "--files", TINY, "--output-dir", "out", "--"
    command = *words, "sh", "-c", "cat $HF_HUB_CACHE/*/snapshots/*/weights"
    assert noria(*command).stdout.strip() == "first"
    download(cache, "second", SECOND)
    assert "other --files" in noria(*command).stderr


@pytest.mark.long
def test_a_jail_keeps_its_home_up_to_a_share_of_the_storage(monkeypatch):
    require_jail()
    settings = local.MachineSettings
    monkeypatch.setattr(
        local,
        "MachineSettings",
        lambda *given, **named: replace(settings(*given, **named), storage_bytes=2400 << 20),
    )

    def fill(megabytes):
        path = Path.home() / ".weights"
        path.touch()
        found = path.stat().st_size >> 20
        with path.open("r+b") as file:
            os.posix_fallocate(file.fileno(), 0, megabytes << 20)
        return found

    with NativeExecutor.local(1) as executor:
        assert executor.submit(fill, 270).result() == 0
        with pytest.warns(RuntimeWarning, match="more in its home folder"):
            assert executor.submit(fill, 310).result() == 270
        assert executor.submit(fill, 1).result() == 0
