"""Reused steps leave the bytes of an input as they are, because unit ids and random bytes depend on these."""

from hypothesis import example, given
from hypothesis import strategies as st

from noria.work.capture import archive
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
