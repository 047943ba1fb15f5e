"""From a history to its verdict: the choice of a model or checker, and the trial of every assumption."""
