"""Faults as plain values, and the schedules of faults that are drawn from a seed before a run."""
