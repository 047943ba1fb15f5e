"""Checks a recorded run, and derives its verdict, its failure signature and its text report."""
