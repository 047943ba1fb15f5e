"""The optional parts. Each imports the core, which names it only in a row of a table (`harness.parts`).

asyncio                  a user's asyncio program in the simulator, and `--depth whole`
virtual                  unmodified servers on virtual time
compose, ssh, external   further kinds of cluster
maelstrom                nodes that speak Maelstrom's protocol; it shares `tracing` with `virtual`
serve, dask              stored runs as pages; sweeps on other machines
"""
