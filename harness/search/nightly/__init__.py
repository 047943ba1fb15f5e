"""Nightly runs: test suites that run for a time budget, and a regression corpus of their failures.

A suite is one configuration from `splitbrain.toml`. A saved failure is a folder in the corpus. A nightly run has
these phases:

    1. Saved failures are rechecked against today's system (`recheck`, and `harness.search.reproduce`).
    2. Each suite runs fresh (newly drawn) seeds for its share of the time (`schedule`).
    3. Failing runs with the same signature form one finding. A new finding is saved at once, then shrunk. One of
       a real cluster is first tried on virtual time, where it would replay exactly.
    4. Trials (reruns with varied timing) measure how often each failure reproduces. That rate decides how many
       passing trials are needed later to call the failure fixed.

`night` runs these phases, `settings` reads `splitbrain.toml`, `findings` holds the state and `reports` writes it.
Reports are written however the nightly run ends, and nothing here removes a saved failure. `publishing` keeps
the corpus between CI jobs.
"""
