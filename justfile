# `just` lists the recipes.

default:
    @just --list

# Run everything that has to pass before a change lands: tests, format, lints, dependencies
check: test fmt-check lint deps

# Run all tests
test:
    cargo test --workspace

# Check the format without changing anything
fmt-check:
    cargo fmt --all --check

# Run the lints, as errors
lint:
    cargo clippy --workspace --all-targets -- -D warnings

# Check the direction, bans and licences of dependencies, and known security advisories
deps:
    cargo test -p keymesh-tests layers
    @if command -v cargo-deny >/dev/null; then cargo deny check bans licenses sources; fi
    .ci/advisories

# Lint and test keymesh-rescue, the Python program that gets keys from a backup
rescue *ARGS:
    cargo build --bins
    rescue/check.sh {{ARGS}}

# Build the manual as a book in target/manual, and check its links
manual:
    .ci/manual

# Show the main features on real nodes
demo *ARGS:
    cargo run -p keymesh-testnet -- demo {{ARGS}}

# Start a mesh with gateways, to try clients of Kubernetes, KMIP, Vault, Tang and AWS KMS
clients DIR *ARGS:
    cargo run -p keymesh-testnet -- clients {{DIR}} {{ARGS}}

# Check the web console in Chromium, and take its pictures for the docs
screenshots *DIR:
    testnet/browser/run.sh {{DIR}}

# Run a scenario on real nodes; without a name, list the scenarios
scenario NAME="" *ARGS:
    cargo run -p keymesh-testnet -- {{ if NAME == "" { "list" } else { "run " + NAME } }} {{ARGS}}

# Run all scenarios on real nodes, as before a release; needs root, takes several hours
scenarios:
    cargo build --workspace --bins
    for name in $(target/debug/keymesh-testnet list | cut -d ' ' -f 1 | sort -u); do target/debug/keymesh-testnet run $name || exit 1; done

# Run random lives on real nodes, and list the seeds that fail; each takes some minutes
lives FROM="0" TO="20" *ARGS:
    cargo build --release -p keymesh -p keymesh-agent -p keymesh-gateway -p keymesh-testnet --bins
    @failed=; for seed in $(seq {{FROM}} $(({{TO}} - 1))); do \
        echo "seed $seed"; \
        target/release/keymesh-testnet lives --seed $seed {{ARGS}} || { [ $? = 1 ] || exit 1; failed="$failed $seed"; }; \
    done; \
    [ -z "$failed" ] || { echo "failed seeds:$failed"; exit 1; }

# Run one simulated scenario by its seed
sim SEED *ARGS:
    cargo run --release -p keymesh-sim -- run --seed {{SEED}} {{ARGS}}

# Check that seeds have the same hash in debug and release builds
same-hash SEEDS="1 2 3 4 5":
    cargo build -p keymesh-sim
    cargo build --release -p keymesh-sim
    @for seed in {{SEEDS}}; do \
        debug=$(cargo run --quiet -p keymesh-sim -- run --seed $seed | grep '^hash '); \
        release=$(cargo run --quiet --release -p keymesh-sim -- run --seed $seed | grep '^hash '); \
        echo "seed $seed: $debug in debug, $release in release"; \
        [ -n "$debug" ] && [ "$debug" = "$release" ] || exit 1; \
    done

# Run a recorded scenario again and print the first difference
replay FILE:
    cargo run --release -p keymesh-sim -- replay {{FILE}}

# Find a smaller scenario that fails the same check, from a seed or a trace
shrink SOURCE *ARGS:
    cargo run --release -p keymesh-sim -- shrink {{SOURCE}} {{ARGS}}

# Describe what happens in a scenario, as text and as a picture
explain SOURCE SVG="target/explain.svg":
    cargo run --release -p keymesh-sim -- explain {{SOURCE}} --svg {{SVG}}

# Run many simulated scenarios; with 100 or more, every kind of statement has to take effect
sweep FROM="0" TO="500" *ARGS:
    cargo run --release -p keymesh-sim -- sweep --seeds {{FROM}}..{{TO}} --jobs "$(nproc)" --rare-acts \
        $([ $(({{TO}} - {{FROM}})) -lt 100 ] || echo --all-kinds) {{ARGS}}

# Check that the simulator detects every seeded bug of the core and the clients
mutants JSON="target/mutants.json" *ARGS:
    cargo run --release -p keymesh-sim --features mutants -- sweep --mutant all --jobs "$(nproc)" --json {{JSON}} {{ARGS}}
    cargo test -p keymesh-mesh -p keymesh-client -p keymesh-sim --features keymesh-sim/mutants,keymesh-mesh/mutants -- detect

# Check that the core's tests detect small changes to the rules of authority, policy and leases; takes hours
cargo-mutants *ARGS:
    @command -v cargo-mutants >/dev/null || { echo "cargo-mutants is not installed: cargo install cargo-mutants --locked"; exit 1; }
    @mkdir -p target
    CARGO_INCREMENTAL=1 cargo mutants -p keymesh-mesh --test-package keymesh-mesh --output target {{ARGS}}

# Search the agreement on epochs with more ballots and larger committees than the default tests
model:
    cargo test --release -p keymesh-mesh --test agreement_model -- --include-ignored

# Feed random and mutated bytes to every decoder, many more than the default tests
fuzz CASES="100000":
    PROPTEST_CASES={{CASES}} cargo test --release -p keymesh-custody --lib malformed
    PROPTEST_CASES={{CASES}} cargo test --release -p keymesh-wire --test formats random

# Measure the memory of a node over ten simulated years
decade *ARGS:
    cargo run --release -p keymesh-sim -- decade {{ARGS}}

# Measure how the cost of a simulated mesh grows with its size; writes docs/internals/simulation
scale *ARGS:
    cargo run --release -p keymesh-sim -- scale {{ARGS}}

# Measure releases per second and their latency, end to end
bench *ARGS="release --connections 8 --seconds 10 --json -":
    cargo run --release -p keymesh-benches -- {{ARGS}}

# Measure a node with a million keys: start, memory, one more key
grow *ARGS="--keys 1000000 --json -":
    cargo run --release -p keymesh-benches -- many {{ARGS}}

# Compare releases with the reads of a Vault program
bench-vault PROGRAM="vault" *ARGS:
    cargo run --release -p keymesh-benches -- peers --vault {{PROGRAM}} {{ARGS}}

# Compare releases with RustyVault's reads; the first time, installs RustyVault below target/, which takes some minutes
bench-peers *ARGS:
    cargo install rusty_vault --version 0.2.1 --root target/peers --target-dir target/peers/build
    cargo run --release -p keymesh-benches -- peers --rvault target/peers/bin/rvault {{ARGS}}

# Compare a gateway's protocols with PyKMIP's server and tangd; the first time, installs both below target/
bench-gateways *ARGS:
    @test -x target/peers/pykmip/bin/pykmip-server || { \
        python3 -m venv --clear target/peers/pykmip && \
        target/peers/pykmip/bin/pip install -q --disable-pip-version-check $(grep -E '^(PyKMIP|SQLAlchemy)' testnet/clients/requirements.txt); \
    }
    cargo run --release -p keymesh-benches -- gateways --pykmip target/peers/pykmip/bin/python {{ARGS}}

# Measure releases between zones 40 ms apart, on real nodes in network namespaces; needs root
wan *ARGS="--one-way-ms 40":
    cargo run --release -p keymesh-benches -- wan {{ARGS}}

# With AWS_LC_SYS_NO_JITTER_ENTROPY, the cryptographic library uses the kernel's random numbers only. Collecting its own entropy would
# take most of the time in which the agent opens a volume.
#
# Build the static agent, which fits into an initramfs, and show its size
agent-static:
    AWS_LC_SYS_NO_JITTER_ENTROPY=1 RUSTFLAGS="-C target-feature=+crt-static" cargo build --profile agent -p keymesh-agent --target x86_64-unknown-linux-gnu
    @ls -l target/x86_64-unknown-linux-gnu/agent/keymesh-agent

# Build the packages of agent, node and gateway below target/packages, each as .deb and .rpm
packages:
    set -e; for what in agent node gateway; do for kind in deb rpm; do .ci/package $what $kind; done; done

# Build everything that a release contains, with bills of materials and checksums, below target/dist
release: interfaces
    .ci/release

# Check that the two client libraries keep the documented items of the last release, with cargo-semver-checks
interfaces:
    .ci/interfaces

# Build the agent for Arm, and let it join and open volumes under qemu-user; the script's header lists what it needs
arm *ARGS:
    .ci/arm {{ARGS}}

# Check that the command line compiles for Apple's processors; needs micromamba, but no Mac
apple *ARGS:
    .ci/apple {{ARGS}}

# Build the container images of node, gateway and keymesh-csi below target/packages; needs no container engine
images:
    set -e; for what in node gateway csi; do .ci/image $what; done

# Run three nodes from their image and the Kubernetes manifest with podman; needs root
containers *IMAGE:
    .ci/containers {{IMAGE}}

# Check the plan's scripts and rights for buckets against moto and Azurite; needs root
buckets *PROGRAM:
    .ci/buckets {{PROGRAM}}

# Boot machines of every kind in QEMU; needs root, takes half an hour
boots *ARGS:
    cargo run --release -p keymesh-testnet -- run boot {{ARGS}}

# Launch machines with a fleet's user data in QEMU, and restart and interrupt them; needs root, takes about three hours
first-boots *ARGS:
    cargo run -p keymesh-testnet -- run first-boot {{ARGS}}

# Build the appliance's disk image and update in target/appliance; needs root. `--help` lists the options
appliance *ARGS:
    appliance/build {{ARGS}}

# Build the disk image for confidential machines in target/appliance; needs root. `--help` lists the options
confidential *ARGS:
    appliance/build-confidential {{ARGS}}
