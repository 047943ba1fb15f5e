"""Support for users' test suites: `Recorder`, the pytest plugin, and Hypothesis strategies."""
