"""Support for users' test suites: the `simulate` decorator, its pytest plugin, fake services, Hypothesis strategies."""
