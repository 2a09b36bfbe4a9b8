name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/check.yml

  binary:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: sudo apt-get update && sudo apt-get install -y musl-tools
      - run: rustup target add x86_64-unknown-linux-musl
      - run: scripts/set-repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "$GITHUB_REF_NAME"
      - run: scripts/package --allow-dirty
      - name: Build the static binary
        run: |
          binary=$(scripts/static-build)
          test "v$("$binary" --version | cut -d ' ' -f 2)" = "$GITHUB_REF_NAME"
          archive=keyway-$GITHUB_REF_NAME-x86_64-linux.tar.gz
          scripts/licences notices >THIRD-PARTY-NOTICES
          tar -czf "$archive" LICENSE-APACHE LICENSE-MIT THIRD-PARTY-NOTICES -C "$(dirname "$binary")" keyway
          sha256sum "$archive" >"$archive.sha256"
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --notes "See CHANGELOG.md." keyway-*.tar.gz* target/package/*.crate
