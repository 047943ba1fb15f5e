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
      - clusters.md
      - own-system.md
  - What to test:
      - embedded.md
      - applications.md
      - docker.md
      - external.md
      - own-client.md
      - simulator.md
      - maelstrom.md
      - first-system.md
      - history-format.md
      - other-formats.md
  - How to:
      - sweeps.md
      - nightly.md
      - reproducing.md
      - shrinking.md
      - virtual.md
      - virtual-containers.md
      - failpoints.md
      - membership.md
      - secrets.md
      - own-workload.md
      - recording.md
      - convert.md
      - own-model.md
      - python.md
      - coming-from.md
  - Reference:
      - glossary.md
      - commands.md
      - settings.md
      - api.md
      - adapters.md
      - systems.md
      - store.md
      - exemptions.md
      - sweep-rules.md
      - nightly-rules.md
      - history-rules.md
      - docker-rules.md
      - limits.md
      - verdicts.md
      - workloads.md
      - workload-options.md
      - models.md
      - transactions.md
      - algorithms.md
      - nemesis.md
      - faults.md
      - disks.md
      - fault-plans.md
      - simulated.md
  - Raft store:
      - raft.md
      - raft-options.md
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
