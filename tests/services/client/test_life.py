"""One service on a real network of three, from its deployment to its closing."""

import json
import tarfile
import urllib.request
from pathlib import Path

import pytest

from tests.cli.command import noria
from tests.native.jails import require_jail
from tests.node.networks import wait_for

pytestmark = pytest.mark.long
SERVER = """
import os
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        with open("visits", "a") as file:
            file.write("x")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{os.environ['WORD']} VERSION".encode())


print("serving VERSION")
HTTPServer(("127.0.0.1", 0), Page).serve_forever()
"""
DEPLOY = ("deploy", "--native", "--name", "dash", "--memory", "256MiB", "--env-file", ".env")
COMMAND = ("--", "python", "app.py")


@pytest.fixture
def network(tmp_path, monkeypatch):
    require_jail()
    for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
        monkeypatch.setenv(name, str(tmp_path / name))
    folder = tmp_path / "NORIA_NODE"
    try:
        says("network", "up", "--native", "--nodes", "3", "--units", "1", "--dir", folder)
        (tmp_path / "dash").mkdir()
        monkeypatch.chdir(tmp_path / "dash")
        yield
    finally:
        noria("network", "down", "--dir", folder)


def says(*words) -> str:
    done = noria(*words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fails(*words) -> str:
    done = noria(*words)
    assert done.returncode, done.stdout
    assert "Traceback" not in done.stderr.rpartition("error:")[2]
    return done.stderr


def visit(url: str) -> str:
    host = url.split("/")[2]
    request = urllib.request.Request(f"http://127.0.0.1:{host.rpartition(':')[2]}/", headers={"Host": host})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
        return response.read().decode()


def saved(backup: Path, name: str) -> bytes:
    with tarfile.open(backup) as archive:
        return archive.extractfile(f"state/app/{name}").read()


def test_a_service_from_its_deployment_to_its_closing(network):
    Path(".env").write_text("WORD=hello")
    Path("app.py").write_text(SERVER.replace("VERSION", "one"))
    Path("tick.py").write_text("open('ticks', 'a').write('t')")
    new = (*DEPLOY, "--visitors", "public", "--every", "10s", "python tick.py")
    assert "30 days need" in fails(*new, "--budget", "30 NOR", *COMMAND)
    refusal = fails(*new, "--budget", "2000 NOR", "--", "no-such-server")
    assert refusal.count("has no command 'no-such-server'") == 3
    assert "no applications" in says("app", "list")

    first = json.loads(says(*new, "--budget", "2000 NOR", "--json", *COMMAND))
    assert int(first["contract_use_wei"]) == 3 * int(first["use_wei"]) == 60 * 10**18
    url = first["url"]
    assert visit(url) == "hello one"
    done = noria("app", "exec", "dash", "--", "sh", "-c", "echo ran >> runs; cat runs; echo bad >&2; exit 7")
    assert (done.returncode, done.stdout) == (7, "ran\n"), done.stderr
    assert "bad\n" in done.stderr
    wait_for("a scheduled run", lambda: says("app", "exec", "dash", "--", "ls").count("ticks"), 60, pause=1)
    assert "serving one" in says("app", "logs", "dash")
    status = says("app", "status", "dash")
    assert "running on 0x" in status
    assert "on average at most 20 NOR a day" in status
    assert "stays one while it is open" in fails("deploy", "tick.py", "--name", "dash")

    Path("app.py").write_text(SERVER.replace("VERSION", "two"))
    assert "Anybody can visit it" in says(*DEPLOY, *COMMAND)
    assert visit(url) == "hello two"

    Path("app.py").write_text("raise SystemExit('broken on purpose')")
    failure = fails(*DEPLOY, "--visitors", "members", *COMMAND)
    assert "broken on purpose" in failure
    assert "The previous code serves again as version 4" in failure
    with pytest.raises(urllib.error.HTTPError, match="401") as refused:
        visit(url)
    refused.value.close()
    back = noria("app", "rollback", "dash", "--to", "1")
    assert (back.returncode, "the visitors stay limited to members" in back.stderr) == (0, True), back.stderr
    assert "serving one" in says("app", "exec", "dash", "--", "cat", "app.py")

    says("app", "backup", "dash", "dash.tar")
    assert (saved(Path("dash.tar"), "visits"), saved(Path("dash.tar"), "runs")) == (b"xx", b"ran\n")
    says("app", "exec", "dash", "--", "sh", "-c", "echo last >> runs")
    assert "dash is closed" in says("app", "close", "dash", "--no-wait")
    [last] = Path().glob("dash-*.tar")
    assert saved(last, "runs") == b"ran\nlast\n"
