#!/usr/bin/env bash
# The check that every commit must pass: format, lints, every unit and process test, third-party
# clients, the dashboard, the package, the tracked costs, and a sample of each long run. scripts/check-long is
# the second stage, and scripts/campaign has the long runs.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/stages
curia=$CARGO_TARGET_DIR/debug/curia
bench=$CARGO_TARGET_DIR/debug/curia-bench

out=$(mktemp -d)
declare -A groups
clean_up() {
  local group
  for group in "${groups[@]}"; do kill -- "-$group" 2>/dev/null || true; done
  rm -rf "$out"
}
trap clean_up EXIT

# Starts a stage at low priority, to run while the following stages wait for servers.
background() {
  local name=$1
  shift
  set -m # a process group of its own, so that its children can be stopped with it
  stage "$name" nice -n 15 "$@" >"$out/$name" 2>&1 &
  set +m
  groups[$name]=$!
}

# The same for a stage that nothing waits for until the end: it gets only idle CPU time.
when_idle() {
  background "$1" chrt --idle 0 "${@:2}"
}

# Runs a command, and keeps the lines in which it names what the host cannot run.
noting_skips() {
  "$@" | tee "$out/output"
  grep '^SKIPPED: ' "$out/output" >>"$out/skipped" || true
}

# Waits for a background stage and prints its output.
finish() {
  local failed=0
  wait "${groups[$1]}" || failed=$?
  unset "groups[$1]"
  cat "$out/$1"
  return $failed
}

command -v clippy-driver >/dev/null || { echo "clippy is needed: rustup component add clippy" >&2; exit 1; }
command -v cc >/dev/null || { echo "a C compiler (cc) is needed: apt-get install build-essential" >&2; exit 1; }
scripts/need shellcheck shellcheck --version
scripts/need dpkg-dev dpkg-shlibdeps --version
scripts/need valgrind valgrind --version
scripts/need bind9-dnsutils dig -v
scripts/need curl curl --version
scripts/need openssl openssl version
# Only root can inject network and disk faults; for other users those tests are reported as skipped.
if [ "$(id -u)" = 0 ]; then
  scripts/need iproute2 ip -V
  scripts/need nftables nft --version
  scripts/need e2fsprogs mkfs.ext4 -V
fi

stage format cargo fmt --all -- --check
stage shellcheck shellcheck -x .ci/run scripts/{check.sh,check-long,stages,toolchain,lint-rustc,quick,campaign} \
  scripts/{package,test-package,track,build-release,record-data} \
  scripts/{check-advisories,install-seaweedfs,lint-python,test-ui,test-move,test-manual,test-fallback} scripts/packaging/{postinst,prerm,postrm}
stage ruff scripts/lint-python scripts/test-migrate
stage install-seaweedfs scripts/install-seaweedfs
background install-ui scripts/test-ui --install
# A target folder of its own, or its build would block the other stages' calls of cargo.
when_idle track env CARGO_TARGET_DIR="$CARGO_TARGET_DIR/track" scripts/track
# The other test programs are built while the process tests run.
stage build cargo test --locked --workspace --test servers --test harness --no-run
finish install-ui
# First, while nothing competes for the CPU: a single election fails it.
stage smoke "$bench" smoke
stage package scripts/test-package "$curia"
when_idle simulator "$bench" simulate --seeds 30 --operations 1000 --jobs 1
stage tests noting_skips scripts/tests
# Most process tests run one executor, on which nothing crosses threads.
stage tests-8-executors env CURIA_TEST_EXECUTORS=8 cargo test --locked --workspace --test servers --quiet -- \
  raft::kills::nothing_acknowledged raft::kills::a_sole_server raft::pause:: \
  kv::blocking::through_a_follower kv::blocking::waiters_outlive \
  acl::management::every_server_enforces acl::management::a_wait_is_answered acl::native::rights_end
# Benchmarks are linted, and not run.
background benches cargo test --workspace --all-targets --no-run --quiet
# A target folder of its own, as for the tracked costs.
when_idle doc env CARGO_TARGET_DIR="$CARGO_TARGET_DIR/doc" RUSTC_WORKSPACE_WRAPPER= RUSTDOCFLAGS=-Dwarnings \
  cargo doc --locked --workspace --no-deps --quiet
background install-clients scripts/clients --list
# Without the faults that damage or unplug disks, which the campaign has.
stage nemesis noting_skips "$bench" nemesis --kills 10 --no-report \
  --faults kill,pause,cut,one-way,flapping,loss,delay,throttle,full,clock,stop
# A run of their own, since ten kills are too few for every fault to have its turn.
stage nemesis-membership noting_skips "$bench" nemesis --servers 3 --kills 14 --no-report \
  --faults kill,cut,wipe,transfer,grow-shrink,move
stage nemesis-production noting_skips "$bench" nemesis --production --servers 3 --kills 6 --no-report \
  --faults kill,pause,cut,client-kill,client-pause,client-cut,secondary-kill,secondary-pause,wan-cut,restore
stage manual noting_skips scripts/test-manual "$curia"
stage fallback scripts/test-fallback
stage ui scripts/test-ui "$curia"
finish benches
finish install-clients
stage clients scripts/clients
stage clients-sharded env CURIA_TEST_SHARDS=4 scripts/clients
finish simulator
finish doc
finish track || {
  [ $? = 3 ] || exit 1
  echo "SKIPPED: tracked costs: the baseline is from another compiler or target" >>"$out/skipped"
}

echo
sort -u -o "$out/skipped" "$out/skipped"
cat "$out/skipped"
# MAY_SKIP: a regular expression for the lines that a CI's host is known to produce.
if [ -n "${CI:-}" ] && [ "$(id -u)" = 0 ] && grep -Evq "${MAY_SKIP:-^$}" "$out/skipped"; then
  echo "FAILED: in CI as root, nothing may be skipped" >&2
  exit 1
fi
echo "the check passed in $((SECONDS / 60)) min $((SECONDS % 60)) s, with $(wc -l <"$out/skipped") skipped"
