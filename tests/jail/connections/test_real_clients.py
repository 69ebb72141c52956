"""Unchanged clients reach their servers from a jail, whether root or an ordinary user runs the machine.

No client is told about the relay or about the certificates. Each checks its server's certificate.
"""

import shutil
import sys
from functools import partial
from pathlib import Path

import pytest

from tests.fixtures import REPOSITORY
from tests.jail.connections.real_machine import machine_process
from tests.jail.connections.real_sites import (
    DIGEST,
    FILES,
    HUB,
    MAIL,
    MODEL_PATH,
    STORE,
    WEIGHTS,
    Site,
    fill_site,
    receive_mail,
)
from tests.jail.connections.servers import LoopbackServer, certify
from tests.postgres import postgres

pytestmark = pytest.mark.long
POOLS_PYTHON = REPOSITORY / "build/real-pools/bin/python"
DATABASE = "db.noria.test"
URL = f"https://{HUB}{MODEL_PATH}"
PYTHON_DOWNLOADS = {
    "urllib": f"import urllib.request; data = urllib.request.urlopen({URL!r}).read()",
    "requests": f"import requests; data = requests.get({URL!r}).content",
    "httpx": f"import httpx; data = httpx.get({URL!r}, follow_redirects=True, timeout=100).content",
    "huggingface_hub": (
        "from huggingface_hub import hf_hub_download; "
        f"path = hf_hub_download('lab/model', 'weights.bin', endpoint='https://{HUB}', etag_timeout=100); "
        "data = open(path, 'rb').read()"
    ),
}
COMMAND_DOWNLOADS = {
    "curl": f"curl -fsSL {URL}",
    "git": f"git clone -q https://{HUB}/lab.git /tmp/lab && cat /tmp/lab/weights.bin",
    "node": (
        f"""node -e 'fetch("{URL}").then(answer => answer.arrayBuffer())"""
        """.then(data => process.stdout.write(Buffer.from(data)))'"""
    ),
}
SEND_MAIL = f"""
import smtplib, ssl
with smtplib.SMTP({MAIL!r}, 587) as server:
    server.starttls(context=ssl.create_default_context())
    result = server.sendmail("ada@noria.test", ["bob@noria.test"], "The run has ended.")
"""
COPY_OBJECT = f"""
import boto3, botocore.config
# The test's store has one name, and reads no uploads in chunks.
settings = botocore.config.Config(
    s3={{"addressing_style": "path"}}, request_checksum_calculation="when_required"
)
# With keys and a region of its own, boto3 asks no other server for them.
keys = {{"aws_access_key_id": "ada", "aws_secret_access_key": "invented", "region_name": "lab"}}
store = boto3.client("s3", endpoint_url="https://{STORE}", config=settings, **keys)
data = store.get_object(Bucket="bucket", Key="in")["Body"].read()
store.put_object(Bucket="bucket", Key="out", Body=data[::-1])
"""
INSERT_ROWS = """
import psycopg
with psycopg.connect({url!r}) as database:
    database.execute("create table squares as select n * n as square from generate_series(1, 3) n")
    result = database.execute("select sum(square) from squares").fetchone()[0]
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("sites")


@pytest.fixture(scope="module")
def certificates(folder):
    tls, roots = certify(folder, [HUB, FILES, STORE, MAIL])
    roots.chmod(0o644)
    return tls, roots


@pytest.fixture(scope="module")
def web(folder, certificates):
    fill_site(folder / "site")
    serve = partial(Site, client_address=("", 0), server=None, directory=folder / "site")
    with LoopbackServer(serve, certificates[0]) as server:
        yield server


@pytest.fixture(scope="module")
def mail(certificates):
    with LoopbackServer(partial(receive_mail, tls=certificates[0])) as server:
        yield server


@pytest.fixture(scope="module", params=["root", "ordinary"])
def user(request):
    return request.param


@pytest.fixture(scope="module")
def run(user, web, mail, certificates):
    pins = [web.pin(HUB), web.pin(FILES), mail.pin(f"{MAIL}:587")]
    with machine_process(Path(sys.executable), user, pins, certificates[1]) as run:
        yield run


@pytest.fixture
def pools_machine(user, certificates):
    if not POOLS_PYTHON.exists():
        pytest.skip("this needs `make real-pools`")
    return lambda pin: machine_process(POOLS_PYTHON, user, [pin], certificates[1])


@pytest.mark.parametrize("client", PYTHON_DOWNLOADS)
def test_a_library_follows_a_redirect_and_downloads_a_model(run, client):
    script = f"{PYTHON_DOWNLOADS[client]}; import hashlib; result = hashlib.sha256(data).hexdigest()"
    assert run(script, is_python=True) == repr(DIGEST)


@pytest.mark.parametrize("client", COMMAND_DOWNLOADS)
def test_a_program_downloads_a_model(run, client):
    if not shutil.which(client, path="/usr/local/bin:/usr/bin"):
        pytest.skip(f"this needs {client} in /usr")
    assert run(f"{COMMAND_DOWNLOADS[client]} | sha256sum", is_python=False).split()[0] == DIGEST


def test_smtplib_hears_the_greeting_and_sends_mail_after_starttls(run, mail):
    assert run(SEND_MAIL, is_python=True) == "{}"
    assert mail.outcome() == b"The run has ended.\r\n"


@pytest.mark.conformance
def test_boto3_reads_and_writes_objects(pools_machine, web, folder):
    bucket = folder / "site/bucket"
    (bucket / "in").write_bytes(WEIGHTS)
    (bucket / "out").unlink(missing_ok=True)
    with pools_machine(web.pin(STORE)) as run:
        run(COPY_OBJECT, is_python=True)
    assert (bucket / "out").read_bytes() == WEIGHTS[::-1]


@pytest.mark.conformance
def test_psycopg_logs_in_and_commits(pools_machine):
    with postgres() as server, pools_machine(server.pin(DATABASE)) as run:
        assert run(INSERT_ROWS.format(url=server.url(DATABASE)), is_python=True) == "14"
        assert server.rows("select square from squares order by 1") == [["1"], ["4"], ["9"]]
