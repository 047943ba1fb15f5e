"""Runs the seeds of a sweep on a Dask cluster: `pool` is the harness's side, and `remote` that of a worker."""
