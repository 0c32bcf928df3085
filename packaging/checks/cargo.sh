#!/usr/bin/env bash
# `cargo install` of the last commit, from a git URL and from the packaged crates. Such a build sees
# none of the workspace's build settings, and must still keep to its memory cap.
repository=$PWD
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"
trap 'rm -rf "$work"' EXIT

# `rlbench flood` starts the node on free ports. It fails unless the node answers every check and its
# resident memory stays within the cap, its size at the start, and 8 MiB of buffers.
flood() {
    claim "the node from $1 answers 9,000,000 new keys within 256 MiB"
    # No bucket may become idle during the flood, or the tables would never hold all keys.
    "$CARGO_TARGET_DIR/release/rlbench" flood --rlnode "$1/bin/rlnode" --keys 9000000 --memory-mib 256 --rest-s 60
}

git clone --quiet "$repository" source
cargo build --locked --release --manifest-path source/Cargo.toml --bin rlbench --package rlbench

claim "it installs from a git URL"
cargo install --locked --root git --git "file://$work/source" rlnode
flood git

claim "it installs from the packaged crates"
cargo package --locked --workspace --exclude={rlbench,rlbench-core,rlnode-fuzz} --no-verify \
    --manifest-path source/Cargo.toml --target-dir packaged
mkdir unpacked
for crate in packaged/package/*.crate; do tar -xzf "$crate" -C unpacked; done
# The crates are in no registry, so these patches stand in for one.
patches=()
for folder in "$work"/unpacked/rlnode-[a-z]*; do
    name=${folder##*/}
    patches+=(--config "patch.crates-io.${name%%-[0-9]*}.path='$folder'")
done
cargo install --root crates --path unpacked/rlnode-[0-9]* "${patches[@]}"
flood crates
