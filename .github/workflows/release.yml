# Builds a release for amd64 and arm64. A tag such as v0.5.0 also publishes it; a manual run only builds it.
# Publishing needs the secrets COSIGN_PRIVATE_KEY and COSIGN_PASSWORD, from `cosign generate-key-pair`.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    # A login shell activates the conda environment.
    shell: bash -leo pipefail {0}

env:
  TOOLS: kubernetes-helm==4.2.0 syft==1.44.0 cosign==3.0.4

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # The images get the C library of this container. buildah creates mount namespaces.
    container:
      image: docker.io/library/rust:1.100.1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        if: github.ref_type == 'tag'
        run: |
          source deploy/release/common
          [ "$GITHUB_REF_NAME" = "v${version:?}" ] || fail "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version"
      - name: Install buildah and the security updates for the images
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends buildah ca-certificates libc6 libgcc-s1
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: release
          create-args: ${{ env.TOOLS }}
      - name: Build
        run: |
          export PATH="$CARGO_HOME/bin:${MAMBA_EXE%/*}:$PATH"
          git config --global --add safe.directory "$PWD"
          deploy/release/build --out target/dist --registry "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" \
            --source "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --maintainer "$GITHUB_REPOSITORY_OWNER <$GITHUB_REPOSITORY_OWNER@users.noreply.github.com>"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: target/dist
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: release
          create-args: ${{ env.TOOLS }}
      - uses: actions/download-artifact@v4
        with:
          path: target/built
      - name: Combine the architectures
        run: |
          mkdir target/dist
          for directory in target/built/*; do
            (cd "$directory" && sha256sum --check --quiet SHA256SUMS && rm SHA256SUMS)
            cp "$directory"/* target/dist/
          done
          cd target/dist
          sha256sum -- * >../SHA256SUMS
          mv ../SHA256SUMS .
      - name: Push and sign the images, charts and checksums
        env:
          TOKEN: ${{ github.token }}
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
        run: |
          : "${COSIGN_PRIVATE_KEY:?add this secret to the repository}"
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          cosign login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          deploy/release/publish --registry "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" --key env://COSIGN_PRIVATE_KEY target/dist
          cosign public-key --key env://COSIGN_PRIVATE_KEY >target/dist/cosign.pub
      - name: Create the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/dist/*
