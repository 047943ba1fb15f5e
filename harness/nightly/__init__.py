"""Nightly runs: suites that run for a time budget, and a regression corpus of their failures.

    1. Saved failures are rechecked against today's system (`recheck`, and `harness.reproduce`).
    2. The suites get fresh seeds by their shares of the time (`schedule`).
    3. Failures with one signature are one finding. A new one is saved at once, then shrunk.
    4. Trials measure how often each failure reproduces, which decides how much evidence "fixed" will need.

`night` runs these phases, `settings` reads `splitbrain.toml`, `findings` holds the state and `reports` writes it.
Reports are written however the night ends, and nothing here removes a saved failure. `publishing` keeps
the corpus between CI jobs.
"""
