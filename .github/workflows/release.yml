# Publishes a tagged release after the full form of CI has passed; see
# docs/contributing/releases.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/publish notes "$GITHUB_REF_NAME"

  ci:
    needs: check
    uses: ./.github/workflows/ci.yml

  publish:
    needs: ci
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false # Other jobs can write to the cache, and must not affect a release.
      - run: make release
      - name: Push the container image
        run: |
          docker login --username "$DOCKER_USERNAME" --password-stdin <<<"$DOCKER_TOKEN"
          .ci/publish image "$GITHUB_REF_NAME"
        env:
          DOCKER_USERNAME: ${{ secrets.DOCKER_USERNAME }}
          DOCKER_TOKEN: ${{ secrets.DOCKER_TOKEN }}
      - name: Create the release
        run: .ci/publish files "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
