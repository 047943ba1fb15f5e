"""Writes a history as programs do: in any layout, with other names, and with columns that do not matter."""

from tests.support import layouts

#: For each field, the names that logs give it.
FIELD_NAMES = {
    "process": ("process", "client", "client_id", "session"),
    "f": ("f", "op", "operation", "method"),
    "result": ("result", "output", "response"),
    "status": ("status", "outcome"),
    "rows": ("rows", "rows_affected", "rowcount"),
    "time": ("time", "timestamp", "ts"),
}
TIME_NAMES = (("start", "end"), ("call", "return"), ("start_ns", "end_ns"), ("start_time", "end_time"))
OPERATION_NAMES = (
    {},
    {"read": "get", "write": "put"},
    {"read": "get", "write": "set", "delete": "del"},
)
SQL_NAMES = ({}, {"read": "select"}, {name: name.upper() for name in ("begin", "commit", "insert", "update")})
#: For each label, the form of its values.
LABELS = {
    "thread": int,
    "thread_name": "pool-1-thread-{}".format,
    "worker": "w{}".format,
    "pod": "api-7d4b9-{}".format,
    "zone": lambda number: f"eu-west-1{'abcdefghijkl'[number]}",
    "region": ("eu", "us", "ap", "sa", "af", "me", "ca", "cn", "in", "au", "jp", "uk").__getitem__,
    "replica": "db{}".format,
    "cpu": int,
    "host": "10.0.0.{}".format,
}
IDS = {
    "request_id": lambda rng, _number: f"{rng.getrandbits(64):016x}",
    "span": lambda rng, _number: f"{rng.getrandbits(32):08x}",
    "line": lambda _rng, number: number + 1,
    "latency_ms": lambda rng, _number: round(rng.expovariate(0.2), 2),
    "bytes": lambda rng, _number: rng.randrange(40, 4000),
}
SUFFIXES = {"csv": "csv", "events-csv": "csv", "tsv": "tsv", "array": "json", "edn": "edn"}


def write(rng, records, folder):
    """Write a file to the folder. Return the arguments with which `check` reads it, and a description of its style."""
    layout = rng.choice(layouts.LAYOUTS * 3 + layouts.FURTHER_LAYOUTS)
    records = [record.copy() for record in records]
    parts = [layout]
    for name in rng.sample(list(LABELS), rng.choice((0, 1, 1, 2))):
        parts.append(add_label(rng, records, name))
    for name in rng.sample(list(IDS), rng.choice((0, 0, 1, 2))):
        for number, record in enumerate(records):
            record[name] = IDS[name](rng, number)
        parts.append(name)
    if all(record.get("status") == "ok" for record in records) and rng.random() < 0.7:
        for record in records:
            del record["status"]

    names, options = {}, []
    if layout != "edn" and rng.random() < 0.6:  # Jepsen's names are fixed
        names = {field: rng.choice(choices) for field, choices in FIELD_NAMES.items()}
        names["start"], names["end"] = rng.choice(TIME_NAMES)
        has_statements = any(record["f"] == "begin" for record in records)
        operation_names = rng.choice(SQL_NAMES if has_statements else OPERATION_NAMES)
        for record in records:
            record["f"] = operation_names.get(record["f"], record["f"])
        parts.append("other names")
        if layout.startswith("events"):  # only whole records are read without these
            options = ["--field", f"process={names['process']}", "--field", f"f={names['f']}"]
        elif names["process"] == "session" and not has_statements:  # else a worker would count as the client
            options = ["--field", "process=session"]
    name = f"history.{SUFFIXES.get(layout, 'jsonl')}"
    (folder / name).write_text(layouts.text_of(records, layout, names))
    return [name, *options], ", ".join(parts)


def add_label(rng, records, name):
    """Add a column with a few values, which follow the client or the key, or else chance. Return its description."""
    count = rng.choice((1, 2, 3, 3, 4, 6, 12))
    follows = rng.choice(("process", "process", "key", "chance"))
    numbers = {}  # by client or key
    for record in records:
        if follows == "chance":
            number = rng.randrange(count)
        else:
            number = numbers.setdefault(str(record.get(follows)), len(numbers) % count)
        record[name] = LABELS[name](number)
    return f"{count} values of {name} by {follows}"
