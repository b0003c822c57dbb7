# A tag such as v1.2.3 creates a draft release with its files, and a signed image. See CONTRIBUTING.md#making-a-release.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
      packages: write
      # Cosign uses this token to prove which workflow has built the image.
      id-token: write
    env:
      CARGO_TARGET_DIR: ${{ github.workspace }}/target
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: sigstore/cosign-installer@d7543c93d881b35a8faa02e8e3605f69b7a1ce62 # v3.10.0
      - name: Build, and sign the checksums if there is a key
        env:
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
        run: |
          if [ -n "$RELEASE_KEY" ]; then install -m 600 /dev/stdin "$RUNNER_TEMP/key" <<<"$RELEASE_KEY"; fi
          make release KEY="${RELEASE_KEY:+$RUNNER_TEMP/key}"
          rm -f "$RUNNER_TEMP/key"
      # Each tool has its own file of credentials. Cosign reads that of Podman only if Docker's does not exist.
      - name: Log in to the registry
        run: |
          podman login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          cosign login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          # The name of an image has no capital letters.
          echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - name: Push the image and sign it
        run: |
          make push-image REPOSITORY="$IMAGE"
          cosign sign --yes "$IMAGE@$(cat target/image/digest)"
      - name: Push the chart and sign it
        run: |
          helm push "target/files/tickwire-${GITHUB_REF_NAME#v}.tgz" "oci://$IMAGE/charts" 2>&1 | tee "$RUNNER_TEMP/pushed"
          cosign sign --yes "$IMAGE/charts/tickwire@$(sed -n 's/^Digest: *//p' "$RUNNER_TEMP/pushed")"
      - name: Draft the release
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" --notes-file CHANGELOG.md target/files/*
