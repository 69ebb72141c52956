"""A file with an access token is refused, and the error does not quote the token."""

import pickle

import pytest

from noria.client.files.executor_files import ExecutorFiles
from noria.functions.capture.origins import CannotTravel
from noria.primitives.internet.credentials import credential_in


@pytest.mark.parametrize(
    "token",
    [
        "AKIA" + "A2" * 8,
        "ghp_" + "a" * 36,
        "hf_" + "a" * 34,
        "sk-proj-" + "a" * 48,
        "postgres://ada:x7Kq92mz@db.test",
        "noria-ticket-1,/ip4",
    ],
)
@pytest.mark.parametrize("before", [0, 20_000, 2**21 - 12, 2_500_000])
def test_a_token_is_refused(tmp_path, token, before):
    path = tmp_path / "settings.yaml"
    path.write_text(" " * before + f"access: {token}\n")
    with pytest.raises(CannotTravel, match=r"settings\.yaml.*seems to hold") as caught:
        ExecutorFiles().call(None, [path])
    assert token not in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        *(b"AKIA" + b"LV" * 8, b"xAKIA" + b"A2" * 8, b"AKIAIOSFODNN7EXAMPLE"),
        *(b"db://me:${PASSWORD}@db", b"http://a.test:80/b@c"),
        *(b"task-proj-" + b"a" * 48, b"Qghp_" + b"a" * 36),
    ],
)
def test_similar_data_is_no_token(text):
    assert credential_in(text) is None


@pytest.mark.parametrize("token", [b"ghp_" + b"a" * 36, b"hf_" + b"a" * 34, b"sk-proj-" + b"a" * 48])
def test_a_token_is_found_after_an_escape(token):
    assert credential_in(rb'"text": "logged in\n%b\n"' % token)
    assert credential_in(b"https://a.test/?next=token%3D" + token)


def test_a_key_is_found_after_its_length_in_a_pickle():
    assert credential_in(pickle.dumps("sk-ant-api03-" + "a" * 95))
