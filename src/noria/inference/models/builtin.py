"""The names that work without an import. Their first use downloads the maker's files."""

from __future__ import annotations

from typing import Final

from noria.inference.models.download import BuiltIn, PinnedFile, download
from noria.inference.models.errors import UnknownModel
from noria.inference.models.importer import import_model
from noria.inference.models.machine import require_disk, require_memory
from noria.inference.models.store import InstalledModel, ModelStore
from noria.work.runtimes.progress import Progress

_SMOLLM2_FILES: Final = (
    PinnedFile(
        "generation_config.json", 132, "87b916edaaab66b3899b9d0dd0752727dff6666686da0504d89ae0a6e055a013"
    ),
    PinnedFile(
        "tokenizer.json", 2_104_556, "9ca9acddb6525a194ec8ac7a87f24fbba7232a9a15ffa1af0c1224fcd888e47c"
    ),
    PinnedFile(
        "tokenizer_config.json", 3_764, "4ec77d44f62efeb38d7e044a1db318f6a939438425312dfa333b8382dbad98df"
    ),
)
BUILT_IN: Final = {
    "smollm2": BuiltIn(
        repository="HuggingFaceTB/SmolLM2-135M-Instruct",
        revision="12fd25f77366fa6b3b4b768ec3050bf629380bac",
        licence="Apache-2.0",
        installed_bytes=145_000_000,
        memory_bytes=230_000_000,
        files=(
            PinnedFile(
                "config.json", 861, "8eb740e8bbe4cff95ea7b4588d17a2432deb16e8075bc5828ff7ba9be94d982a"
            ),
            *_SMOLLM2_FILES,
            PinnedFile(
                "model.safetensors",
                269_060_552,
                "5af571cbf074e6d21a03528d2330792e532ca608f24ac70a143f6b369968ab8c",
            ),
        ),
    ),
    "smollm2-1.7b": BuiltIn(
        repository="HuggingFaceTB/SmolLM2-1.7B-Instruct",
        revision="31b70e2e869a7173562077fd711b654946d38674",
        licence="Apache-2.0",
        installed_bytes=1_770_000_000,
        memory_bytes=1_770_000_000,
        files=(
            PinnedFile(
                "config.json", 908, "994f50b16abb4ae00880baefe03c10260b5bd608d2bf586f7056ca05a534feea"
            ),
            *_SMOLLM2_FILES,
            PinnedFile(
                "model.safetensors",
                3_422_777_952,
                "f55217be716b6a997b97b9d8d7eb6fad02e00858f5010ec24f64603c3a98a0e8",
            ),
        ),
    ),
}


def resolve_model(name_or_id: str, store: ModelStore, *, progress: Progress | None = None) -> InstalledModel:
    """Find a model, and install it first if its name is built in. Raise `ModelProblem` on failure."""
    name = name_or_id.strip().lower()
    try:
        return store.find(name_or_id)
    except UnknownModel:
        if name not in BUILT_IN:
            raise
    return install_built_in(BUILT_IN[name], store, name=name, progress=progress)


def install_built_in(
    model: BuiltIn, store: ModelStore, *, name: str, progress: Progress | None = None
) -> InstalledModel:
    """Check that the machine is large enough, then download and import a model, or raise `ModelProblem`."""
    require_memory(model.memory_bytes)
    require_disk(store.folder, 2 * model.installed_bytes)
    return import_model(download(model, progress), store, name=name, progress=progress)
