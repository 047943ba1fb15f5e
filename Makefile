# `make run` and `make test` need only Python 3.11 or newer and make; `make docker` also needs a Docker engine.
# Everything is installed into .venv.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
JOBS   ?= auto
ARGS   ?=
PYTEST := $(BIN)/python -m pytest

# An installation compiles these; once they have changed, checks run interpreted until the next one.
KERNELS := $(wildcard checkers/compiled/*.py)

CORE_TESTS := $(foreach part,elections log membership options progress quorum reads replication snapshots stability \
  scenarios,$(wildcard tests/unit/raft/test_$(part).py)) splitbrain/raft/core

.PHONY: run docker test test-system test-long test-corpus cover check site format clean

run: $(VENV)/.run       ## a fault-injected run of the reference Raft in the simulator, checked
	$(BIN)/splitbrain run $(ARGS)

docker: $(VENV)/.run    ## the same store in five containers, under partitions and latency by tc
	$(BIN)/splitbrain run --cluster docker --fault partition --fault partition-leader --fault latency --time-limit 30 $(ARGS)

test: $(VENV)/.dev      ## every feature, in about seven minutes on two cores
	$(PYTEST) -n $(JOBS) --dist worksteal -m "not system and not long" $(ARGS)

test-system: $(VENV)/.dev  ## real processes, containers, databases and a browser; run nothing beside it
	$(PYTEST) -m "system and not long" $(ARGS)

# PART=2/4 runs the second of four parts. RESUME=1 leaves out the tests that have passed, according to the journal.
LONG = -p tests.parts --journal=build/long-tests.tsv $(if $(PART),--part=$(PART)) $(if $(RESUME),--resume) $(ARGS)
.PHONY: test-long-unit test-long-system

test-long: $(VENV)/.dev    ## full seed counts, brute-force comparisons, mutants, the lowest versions of dependencies
	$(MAKE) --no-print-directory --keep-going --jobs=1 test-long-unit test-long-system

test-long-unit: $(VENV)/.dev    ## the half of test-long that needs only Python
	$(PYTEST) -n $(JOBS) --dist worksteal -m "long and not system" $(LONG)

test-long-system: $(VENV)/.dev  ## the half of test-long that needs an idle Linux machine
	$(PYTEST) -m "long and system" $(LONG)

test-corpus: $(VENV)/.dev  ## other projects' histories, which are not in this repository: make test-corpus CORPUS=DIR
	$(if $(CORPUS),,$(error give the folder of the histories: make test-corpus CORPUS=DIR))
	$(PYTEST) -m corpus --corpus="$(CORPUS)" tests/unit/checkers $(ARGS)

cover: $(VENV)/.dev     ## the protocol core's own tests reach every branch of it
	$(PYTEST) -n $(JOBS) -q -m "not long" --cov=splitbrain.raft.core --cov-branch --cov-fail-under=100 \
	  --cov-report=term-missing:skip-covered $(CORE_TESTS)

check: $(VENV)/.dev     ## static checks: style, types, architecture
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports

site: $(VENV)/.dev      ## the manual as a site, in build/site
	$(BIN)/properdocs build --strict

format: $(VENV)/.dev
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

clean:
	rm -rf $(VENV) build *.egg-info .pytest_cache .mypy_cache .ruff_cache .import_linter_cache

$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || \
	  { echo "splitbrain needs Python 3.11 or newer; set PYTHON=/path/to/python3.11"; exit 1; }
	@$(PYTHON) -m venv $(VENV) || \
	  { rm -rf $(VENV); echo "python3 -m venv failed; on Debian and Ubuntu: apt-get install python3-venv"; exit 1; }

$(VENV)/.run: pyproject.toml $(KERNELS) | $(BIN)/python
	$(BIN)/python -m pip install --quiet -e .
	@touch $@

$(VENV)/.dev: pyproject.toml $(KERNELS) | $(BIN)/python
	$(BIN)/python -m pip install --quiet -e '.[dev]'
	@touch $@ $(VENV)/.run
