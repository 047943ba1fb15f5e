# Two commands for everybody: `make run` and `make test`. The rest is for those who change the code.
# Needs Python 3.11 or newer and make; everything else goes into .venv.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
JOBS   ?= auto
ARGS   ?=

CORE_TESTS := $(foreach part,elections log membership options progress quorum reads replication snapshots stability \
  scenarios,$(wildcard tests/unit/test_raft_$(part).py)) splitbrain/raft/core

.PHONY: run docker test quick cover check site format clean

run: $(VENV)/.run       ## a fault-injected run of the reference Raft in the simulator, checked
	$(BIN)/splitbrain run $(ARGS)

docker: $(VENV)/.run    ## the same store in five containers, under partitions and latency by tc
	$(BIN)/splitbrain run --cluster docker --fault partition --fault partition-leader --fault latency --time-limit 30 $(ARGS)

# The tests that need something of the machine mostly wait, so they run beside the others, and are printed after them.
test: $(VENV)/.dev      ## the whole test suite; what the machine lacks is skipped and named
	@$(BIN)/python -m pytest -m system $(ARGS) tests/system > $(VENV)/system.txt 2>&1 & system=$$!; \
	trap "kill -INT $$system 2>/dev/null; wait $$system" EXIT; trap 'exit 130' INT TERM; \
	$(BIN)/python -m pytest -n $(JOBS) -m "not system" $(ARGS); others=$$?; \
	wait $$system; status=$$?; trap - EXIT; cat $(VENV)/system.txt; \
	[ $$others = 0 ] && exit $$status || exit $$others

quick: $(VENV)/.dev     ## the tests that take seconds
	$(BIN)/python -m pytest -n $(JOBS) -m "not slow and not system" $(ARGS)

cover: $(VENV)/.dev     ## the protocol core's own tests reach every branch of it
	$(BIN)/python -m pytest -n $(JOBS) -q -m "not slow" --cov=splitbrain.raft.core --cov-branch --cov-fail-under=100 \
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

$(VENV)/.run: pyproject.toml | $(BIN)/python
	$(BIN)/python -m pip install --quiet -e .
	@touch $@

$(VENV)/.dev: pyproject.toml | $(BIN)/python
	$(BIN)/python -m pip install --quiet -e '.[dev]'
	@touch $@ $(VENV)/.run
