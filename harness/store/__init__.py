"""The record of a run: its history, the outcome of its faults, and the files of its run directory."""
