"""Modules, global state and environment variables for each simulated process."""
