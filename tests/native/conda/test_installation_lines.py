"""The lines that tell of a long installation where no progress bar shows."""

from noria.native.job.installations import InstallationLines, line_receiver, lines_to

MINERS = [bytes([number]) * 20 for number in range(5)]


def seconds_with_lines(note_at):
    lines = []
    watcher = InstallationLines(lambda _: lines.append(now))
    for now in range(150):
        watcher.advance(now, {MINERS[0]: note_at(now)})
    return lines


def test_only_a_long_installation_gets_a_line_and_then_one_a_minute():
    assert seconds_with_lines(lambda now: f"downloading conda package {now} of 200") == [5, 65, 125]
    assert seconds_with_lines(lambda now: "installing a==1 (package 1)" * (now % 10 < 7)) == [5, 65, 125]
    assert seconds_with_lines(lambda now: "downloading 2 packages" * (now < 4)) == []
    assert seconds_with_lines(lambda _: "waiting for a GPU that another miner or executor uses") == []


def test_a_line_names_few_machines():
    lines = []
    watcher = InstallationLines(lines.append)
    for now in 0, 5:
        watcher.advance(now, dict.fromkeys(MINERS, "linking 94 conda packages"))
    [line] = lines
    assert line.count(" says: linking 94 conda packages; ") == 3
    assert line.endswith("and 2 more")


def test_lines_are_printed_dropped_or_passed_on(capsys):
    passed = []
    with lines_to(passed.append):
        line_receiver(prints=False)("passed")
    line_receiver(prints=False)("dropped")
    line_receiver(prints=True)("printed")
    assert (passed, capsys.readouterr().err) == (["passed"], "noria: printed\n")
