# There are two builds, both outside the clone. The quick one is unoptimized and has debug assertions; it serves demo,
# test, test-quick, test-sql and check. All other targets use the optimized one.
#
#   make demo     a grid of three instances on this machine, with a SQL prompt              (ARGS="--no-shell --data DIR …")
#   make test     unit tests, golden scripts, short simulations, real grids under kill -9   (ARGS="name of any test")
#   make test-quick  only the tests that start no server                                    (ARGS="name of a test")
#   make test-sql    only the golden scripts, with the least building                       (ARGS="views")
#   make test-release  the tests that need optimized code; CI runs them after make test     (ARGS="name of a test")
#   make test-long   million-row tests, golden scripts on a server, torture canaries        (ARGS="name of a test")
#   make test-cluster  the image and the Helm chart on a Kubernetes control plane; as root  (ARGS=--update)
#   make check    formatting, clippy and docs, warnings denied; reads only
#   make docs     the manual as a searchable site
#   make fix      writes what `make check` would ask for and a tool can do
#   make programs real programs (Django, Redmine, …) on a grid; a regression fails          (ARGS="django --update …")
#   make suites   the test suites of Django and SQLAlchemy; fails below 97 %                (ARGS="--library django …")
#   make regress  PostgreSQL's regression files on both servers; a regression fails         (ARGS="join --update …")
#   make specs    PostgreSQL's isolation specs on both servers at READ COMMITTED; a score   (ARGS="fk-deadlock …")
#   make schedules  generated concurrent sessions on both servers; a new difference fails   (ARGS="--seed 7 --seeds 1 …")
#   make catalogs catalogs, settings and functions beside PostgreSQL's; a change fails      (ARGS="--update")
#   make queries  generated queries on both servers; a different answer fails               (ARGS="--seed 7 --case 12 …")
#   make costs    rows read and function calls beside PostgreSQL's; a new excess fails      (ARGS="--case 12 …")
#   make bench    pgbench and sysbench beside PostgreSQL and etcd; neighbours; bulk; TLS    (ARGS="--short …")
#   make compare  pgbench and TPC-H against this program and another one, in turn           (ARGS="--baseline PROGRAM …")
#   make bench NAME=tpch  one benchmark of bench/; `make bench-tpch` is the same            (ARGS=--help)
#   make bench NAME=results  rewrites bench/RESULTS.md from one build: about 75 minutes     (ARGS="--short …")
#   make torture  every fault of quorate-torture for ten minutes: four hours                (TIME=1m ARGS="--instances 5 …")
#   make simulate  many seeds of transactions, then of the whole grid: one to three hours   (RUNS=40000 SEEDS=1000 FIRST=1)
#   make soak     greedy statements on a small disk, a million generated ones, and 20,000 queries beside PostgreSQL
#   make package  a Debian package, a tar archive for any x86-64 Linux since glibc 2.28, and an image, in dist/
#   make build    the optimized programs quorate, quorate-admin, quorate-torture and quorate-simulate

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

export CARGO_TARGET_DIR ?= $(HOME)/.cache/quorate/target
# A clang++ that saves most of the time that RocksDB takes to compile.
export PATH := $(CURDIR)/scripts/compiler:$(PATH)
BIN := $(CARGO_TARGET_DIR)/release
QUICK_BIN := $(CARGO_TARGET_DIR)/debug
ARGS ?=

# Makes optimized rebuilds faster, and the first build of our own crates slower. The quick build is always incremental.
ifeq ($(INCREMENTAL),1)
export CARGO_PROFILE_RELEASE_INCREMENTAL := true
export CARGO_PROFILE_RELEASE_CODEGEN_UNITS := 16
endif

# All commands name the whole workspace: cargo then chooses one set of features, and compiles each dependency once.
CARGO_SCOPE := --release --workspace

.PHONY: help
help:
	@sed -n 's/^#   //p' Makefile

.PHONY: build
build:
	@scripts/install-prerequisites build
	@scripts/build release

.PHONY: package
package:
	@scripts/install-prerequisites build package image
	@programs=$$(scripts/build-portable) && scripts/package "$$programs" dist && scripts/package-image "$$programs" dist

.PHONY: test-cluster
test-cluster: build
	@scripts/install-prerequisites package image
	@image=$$(scripts/package-image "$(BIN)" "$(CARGO_TARGET_DIR)/image") && tests/cluster/run "$$image" $(ARGS)

.PHONY: demo
demo:
	@if scripts/build is-current; then exec "$(BIN)/quorate" demo $(ARGS); fi; \
	scripts/install-prerequisites build; \
	scripts/build quick --bin quorate --bin quorate-admin; \
	exec "$(QUICK_BIN)/quorate" demo $(ARGS)

# Tests are marked `#[ignore]` only to keep them from plain `cargo test`, which installs and schedules nothing.
# .config/nextest.toml says which tests each profile runs, and how many at once.
NEXTEST = runnable=$$(scripts/runnable-tests); cargo nextest run --run-ignored all -E "$$runnable"
# The test binaries that need optimized code. Cargo selects unit tests only by package; the last two packages make it
# choose the same features as for the whole workspace, so that no dependency is compiled again.
RELEASE_TESTS := --workspace --test it --test grid --test sql
RELEASE_UNIT_TESTS := --lib -p quorate-txn -p quorate-management -p quorate-simulate -p quorate-files
# The programs have this crate unoptimized, which is too slow for its exhaustive tests.
RELEASE_UNIT_TESTS += --config profile.release.package.quorate-management.opt-level=1

.PHONY: test
test: build-tests
ifeq ($(ARGS),)
	cargo nextest run --workspace --run-ignored all
else
	@scripts/install-prerequisites test
	$(NEXTEST) --workspace --profile full $(ARGS)
endif

.PHONY: build-tests
build-tests:
	@scripts/install-prerequisites build nextest
	@scripts/build quick --bins --tests --example manuals

.PHONY: test-quick
test-quick: build-tests
	cargo nextest run --workspace --run-ignored all $(if $(ARGS),--profile quick $(ARGS),-E 'not binary(/^(it|grid)$$/)')

.PHONY: test-sql
test-sql:
	@scripts/install-prerequisites build
	@scripts/build quick --test sql
	QUORATE_SCRIPT="testscripts/$(ARGS)" cargo test --workspace --test sql scripts::

.PHONY: test-release
test-release: build-release-tests
	$(NEXTEST) --release $(RELEASE_UNIT_TESTS) --profile full $(if $(ARGS),--no-tests warn $(ARGS))
	$(NEXTEST) --release $(RELEASE_TESTS) --profile full $(if $(ARGS),--no-tests warn $(ARGS))
	$(if $(ARGS),,tests/queries/run --quorate "$(BIN)/quorate")
	$(if $(ARGS),,tests/schedules/run --quorate "$(BIN)/quorate" --seeds 200)

.PHONY: test-long
test-long: build-release-tests
	@scripts/install-prerequisites prometheus psycopg
	$(NEXTEST) --release $(RELEASE_TESTS) --profile long $(ARGS)
	$(if $(ARGS),,tests/queries/run --quorate "$(BIN)/quorate" --instances 3 --seed 3)

.PHONY: build-release-tests
build-release-tests:
	@scripts/install-prerequisites build test nextest
	@scripts/build release $(filter-out --workspace,$(RELEASE_TESTS)) --example manuals
	cargo test --release --no-run $(RELEASE_UNIT_TESTS)

# A run that finds something ends it, and keeps its directory.
TIME ?= 10m
.PHONY: torture
torture: build
	@scripts/install-prerequisites test
	cargo test $(CARGO_SCOPE) --test it torture:: -- --include-ignored --test-threads 1
	scripts/torture-leaders "$(BIN)/quorate-torture"

	@for fault in $$("$(BIN)/quorate-torture" run --help | sed '1,/^Faults:/d; /--old-quorate/d' | awk '{print $$1}'); do \
		out=$$(mktemp -d); \
		"$(BIN)/quorate-torture" run --faults "$$fault" --time $(TIME) --out "$$out" $(ARGS); \
		rm -r "$$out"; \
	done
	@for placement in auto moving; do \
		out=$$(mktemp -d); \
		"$(BIN)/quorate-torture" run --placement "$$placement" --time $(TIME) --out "$$out" $(ARGS); \
		rm -r "$$out"; \
	done
	@for model in read-committed repeatable-read; do \
		out=$$(mktemp -d); \
		"$(BIN)/quorate-torture" run --model "$$model" --leader-lease --faults clock+partition,clock,freeze,kill,drain \
			--time $(TIME) --out "$$out" $(ARGS); \
		rm -r "$$out"; \
	done
	@out=$$(mktemp -d); \
	"$(BIN)/quorate-torture" run --workloads bulk --backups --time $(TIME) --out "$$out" \
		--faults kill,kill-all,power-cut,redistribute+kill,redistribute+power-cut $(ARGS); \
	rm -r "$$out"
	$(if $(OLD),"$(BIN)/quorate-torture" run --faults upgrade --old-quorate "$(OLD)" --time $(TIME) $(ARGS))

RUNS ?= 40000
SEEDS ?= 1000
FIRST ?= 1
.PHONY: simulate
simulate: build
	QUORATE_RUNS=$(RUNS) QUORATE_FIRST=$(FIRST) cargo test --release $(RELEASE_UNIT_TESTS) -- sim::random_grids sim::moves::nothing
	"$(BIN)/quorate-simulate" sweep --first $(FIRST) --seeds $(SEEDS)

.PHONY: soak
soak: build
	QUORATE_SPILL= cargo test $(CARGO_SCOPE) --test it statement_memory::long::greedy -- --include-ignored
	QUORATE_STATEMENTS=1000000 cargo test $(CARGO_SCOPE) --test it generated:: -- --include-ignored
	tests/queries/run --quorate "$(BIN)/quorate" --instances 3 --seed 100 --seeds 20 --cases 1000

.PHONY: queries
queries: build
	@exec tests/queries/run --quorate "$(BIN)/quorate" $(ARGS)

.PHONY: costs
costs: build
	@exec tests/queries/run costs --quorate "$(BIN)/quorate" $(ARGS)

.PHONY: programs
programs: build
	@exec tests/programs/run --quorate "$(BIN)/quorate" $(ARGS)

.PHONY: suites
suites: build
	@exec tests/suites/run --quorate "$(BIN)/quorate" $(ARGS)

.PHONY: regress
regress: build
	@exec tests/regress/run --quorate "$(BIN)/quorate" $(ARGS)

.PHONY: specs catalogs
specs catalogs: build
	@exec tests/regress/run $@ --quorate "$(BIN)/quorate" $(ARGS)

.PHONY: schedules
schedules: build
	@exec tests/schedules/run --quorate "$(BIN)/quorate" $(ARGS)

# The cheapest checks come first.
.PHONY: check check-text check-clippy check-docs
check: check-text check-clippy check-docs

check-text:
	@scripts/install-prerequisites build
	cargo fmt --all --check
	scripts/lint
	scripts/check-manual

# Clippy records the absolute path of its configuration. With a copy in the target directory, clones share the results.
check-clippy:
	@scripts/build refresh
	@install -CD -m 644 clippy.toml "$(CARGO_TARGET_DIR)/clippy/clippy.toml"
	CLIPPY_CONF_DIR="$(CARGO_TARGET_DIR)/clippy" cargo clippy --workspace --locked --all-targets -- -D warnings

check-docs:
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --locked --no-deps --document-private-items

.PHONY: docs
docs:
	@exec scripts/build-docs

.PHONY: fix
fix:
	@scripts/install-prerequisites build
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

.PHONY: bench compare
# Only from the command line, because some systems set NAME in the environment.
ifeq ($(origin NAME),command line)
bench: bench-$(NAME)
else
bench: bench-run
	@bench/neighbours --quorate "$(BIN)/quorate" $(filter --short,$(ARGS))
	@bench/bulk --quorate "$(BIN)/quorate" $(filter --short,$(ARGS))
	@exec bench/tls --quorate "$(BIN)/quorate" $(filter --short,$(ARGS))
endif
compare: bench-compare

# Some benchmarks need a program of tests/examples, or tools such as sysbench and valgrind.
EXAMPLE :=
bench-run: EXAMPLE := etcd_load
bench-tpch bench-compare bench-results: EXAMPLE := tpch_rows
NEED_BENCH_TOOLS := bulk compare epochs hosts indexes instructions neighbours results run tls

bench-%: bench/%
	@scripts/install-prerequisites build $(if $(filter $*,$(NEED_BENCH_TOOLS)),bench)
	@scripts/build release $(EXAMPLE:%=--example %)
	@exec $< --quorate "$(BIN)/quorate" $(if $(EXAMPLE),--$(subst _,-,$(EXAMPLE)) "$(BIN)/examples/$(EXAMPLE)") $(ARGS)
