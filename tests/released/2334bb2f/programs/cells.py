"""A keyed model that gets the values of `[key, value]` pairs."""

import sys

import splitbrain
from pairs import exit_code


class Cell:
    name, by_key = "cell", True

    def initial(self):
        return 0

    def step(self, state, operation):
        if operation.f == "store":
            return splitbrain.AnyOf([int(operation.argument)])
        return state if operation.result == state else splitbrain.Inconsistent("another value")


sys.exit(exit_code(Cell()))
