"""Tensors reach a native call, and return from it, as they would with a process pool."""

import io
import pickle
import random
import sys
from collections import OrderedDict
from unittest.mock import patch

import pytest

from noria import NativeExecutor, Pool, Remote
from noria.native import results as decoding
from noria.native.bootstrap.tensors import ITEM_BYTES
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.pickling import Parcel
from noria.work.errors import MalformedResult
from tests.native.jails import require_jail
from tests.native.values.tensor_forms import decoded, form

torch = pytest.importorskip("torch")

SCRIPT = """
import torch

def samples():
    grid = torch.arange(120.0).reshape(2, 3, 4, 5)
    tagged = torch.nn.Parameter(torch.ones(2), requires_grad=False)
    tagged.role = "bias"
    waves = torch.tensor([1 + 2j, 3 - 4j])
    return [
        grid, grid.permute(2, 0, 3, 1), grid.to(memory_format=torch.channels_last), grid[1],
        grid[:, 1:, ::2], torch.arange(3).expand(4, 3), waves.conj(), waves.conj().imag,
        tagged, torch.nn.Parameter(torch.ones(2)), torch.ones(2, requires_grad=True) * 2,
        grid.bfloat16(), grid.to(torch.float8_e4m3fn), grid.to(torch.uint16), grid > 7,
        torch.tensor(3), torch.empty(0), torch.empty(3, 0), torch.arange(300_000.0),
    ]

def facts(one):
    return type(one).__name__, str(one.dtype), tuple(one.shape), one.requires_grad, vars(one), one.tolist()

def layouts(tensors):
    return [(facts(one), one.stride(), one.untyped_storage().data_ptr() % 64) for one in tensors]

def network():
    torch.manual_seed(0)
    nn = torch.nn
    made = nn.Sequential(nn.Linear(512, 512), nn.BatchNorm1d(512), nn.Linear(512, 512))
    made[2].weight = made[0].weight
    return made

model = network()
optimizer = torch.optim.Adam(model.parameters())

def train():
    optimizer.zero_grad()
    model(torch.eye(4, 512)).square().sum().backward()
    optimizer.step()
    return model.state_dict(), optimizer.state_dict()

def edit(whole, part):
    part += 1
    return whole.sum().item()

def grow(tensor):
    return tensor.resize_(2 * len(tensor))[0].item()

def is_mapped(tensor):
    lines = open("/proc/self/maps").read().splitlines()
    return any(line.startswith(f"{tensor.data_ptr():x}-") and "/values/" in line for line in lines)

def use(given):
    return type(given).__name__, given._metadata == kept._metadata, kept["0.bias"] - given["0.bias"]

class Holder:
    def __init__(self):
        self.tensor = torch.ones(2)

def unusual():
    return torch.eye(2).to_sparse(), torch.ones(1).expand(1 << 40), Holder(), network()
"""


@pytest.fixture(scope="module")
def executor():
    require_jail()
    with NativeExecutor.local(1) as executor:
        yield executor


@pytest.fixture
def main(monkeypatch):
    module = type(sys)("__main__")
    monkeypatch.setitem(sys.modules, "__main__", module)
    exec(SCRIPT, vars(module))
    return module


def test_arguments_keep_their_elements_strides_and_alignment(executor, main):
    assert executor.submit(main.layouts, main.samples()).result() == main.layouts(main.samples())


def test_results_are_tensors(executor, main):
    for came, own in zip(executor.submit(main.samples).result(), main.samples(), strict=True):
        assert main.facts(came) == main.facts(own)
        assert came.stride() == own.clone().stride()
        assert came.untyped_storage().nbytes() == own.nbytes


@pytest.mark.parametrize("length", [10, 300_000])
def test_views_share_their_memory_within_a_call_only(executor, main, length):
    whole = torch.zeros(length)
    assert list(executor.map(main.edit, [whole] * 30, [whole[2:5]] * 30)) == [3] * 30
    assert not whole.any()


@pytest.mark.parametrize("length", [10, 300_000])
def test_an_argument_can_grow(executor, main, length):
    assert executor.submit(main.grow, torch.ones(length)).result() == 1


def test_mapped_and_tied_weights_train_as_here_and_each_call_starts_afresh(executor, main):
    assert executor.submit(main.is_mapped, main.model[0].weight).result()
    main.train()
    results = [executor.submit(main.train).result() for _ in range(2)]
    torch.testing.assert_close(results[0][0], results[1][0], rtol=0, atol=0)
    weights, state = results[0]
    torch.testing.assert_close(weights["2.weight"], main.train()[0]["0.weight"])
    main.optimizer.load_state_dict(state)


def test_a_state_dictionary_can_be_saved_and_passed_on(executor, main):
    main.kept, _ = executor.submit(main.train).result()
    torch.save(main.kept, file := io.BytesIO())
    for weights in main.kept, torch.load(io.BytesIO(file.getvalue())):
        assert weights._metadata == main.model.state_dict()._metadata
        assert not main.model.load_state_dict(weights).missing_keys
    name, has_metadata, difference = executor.submit(main.use, main.kept).result()
    assert (name, has_metadata) == ("OrderedDict", True)
    assert torch.cat([difference, difference[:1]]).tolist() == [0] * 513


def test_other_objects_stay_closed_and_have_the_same_bytes_each_time(executor, main):
    first, second = (executor.submit(main.unusual).result() for _ in range(2))
    assert all(isinstance(one, Remote) for one in first)
    assert [one._pickle.data for one in first] == [one._pickle.data for one in second]
    sparse, expanded, holder, network = (one.load() for one in first)
    assert sparse.to_dense().equal(torch.eye(2))
    assert (expanded.stride(), holder.tensor.tolist()) == ((0,), [1, 1])
    assert network[0].weight is network[2].weight


def test_a_pool_returns_tensors_too(executor, main):
    with Pool(executor=executor) as pool:
        weights, _ = pool.apply(main.train)
        assert isinstance(weights, OrderedDict)
        assert torch.cat(pool.map(torch.ones, [1] * 20)).tolist() == [1] * 20


def test_a_client_without_pytorch_can_pass_a_result_on(executor, main, monkeypatch):
    with monkeypatch.context() as context:
        context.setitem(sys.modules, "torch", None)
        remote = decoded(form())
    assert executor.submit(lambda it: torch.numel(it), remote).result() == 6


def test_equal_models_have_equal_pickles_and_need_no_numpy(main):
    models = [main.network() for _ in range(3)]
    models[2][0].weight.data[7, 7] += 1
    parcels = [Parcel(one, "a model", ModuleTransferPolicy()) for one in models]
    first, second, changed = (b"".join(map(bytes, one.sink.chunks)) for one in parcels)
    assert first == second != changed
    assert b"numpy" not in first
    assert pickle.loads(changed)[0].weight.equal(models[2][0].weight)


@pytest.mark.parametrize("name", ["__array_interface__", "__reduce_ex__", "numpy", "load"])
def test_a_miner_cannot_hide_a_method(name):
    with pytest.raises(MalformedResult, match="hide no method"):
        decoded(form(attributes={name: 1}))


def test_a_random_form_is_refused_or_holds_only_its_own_bytes():
    draw = random.Random(0)
    sizes = [0, 1, 1, 1, 2, 2, 3, -1, 1 << 31, (1 << 63) - 1]
    accepted = 0
    for _ in range(10_000):
        dtype = draw.choice(list(ITEM_BYTES))
        rank = draw.randrange(4)
        data = draw.randbytes(ITEM_BYTES[dtype] * draw.randrange(5))
        layout = [tuple(draw.choices(sizes, k=rank)) for _ in range(2)]
        try:
            tensor = decoded((dtype, *layout, draw.random() < 0.5, draw.random() < 0.5, {}, data))
        except MalformedResult:
            continue
        accepted += 1
        assert bytes(tensor.untyped_storage()) == (bytes(map(bool, data)) if dtype == "bool" else data)
        assert tensor.clone().nbytes == len(data)
    assert accepted > 300


def test_tied_weights_return_as_equal_copies_as_from_a_pickle(executor, main):
    weights, _ = executor.submit(main.train).result()
    for state in weights, pickle.loads(pickle.dumps(main.model.state_dict())):
        assert state["0.weight"].equal(state["2.weight"])
        assert state["0.weight"].data_ptr() != state["2.weight"].data_ptr()


def test_two_workers_return_equal_bytes_as_replicas_must(executor, main):
    def work():
        return main_samples()[:-1], torch.nn.BatchNorm1d(2).state_dict(), torch.nn.BatchNorm1d(2)

    main_samples = main.samples
    spy = patch.object(decoding, "decode_any", wraps=decoding.decode_any)
    with NativeExecutor.local(1) as other, spy as decode:
        executor.submit(work).result()
        other.submit(work).result()
    first, second = (bytes(call.args[0]) for call in decode.call_args_list)
    assert first == second
