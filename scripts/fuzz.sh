#!/usr/bin/env bash
# Runs the fuzz targets of tests/fuzz on stable Rust, each for SECONDS, from its committed corpus.
#
#   scripts/fuzz.sh [--keep] SECONDS [TARGET...]
#   scripts/fuzz.sh 0                                only builds the targets
#
# Without TARGET, it runs every file in tests/fuzz/src/bin. A failure stops the run with status 1
# and prints the command that reproduces it. The script discards inputs that reach new code; --keep
# adds the smallest of them to the committed corpus. It needs a C++ compiler (CXX, or c++) to build
# libFuzzer, but neither nightly Rust nor cargo-fuzz.
set -euo pipefail

usage() {
    echo "usage: scripts/fuzz.sh [--keep] SECONDS [TARGET...]" >&2
    exit 2
}

keep=false
if [[ ${1-} == --keep ]]; then
    keep=true
    shift
fi
seconds=${1-}
[[ $seconds =~ ^(0|[1-9][0-9]*)$ ]] || usage
shift

cd "$(dirname "${BASH_SOURCE[0]}")/../tests/fuzz"
targets=("$@")
if [[ ${#targets[@]} -eq 0 ]]; then
    for file in src/bin/*.rs; do
        targets+=("$(basename "$file" .rs)")
    done
fi
for target in "${targets[@]}"; do
    if [[ ! -f src/bin/$target.rs ]]; then
        echo "fuzz: no target \`$target\`; the targets are: $(cd src/bin && echo *.rs | sed 's/\.rs//g')" >&2
        exit 2
    fi
done

# These flags add the coverage counters that guide libFuzzer. With --target, cargo does not apply
# them to build scripts and procedural macros.
host=$(rustc -vV | sed -n 's/^host: //p')
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/../../target}
RUSTFLAGS="--cfg fuzzing -Cpasses=sancov-module \
-Cllvm-args=-sanitizer-coverage-level=4 \
-Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
-Cllvm-args=-sanitizer-coverage-pc-table \
-Cllvm-args=-sanitizer-coverage-trace-compares" \
    cargo build --locked --profile fuzz --target "$host" --features build --bins
((seconds > 0)) || exit 0

artifacts=$PWD/artifacts
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir -p "$artifacts"

# Fuzzes target $1 and writes its report to a separate log.
fuzz() {
    local target=$1 binary=$CARGO_TARGET_DIR/$host/fuzz/$1
    local corpus=$PWD/corpus/$target finds=$scratch/$target log=$scratch/$target.log
    local packed=$scratch/$target.packed
    mkdir -p "$corpus" "$finds" "$packed"
    [[ ! -f $corpus.tar.gz ]] || tar --extract --file "$corpus.tar.gz" --directory "$packed" || return
    # libFuzzer writes new inputs to the first folder. A frame can have 65,507 bytes, but short
    # inputs find more in the same time, and other tests cover the bounds.
    if ! "$binary" -max_total_time="$seconds" -max_len=8192 -timeout=10 -rss_limit_mb=2048 \
        -artifact_prefix="$artifacts/$target-" -print_final_stats=1 \
        "$finds" "$corpus" "$packed" >"$log" 2>&1; then
        cat "$log"
        local file
        file=$(sed -n 's/^.*Test unit written to //p' "$log" | tail -n 1)
        echo "fuzz: $target failed; reproduce it with:" >&2
        echo "  $binary ${file:-(no input was written: see above)}" >&2
        return 1
    fi
    echo "fuzz: $target: $(grep -Eo 'Done [0-9]+ runs in [0-9]+ second' "$log" | tail -n 1)(s)," \
        "from $(find "$corpus" "$packed" -type f | wc -l) seeds"
    if $keep; then
        "$binary" -merge=1 "$packed" "$finds" 2>&1 | grep -E '^MERGE-OUTER: [0-9]+ new files' || return
        # The same inputs give the same bytes.
        tar --create --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=go-w \
            --directory "$packed" . | gzip --no-name >"$corpus.tar.gz"
    fi
}

# Run one target per CPU. Status 255 stops xargs from starting further targets.
export -f fuzz
export CARGO_TARGET_DIR host seconds keep scratch artifacts
echo "fuzz: ${#targets[@]} targets, $seconds s each, $(nproc) at a time"
printf '%s\n' "${targets[@]}" |
    xargs -P "$(nproc)" -I '{}' bash -uo pipefail -c 'fuzz "{}" || exit 255' || exit 1
echo "fuzz: no failures"
