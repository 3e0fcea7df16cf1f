# Publishes the gap dashboard. It runs no case: the site is made from the committed results.
# The repository's settings must name "GitHub Actions" as the source of Pages.
name: Dashboard

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

# One at a time, so that an older site never replaces a newer one.
concurrency:
  group: dashboard

jobs:
  build:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install stable --profile minimal
      - run: cargo +stable run --locked --features conformance --bin conformance -- dashboard
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/dashboard

  # A job of its own, so that no build script runs with the right to publish.
  deploy:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v4
