"""A native call reads a copy of shared memory, and fails if its write is lost."""

import pytest

from tests.native import image_fixtures

script = image_fixtures.script
MEMORY = """
    import multiprocessing, numpy as np
    warnings.simplefilter("default", SandboxWarning)
    from multiprocessing import shared_memory
    def lost(label, how=pytest.raises):
        return how(SandboxWarning, match=f"wrote to {label}, but has only a copy")
"""


@pytest.mark.long
def test_reading_works_and_writing_fails(script):
    text = """
    raw = multiprocessing.RawValue("d", 1.5)
    counter = multiprocessing.Value("i", 3)
    numbers = multiprocessing.RawArray("d", [1, 2, 3])
    locked = multiprocessing.Array("i", [4, 5])
    view = np.frombuffer(numbers)[::2]
    mapped = np.memmap("data", "f8", "w+", shape=(2, 3), order="F")
    mapped[0] = 1, 2, 3
    private = np.memmap("data", "f8", "c")
    listed = shared_memory.ShareableList([6, "seven"])
    def read():
        with counter.get_lock():
            values = raw.value, counter.value, numbers[:], locked[:], view.tolist(), list(listed)
        return values, mapped.tolist(), mapped.flags.f_contiguous, type(mapped).__name__
    def set_raw(): raw.value += 1
    def set_counter(): counter.value += 1
    def set_locked(): locked[0] = 0
    def set_view(): view[1] = 0
    def set_private(): private[0] = 9
    def set_listed():
        listed[0] = 0
        listed.shm.close()
    def set_mapped():
        mapped[1, 1] = 1
        raise KeyError
    run = runner()
    try:
        assert run(read) == read()
        run(set_private)
        for function in set_raw, set_counter:
            with lost("a shared Value of multiprocessing"): run(function)
        with lost("a shared Array of multiprocessing"): run(set_locked)
        with lost("an array in shared memory"): run(set_view)
        with lost("a SharedMemory"): run(set_listed)
        with lost("a memmap", pytest.warns), pytest.raises(KeyError): run(set_mapped)
        assert runner(allow=["SandboxWarning"])(set_raw) is None
        view[0] = 8
        assert run(read) == read()
        with pytest.raises(FileNotFoundError, match="cannot open your machine's shared memory by its name"):
            run(shared_memory.SharedMemory, listed.shm.name)
    finally:
        listed.shm.unlink()
    with multiprocessing.Manager() as manager, pytest.raises(CannotTravel, match="is a proxy of"):
        run(len, manager.dict())
    """
    script(MEMORY + text)


@pytest.mark.long
def test_a_write_of_the_script_before_the_calls_end_warns(script):
    text = """
    import time
    flag = multiprocessing.RawValue("i", 0)
    def look(): return flag.value
    with NativeExecutor.local(1) as executor:
        # This call holds the only worker, so the next one cannot end before the write.
        first = executor.submit(time.sleep, 3600)
        with pytest.warns(SandboxWarning, match="has changed while a call of look was under way"):
            future = executor.submit(look)
            flag.value = 1
            first.stop()
            assert future.result() == 0
        assert executor.submit(look).result() == 1
    """
    script(MEMORY + text)


@pytest.mark.long
def test_the_arguments_of_an_initializer_are_watched_on_both_sides(script):
    text = """
    def keep(given):
        global data
        data = np.frombuffer(given)
    def count(given): given.value += 1
    def total(): return data.sum()
    def clear(): data[:] = 0
    numbers = multiprocessing.RawArray("d", [1, 2, 3])
    run = runner(initializer=keep, initargs=(numbers,))
    assert [run(total), run(total)] == [6, 6]
    with lost("a shared Array of multiprocessing"): run(clear)
    run = runner(initializer=keep, initargs=(numbers,))
    numbers[0] = 9
    with pytest.raises(SandboxWarning, match="in initargs has changed.*allow="): run(total)
    run = runner(initializer=count, initargs=(multiprocessing.Value("i"),))
    with lost("a shared Value of multiprocessing"): run(abs, 1)
    data = np.frombuffer(numbers)
    with noria.Pool(1, native=True, local=True) as pool:
        data[:] = 2
        assert pool.apply(total) == 6
    """
    script(MEMORY + text)
