"""What `test_folders.py` shares with other tests."""

from noria.functions.captured import STANDARD, capture
from noria.functions.preludes.file_setup import with_file_setup
from noria.functions.results.decode import decode_result
from noria.work.files.output import split_output

FUEL = 1 << 40


def run(program, function, folder, read_chunk, modules=STANDARD):
    """Return the function's value and the changed files."""
    call = capture(function, modules).call(())
    outcome = program.run(with_file_setup(call.archive), FUEL, folder=folder.manifest, read_chunk=read_chunk)
    assert outcome.status == 0, outcome.log.decode()
    stdout, files = split_output(outcome.output)
    return decode_result(stdout, call.classes), files
