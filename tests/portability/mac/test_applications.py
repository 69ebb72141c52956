"""A Mac's user learns how to open an application whose name Safari may not find."""

import sys

import pytest

from noria.hosting.client.local_names import browser_advice


@pytest.mark.parametrize(
    ("system", "url", "is_advised"),
    [
        ("darwin", "http://notes.localhost:8088", True),
        ("linux", "http://notes.localhost:8088", False),
        ("darwin", "http://localhost:8088", False),
        ("darwin", "http://127.0.0.1:8088", False),
        ("darwin", "http://localhost\n.localhost:8088", False),
        ("darwin", "", False),
    ],
)
def test_only_a_plain_name_below_localhost_on_a_mac_gets_advice(monkeypatch, system, url, is_advised):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", system)
        advice = browser_advice(url)
    assert (advice is not None) == is_advised


@pytest.mark.long
def test_app_run_names_the_line_for_the_hosts_file(mac):
    (mac.home / "site").mkdir()
    (mac.home / "site" / "index.html").write_text("home")
    with mac.start("noria", "app", "run", "site", "--port", "0") as server:
        try:
            url = server.stdout.readline()
            server.terminate()
            notes = server.stderr.read()
        finally:
            server.kill()
    assert url.startswith("http://app.localhost:")
    assert "add `127.0.0.1 app.localhost` to /etc/hosts" in notes
    assert mac.faults() == set()
