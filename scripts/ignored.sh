# Selects ignored tests by their reason. scripts/gate and scripts/long source this file.
# shellcheck shell=bash

# Runs the ignored tests of the test program PROGRAM in FOLDER whose reason names COMMAND.
#
#   run_ignored COMMAND PROGRAM FOLDER [OPTION...]
run_ignored() {
    local command=$1 program=$2 folder=$3 names
    shift 3
    mapfile -t names < <(grep -rhA1 "^#\[ignore = .*$command" "$folder" | sed -n 's/^fn \(\w*\).*/\1/p')
    # Without a name, the harness would run every ignored test.
    if ((${#names[@]} == 0)); then
        echo "no test in $folder names \`$command\`" >&2
        return 1
    fi
    cargo test --locked --workspace --test "$program" -- --ignored "$@" "${names[@]}"
}
