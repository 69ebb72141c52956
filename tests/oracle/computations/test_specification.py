"""The field ``reporter_programs`` of a chain's specification."""

from dataclasses import replace

import pytest

from noria.execution.spec.chain_spec import ChainSpec, SpecError
from noria.node.storage.node_folder import NodeFolder

MODEL = b"\x07" * 32


def test_a_running_chain_can_change_its_reporters_programs(spec, tmp_path):
    listed, file, folder = (
        replace(spec, reporter_programs=(MODEL,)),
        tmp_path / "file",
        NodeFolder(tmp_path / "node"),
    )
    assert listed.engine_json() == spec.engine_json()
    assert listed.is_same_chain(spec)
    assert b"reporter_programs" not in spec.to_json()
    for wanted in (spec, listed, spec):
        file.write_bytes(wanted.to_json())
        folder.specification(file)
        assert folder.specification(None).reporter_programs == wanted.reporter_programs


def test_an_id_is_checked(spec):
    with pytest.raises(SpecError, match="reporter_programs: an id appears twice"):
        replace(spec, reporter_programs=(MODEL, MODEL))
    with pytest.raises(SpecError, match="reporter_programs"):
        ChainSpec.from_json(replace(spec, reporter_programs=(MODEL,)).to_json().replace(b"0707", b"", 1))
