"""The base of the errors in reading a history. The loader of adapters needs it, but not the history format."""


class HistoryError(ValueError):
    """An error in reading a history or pairing its events. The message gives the location, the problem and the fix."""
