# Noria: build, test, measure. `make help` lists the targets.
# Each target builds its prerequisites. Outside this folder, only the user's caches change.
# macOS has make 3.81, bash 3.2 and BSD's tools, so only the targets in LINUX_ONLY may need more.

# make 3.81 has no variable for the shell's options.
SHELL := /bin/bash -euo pipefail
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory --no-builtin-rules

SYSTEM := $(shell uname -sm)
LINUX_ONLY := bench condor conformance contract-tools deployment enclave figures kubernetes multicall portability postgres real-clusters real-pools real-servers servers

ifeq ($(firstword $(SYSTEM)),Darwin)
$(foreach goal,$(filter $(LINUX_ONLY),$(MAKECMDGOALS)),$(error `make $(goal)` runs only on Linux))
COUNT_CORES := getconf _NPROCESSORS_ONLN
GET_COMPILER := xcode-select --install
GET_PYTHON := brew install python@3.12
# The first version for Apple's processors. The wheel's name states it.
export MACOSX_DEPLOYMENT_TARGET ?= 11.0
WHEEL_TOOLS := build/stamps/python
WHEEL_OPTIONS :=
else
COUNT_CORES := nproc
GET_COMPILER := Debian: apt install build-essential
GET_PYTHON := Debian: apt install python3 python3-venv
# Zig links against glibc 2.17, the oldest that Rust supports. maturin refuses a library that needs more.
WHEEL_TOOLS := tools
WHEEL_OPTIONS := --zig --compatibility manylinux2014 --auditwheel check
endif

IS_RECENT := -c 'import sys; sys.exit(sys.version_info < (3, 11))'
# Apple's python3 is 3.9, so a newer Python often has only a name with its version.
PYTHON ?= $(firstword $(shell for name in python3 python3.12 python3.11 python3.13 python3.14 python3.15; do \
	if $$name $(IS_RECENT) 2>/dev/null; then echo $$name; break; fi; done) python3)
CARGO ?= cargo
NORIA_FIXTURES ?= ../shared/fixtures
NORIA_RELEASED ?= ../shared/released
# Two more workers than cores, because many tests wait for other processes.
PYTEST_WORKERS ?= $(shell echo $$(($$($(COUNT_CORES)) + 2)))
# The folder for the JUnit reports of `make test` and `make test-long`.
REPORTS ?= build/reports
# `make affected` tests what has changed since the last commit that this one shares.
BASE ?= main
# Arguments for every benchmark program, for example BENCH_ARGUMENTS=--quick.
BENCH_ARGUMENTS ?=
# Arguments for `make figures`, for example FIGURES_ARGUMENTS='--only start call'.
FIGURES_ARGUMENTS ?=
# Arguments for `noria enclave build`, for example ENCLAVE_ARGUMENTS='--size 8GiB'.
ENCLAVE_ARGUMENTS ?=
# Cargo runs tests in their crate's folder, so a relative path would not do.
override NORIA_FIXTURES := $(abspath $(NORIA_FIXTURES))
export NORIA_FIXTURES NORIA_RELEASED
# scripts/build_backend.py wraps maturin.
export MATURIN_NO_MISSING_BUILD_BACKEND_WARNING := 1
# Tests start hundreds of processes. Without cached bytecode, each would compile Noria's sources again.
unexport PYTHONDONTWRITEBYTECODE

VENV := .venv
BIN := $(VENV)/bin
STAMPS := build/stamps
PEERS := build/npm
DOCS_VENV := build/docs-tools
FIGURES_VENV := build/figures
NEWEST_VENV := build/newest
SERVERS_VENV := build/real-servers
POOLS_VENV := build/real-pools
# build/rust exists only if the machine has no recent Rust of its own.
export PATH := $(CURDIR)/build/rust/bin:$(PATH)

# Crates also include tables and certificates, and a folder's time shows that a file was deleted.
RUST_SOURCES := Cargo.toml Cargo.lock .cargo/config.toml $(shell find crates)
PACKAGES := $(sort $(foreach file,$(wildcard tests/*/test_*.py crates/*/Cargo.toml),$(word 2,$(subst /, ,$(file)))))
# The modules of Rust tests that `make test` leaves to `make test-long`. They take four fifths of the time.
LONG_RUST_TESTS := engines:: profile:: properties:: random_modules:: v8::
PYTEST := $(BIN)/python -m pytest -q -n $(PYTEST_WORKERS) --dist worksteal
# A lock file is complete, and pip would refuse the override in pyproject.toml.
PIP_INSTALL := $(BIN)/python -m pip install --disable-pip-version-check --quiet --progress-bar on --no-deps --require-hashes -r
LOCK := $(BIN)/uv pip compile -q --universal --python-version 3.11 --generate-hashes --no-header --no-annotate

# The variables that maturin sets for pyo3. Clippy needs the same, or each would invalidate the other's build.
PYO3_ENV = PYO3_PYTHON="$(abspath $(BIN)/python)" PYO3_BUILD_EXTENSION_MODULE=1 \
	PYO3_ENVIRONMENT_SIGNATURE=$(shell $(BIN)/python -c 'import sys; print("cpython-%d.%d-64bit" % sys.version_info[:2])' 2>/dev/null) \
	PYO3_CONFIG_FILE="$(abspath $(firstword $(shell ls -t target/maturin/pyo3-config-*-abi3.txt 2>/dev/null)))"

# The enclave's code id covers every byte of the worker, so no local path may reach the binary. Cargo's folders are
# named after the registry's address, and rustc uses local paths for the standard library if rust-src is installed.
ENCLAVE_FLAGS = printf '\037--remap-path-prefix=%s=/crates' "$${CARGO_HOME:-$$HOME/.cargo}"/registry/src/*; \
	printf '\037--remap-path-prefix=%s' "$(CURDIR)=/noria" \
		"$$(rustc --print sysroot)/lib/rustlib/src/rust=/rustc/$$(rustc -vV | sed -n 's/^commit-hash: //p')"

say = @printf '\033[1m==> %s\033[0m\n' "$(1)"
need = command -v $(1) >/dev/null || { echo "$(1) is missing: $(2)" >&2; exit 1; }
# $(call conda,FOLDER,A FILE THAT SHOWS IT IS PRESENT,ARGUMENTS)
conda = test -e $(1)/$(2) || { $(call need,micromamba,install it to fetch $(1) from conda-forge); \
	micromamba create -y -q -p "$(abspath $(1))" -c conda-forge $(3); }

.PHONY: help affected build tools demo docs quick test test-long check lint format bench condor conformance contract-tools contracts cpython deployment enclave figures free-clients kubernetes models multicall lock clean newest peers portability postgres real-clusters real-pools real-servers runtime rust rust-tests rustfmt science sdist servers soak wheel

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z%-]+:.*## / { sub(/%/, "PACKAGE", $$1); printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: $(STAMPS)/extension runtime ## Build Noria and install it as .venv/bin/noria

tools: $(STAMPS)/dev ## Add the test and lint tools, Vyper, web3.py and Zig to .venv

science: build ## Install the python-science runtime (several minutes and 4 GB of memory)
	@$(BIN)/noria runtime install python-science

# The pretrained model that a test loads by name.
models: tools
	@scripts/fetch-models

demo: build ## Pay four miners to render a picture, and verify a block that this work earns
	@$(BIN)/python -m examples.demo.demo --dir build/demo-network --output build/noria.png

wheel: $(WHEEL_TOOLS) rust ## Build a wheel for this system in dist, and try it in a fresh environment
	$(call say,Wheel (the first build takes several minutes))
	@rm -f dist/noria-*.whl
	@PATH="$(abspath $(BIN)):$$PATH" CARGO=$(CARGO) $(BIN)/maturin build --release --locked $(WHEEL_OPTIONS) \
		--target-dir target/wheel --out dist
	$(call say,The wheel in a fresh environment)
	@scripts/check-wheel $(BIN)/python dist/noria-*.whl

sdist: $(STAMPS)/python rust ## Make the source archive in dist, and try a wheel that pip builds from it
	$(call say,Source archive)
	@rm -rf dist/noria-*.tar.gz build/sdist
	@CARGO=$(CARGO) $(BIN)/maturin sdist --out dist
	$(call say,A wheel from the archive (every build takes several minutes))
	@# The archive's files have a fixed time, so Cargo would take an earlier build for current.
	@unset CARGO_TARGET_DIR; CARGO=$(CARGO) $(BIN)/python -m pip wheel --disable-pip-version-check \
		--no-cache-dir --no-deps --wheel-dir build/sdist dist/noria-*.tar.gz
	@scripts/check-wheel $(BIN)/python build/sdist/noria-*.whl

quick: build tools peers ## Run the Python tests that are not marked slow
	@$(PYTEST) -m 'not slow and not conformance and not soak'

affected: build tools peers ## Run the Python tests of the packages that have changed since BASE (main)
	@tests=$$($(BIN)/python scripts/affected.py '$(BASE)'); \
		if [ -z "$$tests" ]; then echo "Nothing has changed since $(BASE): name an earlier commit in BASE"; \
		else echo "$$tests"; $(PYTEST) $$tests; fi

test-%: build tools peers ## Run the tests of one Python package or Rust crate, such as test-rpc
	@$(if $(filter $*,$(PACKAGES)),,echo "unknown package '$*': choose from $(PACKAGES)" >&2; exit 1)
	@$(if $(wildcard crates/$*),$(CARGO) test --release --locked --manifest-path crates/$*/Cargo.toml)
	@$(if $(wildcard tests/$*),$(PYTEST) tests/$*)

test: build tools peers ## Run the Rust and Python tests that are not long
	$(call say,Rust tests)
	@$(CARGO) test --release --workspace --locked -- $(addprefix --skip ,$(LONG_RUST_TESTS))
	$(call say,Python tests)
	@$(PYTEST) -m 'not long and not conformance and not soak' --junitxml '$(REPORTS)/$@.xml'

test-long: build tools peers science newest models ## Run the other tests: long scenarios, python-science and real models
	$(call say,Long Rust tests)
	@$(CARGO) test --release --workspace --locked --quiet -- $(LONG_RUST_TESTS)
	$(call say,Long Python tests)
	@$(PYTEST) -m 'long and not conformance and not soak' --junitxml '$(REPORTS)/$@.xml'

check: tools ## Check the Python code: style, types and layers
	$(call say,ruff)
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	$(call say,mypy --strict for Linux and macOS)
	@$(BIN)/mypy --platform linux
	@$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin
	$(call say,import-linter)
	@PYTHONPATH=src $(BIN)/lint-imports --no-cache --no-logo

rustfmt: rust
	@$(CARGO) clippy --version >/dev/null 2>&1 && $(CARGO) fmt --version >/dev/null 2>&1 \
		|| { echo "clippy or rustfmt is missing: rustup component add clippy rustfmt" >&2; exit 1; }
	$(call say,rustfmt)
	@$(CARGO) fmt --all --check

# .ci/run compiles the Rust tests anyway, and runs the same two passes of clippy through scripts/lint-and-compile.
lint: check rustfmt $(STAMPS)/extension ## Check the Python and Rust code
	$(call say,clippy)
	@$(PYO3_ENV) $(CARGO) clippy --release --workspace --all-targets --locked -- -D warnings
	@# The sandbox's code for other systems. With the same selection as above, no dependency is checked again.
	@$(PYO3_ENV) $(CARGO) clippy --release --workspace --all-targets --locked --features noria-sandbox/portable -- -D warnings

format: tools rust ## Format Python and Rust sources in place
	@$(BIN)/ruff check --fix-only -q .
	@$(BIN)/ruff format -q .
	@$(CARGO) fmt --all

docs: $(STAMPS)/extension $(STAMPS)/docs ## Build the manual's site in build/docs/site, and check its links
	$(call say,The manual)
	@$(BIN)/python -m docs.site.build $(DOCS_VENV)/bin/zensical
	@echo "To read it: $(BIN)/python -m http.server --bind 127.0.0.1 --directory build/docs/site"

bench: build tools peers science contract-tools cpython servers $(STAMPS)/bench ## Run the benchmark programs; each prints a table with the peer in the same run
	@for file in $$(grep -l '^if __name__ ==' benchmarks/{compute,chain,children,networks}/*.py); do \
		program=$$(echo "$${file%.py}" | tr / .); printf '\033[1m==> %s\033[0m\n' "$$program"; \
		$(BIN)/python -m "$$program" $(BENCH_ARGUMENTS); done

figures: build peers science contract-tools servers $(STAMPS)/figures $(STAMPS)/real-pools ## Record the main results in docs/benchmarks/index.md and the README (about 30 minutes on an idle machine; one row needs root)
	@$(FIGURES_VENV)/bin/python -m benchmarks.figures $(FIGURES_ARGUMENTS)

conformance: build tools peers science contract-tools $(STAMPS)/aave $(STAMPS)/indexer ## Run Hardhat, viem, Foundry, Ponder and Aave's oracle, the full Ethereum suites, ten times as many random programs, real libraries, servers and batch systems, and the checks of portability and deployment
	$(call say,Hardhat$(comma) viem and Foundry on every kind of chain and on anvil)
	@$(BIN)/python -m pytest -q -m conformance tests/conformance/test_contract_tools.py
	$(call say,Ponder on noria dev and on anvil)
	@$(BIN)/python -m pytest -q -m conformance tests/conformance/test_indexer.py
	$(call say,AaveOracle on a feed and on its mirror)
	@$(BIN)/python -m pytest -q -m conformance tests/conformance/test_aave.py
	@test -d "$(NORIA_FIXTURES)/ethereum-tests" || { echo "no test data: put a checkout of ethereum/tests at" \
		"$(NORIA_FIXTURES)/ethereum-tests, or name another folder in NORIA_FIXTURES" >&2; exit 1; }
	$(call say,Sandbox: ten times as many random modules$(comma) V8$(comma) 100 processes)
	@NORIA_CASES=10 $(CARGO) test --release --locked -p noria-sandbox -p noria-python
	$(call say,State tests)
	@mkdir -p build/conformance
	@status=0; $(BIN)/noria evm statetest "$(NORIA_FIXTURES)/ethereum-tests/GeneralStateTests" \
		> build/conformance/statetests.jsonl || status=$$?; \
		$(BIN)/python -c 'import json, sys; rows = [json.loads(line) for line in open(sys.argv[1])]; \
			bad = [row for row in rows if not row["pass"]]; \
			[print("FAILED", row["file"], row["name"], row["fork"], row["index"], row["error"]) for row in bad[:20]]; \
			print(f"{len(rows) - len(bad)} of {len(rows)} cases passed"); sys.exit(bool(bad) or not rows)' \
			build/conformance/statetests.jsonl && exit $$status
	$(call say,Witnesses$(comma) tries and RLP)
	@$(PYTEST) -m 'conformance or not conformance' --ignore tests/conformance/test_aave.py \
		--ignore tests/conformance/test_contract_tools.py --ignore tests/conformance/test_pools.py \
		--ignore tests/conformance/test_indexer.py --ignore tests/conformance/test_r.py \
		tests/conformance tests/primitives/test_rlp_suite.py
	$(call say,python-science: a second build)
	@$(BIN)/noria runtime verify python-science --rebuild
	$(call say,python-science in an enclave)
	@$(BIN)/python -m pytest -q -m conformance tests/client/confidential/test_confidential_files.py
	$(call say,The examples in a hundred processes)
	@$(BIN)/python -m pytest -q -m 'conformance or not conformance' tests/examples/test_everywhere.py
	@$(MAKE) real-clusters
	@$(MAKE) real-pools
	@$(MAKE) real-servers
	@$(MAKE) portability
	@$(MAKE) deployment

real-clusters: build tools condor ## Run paid calls on private Slurm, Grid Engine and HTCondor, whose daemons and jobs are disturbed
	$(call say,A bad day on Slurm$(comma) Grid Engine and HTCondor (about ten minutes))
	@$(BIN)/python -m pytest -q -rA -n 3 -m conformance tests/cluster/jobqueue/real

real-pools: build tools science postgres $(STAMPS)/real-pools ## Run programs on DEAP, SciPy, PyTorch and other libraries under a process pool and on each tier
	$(call say,Real libraries on noria.Pool and the joblib backend)
	@$(BIN)/python -m pytest -q -rfEs -m conformance tests/conformance/test_pools.py
	$(call say,boto3$(comma) psycopg and Optuna through the relay)
	@$(BIN)/python -m pytest -q -rfEs -m conformance tests/jail/connections
	$(call say,R from conda-forge)
	@$(BIN)/python -m pytest -q -rfEs -m conformance tests/conformance/test_r.py
	$(call say,The tests that need Numba$(comma) h5py or loguru)
	@$(POOLS_VENV)/bin/python -m pytest -q -rfEs tests/native/image/test_wrappers.py tests/client/files/test_references.py \
		tests/client/logs/test_handlers.py
	$(call say,PyTorch$(comma) transformers and sentence-transformers)
	@scripts/fetch-models torch
	@$(POOLS_VENV)/bin/python -m pytest -q -rfEs -m 'not soak' tests/native/models

real-servers: build tools postgres $(STAMPS)/real-servers ## Host Streamlit, Gradio, FastAPI and JupyterLab, use them in Chromium, and host Django on PostgreSQL
	$(call say,Real servers as native services)
	@$(BIN)/python -m pytest -q -rfEs -m conformance tests/hosting/services/test_real_servers.py tests/hosting/services/test_real_database.py

portability: build tools ## Check what can be checked on Linux for macOS, Windows and AArch64
	@$(call need,qemu-aarch64,install it (Debian: apt install qemu-user))
	@$(call need,wine,install it (Debian: apt install wine))
	@$(call conda,build/cross-rust,lib/rustlib/aarch64-apple-darwin,rust=1.96.0 rust-src=1.96.0 rust-std-aarch64-apple-darwin=1.96.0)
	@$(call conda,build/aarch64-python,bin/python3.11,--platform linux-aarch64 python=3.11)
	@$(call conda,build/windows-python,python.exe,--platform win-64 python=3.11)
	$(call say,macOS$(comma) Windows and AArch64)
	@$(BIN)/python -m pytest -q -rfEs -m conformance tests/portability

deployment: build tools kubernetes ## Run an agent in the container image (needs root), and check the Kubernetes manifests
	@$(call need,buildah,install it (Debian: apt install buildah))
	@$(call need,mmdebstrap,install it (Debian: apt install mmdebstrap))
	@test -n "$(NORIA_WHEEL)" || $(MAKE) wheel
	$(call say,The image and the manifests)
	@$(BIN)/python -m pytest -q -rfEs -m conformance tests/deploy

soak: build tools peers science models free-clients ## Run five times as many random cases with new seeds, then every generated call and long network scenarios
	@seed=$$RANDOM$$RANDOM; echo "PROPTEST_RNG_SEED=$$seed"; \
		NORIA_CASES=5 PROPTEST_RNG_SEED=$$seed $(CARGO) test --release --workspace --locked
	@NORIA_CASES=5 NORIA_NEW_SEEDS=1 $(PYTEST) --timeout 1800
	@NORIA_NEW_SEEDS=1 $(BIN)/python -m pytest -q -n0 -s -m soak

contracts: tools ## Compile the system contracts into the package
	@$(BIN)/python contracts/build.py

multicall: contract-tools ## Compile Multicall3 into the package
	@code=$$(cd build/tools && node ../../contracts/development/build.mjs) \
		&& echo "$$code" > src/noria/execution/artifacts/Multicall3.hex

enclave: build ## Build the SGX image of the enclave worker and print its code ids (needs Gramine)
	@$(call need,gramine-sgx,install Gramine 1.9 (see docs/operate/enclave-mining.md))
	$(call say,Enclave worker (the first build takes several minutes))
	@CARGO_ENCODED_RUSTFLAGS="-Cstrip=symbols$$($(ENCLAVE_FLAGS))" CARGO_INCREMENTAL=0 CFLAGS= \
		$(CARGO) build --release --locked -p noria-enclave --bin noria-enclave --target-dir target/enclave
	@cp target/enclave/release/noria-enclave build/
	$(call say,Enclave image)
	@$(BIN)/noria enclave build $(ENCLAVE_ARGUMENTS)

lock: tools rust ## Update the lock files after a change of dependencies
	@$(LOCK) --upgrade pyproject.toml --group tools -o requirements/dev.lock
	@$(LOCK) -c requirements/dev.lock pyproject.toml -o requirements/runtime.lock
	@$(LOCK) -c requirements/dev.lock pyproject.toml --group build -o requirements/build.lock
	@$(LOCK) -c requirements/dev.lock --group bench -o requirements/bench.lock
	@$(LOCK) -c requirements/dev.lock --group docs -o requirements/docs.lock
	@$(LOCK) -c requirements/runtime.lock --group servers -o requirements/servers.lock
	@$(LOCK) -c requirements/runtime.lock --group pools -o requirements/pools.lock
	@$(LOCK) --upgrade pyproject.toml --group old-client -o requirements/old-client.lock
	@$(LOCK) --upgrade pyproject.toml --group new-client -o requirements/new-client.lock
	@$(CARGO) update --quiet
	@CARGO=$(CARGO) $(BIN)/python scripts/crate_licences.py

clean: ## Remove everything that was built
	rm -rf $(VENV) build dist target .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache src/noria/_core*.so
	find src tests benchmarks contracts examples -name __pycache__ -type d -prune -exec rm -rf {} + 2>/dev/null || true

# ---------------------------------------------------------------- steps

$(STAMPS)/prerequisites:
	@# Without Apple's command line tools, cc exists but only offers to install them.
	@cc --version >/dev/null 2>&1 || { echo "cc is missing or does not run: install a C compiler ($(GET_COMPILER))" >&2; exit 1; }
	@$(call need,$(PYTHON),install Python 3.11 or newer ($(GET_PYTHON)))
	@$(PYTHON) $(IS_RECENT) || { echo "$(PYTHON) is older than 3.11: install a newer Python ($(GET_PYTHON))," \
		"or name one: make PYTHON=python3.12" >&2; exit 1; }
	@$(PYTHON) -c 'import venv, ensurepip' 2>/dev/null \
		|| { echo "Python's venv module is missing: apt install python3-venv" >&2; exit 1; }
	@mkdir -p $(@D) && touch $@

rust: | $(STAMPS)/prerequisites
	@CARGO=$(CARGO) scripts/fetch-rust

$(STAMPS)/python: requirements/build.lock | $(STAMPS)/prerequisites
	$(call say,Python environment)
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	@$(PIP_INSTALL) $<
	@mkdir -p $(@D) && touch $@

$(STAMPS)/dev: requirements/dev.lock $(STAMPS)/python
	$(call say,Development tools)
	@$(PIP_INSTALL) $<
	@touch $@

$(STAMPS)/extension: $(RUST_SOURCES) pyproject.toml $(STAMPS)/python | rust
	$(call say,Rust engines (the first build takes several minutes))
	@# The lock file has installed every dependency, so pip needs no index here.
	@PATH="$(abspath $(BIN)):$$PATH" VIRTUAL_ENV="$(abspath $(VENV))" CARGO=$(CARGO) PIP_NO_INDEX=1 PIP_QUIET=1 \
		$(BIN)/maturin develop --release --locked
	@touch $@

# Compiles the Rust tests without running them.
rust-tests: $(STAMPS)/extension
	@$(CARGO) test --release --workspace --locked --no-run

# Installs the Python runtime in the user's cache, or verifies an existing installation.
runtime: $(STAMPS)/extension
	@$(BIN)/noria runtime install python

# Dask and the benchmarks' other baselines.
$(STAMPS)/bench: requirements/bench.lock $(STAMPS)/python
	@$(PIP_INSTALL) $<
	@touch $@

# Noria and the peers of the main results, all on the optimised interpreter.
$(STAMPS)/figures: requirements/runtime.lock requirements/bench.lock $(STAMPS)/dev $(STAMPS)/extension | cpython
	$(call say,The peers on an optimised Python (llama.cpp compiles for several minutes))
	@build/cpython/bin/python -m venv --clear $(FIGURES_VENV)
	@$(BIN)/uv pip install -q --compile-bytecode --python $(FIGURES_VENV) -r $< -c requirements/dev.lock -c requirements/bench.lock \
		distributed flask gguf gunicorn httpx llama-cpp-python pandas pytest scikit-learn uvicorn websockets
	@cp -R $(VENV)/lib/python*/site-packages/noria{.pth,-*.dist-info} $(FIGURES_VENV)/lib/python*/site-packages/
	@sed 's|/$(BIN)/|/$(FIGURES_VENV)/bin/|' $(BIN)/noria > $(FIGURES_VENV)/bin/noria
	@chmod +x $(FIGURES_VENV)/bin/noria
	@touch $@

# The site's builder stays out of .venv, where tests would find its packages.
$(STAMPS)/docs: requirements/docs.lock $(STAMPS)/python
	$(call say,Zensical)
	@$(BIN)/python -m venv --clear --without-pip $(DOCS_VENV)
	@PIP_PYTHON=$(DOCS_VENV)/bin/python $(PIP_INSTALL) $<
	@touch $@

# The baseline of the Python runtime: the same version, built with profile-guided optimisation.
cpython:
	@$(call conda,build/cpython,bin/python,'python=3.15.0=*_cp315')

# Calls depend on the interpreter's internals, so their tests also run on the newest Python.
newest: build tools ## Install the newest Python and two users' environments, for the tests of calls (needs micromamba)
	@if test -x build/cpython/bin/python || command -v micromamba >/dev/null; then $(MAKE) $(STAMPS)/newest $(STAMPS)/clients; \
		else echo "micromamba is not installed: the tests on the newest Python are skipped"; fi

# The extension uses the stable ABI, so this environment shares the editable installation of .venv.
$(STAMPS)/newest: requirements/runtime.lock $(STAMPS)/dev $(STAMPS)/extension | cpython
	$(call say,The newest Python)
	@build/cpython/bin/python -m venv --clear --without-pip $(NEWEST_VENV)
	@$(BIN)/uv pip install -q --python $(NEWEST_VENV) -r $< -c requirements/dev.lock dask ipykernel joblib numpy
	@cp -R $(VENV)/lib/python*/site-packages/noria{.pth,-*.dist-info} $(NEWEST_VENV)/lib/python*/site-packages/
	@touch $@

# NumPy 1.26 has no wheels for recent Pythons, so the old client has its own.
$(STAMPS)/clients: requirements/old-client.lock requirements/new-client.lock scripts/install-client $(STAMPS)/dev $(STAMPS)/extension | cpython
	$(call say,Clients with old and new libraries)
	@$(call conda,build/oldest,bin/python,python=3.11)
	@scripts/install-client build/clients/locked/old build/oldest/bin/python -r requirements/old-client.lock
	@scripts/install-client build/clients/locked/new build/cpython/bin/python -r requirements/new-client.lock
	@touch $@

# The same clients with the versions that the index has today.
free-clients: newest
	@if test -e $(STAMPS)/clients; then \
		scripts/install-client build/clients/free/old build/oldest/bin/python -r pyproject.toml --group old-client; \
		scripts/install-client build/clients/free/new build/cpython/bin/python -r pyproject.toml --group new-client; fi

# A user's environment with Noria and five servers. `deploy` sends the versions that it finds there.
$(STAMPS)/real-servers: requirements/runtime.lock requirements/servers.lock $(STAMPS)/dev $(STAMPS)/extension
	$(call say,Streamlit$(comma) Gradio$(comma) FastAPI$(comma) JupyterLab and Django)
	@$(BIN)/python -m venv --clear $(SERVERS_VENV)
	@$(BIN)/uv pip install -q --python $(SERVERS_VENV) -r requirements/runtime.lock -r requirements/servers.lock
	@cp -R $(VENV)/lib/python*/site-packages/noria{.pth,-*.dist-info} $(SERVERS_VENV)/lib/python*/site-packages/
	@touch $@

# A researcher's environment. A miner installs the versions that a call finds there.
$(STAMPS)/real-pools: requirements/runtime.lock requirements/pools.lock $(STAMPS)/dev $(STAMPS)/extension
	$(call say,Libraries that take a pool)
	@$(BIN)/python -m venv --clear $(POOLS_VENV)
	@$(BIN)/uv pip install -q --compile-bytecode --python $(POOLS_VENV) -r requirements/runtime.lock -r requirements/pools.lock
	@cp -R $(VENV)/lib/python*/site-packages/noria{.pth,-*.dist-info} $(POOLS_VENV)/lib/python*/site-packages/
	@touch $@

# The baselines of hosting, and their load generator.
servers:
	@PATH=$$PATH:/usr/sbin; $(call need,nginx,install it (Debian: apt install nginx-light))
	@$(call conda,build/servers,bin/wrk,etcd=3.4 wrk)

# The database that calls and services connect to. Debian's is used if it is installed (apt install postgresql).
postgres:
	@compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || { $(call conda,build/postgres,bin/initdb,postgresql=17); }

# Debian 12 has no HTCondor, so the packages of Debian 13 are extracted. Nothing is installed.
condor:
	@test -x /usr/sbin/condor_schedd || test -d build/condor || { \
		$(call need,mmdebstrap,install it to fetch HTCondor (Debian: apt install mmdebstrap)); \
		mkdir -p build && rm -rf build/condor.part; \
		mmdebstrap --quiet --mode=chrootless --variant=extract --include=condor trixie build/condor.part; \
		mv build/condor.part build/condor; }

# The API server that checks the manifests.
kubernetes:
	@test -x "$${NORIA_KUBERNETES:-build/kubernetes/bin}/kube-apiserver" || { \
		$(call need,micromamba,install it to fetch Kubernetes and etcd from conda-forge); \
		micromamba create -y -q -p $(abspath build/kubernetes) -c conda-forge \
			kubernetes-server=1.34 kubernetes-client=1.34 etcd=3.4; }

# Third-party programs that tests and benchmarks compare with. Without npm those tests are skipped.
# The locked anvil and cast are for one system, and npm refuses the whole list on any other.
peers:
	@if [ "$(SYSTEM)" != "Linux x86_64" ]; then \
		echo "This is not Linux on x86-64: comparisons with anvil, cast, ethers and solc are skipped"; \
		elif command -v npm >/dev/null; then $(MAKE) $(STAMPS)/peers; \
		else echo "npm is not installed: comparisons with anvil, cast, ethers and solc are skipped"; fi

$(STAMPS)/peers: tests/peers/package.json tests/peers/package-lock.json
	$(call say,Peers from npm: anvil$(comma) cast$(comma) ethers$(comma) solc)
	@mkdir -p $(PEERS) $(@D) && cp $^ $(PEERS)/
	@cd $(PEERS) && npm ci --no-fund --no-audit --loglevel=error
	@touch $@

# Hardhat needs Node.js 22. If the system's is older, micromamba can supply one.
contract-tools: $(STAMPS)/contract-tools

$(STAMPS)/contract-tools: tests/peers/tools/package.json tests/peers/tools/package-lock.json
	@$(call need,npm,install Node.js 22 or newer)
	$(call say,Hardhat$(comma) viem and Foundry from npm)
	@mkdir -p build/tools $(@D) && cp $^ build/tools/
	@node -e 'process.exit(+(parseInt(process.versions.node) < 22))' || test -x build/tools/node/bin/node || { \
		$(call need,micromamba,Hardhat needs Node.js 22 or newer: install that$(comma) or micromamba to fetch it); \
		micromamba create -y -q -p $(abspath build/tools/node) -c conda-forge nodejs=24; }
	@cd build/tools && PATH=$$PWD/node/bin:$$PATH npm ci --ignore-scripts --no-fund --no-audit --loglevel=error
	@touch $@

# Ponder needs Node.js 22 as well, and uses that of the contract tools.
$(STAMPS)/indexer: tests/peers/indexer/package.json tests/peers/indexer/package-lock.json | $(STAMPS)/contract-tools
	$(call say,Ponder from npm)
	@mkdir -p build/indexer $(@D) && cp $^ build/indexer/
	@cd build/indexer && PATH=$$PWD/../tools/node/bin:$$PATH npm ci --ignore-scripts --no-fund --no-audit --loglevel=error
	@touch $@

# Aave's contracts are under the Business Source License, so the repository holds only their checksum.
$(STAMPS)/aave: tests/peers/aave/package.json tests/peers/aave/package-lock.json
	@$(call need,npm,install Node.js (Debian: apt install npm))
	$(call say,Aave from npm)
	@mkdir -p build/aave $(@D) && cp $^ build/aave/
	@cd build/aave && npm ci --ignore-scripts --no-fund --no-audit --loglevel=error
	@touch $@

comma := ,
