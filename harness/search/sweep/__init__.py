"""Campaigns: one subject (a workload on a cluster, or a user's test) under many seeds, with one verdict for all.

loop           the seed loop of `sweep`, `nightly`, `sim run`, `maelstrom`, `hunt`, `workloads --measure` and pytest
tally          counts, failures grouped by signature, and the rules of the overall verdict
pool           local worker processes; `harness.addons.dask` has remote ones
results_file   the file from which a sweep resumes
hunt           mutation testing: how soon a sweep finds each bug that can be seeded into the built-in Raft store
"""
