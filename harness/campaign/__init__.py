"""Campaigns: one subject under many seeds, with one verdict for all of them.

loop           the seed loop of `sweep`, `nightly`, `sim run`, `maelstrom`, `hunt`, `workloads --measure` and pytest
tally          counts, failures grouped by signature, and the rules of the overall verdict
pool, dask     worker processes, local or on a Dask cluster
remote         the side of a Dask worker
results_file   the file from which a sweep resumes
hunt           mutation testing of the search, with the seeded bugs
"""
