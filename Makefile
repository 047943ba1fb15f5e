# `make run` and `make test` need only Python 3.11 or newer and make; `make docker` also needs a Docker engine.
# Everything is installed into .venv.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
JOBS   ?= auto
ARGS   ?=
# Most system tests only wait for their clusters, so several run at once.
SYSTEM_JOBS ?= 3
# ARGS may select no test of one half of a tier, for which pytest exits with 5.
IF_ANY := $(if $(ARGS),|| [ $$? = 5 ])
# CI lists the slowest tests of each tier, and keeps the time of every test in a file.
PYTEST := $(BIN)/python -m pytest $(if $(CI),--durations=20 -p tests.parts --journal=build/ci-tests.tsv)
NO_DOCTESTS := $(PYTEST) -o testpaths=tests
# To collect all tests would take each process of the system tier twice as long. tests/conftest.py checks this rule.
SYSTEM_FILES = $(sort $(shell grep -rl --include='test_*.py' --exclude-dir=system --exclude-dir=released mark.system tests))
SYSTEM_TESTS = $(PYTEST) -o testpaths="tests/system $(SYSTEM_FILES)"
INSTALL := $(BIN)/python -m pip install --quiet --disable-pip-version-check --constraint constraints.txt
# Options for a sub-make that builds two targets at once, and waits for both even if one fails.
TOGETHER := --no-print-directory --silent --jobs=2 --keep-going

# Without cached bytecode, every process that a test starts would compile all that it imports.
unexport PYTHONDONTWRITEBYTECODE

# Once these have changed, checks run interpreted until make has compiled them again.
KERNELS := $(wildcard checkers/compiled/*.py)

TRACER := $(wildcard nemesis/linux/tracer/*.[ch])
CLANG_FORMAT ?= clang-format-14

CORE_TESTS := $(foreach part,admission clusters elections log membership options progress quorum reads replication snapshots stability \
  scenarios,$(wildcard tests/unit/raft/test_$(part).py)) splitbrain/raft/core

.PHONY: run verdict constraints docker test test-integration test-system test-long test-corpus compare cover check site pictures format clean

run: $(VENV)/.run       ## a fault-injected run of the reference Raft in the simulator, checked
	@$(MAKE) $(TOGETHER) verdict $(VENV)/.kernels

# The first run does not wait for the compiler: its history is short enough for interpreted checkers.
verdict: $(VENV)/.run
	$(info $(BIN)/splitbrain run $(ARGS))
	@$(BIN)/splitbrain run $(ARGS)
	@test -e $(VENV)/.kernels || echo "The run is complete. Waiting for the checkers to compile, for later runs ..." >&2

docker: $(VENV)/.kernels  ## the same store in five containers, under partitions and latency by tc
	$(BIN)/splitbrain run --cluster docker --fault partition --fault partition-leader --fault latency --time-limit 30 $(ARGS)

test: $(VENV)/.dev      ## the quick tests: every command and every package
	$(PYTEST) -n $(JOBS) --dist worksteal --ignore=tests/system -m "not integration and not system and not long" $(ARGS)

test-integration: $(VENV)/.dev  ## the slower tests that need only Python
	$(NO_DOCTESTS) -n $(JOBS) --dist worksteal --ignore=tests/system -m "integration and not system and not long" $(ARGS)

test-system: $(VENV)/.dev  ## real processes, containers, databases and a browser; run nothing beside it
	@$(SYSTEM_TESTS) -m "system and not long and exclusive" $(ARGS) $(IF_ANY)
	@$(SYSTEM_TESTS) -n $(SYSTEM_JOBS) --dist loadfile -m "system and not long and not exclusive" $(ARGS) $(IF_ANY)

# PART=2/4 runs the second of four parts. RESUME=1 leaves out the tests that have passed, according to the journal.
LONG = -p tests.parts --journal=build/long-tests.tsv $(if $(PART),--part=$(PART)) $(if $(RESUME),--resume) $(ARGS)
.PHONY: test-long-unit test-long-system

test-long: $(VENV)/.dev    ## full seed counts, brute-force comparisons, mutants, the lowest versions of dependencies
	$(MAKE) --no-print-directory --keep-going --jobs=1 test-long-unit test-long-system

test-long-unit: $(VENV)/.dev    ## the half of test-long that needs only Python
	$(NO_DOCTESTS) -n $(JOBS) --dist worksteal -m "long and not system" $(LONG)

test-long-system: $(VENV)/.dev  ## the half of test-long that needs an idle Linux machine
	$(NO_DOCTESTS) -m "long and system and exclusive" $(LONG) $(IF_ANY)
	$(NO_DOCTESTS) -n $(SYSTEM_JOBS) --dist worksteal -m "long and system and not exclusive" $(LONG) $(IF_ANY)

test-corpus: $(VENV)/.dev  ## other projects' histories, which are not in this repository: make test-corpus CORPUS=DIR
	$(if $(CORPUS),,$(error give the folder of the histories: make test-corpus CORPUS=DIR))
	$(PYTEST) -m corpus --corpus="$(CORPUS)" tests/unit/checkers $(ARGS)

compare: $(VENV)/.dev   ## this checkout against the truth and the last release, on drawn histories and runs
	$(BIN)/python -m tests.support.comparison $(ARGS)

cover: $(VENV)/.dev     ## the protocol core's own tests reach every branch of it
	$(PYTEST) -n $(JOBS) -q -m "not long" --cov=splitbrain.raft.core --cov-branch --cov-fail-under=100 \
	  --cov-report=term-missing:skip-covered $(CORE_TESTS)

check: $(VENV)/.tools   ## static checks: style, types, architecture
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(CLANG_FORMAT) --dry-run --Werror $(TRACER)
	$(CC) -fsyntax-only -Wall -Wextra -Werror $(filter %.c,$(TRACER))
	$(BIN)/mypy $(if $(CI),--cache-dir=/dev/null)
	$(BIN)/lint-imports

site: $(VENV)/.dev      ## the manual as a site, in build/site
	$(BIN)/properdocs build --strict

# Chromium needs --no-sandbox as root, and opens only our own page.
SCREENSHOT := chromium --headless --no-sandbox --hide-scrollbars --disable-background-networking \
  --disable-component-update "file://$(CURDIR)/build/pictures/latest/report.html"
pictures: $(VENV)/.kernels  ## the manual's two pictures of a report
	$(BIN)/splitbrain run --bug stale-read --seed 1 --store build/pictures || [ $$? = 1 ]
	$(SCREENSHOT) --window-size=1200,1010 --screenshot=docs/failure.png
	$(SCREENSHOT) --window-size=1280,1450 --screenshot=docs/report.png

format: $(VENV)/.dev
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .
	$(CLANG_FORMAT) -i $(TRACER)

constraints: | $(BIN)/python  ## pin what pyproject.toml has gained; ARGS=--upgrade moves every pin to the newest version
	$(INSTALL) uv
	$(BIN)/uv pip compile pyproject.toml --extra dev --universal --python-version 3.11 --quiet --no-annotate \
	  --custom-compile-command "make constraints" --output-file constraints.txt $(ARGS)

clean:
	rm -rf $(VENV) build *.egg-info .pytest_cache .mypy_cache .ruff_cache .import_linter_cache

$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || \
	  { echo "splitbrain needs Python 3.11 or newer; set PYTHON=/path/to/python3.11"; exit 1; }
	@echo "Creating $(VENV) ..." >&2
	@$(PYTHON) -m venv $(VENV) || \
	  { rm -rf $(VENV); echo "python3 -m venv failed; on Debian and Ubuntu: apt-get install python3-venv"; exit 1; }

$(VENV)/.run: pyproject.toml constraints.txt | $(BIN)/python
	@echo "Installing splitbrain and its dependencies into $(VENV) ..." >&2
	@$(INSTALL) --no-compile cython hatchling packaging setuptools
	@SPLITBRAIN_INTERPRETED=1 $(INSTALL) --no-build-isolation --editable .
	@touch $@

$(VENV)/.kernels: $(VENV)/.run $(KERNELS)
	@echo "Compiling the checkers, once; this takes up to a minute ..." >&2
	@rm -f $@
	@$(BIN)/python hatch_build.py
	@touch $@

# The constraints list everything that the extra `dev` needs, so there is nothing to resolve. uv is many times faster
# than pip, but ignores pip's settings; so pip does the job where it has an index or a proxy of its own, or where uv fails.
TOOLS := --no-deps --requirement constraints.txt
$(VENV)/.tools: $(VENV)/.run
	@echo "Installing the development tools into $(VENV) ..." >&2
	@{ ! $(BIN)/python -m pip config list | grep -Eq 'index|proxy' && $(INSTALL) uv && \
	  $(BIN)/uv pip install --quiet --python $(BIN)/python $(TOOLS); } || $(INSTALL) --no-compile $(TOOLS)
	@touch $@

$(VENV)/.dev: $(VENV)/.run $(KERNELS)
	@$(MAKE) $(TOGETHER) $(VENV)/.kernels $(VENV)/.tools
	@touch $@
