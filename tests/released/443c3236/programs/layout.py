from decimal import Decimal


def convert(line):
    if line.startswith("connected"):
        return None
    request, reply = line.split(" -> ")
    start, took, client, command, key, *arguments = request.split()
    operation = {
        "process": client,
        "key": key,
        "start": Decimal(start),
        "end": Decimal(start) + Decimal(took),
        "type": "info" if reply == "TIMEOUT" else "ok",
    }
    if command == "SET":
        return operation | {"f": "write", "value": arguments[0]}
    return operation | {"f": "read", "result": None if reply == "(nil)" else reply}
