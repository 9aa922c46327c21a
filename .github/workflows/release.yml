# Builds all packages of a tag, tries each on its own system, and attaches them to a draft of a release on GitHub.
# The draft waits until the tagged commit has passed CI, and no dependency has an advisory. Nothing goes to a registry.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  advisories:
    uses: ./.github/workflows/advisories.yml

  build:
    strategy:
      matrix:
        # An image takes its glibc from the machine, so each CPU builds its own packages for Linux.
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-26.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-26.04-arm }
          - { target: aarch64-apple-darwin, runner: ubuntu-26.04 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container: rust:1.100-bookworm
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: test "v$(cargo pkgid --package quorate | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - name: Install the tools, and the security updates for the image
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes --no-install-recommends ca-certificates libc6 libgcc-s1 jq python3-pip zip
          rustup target add "$TARGET"
      - run: cargo xtask package --target "$TARGET"
      - uses: actions/upload-artifact@v7
        with:
          name: target-${{ matrix.target }}
          path: target/quorate[-_]*
          if-no-files-found: error

  collect:
    needs: build
    runs-on: ubuntu-26.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: packages
          merge-multiple: true
      # Merge the images for amd64 and arm64 into the image `multiarch`.
      - run: packaging/image/merge "${GITHUB_REF_NAME#v}" packages packages/*-image-a??64.tar
      - run: sha256sum quorate* > SHA256SUMS
        working-directory: packages
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: packages

  try-linux:
    needs: collect
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-26.04, cpu: x86_64, npm: x64, debian: amd64 }
          - { runner: ubuntu-26.04-arm, cpu: aarch64, npm: arm64, debian: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    env:
      CPU: ${{ matrix.cpu }}
      NPM_CPU: ${{ matrix.npm }}
      DEBIAN_CPU: ${{ matrix.debian }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: sudo apt-get update && sudo apt-get install --yes podman
      # Both images have the same name, so each is removed after its turn.
      - name: Try the Debian package and the images
        run: |
          for package in packages/*"_$DEBIAN_CPU.deb" packages/*-image-{"$DEBIAN_CPU",multiarch}.tar; do
            sudo .github/try-package "$package"
            sudo podman image rm --all
          done
      # The container reads its script from standard input, so no command in the script may read from there.
      # It uses the runner's Node.js, whose official build also runs with this glibc.
      - name: Try the other packages with the glibc of RHEL 8
        run: |
          docker run --rm --init --interactive --volume "$PWD:/source:ro" --workdir /source \
            --volume "$(dirname "$(command -v node)")/..:/opt/node:ro" \
            --env CPU --env NPM_CPU almalinux:8 bash -e <<'END'
          dnf install --assumeyes gzip libatomic python3.12 tar < /dev/null
          PATH=/opt/node/bin:$PATH
          for package in packages/*-linux-{$CPU.tar.gz,$NPM_CPU.tgz} packages/*-manylinux_*_$CPU.whl; do
            .github/try-package "$package" < /dev/null
          done
          END

  try-macos:
    needs: collect
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: |
          for package in packages/*-macos-*.tar.gz packages/*-darwin-*.tgz packages/*-macosx_*.whl; do
            .github/try-package "$package"
          done

  draft:
    needs: [ci, advisories, try-linux, try-macos]
    runs-on: ubuntu-26.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." quorate* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
