site_name: splitbrain
site_description: Find consistency bugs in distributed systems
docs_dir: docs
site_dir: build/site
use_directory_urls: false
theme:
  name: material
  font: false  # the default fonts come from another host
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
extra_css: [site.css]
hooks: [docs/site_hooks.py]
exclude_docs: |
  *.py
markdown_extensions:
  - toc:
      permalink: true
  - pymdownx.highlight
  - pymdownx.superfences
validation:
  nav: {omitted_files: warn, not_found: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}
nav:
  - Home: index.md
  - Start here:
      - how-a-test-works.md
      - install.md
      - tutorial.md
  - Run nightly suites:
      - own-system.md
      - clusters.md
      - nightly.md
  - Check a history:
      - history-format.md
      - history-rules.md
      - models.md
      - recording.md
      - convert.md
      - own-model.md
      - transactions.md
      - algorithms.md
  - Reproduce a failure:
      - reproducing.md
      - virtual.md
      - store.md
  - What to test:
      - docker.md
      - external.md
      - applications.md
      - embedded.md
      - simulator.md
      - maelstrom.md
      - systems.md
  - Test more:
      - sweeps.md
      - faults.md
      - fault-plans.md
      - failpoints.md
      - disks.md
      - membership.md
      - workloads.md
      - own-workload.md
      - python.md
      - coming-from.md
  - Reference:
      - adapters.md
      - verdicts.md
      - exemptions.md
      - nightly-rules.md
      - secrets.md
      - commands.md
      - settings.md
      - api.md
      - limits.md
      - glossary.md
  - Raft store:
      - raft.md
      - raft-http.md
  - Project:
      - changelog.md
      - findings.md
      - measurements.md
      - architecture.md
      - contributing.md
      - adr/0001-one-runner-for-simulated-and-real-clusters.md
      - adr/0002-argparse-for-the-command-line.md
      - adr/0003-http-on-a-protocol-of-our-own.md
      - adr/0004-no-guided-search.md
      - adr/0005-kernels-compiled-at-installation.md
      - adr/0006-passes-of-the-shrinker.md
      - adr/0007-scripts-beside-moving-cuts.md
