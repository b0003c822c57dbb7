# People and CI run the same targets.
SHELL := /usr/bin/env bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-builtin-rules

CARGO ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),target)
PAGE := crates/node/node/page
EXAMPLE_PAGES := crates/extensions/shared/page
MONITORING := tests/deploy/monitoring
STREAMS := tests/extensions/streams
LINT := tests/tools/lint
SITE := site
TYPESCRIPT := clients/typescript
CLIENT_TOOLS := $(TARGET)/client-tools
# The optional parts of the program. Released binaries have all of them.
FEATURES := kafka,nats,rabbitmq,parquet,logic
# With these arguments, all tests and checks share one build of each library.
TEST_FEATURES = $$(tests/features)
# Builds programs with those libraries. Cargo adds the features of tests only if it builds a test, and this is the smallest one.
TEST_BUILD = $(CARGO) build --workspace $(TEST_FEATURES) --test features --quiet
# The demos run on one machine, so they need no client for the Kubernetes API.
QUICK_BUILD = $(CARGO) build --profile quick --config 'build.rustflags=["--cfg=without_kubernetes"]'
CLIPPY = $(CARGO) clippy --workspace $(TEST_FEATURES) --all-targets --quiet
RUNNER := "$(TARGET)/debug/tickwire-runner"
NODE_MODULES := node_modules/.package-lock.json
# Times in messages are usual ones on two cores, from nothing.
DEBIAN := tests/tools/install/debian
NETWORK_TOOLS := $(DEBIAN) "nft ip" "nftables iproute2" "10 s" optional
HAPROXY := $(DEBIAN) haproxy haproxy "10 s"
CPLUSPLUS := $(DEBIAN) c++ g++ "30 s"
MOSQUITTO := $(DEBIAN) "mosquitto mosquitto_pub mosquitto_sub" "mosquitto mosquitto-clients" "10 s" optional
PODMAN := $(DEBIAN) "podman runc" "podman runc iproute2" "30 s" optional

# The compiler is about a tenth faster if its allocator asks for huge pages.
ifneq ($(wildcard /sys/kernel/mm/transparent_hugepage),)
export MALLOC_CONF ?= thp:always,metadata_thp:always
endif

# A proxy of the machine cannot reach the nodes that tests start.
DIRECT := $(or $(no_proxy),$(NO_PROXY),::1)
ifneq ($(DIRECT),*)
export no_proxy := 127.0.0.1,localhost,$(DIRECT)
export NO_PROXY := $(no_proxy)
endif

# `make run`, `make cluster` and `make edge` play DATA=path (or TICKWIRE_DATA), FEED=venue, or a simulated market.
DATA ?= $(TICKWIRE_DATA)
FEED ?=
SPEED ?= 1

.PHONY: help
help: ## List the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sort | awk -F ':.*## ' '{ printf "  %-14s %s\n", $$1, $$2 }'
	@echo
	@echo "  make run, make cluster and make edge play a simulated market, DATA=path (recorded files) or FEED=kraken (a live venue, see docs/venues.md)"

.PHONY: run
run: ## Start one node with quotes playing. Prints the address of its page
	@test -e "$(TARGET)/quick/tickwire" || echo "building tickwire (6 to 10 minutes the first time)"
	$(QUICK_BUILD) --bin tickwire
	@deploy/run-local "$(TARGET)/quick/tickwire" "$(FEED)" "$(DATA)" "$(SPEED)"

BALANCER ?=

.PHONY: cluster
cluster: ## Start three nodes with quotes playing, from FIRST_PORT=4000. BALANCER=haproxy puts HAProxy in front, and installs it as root on Debian or Ubuntu
	@case "$(BALANCER)" in "") ;; haproxy) $(HAPROXY) ;; *) echo "BALANCER=$(BALANCER) is not known; use BALANCER=haproxy, or none" >&2; exit 2 ;; esac
	@test -e "$(TARGET)/quick/tickwire" || echo "building tickwire (6 to 10 minutes the first time)"
	$(QUICK_BUILD) --bin tickwire --bin three-nodes
	@feed=$$(deploy/feed "$(FEED)" "$(DATA)" "$(SPEED)"); \
	  TICKWIRE_BIN="$(TARGET)/quick/tickwire" exec "$(TARGET)/quick/three-nodes" "$$feed" $(BALANCER)

.PHONY: edge
edge: ## Start a core node with quotes playing, and an edge node behind a slow network link, which a key press cuts. Needs python3
	@test -e "$(TARGET)/quick/tickwire" || echo "building tickwire (6 to 10 minutes the first time)"
	$(QUICK_BUILD) --bin tickwire
	@feed=$$(deploy/feed "$(FEED)" "$(DATA)" "$(SPEED)"); exec python3 bench/run_edge.py "$(TARGET)/quick/tickwire" "$$feed"

# The crate whose tests run, without `tickwire-`.
CRATE ?=
CRATES = $(sort $(notdir $(patsubst %/Cargo.toml,%,$(wildcard crates/*/Cargo.toml crates/*/*/Cargo.toml crates/*/*/*/Cargo.toml))))
PACKAGE = $(patsubst tickwire-tickwire,tickwire,tickwire-$(CRATE))

.PHONY: check
check: ## Format, lint and test one crate, and run the suites that tests/suites.toml lists for it: CRATE=market
	@test -n "$(filter $(CRATE),$(CRATES))" || { echo "make check needs CRATE=name, one of: $(CRATES)" >&2; exit 2; }
	$(CARGO) fmt --package $(PACKAGE)
	$(CLIPPY) --exclude tickwire-fuzz -- --deny warnings
	@$(MAKE) --no-print-directory test SUITES="without-tools related"

.PHONY: build
build: ## Build the release binary
	@test -e "$(TARGET)/release/tickwire" || echo "building the release binary (about 28 minutes of processor time the first time)"
	$(CARGO) build --release --bin tickwire

.PHONY: heap-profile
heap-profile: ## Build a program whose admin port has a heap profile at /debug/heap (10 minutes the first time)
	RUSTFLAGS="--cfg heap_profile" $(CARGO) build --profile profiling --bin tickwire --target-dir "$(TARGET)/heap-profile"
	@ls -l "$(TARGET)/heap-profile/profiling/tickwire"

.PHONY: dist
dist: ## Build the binary that ships: the release build with all features. Needs a C++ compiler
	$(CARGO) build --release --bin tickwire --features $(FEATURES)
	@if grep -q "a fault on purpose" "$(TARGET)/release/tickwire"; then echo "the binary contains the fault injection of the tests" >&2; exit 1; fi
	@ls -l "$(TARGET)/release/tickwire"

# The architecture of the image (ARCH=arm64), by default that of this machine, and its name (IMAGE=name:tag).
ARCH ?= $(shell uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
IMAGE ?= tickwire:$(VERSION)

.PHONY: image
image: ## Build the container image and its SBOM with podman, buildah or docker. Pulls no other image (ARCH=arm64, IMAGE=name:tag, PUSH=1)
	deploy/build-static "$(ARCH)" "$(TARGET)/image/$(ARCH)"
	deploy/build-image "$(ARCH)" "$(TARGET)/image/$(ARCH)" "$(IMAGE)" "$(VERSION)" $(if $(filter-out 0,$(PUSH)),push)
	deploy/sbom "$(TARGET)/image/tickwire.cdx.json"

.PHONY: test-image
test-image: image tools-harness ## Test the image that ships and the files of a release (`make test-all` uses a binary that builds sooner)
	@$(PODMAN)
	tests/deploy/image/run "$(TARGET)/image"

.PHONY: release
release: ## Make the files of a release in target/files: binaries, SBOM, checksums (KEY=path of the SSH key that signs)
	for arch in amd64 arm64; do deploy/build-static $$arch "$(TARGET)/image/$$arch"; done
	deploy/sbom "$(TARGET)/image/tickwire.cdx.json"
	deploy/release "$(TARGET)/image" "$(TARGET)/files" "$(VERSION)" "$(KEY)"

.PHONY: push-image
push-image: ## Push the image of a release for all architectures to REPOSITORY=registry/name, with podman
	deploy/push-image "$(TARGET)/image" "$(REPOSITORY)" "$(VERSION)"

%/node_modules/.package-lock.json: %/package-lock.json
	@echo "installing the packages of $* (usually 10 s)"
	npm ci --prefix $* --no-audit --no-fund --loglevel=error
	@touch $@

.PHONY: page
page: tools-page ## Rebuild the web pages after a change of their sources. The repository contains the result
	npm run --prefix $(PAGE) --silent build
	npm run --prefix $(EXAMPLE_PAGES) --silent build

.PHONY: packages
packages: $(TYPESCRIPT)/$(NODE_MODULES) ## Pack the packages for TypeScript and Python into target/packages. Needs Node.js and Python, but no Rust
	@clients/pack "$(TARGET)/packages" "$(TARGET)/tools"

.PHONY: proto
proto: ## Regenerate the protobuf code
	TICKWIRE_REGENERATE=1 $(CARGO) test --quiet $(TEST_FEATURES) --package tickwire-proto --test generated

.PHONY: compat
compat: runner ## At a release, add all that it offers to the lists in tests/compat/released
	@TICKWIRE_COMPAT_WRITE=1 $(RUNNER) compat
	@TICKWIRE_COMPAT_WRITE=1 ONLY=surface $(RUNNER) packages

.PHONY: fmt
fmt: ## Format the code
	$(CARGO) fmt --all

.PHONY: lint
lint: tools-page $(TYPESCRIPT)/$(NODE_MODULES) $(LINT)/$(NODE_MODULES) $(SITE)/$(NODE_MODULES) tools-harness ## Run the linters of all languages and the type checkers, and check formatting, licences and advisories
	@$(CPLUSPLUS)
	$(CARGO) fmt --all --check
	@echo "checking all crates with clippy (usually 7 minutes the first time)"
	$(CLIPPY) -- --deny warnings
	npm run --prefix $(PAGE) --silent check
	npm run --prefix $(EXAMPLE_PAGES) --silent check
	npm run --prefix $(TYPESCRIPT) --silent check
	$(PAGE)/node_modules/.bin/tsc --project $(SITE)
	@tests/tools/install/linters "$(TARGET)/tools"
	@tests/tools/install/grpc-examples "$(TARGET)/tools"
	$(LINT)/run "$(TARGET)/tools"
	$(LINT)/run-deny "$(TARGET)/tools/cargo-deny"

# Names from tests/suites.toml, `without-tools` or `with-tools`.
SUITES ?=

.PHONY: test
test: runner ## Run the Rust tests that need no other program, no root and no older version (SUITES="sim compat", CRATE=market, ONLY=name for some)
	@$(RUNNER) $(or $(SUITES),without-tools)

.PHONY: test-all
test-all: runner ## Run all suites, also browser, clients, databases, proxies, the last release, chart, image and budget; installs their tools (SUITES=chart, ONLY=name for some)
	@$(CPLUSPLUS)
	@$(RUNNER) $(or $(SUITES),without-tools with-tools)

.PHONY: runner
runner:
	@test -e $(RUNNER) || echo "building the tests (12 to 25 minutes for all of them the first time)"
	@[[ $(TEST_FEATURES) == *' --all-features' ]] || echo "there is no C++ compiler, so the tests leave out the engines of scripts"
	@$(TEST_BUILD) --bin tickwire-runner

# The `needs` of tests/suites.toml.

.PHONY: debug-binary
debug-binary:
	$(TEST_BUILD) --bin tickwire

.PHONY: example-binary
example-binary:
	$(TEST_BUILD) --bin example

.PHONY: next-version
next-version:
	$(TEST_BUILD) --example next_version

.PHONY: broker-contract
broker-contract:
	$(CARGO) test $(TEST_FEATURES) --package tickwire-connectors --test contract --no-run --quiet

.PHONY: last-release
last-release:
	@$(CPLUSPLUS)
	@tests/tools/install/versions "$(TARGET)/versions"

.PHONY: guard-program
guard-program:
	$(TEST_BUILD) --bin tickwire-guard

.PHONY: guard-binary
guard-binary:
	@test -e "$(TARGET)/guard/tickwire" || echo "building an optimised binary (usually 8 minutes the first time)"
	$(CARGO) build --profile guard --bin tickwire --quiet

.PHONY: tools-harness
tools-harness: tests/$(NODE_MODULES)

.PHONY: tools-browser
tools-browser: tools-harness
	@$(DEBIAN) chromium chromium "1 minute"

.PHONY: tools-openssl
tools-openssl:
	@$(DEBIAN) openssl openssl "10 s"

.PHONY: tools-libcoap
tools-libcoap:
	@$(DEBIAN) "coap-client-notls coap-client-openssl coap-client-gnutls" libcoap3-bin "10 s"

.PHONY: tools-valkey
tools-valkey:
	@tests/tools/install/valkey "$(TARGET)/tools"

.PHONY: tools-programs
tools-programs: tools-harness
	@$(HAPROXY)
	@$(NETWORK_TOOLS)
	@tests/tools/install/nginx "$(TARGET)/tools"
	@tests/tools/install/envoy "$(TARGET)/tools"
	@tests/tools/install/coredns "$(TARGET)/tools"
	@tests/tools/install/databases "$(TARGET)/tools"
	@tests/tools/install/unpack-package "$(TARGET)/tools" nats-server nats-server
	@deploy/install-python "$(TARGET)/tools/duckdb" duckdb==2.0.1

.PHONY: tools-page
tools-page: $(PAGE)/$(NODE_MODULES) $(EXAMPLE_PAGES)/$(NODE_MODULES)

.PHONY: tools-clients
tools-clients: tools-browser $(PAGE)/$(NODE_MODULES)
	@$(MOSQUITTO)
	@$(HAPROXY)
	@tests/tools/install/nginx "$(TARGET)/tools"
	@tests/tools/install/clients "$(CLIENT_TOOLS)"

.PHONY: tools-packages
tools-packages: packages tools-browser
	@$(HAPROXY)

.PHONY: tools-grpc-examples
tools-grpc-examples: tools-harness tools-openssl
	@tests/tools/install/grpc-examples "$(TARGET)/tools"

.PHONY: tools-streams
tools-streams: $(STREAMS)/$(NODE_MODULES) tools-valkey
	@tests/tools/install/streams "$(TARGET)/tools"

.PHONY: tools-coap
tools-coap: tools-harness tools-libcoap tools-openssl tools-valkey
	@$(NETWORK_TOOLS)
	@tests/tools/install/coap "$(TARGET)/tools"

.PHONY: tools-logic
tools-logic: tools-harness tools-libcoap
	@$(NETWORK_TOOLS)
	@tests/tools/install/logic "$(TARGET)/tools"

.PHONY: tools-own
tools-own: tools-harness
	@tests/tools/install/databases "$(TARGET)/tools"

.PHONY: tools-edge
tools-edge: tools-harness tools-libcoap tools-openssl
	@$(HAPROXY)

.PHONY: tools-chart
tools-chart:
	@$(NETWORK_TOOLS)
	@tests/tools/install/coredns "$(TARGET)/tools"
	@tests/tools/install/kube-tools "$(TARGET)/tools"

.PHONY: tools-monitoring
tools-monitoring: $(MONITORING)/$(NODE_MODULES)
	@tests/tools/install/prometheus "$(TARGET)/tools"

.PHONY: tools-tutorial
tools-tutorial: tools-monitoring tools-packages
	@$(DEBIAN) "curl jq openssl" "curl jq openssl" "10 s"

.PHONY: tools-docs
tools-docs: $(SITE)/$(NODE_MODULES)
	@tests/tools/install/conda "$(TARGET)/tools" manual mdbook mdbook=0.5.2

.PHONY: tools-image
tools-image: tools-harness
	@$(PODMAN)

.PHONY: tools-guard
tools-guard:
	@$(DEBIAN) valgrind valgrind "20 s"

.PHONY: test-tools
test-tools: $(addprefix tools-,programs page packages grpc-examples streams coap logic own edge chart monitoring docs tutorial image guard clients) ## Install the other programs that `make test-all` needs

.PHONY: dashboards
dashboards: ## Regenerate Grafana's dashboards in the chart from deploy/monitoring/dashboards.mjs
	node deploy/monitoring/dashboards.mjs

# SEED=7 repeats one run, RUNS=200 sets their number, MUTATION=NoRing activates a deliberate bug.
SEED ?=
MUTATION ?=
RUNS ?= 20
# Captured output would be lost if the run hangs or aborts.
STORY := VERBOSE=1 RUST_TEST_NOCAPTURE=1 RUST_TEST_THREADS=1

.PHONY: sim
sim: runner ## Check the cluster's rules under faults in virtual time: RUNS=20 seeds, or SEED=7 with its story (ONLY=pattern)
	@TICKWIRE_SIM_MUTATION=$(MUTATION) $(if $(SEED),$(STORY) TICKWIRE_SIM_TIMEOUT=300 TICKWIRE_SIM_STORY=1 TICKWIRE_SIM_SEED=$(SEED),TICKWIRE_SIM_RUNS=$(RUNS)) \
	  ONLY="$${ONLY:-any_seed}" $(RUNNER) sim

# In hours. Without it, `make sim-long` runs until it is stopped.
HOURS ?=

.PHONY: sim-long
sim-long: ## Run the simulator with new seeds for HOURS=8, or until it is stopped, and list the seeds that fail (ONLY=pattern)
	@tests/cluster/sim/run-long $(HOURS)

.PHONY: soak
soak: build tools-harness ## Fail if memory grows while clients, symbols, rooms and nodes come and go for MINUTES=40
	TICKWIRE_BIN="$$(realpath "$(TARGET)/release/tickwire")" node tests/performance/soak/soak.mjs $(or $(MINUTES),40)

.PHONY: turmoil
turmoil: runner ## Run the real mesh over a simulated network with faults: RUNS=20 seeds, or SEED=7 again (ONLY=pattern)
	@$(if $(SEED),$(STORY) TICKWIRE_TURMOIL_SEED=$(SEED),TICKWIRE_TURMOIL_RUNS=$(RUNS)) $(RUNNER) turmoil

.PHONY: test-faults
test-faults: runner ## Kill, freeze, cut off, upgrade and restart clusters of real processes (ONLY=pattern)
	@$(CPLUSPLUS)
	@JOBS=1 RUST_TEST_THREADS=1 $(RUNNER) $(or $(SUITES),faults)

.PHONY: test-wire
test-wire: runner ## Test the wire protocol: frames, Autobahn's cases, compression, long polling
	@CRATE=tests ONLY=wire $(RUNNER) nodes
	tests/core/autobahn/run

# A pattern that selects tests, targets or benchmarks.
ONLY ?=

.PHONY: fuzz
fuzz: ## Fuzz every decoder for MINUTES=5 each, and fail on a finding (ONLY=target)
	fuzz/run "$(or $(MINUTES),5)" "$(ONLY)"

.PHONY: test-books
test-books: build tools-harness ## Compare the books of the whole recordings of Binance and Kraken with their own statements, on three nodes (DATA=path)
	TICKWIRE_WHOLE_RECORDINGS=1 TICKWIRE_DATA="$(DATA)" TICKWIRE_BIN="$$(realpath "$(TARGET)/release/tickwire")" \
	  tests/run-node 1 30 tests/core/venues/binance-recorded.test.mjs tests/core/books/kraken.test.mjs

.PHONY: test-streams
test-streams: dist broker-contract $(STREAMS)/$(NODE_MODULES) ## Test the binary that ships with real message brokers at 10,000 quotes/s, and with QuestDB and Flink (DATA=path; ONLY=pattern)
	@tests/tools/install/streams "$(TARGET)/tools" all
	TICKWIRE_STREAMS=all TICKWIRE_DATA="$(DATA)" TICKWIRE_TOOLS="$$(realpath "$(TARGET)/tools")" TICKWIRE_BIN="$$(realpath "$(TARGET)/release/tickwire")" \
	  node --test --test-concurrency=1 --test-force-exit $(if $(ONLY),--test-name-pattern='$(ONLY)') $(STREAMS)/*.test.mjs $(STREAMS)/engines/*.test.mjs

.PHONY: test-kubernetes
test-kubernetes: debug-binary last-release tools-harness tools-libcoap ## Test the chart and k8s/ in a real Kubernetes: twenty minutes (as root; ONLY=pattern)
	@$(NETWORK_TOOLS)
	@tests/tools/install/kube-tools "$(TARGET)/tools"
	@tests/tools/install/kubernetes "$(TARGET)/tools"
	@tests/tools/install/databases "$(TARGET)/tools"
	TICKWIRE_BIN="$$(realpath "$(TARGET)/debug/tickwire")" tests/deploy/kubernetes/run \
	  node --test --test-force-exit $(if $(ONLY),--test-name-pattern='$(ONLY)') tests/deploy/kubernetes/*.test.mjs

INSTALL_TARGET ?= $(TARGET)/install

.PHONY: test-install
test-install: ## Build tickwire and the template from a git URL and from packages of the last commit, and run them, also the template and the examples of the last release (INSTALL_TARGET=folder of the builds)
	tests/deploy/run-install "$(INSTALL_TARGET)"

CHART := deploy/helm/tickwire

.PHONY: chart
chart: ## Regenerate the schema of the chart's `config`, its README and the snapshots of its tests
	node deploy/helm/config-schema.mjs
	@tests/tools/install/kube-tools "$(TARGET)/tools"
	"$(TARGET)/tools/helm-docs" --chart-search-root=$(CHART) --sort-values-order=file --log-level=warning
	"$(TARGET)/tools/helm-unittest" --strict --update-snapshot --file='tests/*_test.yaml' $(CHART)

.PHONY: bench
bench: ## Run the benchmark NAME=day, or list all of them
	@bench/run "$(if $(filter command line,$(origin NAME)),$(NAME))"

.PHONY: guard
guard: guard-binary guard-program tools-guard ## Compare instructions per delivery, join and quote with their budget (ONLY=name; REPEAT=5 shows the spread; REWRITE=1 writes a new budget)
	@"$(TARGET)/debug/tickwire-guard" $(if $(REWRITE),--write) $(if $(REPEAT),--repeat $(REPEAT)) $(if $(ONLY),--only '$(ONLY)') \
	  "$(TARGET)/guard/tickwire" tests/performance/budget/instructions.toml

.PHONY: hot-functions
hot-functions: ## Profile a release, and list the functions that the next one links side by side. Needs two cores
	@$(DEBIAN) perf linux-perf "20 s"
	CARGO_PROFILE_RELEASE_STRIP=debuginfo $(CARGO) build --release --bin tickwire
	python3 bench/hot_functions.py "$(TARGET)/release/tickwire"

.PHONY: docs
docs: tools-docs ## Build the manual as a site with a sidebar and search, in target/docs. Needs Node.js, but no Rust
	node $(SITE)/build.mjs "$(TARGET)/tools/mdbook" "$(TARGET)/docs"
	@echo "open $(TARGET)/docs/index.html in a browser"

.PHONY: settings
settings: ## Regenerate docs/settings.md from default.toml
	node $(SITE)/settings.mjs >docs/settings.md

.PHONY: screenshots
screenshots: $(if $(TICKWIRE_BIN),,build) $(SITE)/$(NODE_MODULES) tools-harness ## Retake the pictures in docs/images from real nodes (2 minutes; TICKWIRE_BIN=path skips the build)
	@$(DEBIAN) "chromium pngquant" "chromium pngquant" "1 minute"
	TICKWIRE_BIN="$$(realpath "$(or $(TICKWIRE_BIN),$(TARGET)/release/tickwire)")" node $(SITE)/screenshots.mjs

.PHONY: doc
doc: ## Build the API documentation of the crates, and fail on a warning
	RUSTDOCFLAGS="--deny warnings" $(CARGO) doc --no-deps --quiet

.PHONY: advisories
advisories: ## Check the libraries for known vulnerabilities. Unlike `make lint`, fails if the database cannot be reached
	@tests/tools/install/linters "$(TARGET)/tools"
	"$(TARGET)/tools/cargo-deny" check advisories
