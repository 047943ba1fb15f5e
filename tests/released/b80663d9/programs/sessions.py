"""A converter that returns `begin` and `commit`, as in docs/convert.md. Its log, sessions.log, has write skew."""


def convert(line):
    step, client, command, *arguments = line.split()
    operation = {"process": client, "start": 2 * int(step), "end": 2 * int(step) + 1, "type": "ok"}
    if command == "get":
        return operation | {"f": "read", "key": arguments[0], "result": int(arguments[1])}
    if command == "set":
        return operation | {"f": "write", "key": arguments[0], "value": int(arguments[1])}
    return operation | {"f": command}
