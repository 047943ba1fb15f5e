"""Threads and subprocesses of simulated programs."""
