"""Judges a finished run, and derives its failure signature and its text report. Nothing here touches a cluster.

    history/    Was the history correct?
    adapters/   Is the adapter at fault?
    progress/   Did healthy nodes serve?
    nodes/      Are the nodes sound?
    coverage/   Did the run test enough?

Each folder imports only those before it. A *check* gives one part of the verdict, and `judge` lists them all. Its
*figures* are what it counts, and they add up over runs. A *campaign*, such as a sweep, is many runs with one verdict.
"""
