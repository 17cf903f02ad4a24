#!/usr/bin/env bash
# Format, lints, builds, benchmark smoke, simulator, fuzzers, tests, clients of others: what has to pass before a
# commit lands. Stages that only want processors run beside those that mostly wait; their output is shown at their end.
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
declare -A asides
end() {
  local group
  for group in "${asides[@]}"; do kill -- "-$group" 2>/dev/null || true; done
  rm -rf "$out"
}
trap end EXIT

# A stage beside the next ones.
aside() {
  set -m # a process group of its own, so that it can be ended with all that it has started
  stage "$@" >"$out/$1" 2>&1 &
  set +m
  asides[$1]=$!
}

# Waits for one, and shows what it said.
finish() {
  local failed=0
  wait "${asides[$1]}" || failed=$?
  unset "asides[$1]"
  cat "$out/$1"
  return $failed
}

command -v clippy-driver >/dev/null || { echo "clippy is needed: rustup component add clippy" >&2; exit 1; }
command -v cc >/dev/null || { echo "a C compiler (cc) is needed: apt-get install build-essential" >&2; exit 1; }

# Only root can make the faults of a network; to others nemesis says what it leaves out.
if [ "$(id -u)" = 0 ]; then
  scripts/need iproute2 ip -V
  scripts/need nftables nft --version
fi

# Nothing is built twice here: keeping track of what changed would cost time and disk.
export CARGO_INCREMENTAL=0
# A panic names its line without them.
export CARGO_PROFILE_DEV_DEBUG=false
# What is inlined is compiled once more for each unit, and two cores have no use for sixteen.
export CARGO_PROFILE_DEV_CODEGEN_UNITS=4

stage format cargo fmt --all -- --check
# What the README builds. The workspace as a whole has the simulator's planted faults compiled in.
stage release cargo check --release --package engine
# As `cargo clippy --workspace --all-targets -- -D warnings`, by the compiler that builds the tests: a look of
# its own at all that they depend on would take five minutes. (Clippy parts its arguments by that odd word.)
export RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings__CLIPPY_HACKERY__
stage lints cargo test --workspace --all-targets --no-run
# The programs that the tests use serve for the rest, too: they are optimised and have every assertion on. A
# release simulates faster, but by less than its build takes.
curia_bench=target/debug/curia-bench
# Before the machine is busy: a single election fails it.
stage smoke $curia_bench smoke
aside simulator nice -n 15 $curia_bench simulate --seeds 5000 --operations 1000
# Ahead of the simulator: the tests wait for their build, which holds cargo's lock.
aside fuzzers nice -n 8 scripts/fuzz smoke
# A harness that finds nothing may be blind: these are planted for it, some for each part of it.
stage mutants $curia_bench mutants --seeds 300 --operations 400 --control 0 --no-report --only \
  AckBeforeFlush,RecoveryDoesNotFlush,ForgedBatchBelieved,CutForgotten,CutOnCorruption,LostWriteIsTheEnd,VoteNotWritten,VoteFreedWithSegment,VoteBeforeFlush,FollowerAcksBeforeFlush,LeaderCountsUnflushed,TermForgottenAtStart,AllCommittedAtStart,CommitOfOlderTerm,VoteInSilence,NoCheckQuorum,LeaseFromReceipt,ReadWithoutRound,FollowerAnswersDefault,ImageNamedEarly,ImageMissesRow,UnknownSaidRefused,ComingWakesNobody,WokenForNothing,ApplyOutOfOrder,DigestBeforeSettled,CasIgnoresIndex,LockTakenTwice,SessionKeepsLocks,SessionEndsEarly,TxnNotUndone,TombstoneNotWritten,DamagedGiveNothing,RestoreKeepsKeys
# Without the faults that damage or unplug disks: those are for the long runs.
stage nemesis $curia_bench nemesis --kills 50 --no-report \
  --faults kill,pause,cut,one-way,flapping,loss,delay,throttle,full,clock,wipe
stage tests scripts/tests
stage clients scripts/clients
finish fuzzers
finish simulator
echo
echo "all stages passed in $((SECONDS / 60)) min $((SECONDS % 60)) s"
