"""Reused steps leave the bytes of an input as they are, because unit ids and random bytes depend on these."""

from contextlib import suppress

from hypothesis import example, given
from hypothesis import strategies as st

from noria.functions.capture import archive
from noria.work.guest import container

STEPS = st.one_of(
    st.tuples(st.just(container.IMPORT), st.text(max_size=2), st.text(max_size=2)),
    st.tuples(st.just(container.GLOBAL), st.integers(0, 300), st.just("name"), st.binary(max_size=200)),
    st.just((container.CELL,)),
    st.just((container.FUNCTION, 0, "f", "f", "f", "a.py", 1, "def f(): x", ("x",), (1,))),
)


@given(st.lists(STEPS, max_size=20), st.integers(0, 20_000))
@example([(container.CELL,)] * archive.CACHED_STEPS_MAX, 128)
@example([(container.CELL,)] * 128, 127)
@example([(container.CELL,)], archive.CACHED_BYTES_MAX)
def test_packed_arguments_have_the_bytes_of_the_runtimes_own_encoding(steps, size):
    call = bytes(size)
    expected = container.pack_part(container.ARGUMENTS_TAG, tuple(steps), call)
    assert archive.pack_arguments(tuple(steps), call) == expected


def outcome_of(parse, *arguments):
    try:
        return parse(*arguments)
    except archive.MalformedArchive as error:
        return str(error)


@given(st.lists(STEPS, max_size=5), st.lists(STEPS, max_size=3), st.binary(max_size=3), st.integers(0, 300))
@example([(container.GLOBAL, 5, "name", b"")], [], b"", 5)
def test_a_part_that_is_not_decoded_again_reads_as_the_runtime_reads_it(steps, added, call, first):
    parts = [archive.pack_arguments(tuple(steps), call)]
    with suppress(archive.MalformedArchive):
        parts.append(archive.append_steps(parts[0], first, lambda _: added))
    for part in parts:
        expected = outcome_of(container.parse_part, part, container.ARGUMENTS_TAG, first)
        assert outcome_of(archive.parse_arguments, part, first) == expected
