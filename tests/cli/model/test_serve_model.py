"""``noria model serve`` and its example, with real processes."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import openai
import pytest

from tests.cli.command import noria, noria_here
from tests.cli.model.patient_command import PATIENT_NORIA
from tests.inference.tiny_model import write_folder
from tests.market.processes import market_of
from tests.node.networks import call, quick_network, wait_for

CHAT = Path(__file__).parents[3] / "examples" / "inference" / "chat.py"


def example(script, *arguments):
    done = subprocess.run([sys.executable, script, *arguments], capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_mistakes_are_named_before_any_money_moves(capsys, tmp_path, monkeypatch):
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    monkeypatch.delenv("NORIA_API_KEY", raising=False)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        for arguments, words in [
            (["--budget", "0 NOR"], "--budget is 0"),
            (["--host", "0.0.0.0"], "set NORIA_API_KEY"),
            (["--cors-origin", "*"], "set NORIA_API_KEY"),
            (["--cors-origin", "null"], "is not an origin"),
            (["--miner", "me"], "--miner"),
            (["--receipts", __file__], "choose another folder"),
            (["--port", taken.getsockname()[1]], "the port is taken"),
            (["--port", 0], "no model is named"),
        ]:
            done = noria_here(capsys, "model", "serve", "unknown", "--node", tmp_path, *arguments)
            assert (bool(done.returncode), done.stderr.count("\n")) == (True, 1)
            assert words in done.stderr


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_import_serve_chat_verify_and_catch_a_smaller_model(tmp_path, monkeypatch):
    monkeypatch.setenv("NORIA_MODELS", str(tmp_path / "models"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.delenv("NORIA_API_KEY", raising=False)
    source, receipts, log = write_folder(tmp_path / "tiny"), tmp_path / "receipts", tmp_path / "gateway.log"
    assert noria("model", "import", source).returncode == 0
    with quick_network(tmp_path / "network", 4) as network, market_of(network, tmp_path) as market:
        assert noria("example", "inference", tmp_path / "example").returncode == 0
        cheat = tmp_path / "example" / "cheat.py"
        assert "1 of the model's 2 layers" in example(cheat, "--dir", network.folder, "--model", source)
        market.wait_in_sync()
        first, *others = network.nodes
        wait_for("contacts", lambda: all(call(first, "noria_contact", node.address) for node in others), 120)
        user = market.user()
        command = [sys.executable, "-c", PATIENT_NORIA, "model", "serve", "tiny", "--port", "0"]
        command += ["--checker", "local", "--receipts", receipts, "--node", first.rpc_url]
        with (
            log.open("w") as errors,
            subprocess.Popen(
                command, env=os.environ | user.environment, stdout=subprocess.PIPE, stderr=errors, text=True
            ) as gateway,
        ):
            try:
                url = gateway.stdout.readline().strip()
                assert url.startswith("http://127.0.0.1:"), log.read_text()
                assert all(node.address in log.read_text() for node in network.nodes), log.read_text()
                replies, messages = [], [{"role": "user", "content": "Hello there"}]
                with openai.OpenAI(base_url=url, api_key="unused") as client:
                    while len(replies) < 2 or "banned" not in log.read_text():
                        replies.append(
                            client.chat.completions.create(
                                model="tiny", messages=messages, seed=7, max_tokens=8, presence_penalty=1
                            )
                        )
                assert "checked" in example(CHAT, "--url", url)
                gateway.send_signal(signal.SIGINT)
                assert gateway.wait(200) == 0, log.read_text()
            finally:
                gateway.kill()
        assert "it is over, and the rest is paid back" in log.read_text()

    assert len({reply.choices[0].message.content for reply in replies}) == 1
    assert "privacy:" in log.read_text()
    [ban] = [line for line in log.read_text().splitlines() if "is banned" in line]
    assert network.nodes[-1].address in ban
    valid = noria("receipt", "verify", "--run", replies[0].usage.noria["receipt"])
    assert (valid.returncode, "Hello there" in valid.stdout) == (0, True)
    invalid = noria("receipt", "verify", *(receipts / "invalid").iterdir())
    assert f"wrong result, signed by {network.nodes[-1].address}" in invalid.stderr
