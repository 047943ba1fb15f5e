"""Reproducing known failures.

corpus      failures that are saved in folders, with their plans
evidence    how many clean trials show that such a failure is fixed
trials      the runs that look for it again
failpoints  aims a saved plan's failpoints again after an edit of the server
exact_form  repeats the failure of a real cluster on virtual time
improvement gives such a failure its shrunk plan
replay      the tries of `splitbrain replay`
original    compares a replay with the run that it repeats
bisection   the search of `splitbrain bisect` for the moment at which a failure became inevitable
"""
