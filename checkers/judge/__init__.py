"""From a history to its verdict: chooses a model or checker, runs it, and tests every assumption."""
