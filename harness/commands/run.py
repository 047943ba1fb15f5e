"""`splitbrain run`: run a workload against a cluster under faults, and judge what was recorded."""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from rich.markup import escape

from splitbrain.checkers.check import setting
from splitbrain.checkers.text import one_line, shell_command
from splitbrain.checkers.words import counted
from splitbrain.harness import clusters
from splitbrain.harness import config as configs
from splitbrain.harness.commands import durations
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.progress import LiveProgress, PlainProgress
from splitbrain.harness.commands.recording import new_run
from splitbrain.harness.config.command_line import command_of
from splitbrain.harness.config.credentials.masking import register_arguments
from splitbrain.harness.config.own_code import short
from splitbrain.harness.errors import EXIT_CODES, ConfigError
from splitbrain.harness.plan import Plan, timing_of
from splitbrain.harness.plan.search import stated_in
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.subjects import settings, single_run, subject_of
from splitbrain.harness.verdict import report
from splitbrain.harness.verdict.signature import describe_and_quote

AddArgument = Callable[..., argparse.Action]

STYLES = {"valid": "bold green", "invalid": "bold red", "unknown": "bold yellow"}
_PRINT_ORDER = {"invalid": 0, "valid": 1, "unknown": 1}  # failures first; the other checks keep their order


def add_arguments(parser: argparse.ArgumentParser, *, has_one_seed: bool = True) -> None:
    """Add the options in groups. A default of None means: from the config file, else the built-in default."""
    defaults = configs.Config()
    parser.usage = "%(prog)s [OPTION ...]"
    add = parser.add_argument
    add(
        "--config",
        type=Path,
        metavar="FILE",
        help="read settings from this TOML file; command-line options override the file",
    )
    seed_help = "the seed of every random choice (default: a random seed, which is printed)"
    add("--seed", type=int, metavar="N", help=seed_help if has_one_seed else argparse.SUPPRESS)
    add("--store", metavar="DIR", help=f"the directory in which runs are stored (default: {defaults.store})")
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")
    _add_system_options(parser.add_argument_group("system under test").add_argument, defaults)
    _add_cluster_options(parser.add_argument_group("cluster").add_argument, defaults)
    _add_workload_options(parser.add_argument_group("workload").add_argument, defaults)
    _add_client_options(parser.add_argument_group("clients").add_argument, defaults)
    _add_fault_options(parser.add_argument_group("faults").add_argument, defaults)
    _add_check_options(parser.add_argument_group("checks").add_argument, defaults)


def _add_system_options(add: AddArgument, defaults: configs.Config) -> None:
    add(
        "--system", metavar="NAME",
        help="the system to test: a name from `splitbrain systems`, or your adapter as FILE.py:CLASS "
        f"(default {defaults.system})",
    )  # fmt: skip
    add(
        "--system-option", action="append", metavar="NAME=VALUE", dest="system_options",
        help="set an option of the built-in Raft store (see docs/raft.md), or an attribute of your "
        "adapter; repeatable. Give a secret as NAME=env:VARIABLE (see docs/secrets.md)",
    )  # fmt: skip
    add(
        "--binaries", metavar="DIR", help="take the system's programs from this directory (default: the PATH)"
    )
    add(
        "--upgrade-to",
        metavar="DIR",
        help="the directory with another version's programs, for --fault upgrade",
    )
    add("--image", metavar="NAME", help="with --cluster docker: take the system's programs from this image")
    add(
        "--bug",
        metavar="NAME",
        help="enable a seeded (deliberate) bug of the built-in Raft store; see `splitbrain bugs`",
    )
    add(
        "--scenario", metavar="FILE.py:NAME",
        help=(
            "run this scenario (a function that starts its own nodes) or @splitbrain.simulate test in the "
            "simulator, instead of a system; see docs/simulator.md"
        ),
    )  # fmt: skip


def _add_cluster_options(add: AddArgument, defaults: configs.Config) -> None:
    add(
        "--cluster",
        metavar="KIND",
        help=f"where the nodes run: {', '.join(clusters.CLUSTERS)} (default {defaults.cluster}, the simulator)",
    )
    add("--nodes", type=int, metavar="N", help=f"number of nodes (default {defaults.nodes})")
    add(
        "--depth", metavar="DEPTH",
        help="with --cluster sim: `fast` simulates only messages; `whole` also simulates sockets, HTTP "
        f"and files (default {defaults.depth})",
    )  # fmt: skip
    add("--node-cpus", type=float, metavar="N", help="with --cluster local or docker: CPU limit of each node")
    add(
        "--node-memory",
        type=int,
        metavar="MB",
        dest="node_memory_mb",
        help="with --cluster local or docker: memory limit of each node",
    )
    add(
        "--node", action="append", metavar="[USER@]HOST[:PORT][=ADDRESS]", dest="hosts",
        help=(
            "a node's host (with --cluster ssh), or its service or running container (with --cluster compose); "
            "repeatable. Add =ADDRESS if the other nodes reach the host at an address other than its ssh address"
        ),
    )  # fmt: skip
    add(
        "--file",
        metavar="FILE",
        dest="compose_file",
        help=(
            "with --cluster compose: the compose file whose services are started for the run and stopped "
            "afterwards"
        ),
    )
    add(
        "--ssh-key",
        metavar="FILE",
        help="with --cluster ssh: the private key (default: the agent's keys and ~/.ssh)",
    )
    add(
        "--ssh-known-hosts",
        metavar="FILE",
        help="with --cluster ssh: a file of host keys to trust in addition to ~/.ssh/known_hosts",
    )


def _add_workload_options(add: AddArgument, defaults: configs.Config) -> None:
    add(
        "--workload", metavar="NAME",
        help="the workload: a name from `splitbrain workloads`, or your own as FILE.py:CLASS (default "
        f"{defaults.workload})",
    )  # fmt: skip
    add(
        "--option", action="append", metavar="NAME=VALUE", dest="workload_options",
        help="set an option of the workload; repeatable",
    )  # fmt: skip
    add(
        "--time-limit", type=durations.in_seconds, metavar="TIME", dest="time_limit_s",
        help=f"duration of the load and the faults (default {defaults.time_limit_s:g}s)",
    )  # fmt: skip
    add(
        "--rate",
        type=float,
        metavar="N",
        dest="rate_hz",
        help=f"operations per second (default {defaults.rate_hz:g})",
    )
    add("--keys", type=int, metavar="N", help=f"number of keys in use at a time (default {defaults.keys})")
    add(
        "--key-skew", type=float, metavar="X",
        help="skew the load so that each key is used X times as often as the next key (default 1: uniform)",
    )  # fmt: skip
    add(
        "--ops-per-key",
        type=int,
        metavar="N",
        help=f"number of operations on a key before a new key replaces it (default {defaults.ops_per_key})",
    )
    add("--unique-values", action="store_true", default=None, help="write each value only once")
    add(
        "--recovery", type=durations.in_seconds, metavar="TIME", dest="recovery_s",
        help=f"pause between healing the cluster and the final reads (default {defaults.recovery_s:g}s)",
    )  # fmt: skip


def _add_client_options(add: AddArgument, defaults: configs.Config) -> None:
    add("--concurrency", type=int, metavar="N", help=f"number of clients (default {defaults.concurrency})")
    add(
        "--via",
        metavar="ROUTE",
        help=(
            "where each client sends its requests. `nodes`: to its assigned node, following redirects; "
            "`own`: to its assigned node, ignoring redirects; `leader`: to the node that last answered, "
            "normally the leader; `mixed`: a mix of these; `lb`: to the load balancer. See "
            f"docs/clusters.md (default: {defaults.via})"
        ),
    )
    add(
        "--op-timeout", type=durations.in_milliseconds, metavar="TIME", dest="op_timeout_ms",
        help="an operation times out after this time, and its outcome is recorded as unknown (`info`) "
        f"(default {defaults.op_timeout_ms}ms)",
    )  # fmt: skip
    add(
        "--attempt-timeout", type=durations.in_milliseconds, metavar="TIME", dest="attempt_timeout_ms",
        help=f"a client tries another node after this time (default {defaults.attempt_timeout_ms}ms)",
    )  # fmt: skip
    add(
        "--session-ttl", type=durations.in_milliseconds, metavar="TIME", dest="session_ttl_ms",
        help="a client session expires after this time without a write (default 0ms, which disables expiry)",
    )  # fmt: skip


def _add_fault_options(add: AddArgument, defaults: configs.Config) -> None:
    add(
        "--fault", action="append", metavar="NAME", dest="faults",
        help=(
            "the faults to inject: a name from `splitbrain faults`, or `none`; repeatable. any(A,B) "
            "injects both, and they may overlap; mix(A,B) injects one at a time; phases(A,B) injects A "
            f"in the first half of the run and B in the second (default {', '.join(defaults.faults)})"
        ),
    )  # fmt: skip
    add(
        "--fault-interval", type=durations.in_seconds, metavar="TIME", dest="fault_interval_s",
        help=f"mean time between two faults of one kind (default {defaults.fault_interval_s:g}s)",
    )  # fmt: skip
    add(
        "--fault-intensity", type=float, metavar="X", dest="fault_intensity",
        help="multiplies the fault rate: 2 makes faults twice as frequent (default 1)",
    )  # fmt: skip
    add(
        "--failover", type=durations.in_seconds, metavar="TIME", dest="failover_s",
        help="the time that the system needs to replace a failed leader, used to choose how long faults last; "
        "0 means no failover (default: from the adapter, or measured)",
    )  # fmt: skip
    add(
        "--restart", type=durations.in_seconds, metavar="TIME", dest="restart_s",
        help="how long the system takes to serve clients after a restart of all nodes (default: from the adapter, or "
        "measured)",
    )  # fmt: skip
    add(
        "--fault-plan", type=Path, metavar="FILE",
        help="inject the faults of this file instead of random ones; see docs/fault-plans.md",
    )  # fmt: skip
    add(
        "--require-effect", action=argparse.BooleanOptionalAction, default=None,
        help=(
            "require every kind of fault to take effect in every run; otherwise the verdict is unknown. "
            "By default, each kind named with --fault must take effect in at least one run. "
            "--no-require-effect turns off this check and the failover check"
        ),
    )  # fmt: skip
    add(
        "--require-failover", action=argparse.BooleanOptionalAction, default=None,
        help=(
            "in every run where faults hit the leader, another node must take over. If none does, the "
            "verdict is unknown. By default, one failover in a whole sweep is enough"
        ),
    )  # fmt: skip
    add(
        "--damaged-nodes", type=int, metavar="N",
        help="how many nodes in total may be hit by faults that destroy synced data, such as bit-flip "
        "(default: at most a minority)",
    )  # fmt: skip
    add(
        "--disk-backend", metavar="NAME",
        help="how disk faults are injected on real nodes: `fuse` (a FUSE file system) or `shim` (an "
        "LD_PRELOAD library); the default, `auto`, uses FUSE if it works",
    )  # fmt: skip
    add(
        "--shuffled-wakeups", action="store_true", default=None,
        help="with --cluster sim: a node that resumes from a pause handles its pending events in random order",
    )  # fmt: skip
    add(
        "--random-commands", action=argparse.BooleanOptionalAction, default=None,
        help="with --cluster sim: add clients that send random commands from the Raft store's whole API, "
        "and check the replies against a model",
    )  # fmt: skip


def _add_check_options(add: AddArgument, defaults: configs.Config) -> None:
    add(
        "--checker", action="append", metavar="NAME", dest="checkers",
        help="also run this checker: a name that `splitbrain check --checker` accepts, or your own as "
        "FILE.py:CLASS; repeatable",
    )  # fmt: skip
    add(
        "--liveness", action="store_true", default=None,
        help="check liveness at the end of the run: heal a majority of the nodes, leave the others faulty, and "
        "require the cluster to serve requests",
    )  # fmt: skip
    add(
        "--liveness-bound", type=durations.in_seconds, metavar="TIME", dest="liveness_bound_s",
        help="with --liveness: the time within which the majority must make progress (default "
        f"{defaults.liveness_bound_s:g}s)",
    )  # fmt: skip
    add(
        "--online", action="store_true", default=None,
        help="check the history during the run, and stop at the first violation; needs a register workload with "
        "--unique-values and --option cas=false",
    )  # fmt: skip
    add(
        "--stop-when-broken", action="store_true", default=None,
        help="with --cluster sim: stop when nodes violate a protocol invariant (default: continue, to see "
        "whether clients notice)",
    )  # fmt: skip
    add(
        "--with-log", action="store_true", default=None,
        help=(
            "store the built-in Raft store's committed log, and add a stricter linearizability check that "
            "uses the log to tell which operations took effect"
        ),
    )  # fmt: skip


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
        register_arguments(given)
        raise ConfigError(f"{option} {error}; see `{see}`") from None


def _headline(plan: Plan) -> str:
    config = plan.config
    if config.is_scenario:
        faults = escape(", ".join(config.faults)) or "none"
        return f"[bold]seed {plan.seed}[/]: scenario {escape(short(config.system))}, faults: {faults}"
    bug = f", seeded bug {config.bug}" if config.bug else ""
    source = "from a fault plan" if plan.faults else "none"
    fit = ""
    if config.faults and timing_of(config) is not None:
        failover = f"a failover of {config.failover_s:g} s" if config.failover_s else "no failover"
        fit = f"; faults are timed for {failover} and a restart of {config.restart_s or 0:g} s"
    depth = " (with sockets, HTTP and files)" if config.depth == "whole" else ""
    place = "in the simulator" if config.cluster_kind.is_simulated else f"on cluster {config.cluster}"
    return (
        f"[bold]seed {plan.seed}[/]: {escape(short(config.system))} {place}{depth}, "
        f"{counted(config.nodes, 'node')}, workload "
        f"{escape(short(config.workload))}, {counted(config.concurrency, 'client')}, {config.rate_hz:g} ops/s for "
        f"{config.time_limit_s:g} s, {counted(len(plan.faults), 'fault')} planned ("
        f"{escape(', '.join(config.faults)) or source}){bug}{fit}"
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
    times = (
        "{:.1f} s simulated in {:.1f} s"
        if execution.plan.config.cluster_kind.is_simulated
        else "ran for {:.1f} s, {:.1f} s in total"
    )
    console.print()
    checks = sorted(execution.checks, key=lambda check: _PRINT_ORDER[check.valid])
    told = (line for check in checks for line in report.told_in_run(check, verdict))
    for line in (*told, *report.proofs(result), *report.coverage(result, execution.checks)):
        console.print(line, highlight=False, markup=False, soft_wrap=True)
    console.print()
    console.print(
        f"[{STYLES[verdict]}]{verdict.upper()}[/]  {result['ops']} ops: {result['ok']} ok, {result['fail']} fail, "
        f"{result['info']} info (outcome unknown); {counted(result['faults'], 'fault')}; "
        + times.format(result["sim_seconds"], result["wall_seconds"]),
        highlight=False,
        soft_wrap=True,
    )
    if verdict == "invalid":
        console.print(
            f"failure: {one_line(describe_and_quote(result['signature']))}",
            highlight=False,
            markup=False,
            soft_wrap=True,
        )
    if verdict != "valid" and again:
        console.print(f"to rerun this seed: {again}", highlight=False, markup=False, soft_wrap=True)
    console.print(f"stored in {one_line(result['run_dir'])}", highlight=False, markup=False, soft_wrap=True)
    console.print(f"this run used random [bold]seed {result['seed']}[/]", highlight=False)
