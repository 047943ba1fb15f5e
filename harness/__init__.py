"""The test harness, which takes a run from its configuration to a verdict."""
