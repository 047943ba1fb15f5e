"""A keyed model that unpacks `[key, value]` itself. The argument is the value that the last operation loads."""

import sys

import splitbrain


class Table:
    name, by_key = "table", True

    def initial(self):
        return ()

    def step(self, state, operation):
        key, value = operation.result
        if operation.f == "store":
            return tuple(sorted((dict(state) | {key: value}).items()))
        return state if dict(state).get(key) == value else splitbrain.Inconsistent("another value")


def exit_code(model):
    calls = [("store", [1, 2], [1, 2]), ("store", [2, 3], [2, 3]), ("load", [1, None], [1, int(sys.argv[1])])]
    history = [
        {"process": 0, "type": kind, "f": f, "value": value}
        for f, *values in calls
        for kind, value in zip(("invoke", "ok"), values)
    ]
    return ("valid", "invalid", "unknown").index(splitbrain.check(history, model).valid)


if __name__ == "__main__":
    sys.exit(exit_code(Table()))
