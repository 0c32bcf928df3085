# shellcheck shell=bash
# Installs the tools that .ci/run and .ci/extra need, and sets their environment. Both source it in
# the root of the repository. It installs nothing on a machine that has every tool.
set -euo pipefail

# Each required command, and the Debian package that provides it.
readonly COMMANDS=(
    cc:gcc
    c++:g++               # builds the fuzzing engine
    make:make             # builds the allocator
    ip:iproute2           # tests partition nodes in network namespaces
    nginx:nginx-light     # tests run docs/connect/recipes with the real gateways
    haproxy:haproxy
    caddy:caddy
    wrk:wrk               # floods the gateways and the middleware
    h2load:nghttp2-client # floods HAProxy over HTTP/2
    apache2:apache2-bin   # tests read its access log
    chromium:chromium     # opens the live page
    python3:python3       # runs the client in docs/reference/protocol.md
    node:nodejs           # runs Redis clients
    npm:npm
    javac:default-jdk-headless # runs the Java example
    git:git               # tests that pip installs the client from a repository
    redis-cli:redis-tools
    sqlite3:sqlite3       # has the database of docs/guide/plans.md
    setpriv:util-linux    # tests socket permissions as another user
    shellcheck:shellcheck
    cppcheck:cppcheck     # lints the nginx module
    valgrind:valgrind     # counts the instructions per check
    strace:strace         # counts the system calls per delta
    jq:jq                 # builds the packages
    dpkg-shlibdeps:dpkg-dev
    curl:curl             # checks the packages
    dnsmasq:dnsmasq-base
    iptables:iptables
    lintian:lintian
    man:man-db
    openssl:openssl
    pgrep:procps
    skopeo:skopeo
    systemd-analyze:systemd
)
# These versions must exist on conda-forge.
readonly CARGO_DENY_VERSION=0.19.0
readonly TRAEFIK_VERSION=3.7.1
readonly GO_VERSION=1.26.3
readonly MACOS_RUST_VERSION=1.96.0
readonly ACTIONLINT_VERSION=1.7.12
readonly MDBOOK_VERSION=0.5.2
# Each run has a fresh checkout, so this folder keeps compiled dependencies between runs. Cargo
# never deletes old output, so a run first removes the folder if it exceeds the maximum size.
# Tests run the node as other users, who need access to this path.
readonly BUILD_CACHE=/var/tmp/rlnode-ci/target
readonly BUILD_CACHE_GIB_MAX=20
# The timeout stops a hung test.
# shellcheck disable=SC2034 # The scripts that source this file use it.
readonly GATE=(timeout --kill-after=30s 60m scripts/gate)

export CARGO_TERM_COLOR=never
# CI compiles and lints beside the tests, so it has no idle time for more of them.
export RUST_TEST_THREADS=6
# A test that lacks root or a program then fails, instead of printing a notice.
export RLNODE_TEST_ALL=1
export DEBIAN_FRONTEND=noninteractive
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$BUILD_CACHE}"

install_packages() {
    local packages=() entry
    for entry in "${COMMANDS[@]}"; do
        command -v "${entry%%:*}" >/dev/null || packages+=("${entry##*:}")
    done
    [[ -e /usr/lib/nginx/modules/ngx_http_lua_module.so ]] || packages+=(libnginx-mod-http-lua)
    [[ -e /usr/lib/nginx/modules/ngx_stream_module.so ]] || packages+=(libnginx-mod-stream)
    # nginx needs these to configure its module.
    [[ -e /usr/include/pcre2.h ]] || packages+=(libpcre2-dev)
    [[ -e /usr/include/zlib.h ]] || packages+=(zlib1g-dev)
    # Debian ships venv support in a separate package.
    python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
    if ((${#packages[@]} == 0)); then
        echo "every package is installed"
        return
    fi
    echo "to install: ${packages[*]}"
    apt-get update -qq
    apt-get install -y -qq --no-install-recommends "${packages[@]}"
}

# Provides the command $1 from conda-forge, in the folder $2 of the target folder. The other
# arguments go to micromamba. Without micromamba, the machine must have the command already.
install_from_conda() {
    local command=$1 folder=$CARGO_TARGET_DIR/$2 wanted=("${@:3}")
    if [[ "$(cat "$folder/installed" 2>/dev/null)" == "${wanted[*]}" ]]; then
        echo "$command is installed"
    elif command -v micromamba >/dev/null; then
        rm -rf "$folder"
        micromamba create --yes --quiet --prefix "$folder" --channel conda-forge "${wanted[@]}"
        echo "${wanted[*]}" >"$folder/installed"
    elif ! command -v "$command"; then
        echo "install micromamba, or put $command in /usr/local/bin (${wanted[*]})" >&2
        return 1
    fi
}

# A standard library fits only the compiler of its own release, so this installs both.
install_macos_target() {
    local target=aarch64-apple-darwin
    command -v micromamba >/dev/null || rustup target add "$target"
    install_from_conda rustc macos/rust --no-deps \
        {rust,"rust-std-$target","rust-std-$(rustc --print host-tuple)"}"=$MACOS_RUST_VERSION"
}

# Only scripts/site needs mdBook, so .ci/run does not install it.
install_mdbook() {
    install_from_conda mdbook mdbook "mdbook=$MDBOOK_VERSION"
    PATH="$CARGO_TARGET_DIR/mdbook/bin:$PATH"
}

# Unpacks the Debian package $1 below the target folder, where the tests and scripts also look.
unpack_package() {
    local folder="$CARGO_TARGET_DIR/clients/$1" release
    release=$(</etc/debian_version)
    if [[ "$(cat "$folder/installed" 2>/dev/null)" == "$release" ]]; then
        echo "$1 is installed"
        return
    fi
    rm -rf "$folder"
    mkdir -p "$folder"
    (
        cd "$folder"
        apt-get download -qq "$1" || { apt-get update -qq && apt-get download -qq "$1"; }
        dpkg-deb --extract "$1"_*.deb .
        rm "$1"_*.deb
        echo "$release" >installed
    )
}

bound_build_cache() {
    mkdir -p "$BUILD_CACHE"
    local gib
    gib=$(du -s --block-size=1G "$BUILD_CACHE" | cut -f1)
    echo "build cache: $gib GiB"
    if ((gib > BUILD_CACHE_GIB_MAX)); then
        rm -rf "$BUILD_CACHE"
    fi
}

install_packages
bound_build_cache
# Installing the first would start a service. The second would upgrade nginx, and bring many libraries.
unpack_package prometheus
unpack_package nginx-dev
# The tests and scripts/check-go look in these folders, and then among the system's programs.
install_from_conda traefik clients/traefik "traefik=$TRAEFIK_VERSION"
install_from_conda go clients/go "go-nocgo=$GO_VERSION"
install_from_conda actionlint actionlint "actionlint=$ACTIONLINT_VERSION"
install_from_conda cargo-deny cargo-deny "cargo-deny=$CARGO_DENY_VERSION"
# This brings ruff and mypy.
scripts/check-python install
# Append, so that the tests still use the machine's python3.
PATH+=$(printf ':%s/bin' "$CARGO_TARGET_DIR"/{actionlint,cargo-deny,clients/python})
