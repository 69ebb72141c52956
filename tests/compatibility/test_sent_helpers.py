"""Unit ids cover the text, file name and line of the helpers that Noria sends with a call."""

import hashlib

import pytest

from noria.client import remote, runtime_choice
from noria.client.graph.arguments import CALL_WITH
from noria.client.integrations.task_batches import RUN_TASK
from noria.client.maps.chunks import CALL_SOME
from noria.functions.capture import graph, pickled, pickling_hooks, recipes
from noria.functions.capture.classes import class_recipes, methods
from noria.functions.capture.large import file_writer
from noria.functions.capture.science import libraries
from noria.functions.captured import capture
from noria.functions.preludes import patch_code
from noria.functions.preludes.results_text import results_text


@pytest.mark.long
@pytest.mark.parametrize(
    ("helper", "digest"),
    [
        (CALL_SOME, "51e739dc0f7d072e"),
        (CALL_WITH, "64f07002cbd667bc"),
        (RUN_TASK, "5894dd8424b8fbff"),
        (recipes._MAKE_ALIAS, "e8552f6ddd03e614"),
        (recipes._FILL_ALIAS, "addd0274aaf85220"),
        (libraries.RESTORE_ARRAY, "cdd68c2aaeb49e2c"),
        (class_recipes.MAKE_ENUMERATION, "d52abb84c168d64d"),
        (class_recipes.ANNOTATE_MEMBERS, "f43ace8711c33f14"),
        (recipes.guest_function(methods._absent_method), "c79e7344d40ca071"),
        (graph.EXTEND, "934f540d57aaea06"),
        (graph.KEEP_ATTRIBUTES, "204f24d14515024b"),
        (graph.KEEP_STATE, "5f438dd41a629e20"),
        (libraries.RESTORE_ESTIMATOR, "0aa895f15213808d"),
        (pickled.RESTORE, "877f2b4801dda9bf"),
        (remote.USE, "de7ba95cb5cc21f3"),
        (remote.USE_WATCHED, "d29be6c8b8a0cef7"),
        (remote.CALL_METHOD, "72e7446aa7729d9e"),
        (recipes.guest_function(remote._reflected), "3710ccd825691d8b"),
        (runtime_choice.MOUNT, "8e328748bdc67cd4"),
        (pickling_hooks.CALL, "f02ef30b63311fda"),
        (pickling_hooks.NAME_HOOKED, "0de15e6943f676ef"),
    ],
)
def test_a_helper_keeps_its_bytes_wherever_its_source_moves(helper, digest):
    assert hashlib.sha256(capture(helper).part).hexdigest()[:16] == digest


@pytest.mark.parametrize(
    ("read", "digest"),
    [
        (file_writer._source, "3e7aa9b138f067da"),
        (results_text, "e967b8470e957202"),
        (patch_code.packed_modules, "94db4c249df95e67"),
    ],
)
def test_code_that_is_sent_as_data_keeps_its_bytes(read, digest):
    assert hashlib.sha256(repr(read()).encode()).hexdigest()[:16] == digest
