"""An input of the comparison, and the exit codes that are right for it."""

from typing import NamedTuple

#: A system without replication shows no violation, so it is enough that it does not pass.
CORRECT, FAULTY, UNREPLICATED = "correct", "faulty", "unreplicated"
_RIGHT_CODES = {CORRECT: (0,), FAULTY: (1,), UNREPLICATED: (1, 2)}


class Input(NamedTuple):
    """A command, whose files have been written to a folder, and the truth about the system behind them."""

    arguments: list[str]
    truth: str
    description: str

    def is_right(self, code):
        return code in _RIGHT_CODES[self.truth]

    def is_wrong(self, code):
        """Whether this is the opposite verdict. A question is neither right nor wrong."""
        return code == (1 if self.truth == CORRECT else 0)
