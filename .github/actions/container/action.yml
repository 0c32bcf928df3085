name: Set up the container
description: Prepares the Rust image for the scripts in .ci, and restores their tools and compiled dependencies.
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v5
      with:
        node-version: 20
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - id: rust
      shell: bash
      run: |
        echo "version=$(rustc --version | cut -d" " -f2)" >>"$GITHUB_OUTPUT"
        rustup component add clippy rustfmt
        # The checkout belongs to the runner's user, so git would refuse it to root.
        git config --system --add safe.directory "$GITHUB_WORKSPACE"
    # The key covers the compiler, the pinned versions and the profiles. There is no fallback to an
    # older key, because cargo never deletes old output, and the cache would only grow.
    - uses: actions/cache@v4
      with:
        key: ${{ github.job }}-${{ steps.rust.outputs.version }}-${{ hashFiles('**/Cargo.*', '.cargo/*', '.ci/*', 'scripts/check-*', 'scripts/clients', 'clients/node/package-lock.json') }}
        path: |
          /usr/local/cargo/registry
          /var/tmp/rlnode-ci
          ~/.npm
    # Cargo compares times, and another run may have saved the cache after this checkout.
    - shell: bash
      run: git ls-files -z | xargs -0 touch
