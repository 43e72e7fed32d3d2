# `make` alone lists the targets. docs/develop.md explains profiles and caches.
SHELL := /bin/bash
export PATH := $(HOME)/.cargo/bin:$(PATH)
export CARGO_TARGET_DIR := $(shell CARGO_TARGET_DIR="$(CARGO_TARGET_DIR)" dev/scripts/target-dir path)
export RUSTC_WRAPPER ?= $(CURDIR)/dev/scripts/rustc
# jemalloc's build cannot call a compiler with a space in its path.
ifneq ($(words $(CURDIR)),1)
export CC ?= cc
endif

CARGO ?= cargo
ARGS ?=
PREFIX ?= /usr/local
LABS ?= ../neokv-labs
BIN_DIR := $(CARGO_TARGET_DIR)/release
PROGRAMS := neokv neostore neometa neoctl neotui
UNPUBLISHED := neokv-tests neokv-simulation neokv-release neokv-book neokv-labs

# Always the whole workspace: another selection of packages changes the features of dependencies,
# and compiles them again.
WORKSPACE := --workspace --locked

# The compilers report their progress on this descriptor.
PROGRESS := NEOKV_PROGRESS_FD=8 8>&2
BUILD := $(PROGRESS) $(CARGO) build --release $(WORKSPACE)

# nextest runs all test programs in one pool. Without it they run one after the other.
ifeq ($(shell PATH="$(PATH)" command -v cargo-nextest),)
RUN_TESTS := $(CARGO) test $(WORKSPACE) --tests
# A filter that matches nothing is a mistake, as it is for nextest.
ONE_MUST_RUN := | awk '{ print } /^test result: ok. [1-9]/ { ran = 1 } END { if (!ran) print "no test passed"; exit !ran }'
else
RUN_TESTS := $(CARGO) nextest run $(WORKSPACE)
endif

# With an example among them, dependencies have the features that clippy has checked them with.
DOCUMENTED := --lib --example wire \
	$(addprefix --bin ,neokv neostore neometa bench chaos crash migration oracle relay)

# Benchmarks look for Valkey and Kvrocks in PATH.
WITH_PEERS := PATH="$$PATH:$$HOME/.cache/neokv/valkey/bin:$$HOME/.cache/neokv/kvrocks/bin"

# The tests that cannot run on this machine.
SKIP := $$(dev/scripts/skipped-tests)

# The rules rely on their order, also under `make -j`: what a build needs is installed, or refused,
# before RocksDB compiles.
.NOTPARALLEL:

.PHONY: help setup client rocksdb build run cluster install dist test test-system test-one test-long test-package \
	lint fix record-release previous-release bench bench-cluster bench-cost bench-tui oracle crash chaos histories fuzz \
	bench-sustained bench-search test-deploy test-toolkit \
	migration simulate seeded-bugs book screenshot ci lab-tool lab-build lab labs grade simulate-lab test-labs

help: ## Show this list
	@awk -F ':[a-z -]*## ' '/^[a-z-]+:[a-z -]*## / { printf "  make %-17s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## Install what all tests and benchmarks need (with apt-get as root; otherwise list what is missing)
	@dev/scripts/setup

client:
	@dev/scripts/setup run

# RocksDB is the longest step, and Cargo would start it late.
rocksdb:
	@dev/scripts/setup build
	@dev/scripts/target-dir prepare release
	@echo "Step 1 of 2: RocksDB. It takes minutes the first time, and is then cached for this machine."
	@$(PROGRESS) $(CARGO) build --release --locked --package rust-librocksdb-sys
	@echo "Step 2 of 2: the Rust crates. The last ones take longest."

build: rocksdb ## Set up, and build the five programs into target/release
	$(BUILD) $(PROGRAMS:%=--bin %)
	@dev/scripts/target-dir save release

run: client rocksdb ## Set up, build and start a server: make run ARGS='--port 7000 --dir /tmp/data'
	$(BUILD) --bin neokv
	@dev/scripts/target-dir save release
	@exec "$(BIN_DIR)/neokv" $(ARGS)

cluster: client build ## Run three meta servers and three stores until Ctrl-C: make cluster ARGS='--port 7001'
	@exec "$(BIN_DIR)/neoctl" playground $(ARGS)

install: build ## Install programs, man pages, completions and systemd units: make install PREFIX=~/.local
	$(BUILD) --bin neokv-manuals
	@DESTDIR="$(DESTDIR)" dev/scripts/install "$(BIN_DIR)" "$(PREFIX)"

dist: ## Build a tarball and a .deb into dist/, with link-time optimisation
	@dev/scripts/setup build
	@dev/scripts/target-dir prepare dist
	$(PROGRESS) $(CARGO) build --profile dist $(WORKSPACE) $(PROGRAMS:%=--bin %) --bin neokv-manuals
	@dev/scripts/dist "$(CARGO_TARGET_DIR)/dist" dist

book: ## Build the manual, the book and the labs into target/book; make book ARGS=--open also shows it in a browser
	@dev/scripts/setup book
	$(CARGO) run --quiet --locked --package neokv-book -- update
	$(CARGO) run --quiet --locked --package neokv-book -- draw
	"$(HOME)/.cache/neokv/mdbook/bin/mdbook" build docs/book --dest-dir "$(CARGO_TARGET_DIR)/book" $(ARGS)

# The tool is not started by `cargo run`, whose variables would make its builds compile ring again.
LAB_TOOL := "$(CARGO_TARGET_DIR)/debug/neokv-labs"

lab-tool:
	@dev/scripts/setup build >/dev/null
	@dev/scripts/target-dir prepare debug
	@$(CARGO) build --quiet --locked --package neokv-labs

lab-build: lab-tool
	@dev/scripts/target-dir copy debug "$(CARGO_TARGET_DIR)/labs/target"

lab: lab-tool ## Start a lab in ../neokv-labs, or in LABS: make lab N=3
	@$(LAB_TOOL) new "$(N)" "$(LABS)"

labs: lab-tool ## Show which labs are done
	@$(LAB_TOOL) list "$(LABS)"

grade: lab-build ## Grade a lab: make grade N=3, or make grade in its work tree
	@$(LAB_TOOL) grade "$(N)" "$(LABS)" $(if $(TREE),"$(TREE)")

# What `make simulate` calls in a work tree.
simulate-lab: lab-build
	@$(LAB_TOOL) simulate "$(N)" "$(TREE)" $(or $(ARGS),0..4)

test-labs: lab-build ## Check that the labs pass when solved, and fail untouched or solved wrongly: make test-labs ARGS='1 4'
	@$(LAB_TOOL) works $(ARGS)
	@$(LAB_TOOL) rejects $(ARGS)

screenshot: build ## Export docs/neotui.svg from a local cluster under load
	@dev/scripts/screenshot "$(BIN_DIR)" $(ARGS)

test: ## Set up, and run the quick tests: every crate, the Redis oracle, a crash and a cluster
	@dev/scripts/setup test
	@dev/scripts/target-dir prepare debug
	@$(PROGRESS) $(CARGO) build --locked --package rust-librocksdb-sys
	@$(PROGRESS) dev/scripts/test quick

test-system: setup ## Set up, and run the other tests: processes, browser, frameworks and packaging
	@dev/scripts/target-dir prepare debug
	@dev/scripts/test system
	$(CARGO) package $(WORKSPACE) $(UNPUBLISHED:%=--exclude %) --no-verify --allow-dirty --quiet

test-one: ## Run the tests whose name contains T: make test-one T=hash::tests
	$(if $(T),,$(error name the tests to run: make test-one T=hash::tests))
	@dev/scripts/setup build >/dev/null
	@dev/scripts/target-dir prepare debug
	@set -o pipefail; $(RUN_TESTS) -- $(T) $(ARGS) $(ONE_MUST_RUN)

test-long: setup build previous-release ## Run the suite at full length in the release profile, then the long fault runs
	@dev/scripts/setup long
	NEOKV_TEST_LONG=1 $(RUN_TESTS) --release --no-fail-fast -- $(SKIP)
	$(MAKE) book test-package test-toolkit test-labs oracle crash histories simulate seeded-bugs chaos fuzz test-deploy ARGS=

DEPLOY := python3 -B dev/deploy/run.py "$(CARGO_TARGET_DIR)/deploy" $(ARGS)

test-deploy: ## As root, test the package, the image and the chart where they run: make test-deploy ARGS=image
	@dev/scripts/setup deploy
	@$(DEPLOY) --check
	@dev/deploy/setup
	@$(MAKE) build
	$(BUILD) --bin neokv-manuals
	@dev/deploy/packages "$(BIN_DIR)" "$(CARGO_TARGET_DIR)/deploy"
	@$(DEPLOY)

test-package: ## Check that every crate builds from its .crate file alone
	@dev/scripts/setup build
	@dev/scripts/target-dir prepare debug
	$(CARGO) package $(WORKSPACE) $(UNPUBLISHED:%=--exclude %) --allow-dirty

test-toolkit: ## Build and run five examples outside the workspace, from the last commit's git URL
	@dev/scripts/setup build
	@dev/scripts/target-dir prepare debug
	@dev/scripts/test-toolkit

lint: ## Check formatting, lints, documentation, shell scripts and the web console
	@dev/scripts/setup lint
	@dev/scripts/target-dir prepare debug
	shellcheck dev/scripts/* dev/fuzz/run .ci/run dev/packaging/deb/p* conf/helm/neokv/files/* \
		dev/packaging/entrypoint dev/deploy/{boot,packages,setup}
	dev/scripts/lint-web
	$(CARGO) fmt --all --check
	@$(PROGRESS) $(CARGO) build --locked --package rust-librocksdb-sys
	$(CARGO) clippy $(WORKSPACE) --all-targets -- -D warnings
	$(CARGO) fmt --manifest-path dev/fuzz/Cargo.toml --check
	@# Nothing is linked, so libFuzzer need not be compiled.
	CUSTOM_LIBFUZZER_PATH=/none/libfuzzer.a $(CARGO) clippy --manifest-path dev/fuzz/Cargo.toml -- -D warnings
	RUSTDOC="$(CURDIR)/dev/scripts/rustdoc" RUSTDOCFLAGS='-D warnings --document-hidden-items' \
		$(CARGO) doc $(WORKSPACE) $(DOCUMENTED) --no-deps --document-private-items --quiet

fix: ## Format the sources
	$(CARGO) fmt --all
	@dev/scripts/setup lint >/dev/null
	dev/scripts/lint-web fix

record-release: setup ## At a release: add today's interfaces to release/promised
	NEOKV_RECORD_RELEASE=1 $(CARGO) test $(WORKSPACE) --test it -- released_

previous-release: ## Build the previous release from git history, for the tests of upgrades
	@dev/scripts/setup build
	@dev/scripts/target-dir prepare debug
	@dev/scripts/previous-release

bench: setup build ## Compare NeoKV with Redis, Valkey and Kvrocks: make bench ARGS=--peers, or ARGS='--only sweep'
	@dev/scripts/setup kvrocks
	$(BUILD) --bin $@
	@$(WITH_PEERS) "$(BIN_DIR)/$@" $(ARGS)

bench-cluster: setup build ## Compare a cluster with etcd in one run: make bench-cluster ARGS='--rtt 2ms'
	@dev/scripts/setup etcd
	$(BUILD) --bin bench --bin relay
	@"$(BIN_DIR)/bench" cluster $(ARGS)

bench-cost: setup build ## Count instructions, allocations and system calls per command: make bench-cost ARGS='--only set'
	$(BUILD) --bin bench
	@TMPDIR=/dev/shm "$(BIN_DIR)/bench" cost $(ARGS)

bench-sustained: setup build ## Plot minutes of writes beside Kvrocks, Valkey and the last release
	@dev/scripts/setup kvrocks
	$(if $(filter --previous --servers,$(ARGS)),,-dev/scripts/previous-release release)
	$(BUILD) --bin bench
	@$(WITH_PEERS) "$(BIN_DIR)/bench" sustained $(ARGS)

SEARCH_PYTHON := $(HOME)/.cache/neokv/search/python

bench-search: setup build ## Compare search with faiss and Kvrocks on real embeddings: make bench-search ARGS='--only flat'
	@python3 -m venv "$(SEARCH_PYTHON)"
	@"$(SEARCH_PYTHON)/bin/pip" install -q --disable-pip-version-check -r tests/bench-search/requirements.txt
	@$(WITH_PEERS) "$(SEARCH_PYTHON)/bin/python" -B tests/bench-search/bench.py "$(BIN_DIR)/neokv" $(ARGS)

bench-tui: setup build ## Measure what neotui and the web console cost a busy server or cluster
	@dev/scripts/bench-tui "$(BIN_DIR)" $(ARGS)

oracle: setup build ## Compare the replies to millions of random commands with Redis and Valkey: make oracle ARGS='--commands 5000000'
	$(BUILD) --bin $@
	@"$(BIN_DIR)/$@" $(ARGS)

crash: setup build ## Kill a server 500 times and check every acknowledged write: make crash ARGS='--kills 50'
	$(BUILD) --bin $@
	@"$(BIN_DIR)/$@" $(ARGS)

migration: setup build ## Move Redis and Valkey into a cluster under writes and kills: make migration ARGS='--keys 10000'
	$(BUILD) --bin $@
	@"$(BIN_DIR)/$@" $(ARGS)

chaos: setup build ## Check linearizability and liveness of a cluster under faults: make chaos ARGS='--minutes 10 --seed 7'
	$(BUILD) --bin $@ --bin relay
	@"$(BIN_DIR)/$@" $(ARGS)

simulate: rocksdb ## Simulate whole clusters under faults: make simulate ARGS=0..1000, or ARGS='--seed 7 --trace'
	$(BUILD) --bin $@
	@"$(BIN_DIR)/$@" $(ARGS)

seeded-bugs: rocksdb ## Check that the simulator finds bugs that are put into the code: make seeded-bugs ARGS=merge
	$(BUILD) --bin simulate
	@dev/scripts/seeded-bugs "$(BIN_DIR)/simulate" $(ARGS)

histories: setup rocksdb ## Simulate Raft groups with crashes and lost messages: make histories ARGS=5000..9000
	NEOKV_HISTORIES=$(or $(ARGS),0..5000) $(CARGO) test --release --locked -p neokv-raftstore --test it whatever_happens

fuzz: setup ## Fuzz the RESP, RDB and query parsers and every decoder for 30 s each: make fuzz ARGS='explain 600'
	@dev/scripts/target-dir prepare fuzz
	@CARGO_TARGET_DIR="$(CARGO_TARGET_DIR)/fuzz" dev/fuzz/run $(ARGS)
	@dev/scripts/target-dir save fuzz

ci: ## Run what continuous integration runs
	@.ci/run
