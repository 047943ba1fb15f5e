"""Fault injection: faults as values and their seeded schedules (`plan`), and their injection (`live`, `linux`)."""
