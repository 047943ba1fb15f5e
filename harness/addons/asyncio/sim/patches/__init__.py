"""Replacements of standard library functions, active while a simulation runs."""
