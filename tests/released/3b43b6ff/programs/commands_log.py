"""A converter, as in docs/convert.md."""


def convert(line):
    start, end, command, value = line.split()
    operation = {"start": int(start), "end": int(end)}
    return operation | ({"f": "write", "value": value} if command == "SET" else {"f": "read", "result": value})
