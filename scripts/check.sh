#!/usr/bin/env bash
# The check that every commit must pass: format, lints, every unit and process test, third-party
# clients, the dashboard, the package, the tracked costs, and a sample of each long run. scripts/campaign has
# the long runs.
set -euo pipefail
cd "$(dirname "$0")/.."

stage() {
  local name=$1 began=$SECONDS
  shift
  printf '\n==== %s: %s\n' "$name" "$*"
  "$@"
  printf '==== %s took %d min %02d s\n' "$name" $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60))
}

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
# Only root can inject network faults; for other users nemesis reports which faults it leaves out.
if [ "$(id -u)" = 0 ]; then
  scripts/need iproute2 ip -V
  scripts/need nftables nft --version
fi

# The settings below would invalidate a developer's own build, so the check has its own folder.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}/check
# Everything is built once, and a panic names its line without debug information.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
# Inlined code is compiled once per unit, and two cores have no use for sixteen.
export CARGO_PROFILE_DEV_CODEGEN_UNITS=4
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/lint-rustc
# One build serves all stages, so its `curia` contains the planted faults.
export CURIA_ALLOW_PLANTED_FAULTS=1
curia=$CARGO_TARGET_DIR/debug/curia
bench=$CARGO_TARGET_DIR/debug/curia-bench

# One mutant for each part of the harness.
mutants=AckBeforeFlush,RecoveryDoesNotFlush,ForgedBatchBelieved,CutForgotten,CutOnCorruption,LostWriteIsTheEnd
mutants+=,VoteNotWritten,FollowerAcksBeforeFlush,CommitOfOlderTerm,LeaseFromReceipt,ReadWithoutRound
mutants+=,ImageMissesRow,UnknownSaidRefused,ComingWakesNobody,ApplyOutOfOrder,CasIgnoresIndex,LockTakenTwice
mutants+=,SessionEndsEarly,TxnNotUndone,DamagedGiveNothing,RestoreKeepsKeys,ChangesOverlap,LeaseKeptInTransfer

stage format cargo fmt --all -- --check
stage shellcheck shellcheck .ci/run scripts/{check.sh,lint-rustc,quick,campaign,package,test-package,track} \
  scripts/{install-seaweedfs,test-ui} scripts/packaging/{postinst,prerm,postrm}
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
when_idle mutants "$bench" mutants --seeds 300 --operations 400 --control 0 --jobs 1 --no-report --only "$mutants"
stage tests scripts/tests
# Benchmarks are linted, and not run.
background benches cargo test --workspace --all-targets --no-run --quiet
background install-clients scripts/clients --list
# Without the faults that damage or unplug disks, which the campaign has.
stage nemesis "$bench" nemesis --kills 10 --no-report \
  --faults kill,pause,cut,one-way,flapping,loss,delay,throttle,full,clock
# A run of their own, since ten kills are too few for every fault to have its turn.
stage nemesis-membership "$bench" nemesis --servers 3 --kills 14 --no-report \
  --faults kill,cut,wipe,transfer,grow-shrink,move
stage ui scripts/test-ui "$curia"
finish benches
finish install-clients
stage clients scripts/clients
finish mutants
finish simulator
# Status 3: the baseline is from another compiler or target. A developer is told so; the CI fails.
except=
finish track || {
  [ $? = 3 ] && [ -z "${CURIA_CI:-}" ] || exit 1
  except=", but track is INCOMPLETE: its baseline is from another compiler or target"
}
echo
echo "all stages passed in $((SECONDS / 60)) min $((SECONDS % 60)) s$except"
