"""Nodes and clients decode in threads, so msgspec must share no schema that it is still building."""

import subprocess
import sys

# msgspec evaluates a nested type's annotations while the outer schema is half built. Another thread decodes
# at exactly that moment, which kills the process with msgspec 0.22.
PROGRAM = """
import threading
import msgspec

def interrupted():
    if threading.current_thread() is threading.main_thread():
        other = threading.Thread(target=read)
        other.start()
        other.join()
    return int

def read():
    print(decode(encode({"inner": {"number": 7}}), type=Outer).inner.number)

formats = [(each.encode, each.decode) for each in (msgspec.json, msgspec.msgpack)]
formats.append((dict, msgspec.convert))
formats.append((msgspec.json.encode, lambda data, type: msgspec.json.Decoder(type).decode(data)))
formats.append((lambda _: "inner.number = 7", msgspec.toml.decode))
for encode, decode in formats:
    class Inner(msgspec.Struct):
        number: "interrupted()"

    class Outer(msgspec.Struct):
        inner: Inner

    read()
"""


def test_two_threads_can_be_the_first_to_decode_a_type(tmp_path):
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, cwd=tmp_path)
    assert (done.returncode, done.stdout) == (0, "7\n" * 10), done.stderr
