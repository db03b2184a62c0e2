SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help
# Some container images disable Python's bytecode cache. Every process that a test starts would then recompile its modules.
unexport PYTHONDONTWRITEBYTECODE
.PHONY: help install up lint check quick-tests test test-all slow-tests slow-tests-setup soak soak-options soak-packages soak-release soak-release-status soak-setup soak-status bench bench-packages bench-setup docs dist audit format lock development kubernetes system-packages

PYTHON ?= $(shell .ci/python)
# For another Python: make test VENV=.venv-3.15 PYTHON=python3.15
VENV := .venv
BIN := $(VENV)/bin
CLIENTS := .venv-clients
PROGRAMS := $(CLIENTS)/programs
FALLBACK_PROGRAMS := .venv-programs
KUBERNETES := .venv-kubernetes
CUSTODIAN := .venv-custodian
PEERS := .venv-peers
SITE_GENERATOR := .venv-docs
SOAK_PROGRAMS := .venv-soak
JOB_PROGRAMS := .venv-jobs
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet install
INSTALL_CONDA_PACKAGES = $(BIN)/python -m tools.install_conda_packages --replace $(@D) $$(cat $<)
NPM = PATH="$(CURDIR)/$(PROGRAMS)/bin:$$PATH" npm --ignore-scripts --no-audit --no-fund --loglevel=error
LOCK := uv pip compile --quiet --universal --python-version $(file < .python-version) --generate-hashes --no-header --no-emit-index-url --no-annotate
BIOME = $(NPM) --prefix tools/biome exec --no -- biome
# A restarted worker would retry the test that crashed it.
PYTEST = $(BIN)/python -m pytest -q --dist loadgroup --no-loadscope-reorder --max-worker-restart=0
QUICK_PYTEST = $(PYTEST) -n 2 --target=check --hypothesis-profile=quick tests/unit
SOAK_OPTIONS = $(UNITS) $(MINUTES:%=--minutes=%) $(TIMES:%=--times=%) $(JOBS:%=--jobs=%) $(SEED:%=--seed=%) $(if $(RECORD),--record="$(RECORD)")

help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "make %-19s %s\n", $$1, $$2}'

install: $(VENV)/.installed ## install Keystead and its dependencies into .venv

up: install ## run all services on this host; DATA=directory PORT=number OPTIONS="other options of keystead up"
	@exec $(BIN)/keystead up --dev $(if $(DATA),--data "$(DATA)") $(if $(PORT),--port "$(PORT)") $(OPTIONS)

lint: $(VENV)/.installed-test tools/biome/node_modules/.installed ## check formatting, lint rules, types and imports
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIOME) check --error-on-warnings .
	$(BIN)/mypy src client/src
	$(BIN)/lint-imports

check: lint $(FALLBACK_PROGRAMS)/.installed ## run the linters and the quick unit tests; do this before every commit
	$(QUICK_PYTEST)

quick-tests: $(VENV)/.installed-test $(FALLBACK_PROGRAMS)/.installed ## run the quick unit tests without the linters
	$(QUICK_PYTEST)

# There are more workers than cores, because tests also wait.
test: lint $(FALLBACK_PROGRAMS)/.installed ## run the linters, the quick unit tests, and the essential tests with real services; needs no root
	$(PYTEST) -n 3 --target=check --target=test --real-processes

test-all: test slow-tests ## run all tests except those of make soak, and with root one real host

slow-tests-setup: development $(FALLBACK_PROGRAMS)/.installed $(CLIENTS)/.installed $(CUSTODIAN)/.installed

# The host runs alone, so that other tests cannot make it time out. The other hosts belong to the soak.
slow-tests: slow-tests-setup ## run only what make test-all adds to make test
	$(PYTEST) -n 3 --target=test-all
	$(BIN)/python -m pytest -q tests/hosts/test_everyday_jobs.py

# setpriv ends the soak if make gets SIGKILL, which make cannot forward.
soak: soak-options soak-setup ## run the long tests that have not passed on this source, stalest first; needs root, and first installs their programs; MINUTES=60 JOBS=2 UNITS="hosts/ fuzzing/"
	@PATH="$(CURDIR)/$(SOAK_PROGRAMS)/bin:$$PATH" exec setpriv --pdeathsig KILL $(BIN)/python -m tests.soak run $(SOAK_OPTIONS)

soak-status: development ## list the units of make soak, and which of them have passed on this source; UNITS="hosts/"
	@$(BIN)/python -m tests.soak status $(SOAK_OPTIONS)

soak-release: soak ## run the part of make soak that a release needs, longest first; takes the same variables

soak-release-status: soak-status ## list the units of make soak-release, and the commit on which each has passed

soak-release soak-release-status: SOAK_OPTIONS += --release

# Reject wrong options before the long installation.
soak-options: system-packages development
	@$(BIN)/python -m tests.soak status $(SOAK_OPTIONS) >/dev/null

soak-packages:
	@.ci/system-packages soak

soak-setup: soak-packages kubernetes $(addprefix $(VENV)/.installed-,fuzzing bench containers) $(CLIENTS)/.installed $(CUSTODIAN)/.installed $(SOAK_PROGRAMS)/.installed $(JOB_PROGRAMS)/.installed

bench-packages:
	@.ci/system-packages bench

bench-setup: bench-packages $(VENV)/.installed-bench $(PEERS)/.installed $(PROGRAMS)/.installed

bench: bench-setup ## run the benchmarks; needs an idle machine
	$(BIN)/python -m benchmarks

docs: $(SITE_GENERATOR)/.installed tools/site/node_modules/.installed ## build the documentation as a searchable site, into build/site/html
	rm -rf build/site
	$(SITE_GENERATOR)/bin/python -m tools.site.prepare_pages build/site/source
	$(SITE_GENERATOR)/bin/sphinx-build -M html build/site/source build/site --conf-dir tools/site --fail-on-warning --quiet --jobs auto
	PATH="$(CURDIR)/$(PROGRAMS)/bin:$$PATH" node tools/site/check_search.js build/site/html
	@echo "read it with: python3 -m http.server --bind 127.0.0.1 --directory build/site/html"

dist: install ## build the wheel, the sdist, the chart, an SBOM and their checksums from the last commit, into dist/
	$(BIN)/python -m tools.build_release

# Without --strict, a package that cannot be looked up would pass.
audit: ## check the locked packages for known vulnerabilities; needs pip-audit and the internet
	@command -v pip-audit >/dev/null || { echo "make audit needs pip-audit: install it with pip or pipx" >&2; exit 1; }
	for lock in requirements/*.lock; do pip-audit --strict --disable-pip --requirement "$$lock"; done

format: $(VENV)/.installed-test tools/biome/node_modules/.installed ## format the code and apply the automatic lint fixes
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .
	$(BIOME) check --write .

lock: $(PROGRAMS)/.installed ## resolve the newest allowed dependencies and write requirements/
	@command -v uv >/dev/null || { echo "make lock needs uv: install it with pip or pipx" >&2; exit 1; }
	$(LOCK) --upgrade pyproject.toml --group test --group test-all --group check --group schema -o requirements/dev.lock
	cp requirements/dev.lock requirements/test.lock # the next step keeps these versions
	$(LOCK) pyproject.toml --group test --group check --group schema -o requirements/test.lock
	$(LOCK) --upgrade pyproject.toml -c requirements/dev.lock -o requirements/run.lock
	$(LOCK) --upgrade pyproject.toml --extra hsm -c requirements/dev.lock -o requirements/hsm.lock
	$(LOCK) --upgrade pyproject.toml --extra storage -c requirements/dev.lock -o requirements/storage.lock
	$(LOCK) --upgrade pyproject.toml --extra traces -c requirements/dev.lock -o requirements/traces.lock
	$(LOCK) --upgrade --group build -c requirements/dev.lock -o requirements/build.lock
	$(LOCK) --upgrade --group fuzzing -c requirements/dev.lock -o requirements/fuzzing.lock
	$(LOCK) --upgrade --group bench -c requirements/dev.lock -o requirements/bench.lock
	$(LOCK) --upgrade --group containers -c requirements/dev.lock -o requirements/containers.lock
	$(LOCK) --upgrade --group patroni -c requirements/dev.lock -o requirements/patroni.lock
	$(LOCK) --upgrade --group clients -o requirements/clients.lock
	echo c7n | $(LOCK) --upgrade - -o requirements/custodian.lock
	printf "aws-encryption-sdk-cli\nsix\n" | $(LOCK) --upgrade - -o requirements/peers.lock
	$(LOCK) --upgrade --group docs -o requirements/docs.lock
	cd tests/clients && $(NPM) update --package-lock-only --omit-lockfile-registry-resolved
	cd tools/biome && $(NPM) update --package-lock-only --omit-lockfile-registry-resolved
	cd tools/site && $(NPM) update --package-lock-only --omit-lockfile-registry-resolved
	cd tests/clients && ../../$(PROGRAMS)/bin/node drop_funding_links.js
	cd tools/biome && ../../$(PROGRAMS)/bin/node ../../tests/clients/drop_funding_links.js
	@! grep -n '://' requirements/*.lock tests/clients/package-lock.json tools/*/package-lock.json

development: $(VENV)/.installed-dev ## install pytest and the linters too, to run single tests with .venv/bin/pytest FILE

kubernetes: $(KUBERNETES)/.installed

system-packages: ## install the Debian packages without which make test-all leaves out some tests; needs root or sudo
	@.ci/system-packages

# A checkout of an earlier release may have an environment whose Python is too old.
$(VENV)/.installed: pyproject.toml requirements/run.lock requirements/build.lock
	@.ci/python-check "$(PYTHON)"
	@.ci/python-check $(BIN)/python 2>/dev/null || "$(PYTHON)" -m venv --clear $(VENV)
	@$(BIN)/python -m pip --version >/dev/null 2>&1 || "$(PYTHON)" -m venv $(VENV)
	$(PIP) --require-hashes -r requirements/run.lock -r requirements/build.lock
	$(PIP) --no-deps --no-build-isolation --no-index -e .
	@touch $@ && echo "installed: $(BIN)/keystead"

$(VENV)/.installed-test: $(VENV)/.installed requirements/test.lock client/pyproject.toml
	$(PIP) --require-hashes -r requirements/test.lock
	$(PIP) --no-deps --no-build-isolation --no-index -e client
	@touch $@

$(VENV)/.installed-dev: $(VENV)/.installed-test requirements/dev.lock
	$(PIP) --require-hashes -r requirements/dev.lock
	@touch $@

# Debian 12 has no SOPS, its Node is too old for the AWS SDK, and its age has no post-quantum keys.
$(PROGRAMS)/.installed: tests/clients/programs.txt | $(VENV)/.installed-test
	$(INSTALL_CONDA_PACKAGES)
	@touch $@

# Tests prefer the system's programs. With these, they need neither Debian nor root.
$(FALLBACK_PROGRAMS)/.installed: tests/programs.txt | $(VENV)/.installed-test
	$(INSTALL_CONDA_PACKAGES)
	@touch $@

$(CLIENTS)/.installed: $(PROGRAMS)/.installed requirements/clients.lock tests/clients/package-lock.json
	@$(CLIENTS)/bin/python -m pip --version >/dev/null 2>&1 || "$(PYTHON)" -m venv $(CLIENTS)
	$(CLIENTS)/bin/python -m pip --disable-pip-version-check --quiet install --require-hashes -r requirements/clients.lock
	ln --symbolic --force $(addprefix ../programs/bin/,age age-keygen node npm npx sops) $(CLIENTS)/bin
	cd tests/clients && $(NPM) ci
	@touch $@

$(CUSTODIAN)/.installed $(PEERS)/.installed $(SITE_GENERATOR)/.installed: .venv-%/.installed: requirements/%.lock
	@.ci/python-check "$(PYTHON)"
	"$(PYTHON)" -m venv --clear $(@D)
	$(@D)/bin/python -m pip --disable-pip-version-check --quiet install --require-hashes -r $<
	@touch $@

# A machine without npm gets it from conda-forge, as the tests do.
tools/%/node_modules/.installed: tools/%/package-lock.json
	@command -v npm >/dev/null || $(MAKE) $(PROGRAMS)/.installed
	cd $(<D) && $(NPM) ci
	@touch $@

# Debian has no Kubernetes control plane, no Helm, no Syft, and no `docker compose`.
$(KUBERNETES)/.installed: tests/cluster/programs.txt | $(VENV)/.installed-test
	$(INSTALL_CONDA_PACKAGES)
	@touch $@

# Debian has no Vault, MongoDB, Terraform or OpenTofu.
$(SOAK_PROGRAMS)/.installed: tests/clients/soak-programs.txt | $(VENV)/.installed-test
	$(INSTALL_CONDA_PACKAGES)
	@touch $@

# These bring their own Python and OpenSSL, so they are on the PATH only of the tests that run them.
$(JOB_PROGRAMS)/.installed: tests/clients/job-programs.txt | $(VENV)/.installed-test
	$(INSTALL_CONDA_PACKAGES)
	@touch $@

$(VENV)/.installed-fuzzing: $(VENV)/.installed-dev requirements/fuzzing.lock
	$(PIP) --require-hashes -r requirements/fuzzing.lock
	@touch $@

$(VENV)/.installed-containers: $(VENV)/.installed-dev requirements/containers.lock
	$(PIP) --require-hashes -r requirements/containers.lock
	@touch $@

$(VENV)/.installed-bench: $(VENV)/.installed-dev requirements/bench.lock
	$(PIP) --require-hashes -r requirements/bench.lock
	@touch $@
