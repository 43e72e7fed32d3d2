# NeoKV's verbs. `make` alone lists them.
#
# The build directory lies outside the sources: RocksDB takes many minutes to compile once, and a
# fresh checkout finds it again there. One Cargo profile serves the server, the tests and the
# benchmarks for the same reason.
SHELL := /bin/bash
export CARGO_TARGET_DIR ?= $(HOME)/.cache/neokv/target
export PATH := $(HOME)/.cargo/bin:$(PATH)

# A compiler cache, where there is one, compiles RocksDB once for all checkouts and after every
# `cargo clean`. Else RocksDB is compiled in large pieces, in a third of the time. (By the PATH:
# Cargo would compile it again whenever CXX changes.)
ifeq ($(origin CXX),default)
ifneq ($(shell command -v ccache),)
export CXX := ccache c++
else
export PATH := $(CURDIR)/scripts/compiler:$(PATH)
endif
endif

CARGO ?= cargo
ARGS ?=
BIN_DIR := $(CARGO_TARGET_DIR)/debug

# The rules rely on their order, also under `make -j`: what a build needs is installed, or refused,
# before RocksDB compiles.
.NOTPARALLEL:

.PHONY: help setup build run cluster test lint fix bench bench-cluster bench-tui fuzz crash chaos histories oracle ci

help: ## Show this list
	@awk -F ':[a-z ]*## ' '/^[a-z-]+:[a-z ]*## / { printf "  make %-13s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## Install what build, tests and benchmarks need (apt-get when root, else it says what is missing)
	@scripts/setup

build: ## Set up and build everything
	@scripts/setup build
	$(CARGO) build --workspace --locked

run: ## Build and start the server: make run ARGS='--port 7000 --dir /tmp/data'
	@scripts/setup build
	$(CARGO) build --workspace --locked
	@exec $(BIN_DIR)/neokv $(ARGS)

cluster: ## Three meta servers and three stores on this machine, until Ctrl-C: make cluster ARGS='--port 7001'
	@scripts/setup build
	$(CARGO) build --workspace --locked
	@exec $(BIN_DIR)/neoctl playground $(ARGS)

test: setup lint ## Set up, check formatting and lints, run every test
	$(CARGO) test --workspace --locked
	CARGO_TARGET_DIR=$(CARGO_TARGET_DIR)/fuzz fuzz/run all 5

lint: ## Check formatting, lints and documentation, change no source
	@scripts/setup build
	$(CARGO) fmt --all --check
	$(CARGO) clippy --workspace --all-targets --locked -- -D warnings
	RUSTDOCFLAGS='-D warnings' $(CARGO) doc --workspace --no-deps --document-private-items --locked --quiet

fix: ## Format the sources
	$(CARGO) fmt --all

bench: setup build ## Print NeoKV against Redis in the same run: make bench ARGS='--rounds 1 --only set'
	@$(BIN_DIR)/bench $(ARGS)

bench-cluster: ## Print a cluster of NeoKV against etcd in the same run: make bench-cluster ARGS='--rounds 1 --only set'
	@scripts/setup etcd
	$(CARGO) build --workspace --locked
	@$(BIN_DIR)/bench-cluster $(ARGS)

bench-tui: setup build ## Print what it costs a busy server and a busy cluster that neotui watches
	@scripts/bench-tui $(BIN_DIR) $(ARGS)

oracle: setup build ## Millions of random commands, every reply compared with redis-server's: make oracle ARGS='--commands 5000000'
	@$(BIN_DIR)/oracle $(ARGS)

crash: setup build ## Five hundred kills under load and during recovery, every acknowledged write is there once: make crash ARGS='--kills 50'
	@$(BIN_DIR)/crash $(ARGS)

chaos: setup build ## A cluster of processes under load and faults, every answer checked: make chaos ARGS='--minutes 10 --seed 7'
	@$(BIN_DIR)/chaos $(ARGS)

histories: setup ## Raft groups in one thread, crashes and lost messages drawn from thousands of seeds: make histories ARGS=5000..9000
	NEOKV_HISTORIES=$(or $(ARGS),0..5000) $(CARGO) test -p neokv-raftstore --test it --locked whatever_happens

fuzz: setup ## Fuzz the RESP parser and every decoder for half a minute each: make fuzz ARGS='explain 600'
	@CARGO_TARGET_DIR=$(CARGO_TARGET_DIR)/fuzz fuzz/run $(ARGS)

ci: ## What continuous integration runs
	@.ci/run
