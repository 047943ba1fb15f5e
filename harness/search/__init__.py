"""Everything that takes many runs. Each folder imports only those below it.

nightly     a nightly run: recheck the saved failures, sweep, and report
reproduce   saved failures, replays, trials and bisection
sweep       many seeds with one verdict
migrations  reads the sweeps and saved failures of earlier releases
subjects    from settings to a plan, and from one seed to its result
shrink      reduces a failing plan
"""
