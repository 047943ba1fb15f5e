"""Concerns of the harness's own process: signals, running out of memory, platform support, and output in CI."""
