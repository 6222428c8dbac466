# A tag such as v0.2.0 makes a release: packages for all boards, and a folder for apt at the project's Pages. See docs/internals/releasing.md.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
  pages: write
  id-token: write
jobs:
  release:
    runs-on: ubuntu-24.04
    environment: github-pages
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: sudo apt-get update && sudo apt-get install -y dpkg-dev python3-venv libc6-arm64-cross libc6-armhf-cross
      - name: Take the key that signs the folder for apt
        env:
          KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          [ -z "$KEY" ] || {
            gpg --batch --import <<<"$KEY"
            echo "SOLDER_SIGNING_KEY=$(gpg --list-secret-keys --with-colons | awk -F: '/^fpr/ { print $10; exit }')" >>"$GITHUB_ENV"
          }
      - run: packaging/build
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --generate-notes target/debian/solder_*
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/debian
      - uses: actions/deploy-pages@v4
