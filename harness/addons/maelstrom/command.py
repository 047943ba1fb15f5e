"""`splitbrain maelstrom`: test a node that speaks Maelstrom's protocol, with Maelstrom's own flags.

`splitbrain maelstrom test ...` is an alias. The flags are translated into an ordinary `Config`, so the run can be
stored, replayed, shrunk and repeated nightly like any other.
"""

from __future__ import annotations

import argparse
import dataclasses
import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness import clusters
from splitbrain.harness.addons.maelstrom import MAELSTROM
from splitbrain.harness.addons.maelstrom.cluster import LOGS
from splitbrain.harness.addons.maelstrom.journal import Journal
from splitbrain.harness.addons.maelstrom.network import DISTRIBUTIONS
from splitbrain.harness.addons.maelstrom.workloads import WORKLOADS
from splitbrain.harness.addons.maelstrom.workloads import by_name as workload_by_name
from splitbrain.harness.addons.maelstrom.workloads.topologies import TOPOLOGIES
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.commands.run import add_verbose_flag, print_summary, run_with_progress
from splitbrain.harness.definition.config import Resolved, durations, flags
from splitbrain.harness.definition.config.flags import command_of
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.rows import Row
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.search.subjects import settings
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.cluster import summarize
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.search.sweep import summary
from splitbrain.harness.search.sweep.loop import Campaign
from splitbrain.harness.seeds import fresh_seed
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.results import Results

DEFAULTS = {"rate_hz": 5.0, "fault_interval_s": 10.0, "op_timeout_ms": 5000, "recovery_s": 10.0}
#: The rows of the settings table that this command offers as flags.
_ROWS = (
    dataclasses.replace(
        SETTINGS["rate_hz"], help="operations per second, in total; 0 runs the nodes without load"
    ),
    SETTINGS["time_limit_s"],
    dataclasses.replace(SETTINGS["fault_interval_s"], flag="--nemesis-interval"),
    SETTINGS["store"],
    SETTINGS["pass_env"],
)
#: Flags that set an option of the workload, where it has one of that name.
_OPTIONS = (
    "latency", "latency_dist", "loss", "duplicate", "topology", "key_count", "min_txn_length", "max_txn_length",
    "max_writes_per_key", "consistency_models", "clock",
)  # fmt: skip


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add Maelstrom's flags, followed by our own."""
    _accept_maelstrom_syntax(parser)
    add = parser.add_argument
    add(
        "-w",
        "--workload",
        default="lin-kv",
        metavar="NAME",
        help=f"the workload: {', '.join(WORKLOADS)} (default lin-kv)",
    )
    add(
        "--bin",
        required=True,
        metavar="FILE",
        help="the node's program; arguments after -- are passed to it",
    )
    add(
        "--node-count",
        type=int,
        metavar="N",
        help="number of nodes (default 5)",
    )
    add(
        "--nodes",
        metavar="A,B,C",
        help="names of the nodes, separated by commas (default: n1 to n5; with --node-count, the "
        "names start at n0)",
    )
    add("--node", action="append", default=[], metavar="A", help="name of a node, repeatable")
    add(
        "--concurrency",
        default="1n",
        metavar="N",
        help="number of clients, such as 10; 4n means 4 clients per node (default 1n)",
    )
    flags.add_flags(parser, _ROWS, DEFAULTS)
    add(
        "--nemesis",
        default="",
        metavar="A,B",
        help="the faults to inject: partition, kill, pause, loss, ... (default none)",
    )
    add(
        "--latency",
        type=durations.in_fractional_milliseconds,
        metavar="TIME",
        help="mean network delay between nodes (default 0ms)",
    )
    add(
        "--latency-dist",
        metavar="DIST",
        help=f"distribution of the network delay: {', '.join(DISTRIBUTIONS)} (default constant)",
    )
    add(
        "--loss",
        type=float,
        metavar="P",
        help="fraction of the messages between nodes that are lost (default 0)",
    )
    add(
        "--duplicate",
        type=float,
        metavar="P",
        help="fraction of the messages between nodes that are duplicated (default 0)",
    )
    add(
        "--topology",
        metavar="NAME",
        help=(
            f"the network topology that the broadcast workload gives the nodes: {', '.join(TOPOLOGIES)} "
            "(default grid)"
        ),
    )
    add(
        "--availability",
        metavar="SHARE",
        help="the share of operations that must succeed, from 0 to 1; `total` means all",
    )
    add(
        "--consistency-models",
        metavar="MODEL",
        help="the consistency models for transactions (default strict-serializable)",
    )
    add("--key-count", type=int, metavar="N", help="number of keys in use at a time")
    add("--min-txn-length", type=int, metavar="N", help="minimum number of operations in a transaction")
    add(
        "--max-txn-length",
        type=int,
        metavar="N",
        help="maximum number of operations in a transaction (default 4)",
    )
    add(
        "--max-writes-per-key",
        type=int,
        metavar="N",
        help="number of writes to a key before a new key replaces it (default 16)",
    )
    add(
        "--clock",
        metavar="KIND",
        help=(
            "virtual: simulate the nodes' time and randomness, so that a seed repeats its run. real: use this "
            "machine's clock. auto (default): virtual if this machine supports it"
        ),
    )
    add_verbose_flag(parser, shows_sources=True)
    add("--log-stderr", action="store_true", help="show what nodes printed to standard error, after the run")
    add("--log-net-send", action="store_true", help="show messages as they are sent")
    add("--log-net-recv", action="store_true", help="show messages as they arrive")
    add(
        "--test-count",
        type=int,
        default=1,
        metavar="N",
        help="number of runs; stops at the first run that is not valid (default 1)",
    )
    add(
        "--seed",
        type=int,
        metavar="N",
        help="the seed of the first run; later runs increment it (default: random)",
    )


def _accept_maelstrom_syntax(parser: argparse.ArgumentParser) -> None:
    """Make the parser accept a leading `test`, and the node's arguments after ``--``, which may look like options."""
    parse = parser.parse_known_args

    def split(args: Sequence[str] | None = None, namespace: Any = None) -> Any:
        words = list(args or ())
        separator = words.index("--") if "--" in words else len(words)
        own_args = words[1:separator] if words[:1] == ["test"] else words[:separator]
        parsed, unknown_args = parse(own_args, namespace)
        parsed.args = words[separator + 1 :]
        return parsed, unknown_args

    parser.parse_known_args = split  # type: ignore[method-assign, assignment]


def main(args: argparse.Namespace) -> int:
    """Run seeds until one is not valid."""
    if args.test_count < 1:
        raise ConfigError(f"test count is {args.test_count}; give a number of at least 1")
    prepared = prepare(settings_of(args), "campaign")
    config = prepared.config
    Journal.shows_sent, Journal.shows_arrived = args.log_net_send, args.log_net_recv
    first_seed = config.seed if config.seed is not None else fresh_seed()
    console = Console()
    if args.verbose:
        console.print_plain(*prepared.source_lines())

    def run_and_print(task: Task) -> Result:
        seed, plan = task.seed, task.draw()
        clusters.check(plan)
        with new_run(Path(config.store), plan) as run_dir:
            nodes = f"{counted(config.nodes, 'node')} running {Path(args.bin).name!r}"
            console.show_subject(f"{nodes}, workload {args.workload}, seed {seed}")
            execution = run_with_progress(plan, run_dir, console, rerun_command=command_of(plan.config, seed))
            if args.log_stderr:
                _show_logs(execution.run_dir, console)
            print_summary(
                _focus_on_protocol_error(execution),
                console,
                is_verbose=args.verbose,
                rows=[Row("network", _efficiency_line(execution.results))],
            )
        return summarize(execution)

    campaign = Campaign(
        Task(prepared, first_seed),
        is_single_run=args.test_count == 1,
        stops_at_failure=True,
    )
    for _ in campaign.run(range(first_seed, first_seed + args.test_count), work=run_and_print):
        pass
    if args.test_count > 1 and not campaign.tally.has_failure:
        console.show(*map(one_line, summary.lines(campaign.tally)))
        console.print_verdict(campaign.tally.valid, counted(campaign.tally.seeds, "test"))
    return campaign.tally.exit_code


def _show_logs(run_dir: Path, console: Console) -> None:
    """Print the nodes' standard error, with the node's name before each line."""
    for log in sorted((run_dir / LOGS).glob("*.log")):
        with log.open(encoding="utf-8", errors="replace") as lines:
            for line in lines:
                console.print_plain(f"{log.stem}  {line.rstrip()}")


def _efficiency_line(result: Results) -> str:
    """Return the message counts and latencies, which Maelstrom's exercises ask for."""
    facts, latency_ms = result.facts, result.latency_ms
    per_op = facts.messages_per_op
    if per_op is None:
        return "no message rate or latency is reported, because the nodes' timers ran too fast"
    line = f"{facts.messages_sent} messages between nodes, {per_op:g} per operation"
    if latency_ms:
        line += f"; operation latency: median {latency_ms['p50']:g} ms, maximum {latency_ms['max']:g} ms"
    return line


def _focus_on_protocol_error(execution: Execution) -> Execution:
    """If a node violated the protocol, drop the other checks from the summary, unless one of them is invalid.

    The check named `harness` reports such a violation.
    """
    protocol_errors = [
        check
        for check in execution.checks
        if check_kind(check.name).watches_completion and check.valid != "valid"
    ]
    if not protocol_errors or any(check.valid == "invalid" for check in execution.checks):
        return execution
    return dataclasses.replace(execution, checks=protocol_errors)


def settings_of(args: argparse.Namespace) -> Resolved:
    """Translate the flags into a configuration.

    Raises:
        ConfigError: a flag is invalid.
    """
    workload = workload_by_name(args.workload)
    names = [*args.node, *filter(None, (args.nodes or "").split(","))]
    if args.node_count is not None:
        names = []  # --node-count takes precedence, and the nodes are then numbered from n0
        count = args.node_count
    else:
        names = names or [f"n{number}" for number in range(1, 6)]
        count = len(names)
    program = str(Path(args.bin).expanduser().absolute()) if Path(args.bin).exists() else args.bin
    given = {name: getattr(args, name) for name in _OPTIONS if getattr(args, name) is not None}
    options = {name: value for name, value in given.items() if name in workload.options}
    values: dict[str, Any] = {
        "system": MAELSTROM + shlex.join([program, *args.args]),
        "workload": MAELSTROM + workload.name,
        "workload_options": options,
        "nodes": count,
        "hosts": names,
        "concurrency": _parse_concurrency(args.concurrency, count),
        "faults": [name.strip() for name in args.nemesis.split(",") if name.strip() not in ("", "none")],
        "seed": args.seed,
        **flags.options_of(args, (row.name for row in _ROWS)),
    }
    if args.availability is not None:
        values["checkers"] = [f"answered:share={_parse_availability(args.availability)}"]
    return settings.load(None, values, defaults=DEFAULTS)


def _parse_concurrency(text: str, nodes: int) -> int:
    """Parse `--concurrency`: a number of clients, or with the suffix `n` a number per node."""
    match = re.fullmatch(r"(\d+)(n?)", text)
    if match is None or not int(match[1]):
        raise ConfigError(f"concurrency is {text!r}; give a number of clients, or 4n for four per node")
    return int(match[1]) * (nodes if match[2] else 1)


def _parse_availability(text: str) -> float:
    """Parse `--availability` into a fraction."""
    try:
        share = 1.0 if text.removeprefix(":") == "total" else float(text)
    except ValueError:
        share = -1.0  # not a number: rejected below
    if not 0 <= share <= 1:
        raise ConfigError(f"availability is {text!r}; give total, or a fraction from 0 to 1")
    return share
