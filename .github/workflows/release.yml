# Builds and checks the packages of a tag, and attaches them and the manual's site to a draft of its release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The checks of the packages create namespaces and cgroups.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    env:
      # This folder is not cached, so nothing of an earlier run can get into a package.
      CARGO_TARGET_DIR: /var/tmp/rlnode-release
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/container
      - name: Check that the tag names this version, and that the changelog dates it
        run: |
          grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep "^## ${GITHUB_REF_NAME#v} ([0-9-]*)$" CHANGELOG.md
      - run: .ci/run install
      - run: scripts/check-packages
      - name: Add the manual as a site
        shell: bash
        run: |
          source .ci/tools.sh
          install_mdbook
          scripts/site "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" --revision "$GITHUB_REF_NAME"
          name=rlnode-manual-${GITHUB_REF_NAME#v}
          cd "$CARGO_TARGET_DIR/package"
          tar --create --gzip --file "$name.tar.gz" --directory .. --transform "s/^site/$name/" site
          sha256sum "$name.tar.gz" >>SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: ${{ env.CARGO_TARGET_DIR }}/package
          if-no-files-found: error

  # arm64 is experimental, so the draft does not wait for it.
  packages-arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    env:
      CARGO_TARGET_DIR: /var/tmp/rlnode-release
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/container
      - run: .ci/run install
      - run: scripts/check-packages
      - name: Leave the chart and the name SHA256SUMS to the other job
        run: |
          cd "$CARGO_TARGET_DIR/package"
          grep -v '\.tgz$' SHA256SUMS >SHA256SUMS-arm64
          rm SHA256SUMS rlnode-*.tgz
      - uses: actions/upload-artifact@v4
        with:
          name: packages-arm64
          path: ${{ env.CARGO_TARGET_DIR }}/package
          if-no-files-found: error

  # Only the last two jobs may write, and they run no code of a dependency.
  draft:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with:
          name: packages
          path: packages
      - run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { is_wanted = $2 == version; next } is_wanted' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md packages/*
        env:
          GH_TOKEN: ${{ github.token }}

  attach-arm64:
    needs: [draft, packages-arm64]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: packages-arm64
          path: packages
      - run: gh release upload "$GITHUB_REF_NAME" --clobber --repo "$GITHUB_REPOSITORY" packages/*
        env:
          GH_TOKEN: ${{ github.token }}
