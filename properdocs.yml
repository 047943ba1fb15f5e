site_name: splitbrain
site_description: Find consistency bugs in distributed systems
docs_dir: docs
site_dir: build/site
use_directory_urls: false
theme:
  name: mkdocs
  highlightjs: false
  color_mode: auto
  navigation_depth: 2
hooks: [docs/site_hooks.py]
exclude_docs: |
  *.py
markdown_extensions:
  - toc:
      permalink: true
validation:
  nav: {omitted_files: warn, not_found: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}
nav:
  - Start: index.md
  - Guides:
      - install.md
      - tutorial.md
      - first-system.md
      - coming-from.md
      - own-system.md
      - simulator.md
      - maelstrom.md
      - nightly.md
      - sweeps.md
      - shrinking.md
      - verdicts.md
  - Runs:
      - commands.md
      - python.md
      - simulated.md
      - platforms.md
      - workloads.md
      - transactions.md
      - own-workload.md
      - store.md
      - report.md
      - results.md
      - limits.md
  - Checks:
      - models.md
      - own-model.md
      - history-format.md
      - algorithms.md
      - committed-log.md
  - Clusters and faults:
      - clusters.md
      - docker.md
      - ssh.md
      - systems.md
      - nemesis.md
      - fault-plans.md
      - fault-means.md
  - The Raft store:
      - raft.md
      - raft-http.md
      - raft-bugs.md
      - raft-protocol.md
  - Background:
      - measurements.md
      - adr/0001-one-runner-for-simulated-and-real-clusters.md
      - adr/0002-argparse-for-the-command-line.md
      - adr/0003-http-on-a-protocol-of-our-own.md
