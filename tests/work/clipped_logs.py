"""Long logs, and the check that one has lost nothing but what it says."""

from noria.work.units.logs import GAP, gap_bytes


def check_clipped(log, whole, *, is_between_lines=True):
    """Check that a log is the whole one, except for one gap of the stated size."""
    (gap,) = GAP.finditer(log)
    start, end = log[: gap.start()], log[gap.end() :]
    assert (start, end) == (whole[: len(start)], whole[len(start) + gap_bytes(gap) :])
    assert min(len(start), len(end)) > len(log) // 3
    assert start.endswith(b"\n") == gap[0].endswith(b"\n") == is_between_lines
    assert whole[: -len(end)].endswith(b"\n") == is_between_lines


def rows(count):
    return b"".join(b"row %d\n" % number for number in range(count))
