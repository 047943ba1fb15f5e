"""Campaigns: one subject (a workload on a cluster, or a user's test) under many seeds, with one verdict for all.

loop           the seed loop of `sweep`, `nightly`, `sim run`, `maelstrom`, `hunt`, `workloads --measure` and pytest
tally          counts, failures grouped by signature, and the rules of the overall verdict
pool, dask     worker processes, local or on a Dask cluster
remote         the code that runs on a Dask worker
results_file   the file from which a sweep resumes
hunt           mutation testing: how soon a sweep finds each bug that can be seeded into the built-in Raft store
"""
