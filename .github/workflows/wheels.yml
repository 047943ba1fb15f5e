# Builds the source archive and one wheel for each platform; a wheel serves every Python from 3.11 on.
# For a tag, they are attached to its release.
name: wheels
on:
  push: { tags: ["v*"] }
  workflow_dispatch:
permissions:
  contents: read
jobs:
  source:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - run: pipx run build --sdist
      - uses: actions/upload-artifact@v7
        with: { name: source, path: dist/*.tar.gz }
  wheels:
    needs: source
    strategy:
      matrix:
        os: [ubuntu-latest, ubuntu-24.04-arm, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    defaults: { run: { shell: bash } }
    steps:
      - uses: actions/download-artifact@v8
        with: { name: source }
      - run: pipx run cibuildwheel --output-dir wheels ./*.tar.gz
        env:
          CIBW_BUILD: cp311-*
          CIBW_ARCHS: auto64
          CIBW_ENVIRONMENT: SPLITBRAIN_REQUIRE_COMPILED=1
          CIBW_TEST_COMMAND: python -c "from splitbrain.checkers import fast; assert fast.installed(), fast.slowness()"
      - uses: actions/upload-artifact@v7
        with: { name: "wheels-${{ matrix.os }}", path: wheels/*.whl }
  release:
    if: startsWith(github.ref, 'refs/tags/')
    needs: wheels
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with: { path: dist, merge-multiple: true }
      - env: { GH_TOKEN: "${{ github.token }}", GH_REPO: "${{ github.repository }}", TAG: "${{ github.ref_name }}" }
        run: |
          [ -e "dist/splitbrain-${TAG#v}.tar.gz" ] || { echo "::error::the tag $TAG is not the package's version"; exit 1; }
          gh release view "$TAG" > /dev/null || gh release create "$TAG" --verify-tag --notes "See CHANGELOG.md."
          gh release upload "$TAG" dist/* --clobber
