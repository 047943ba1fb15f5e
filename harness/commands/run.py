"""`splitbrain run`: run a workload against a cluster under faults, and judge what was recorded."""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
from pathlib import Path
from typing import Any

from rich.markup import escape

from splitbrain.checkers.check import setting
from splitbrain.checkers.text import one_line, shell_command
from splitbrain.checkers.words import counted
from splitbrain.harness import clusters, systems
from splitbrain.harness import config as configs
from splitbrain.harness.command_line import command_of
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.console import Console
from splitbrain.harness.errors import EXIT_CODES, ConfigError
from splitbrain.harness.own_code import short
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.search import stated_in
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.run.progress import LiveProgress, PlainProgress
from splitbrain.harness.subjects import settings, single_run, subject_of
from splitbrain.harness.verdict import report
from splitbrain.nemesis.plan.kinds import FAULTS

STYLES = {"valid": "bold green", "invalid": "bold red", "unknown": "bold yellow"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options; a default of None means: from the config file, else the built-in default."""
    d = configs.Config()
    add = parser.add_argument
    add("--config", type=Path, metavar="FILE", help="TOML file with the same settings; options override it")
    add("--cluster", help=f"where nodes run: {', '.join(clusters.CLUSTERS)} (default {d.cluster})")
    add(
        "--depth", metavar="DEPTH",
        help="detail of the simulation: fast, or whole (the system's real program, with framing, HTTP and files; "
        f"default {d.depth})",
    )  # fmt: skip
    add(
        "--system", metavar="NAME",
        help=f"the system under test: {', '.join(systems.names())}, or your own as FILE.py:CLASS, see "
        f"docs/own-system.md (default {d.system})",
    )  # fmt: skip
    add(
        "--workload", metavar="NAME",
        help=f"what clients do: a name of `splitbrain workloads`, or your own as FILE.py:CLASS (default {d.workload})",
    )  # fmt: skip
    add(
        "--scenario", metavar="FILE.py:NAME",
        help="test this asyncio scenario or @splitbrain.simulate test instead of a system; see docs/simulator.md",
    )  # fmt: skip
    add(
        "--checker", action="append", metavar="NAME", dest="checkers",
        help="an additional checker, repeatable: a name as for `splitbrain check`, or your own as FILE.py:CLASS",
    )  # fmt: skip
    add(
        "--option", action="append", metavar="NAME=VALUE", dest="workload_options",
        help="an option of the workload, repeatable; see `splitbrain workloads`",
    )  # fmt: skip
    add("--nodes", type=int, metavar="N", help=f"number of nodes (default {d.nodes})")
    add("--concurrency", type=int, metavar="N", help=f"client processes at a time (default {d.concurrency})")
    add(
        "--rate",
        type=float,
        metavar="HZ",
        dest="rate_hz",
        help=f"operations a second (default {d.rate_hz:g})",
    )
    add(
        "--time-limit", type=float, metavar="S", dest="time_limit_s",
        help=f"seconds of load and faults (default {d.time_limit_s:g})",
    )  # fmt: skip
    add(
        "--fault", action="append", metavar="NAME", dest="faults",
        help="a kind of fault, repeatable, or any(...), mix(...), phases(...) of kinds: none, "
        f"{', '.join(FAULTS)} (default {', '.join(d.faults)}); see docs/nemesis.md",
    )  # fmt: skip
    add(
        "--fault-interval", type=float, metavar="S", dest="fault_interval_s",
        help=f"mean time from one fault of a kind to its next (default {d.fault_interval_s:g})",
    )  # fmt: skip
    add(
        "--fault-intensity", type=float, metavar="X", dest="fault_intensity",
        help="2 makes faults twice as frequent (default 1)",
    )  # fmt: skip
    add(
        "--fault-plan", type=Path, metavar="FILE",
        help="inject the faults of this file instead of random ones; see docs/fault-plans.md",
    )  # fmt: skip
    add(
        "--require-effect", action=argparse.BooleanOptionalAction, default=None,
        help="the verdict is unknown if a kind of fault had no proven effect, or overlapped no operation (default: "
        "for kinds that you name; in a sweep, one seed with an effect is enough)",
    )  # fmt: skip
    add("--seed", type=int, metavar="N", help="root of every random choice (default: a fresh one, printed)")
    add("--bug", metavar="NAME", help="run the system with a seeded bug, see `splitbrain bugs`")
    add(
        "--system-option", action="append", metavar="NAME=VALUE", dest="system_options",
        help="an option of the system's nodes, repeatable; the Raft store has those of docs/raft.md",
    )  # fmt: skip
    add("--store", metavar="DIR", help=f"where run directories are made (default {d.store})")
    add("--keys", type=int, metavar="N", help=f"keys in use at a time (default {d.keys})")
    add(
        "--ops-per-key",
        type=int,
        metavar="N",
        help=f"operations before a key is retired (default {d.ops_per_key})",
    )
    add("--unique-values", action="store_true", default=None, help="write each value only once")
    add(
        "--op-timeout", type=int, metavar="MS", dest="op_timeout_ms",
        help=f"timeout of an operation, which is then `info` (default {d.op_timeout_ms})",
    )  # fmt: skip
    add(
        "--attempt-timeout", type=int, metavar="MS", dest="attempt_timeout_ms",
        help=f"time after which a client tries another node (default {d.attempt_timeout_ms})",
    )  # fmt: skip
    add(
        "--recovery", type=float, metavar="S", dest="recovery_s",
        help=f"pause between healing the cluster and the final reads (default {d.recovery_s:g})",
    )  # fmt: skip
    add(
        "--shuffled-wakeups", action="store_true", default=None,
        help="on sim: a node that was paused takes what waited for it in a random order",
    )  # fmt: skip
    add(
        "--session-ttl", type=int, metavar="MS", dest="session_ttl_ms",
        help="lifetime of a client session without a write (default: sessions never end)",
    )  # fmt: skip
    add(
        "--liveness", action="store_true", default=None,
        help="after the load, heal a majority and check that it makes progress in time; other nodes stay broken",
    )  # fmt: skip
    add(
        "--liveness-bound", type=float, metavar="S", dest="liveness_bound_s",
        help=f"time limit for that progress (default {d.liveness_bound_s:g})",
    )  # fmt: skip
    add(
        "--online", action="store_true", default=None,
        help="check the history while it is recorded, and end the run at the first violation; for registers, with "
        "--unique-values and --option cas=false",
    )  # fmt: skip
    add(
        "--stop-when-broken", action="store_true", default=None,
        help="on sim: end the run when nodes break an invariant of their protocol (default: go on, to see whether "
        "clients notice)",
    )  # fmt: skip
    add(
        "--with-log", action="store_true", default=None,
        help="store the system's committed log, and add a second, stricter verdict that trusts it",
    )  # fmt: skip
    add("--node-cpus", type=float, metavar="N", help="CPUs each node may use, on local and docker")
    add(
        "--node-memory", type=int, metavar="MB", dest="node_memory_mb",
        help="megabytes each node may use, on local and docker",
    )  # fmt: skip
    add("--via", help=f"how clients find the leader: {', '.join(configs.VIA)} (default {d.via})")
    add(
        "--node", action="append", metavar="[USER@]HOST[:PORT][=ADDRESS]", dest="hosts",
        help="for --cluster ssh: a host for each node; for compose: a service of --file, or a running container",
    )  # fmt: skip
    add(
        "--file", metavar="FILE", dest="compose_file",
        help="for --cluster compose: the compose file to start, and to take down after the run",
    )  # fmt: skip
    add(
        "--ssh-key",
        metavar="FILE",
        help="the private key for --node (default: the agent's and the usual ones)",
    )
    add("--ssh-known-hosts", metavar="FILE", help="host keys, beside those of ~/.ssh/known_hosts")
    add("--json", action="store_true", help="one JSON object as the last line of standard output")


def main(args: argparse.Namespace) -> int:
    """Load, plan, run, check, report."""
    config = config_of(args)
    plan = single_run.prepare(single_run.draw(config, stated_by(args), args.fault_plan))
    with new_run(Path(config.store), plan) as run_dir:
        console = Console(stderr=args.json)
        console.print(_headline(plan), highlight=False, soft_wrap=True)
        execution = run_with_progress(plan, run_dir, console)
        again = command_of(plan.config if args.fault_plan is None else config, plan.seed)
        again += (
            f" {shell_command('--fault-plan', str(args.fault_plan))}" if args.fault_plan is not None else ""
        )
        print_summary(execution, console, again)
        if args.json:
            summary = {name: execution.result[name] for name in report.SUMMARY_FIELDS}
            summary["explanation"] = [line for check in execution.checks for line in check.lines]
            sys.stdout.write(json.dumps(summary) + "\n")
        return EXIT_CODES[report.exit_verdict(execution.result)]


def config_of(args: argparse.Namespace) -> configs.Config:
    """The configuration that the options ask for.

    Raises:
        ConfigError: an option is wrong, or names something that there is not.
    """
    options: dict[str, Any] = {
        name: getattr(args, name) for name in configs.Config.__struct_fields__ if hasattr(args, name)
    }
    options["workload_options"] = _settings("--option", options["workload_options"], "splitbrain workloads")
    options["system_options"] = _settings("--system-option", options["system_options"], "docs/raft.md")
    return settings.load(args.config, options)


def stated_by(args: argparse.Namespace) -> tuple[str, ...]:
    """The settings that options or the configuration file set."""
    told = {name: getattr(args, name, None) for name in configs.Config.__struct_fields__}
    return stated_in((configs.read_toml(args.config) if args.config is not None else {}) | _given(told))


def _given(options: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if value is not None}


def _settings(option: str, given: list[str] | None, see: str) -> dict[str, Any] | None:
    if given is None:
        return None
    try:
        return dict(map(setting, given))
    except ValueError as error:
        raise ConfigError(f"{option} {error}; see `{see}`") from None


def _headline(plan: Plan) -> str:
    config = plan.config
    if config.is_scenario:
        faults = escape(", ".join(config.faults)) or "none"
        return f"[bold]seed {plan.seed}[/]: scenario {escape(short(config.system))}, faults: {faults}"
    bug = f", seeded bug {config.bug}" if config.bug else ""
    by_hand = "by hand" if plan.faults else "none"
    depth = " (whole)" if config.depth == "whole" else ""
    return (
        f"[bold]seed {plan.seed}[/]: {escape(short(config.system))} on {config.cluster}{depth}, "
        f"{counted(config.nodes, 'node')}, workload "
        f"{escape(short(config.workload))}, {counted(config.concurrency, 'client')}, {config.rate_hz:g} ops/s for "
        f"{config.time_limit_s:g} s, {counted(len(plan.faults), 'fault')} planned ("
        f"{escape(', '.join(config.faults)) or by_hand}){bug}"
    )


def run_with_progress(plan: Plan, run_dir: Path, console: Console) -> Execution:
    """Execute with a live display on a terminal, with plain lines elsewhere, and draw what came of it."""
    with contextlib.ExitStack() as stack:
        progress = (
            stack.enter_context(LiveProgress(console, plan))
            if console.is_terminal
            else PlainProgress(console, plan)
        )
        return subject_of(plan.config).execute(plan, run_dir, progress)


def print_summary(execution: Execution, console: Console, again: str = "") -> None:
    """Print the verdict and its evidence, the command that repeats a failure, the run directory, and the seed last."""
    result = execution.result
    verdict = report.exit_verdict(result)
    console.print()
    told = (line for check in execution.checks for line in report.told(check))
    for line in (*told, *report.proofs(result)):
        console.print(line, highlight=False, markup=False, soft_wrap=True)
    console.print()
    console.print(
        f"[{STYLES[verdict]}]{verdict.upper()}[/]  {result['ops']} ops: {result['ok']} ok, {result['fail']} fail, "
        f"{result['info']} info; {counted(result['faults'], 'fault')}; {result['sim_seconds']:.1f} s "
        f"{'simulated' if result['cluster'] == 'sim' else 'run, checked'} in {result['wall_seconds']:.1f} s",
        highlight=False,
        soft_wrap=True,
    )
    if verdict == "invalid":
        console.print(
            f"failure: {one_line(result['signature'])}", highlight=False, markup=False, soft_wrap=True
        )
    if verdict != "valid" and again:
        console.print(f"again: {again}", highlight=False, markup=False, soft_wrap=True)
    console.print(f"stored in {one_line(result['run_dir'])}", highlight=False, markup=False, soft_wrap=True)
    console.print(f"[bold]seed {result['seed']}[/]", highlight=False)
