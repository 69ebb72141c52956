"""Calls share a PyTorch model only while it is unchanged, and get the modes of their `submit`."""

import pytest

from tests.native.image_fixtures import script as script

pytest.importorskip("torch")


@pytest.mark.long
def test_results_depend_on_the_callers_modes_and_not_on_earlier_calls(script):
    script("""
        warnings.simplefilter("ignore")
        warnings.simplefilter("error", SandboxWarning)
        import torch
        def make():
            with torch.random.fork_rng():
                torch.manual_seed(0)
                return torch.nn.Sequential(torch.nn.Linear(200, 200), torch.nn.BatchNorm1d(200))
        model, load, x = make(), functools.cache(make), torch.rand(4, 200)
        def use(net, how):
            before = sum(float(one.sum()) for one in net.state_dict().values())
            before = before, net.training, net[0].weight.grad is None
            if how == "data": net[0].weight.data[100, 7] += 1
            if how == "gradient": net[0](x).sum().backward()
            if how == "buffers": net(x)
            if how == "mode": net.eval()(x)
            return before
        executor = NativeExecutor.local(1)
        bound = functools.partial(use, model)
        for function in lambda how: use(model, how), lambda how: use(load(), how), bound:
            for how in "data", "gradient", "buffers", "mode":
                assert len(set(executor.map(function, [how] * 8))) == 1, how

        def modes(_=0):
            y = model[0](x)
            return y.requires_grad, y.is_inference(), str(y.dtype)
        for mode in torch.no_grad(), torch.inference_mode(), torch.autocast("cpu"):
            with mode:
                expected = modes()
                future = executor.submit(modes)
                lazy = executor.map(modes, iter(range(6)), buffersize=1)
            assert {future.result(), *lazy} == {expected}
            assert executor.submit(modes).result() == modes() != expected
        with torch.no_grad():
            assert not executor.submit(modes).result()[0]
        torch.set_grad_enabled(False)
        assert not executor.submit(modes).result()[0]
    """)


@pytest.mark.long
def test_a_call_that_would_skip_its_training_under_no_grad_draws_a_warning(script):
    script("""
        import torch
        def step(start):
            weight = torch.tensor(start, requires_grad=True)
            if (loss := weight * weight).requires_grad:
                loss.backward()
            return weight.grad
        with NativeExecutor.local(1) as executor, torch.no_grad():
            with pytest.warns(SandboxWarning, match="uses `backward`.*outside that block"):
                assert executor.submit(step, 2.0).result() is None
    """)


@pytest.mark.long
def test_a_call_that_needs_gradients_runs_again_without_traces_of_its_first_run(script):
    text = """
        warnings.simplefilter("ignore")
        import torch, lab
        start = torch.zeros(1)
        def train(target, how=""):
            lab.calls += 1
            lab.seen.append(how)
            target += 1
            start.add_(1)
            os.makedirs("/tmp/a/b")
            with open(f"out/{lab.calls}", "a") as log: log.write("begun")
            if how == "open": lab.file = open("held", "w")
            weight = start.clone().requires_grad_()
            try: ((weight - target) ** 2).sum().backward()
            except RuntimeError as error:
                if how == "hidden": return None
                raise ValueError("training failed") from error
            return weight.grad.item(), lab.calls, len(lab.seen)
        with NativeExecutor.local(1, writes=["out/"]) as executor:
            with pytest.warns(SandboxWarning, match="train needs gradients.*ran again"), torch.no_grad():
                assert executor.submit(train, torch.ones(1)).result() == (-2, 1, 1)
                assert executor.submit(train, torch.ones(1), "hidden").result() == (-2, 2, 2)
            assert pathlib.Path("out/1").read_text() == "begun"
            with torch.inference_mode():
                assert list(executor.map(train, [1.0] * 2)) == [(-2, 3, 3), (-2, 4, 4)]
                (note,) = executor.submit(train, 1.0, "open").exception().__notes__
            assert "under torch.no_grad()" in note and "'/job/held' open" in note
    """
    script(text, lab="calls = 0; seen = []; file = None")


@pytest.mark.long
def test_training_is_undone_or_reported_and_folders_outlast_modes(script):
    text = """
        warnings.simplefilter("ignore")
        import torch, lab
        from unittest.mock import patch
        from noria.client.resume.folder import ResumeFolder
        model = torch.nn.Linear(2, 1)
        optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9)
        def train(_=0):
            model(torch.ones(2)).backward()
            optimizer.step()
            optimizer.zero_grad()
            return model.bias.item()
        def late(writes): return lab.weights[0].add_(1).item() if writes else 0
        with NativeExecutor.local(1) as executor:
            assert len(set(executor.map(train, range(12)))) == 1
            executor.submit(late, False).result()
            with pytest.warns(SandboxWarning, match="changed weights in place"):
                executor.submit(late, True).result()
            # As in a process pool, this lasts, because a loader may rely on it.
            executor.submit(lambda: bool(torch.set_grad_enabled(False))).result()
            with pytest.raises(RuntimeError, match="does not require grad"):
                executor.submit(train).result()

        def token(imports):
            if imports: import torch
            return os.urandom(8)
        def resumed(folder):
            with NativeExecutor.local(1, resume=folder) as executor:
                return executor.submit(token, False).result()
        fact = ResumeFolder.fact
        def released(folder, name, value):
            return b"ignored" if name == "autocasting" else fact(folder, name, value)
        with patch.object(ResumeFolder, "fact", released):
            old = resumed("old")
        new = resumed("new")
        with torch.no_grad():
            assert (resumed("old"), resumed("new")) == (old, new)
        with torch.autocast("cpu"):
            with pytest.warns(SandboxWarning, match="ignored torch.autocast"):
                assert resumed("old") == old
            with pytest.raises(noria.RunChanged):
                resumed("new")
    """
    script(text, lab="import torch; weights = torch.zeros(4_000_000)")
