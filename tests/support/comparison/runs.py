"""Draws runs of small servers on virtual time: cases of the matrix, and other designs under drawn settings.

A seed gives another plan in each release. So no bug here needs luck, and a correct server gets only faults that it
survives.
"""

import shutil
from typing import NamedTuple

from tests.support.comparison.inputs import CORRECT, FAULTY, UNREPLICATED, Input
from tests.support.comparison.versions import ROOT
from tests.support.matrix.cases import Project, draw_case

MATRIX_SHARE = 0.3
#: The other bugs of the matrix need a night's `[accept]`, or a whole basic check.
TRUTH_OF_BUGS = {"none": CORRECT, "ageing": FAULTY, "detached": UNREPLICATED}
MATRIX_COMMANDS = ("run", "run", "run", "sweep --as-stated")

HARMLESS = ("--fault none", "--fault pause", "--fault latency", "--fault partition")
SPARING = ("--fault kill --spare n1", "--fault kill --fault pause --spare n1")
ANY = (*HARMLESS, *SPARING, "", "--fault kill", "--fault kill --fault partition")
#: Each tuple is one setting, of which "" is the default.
SETTINGS = (
    ("--time-limit 5", "--time-limit 8", "--time-limit 15"),
    ("--rate 5", "--rate 10", "--rate 20"),
    ("", "", "--concurrency 2", "--concurrency 6"),
    ("", "", "--keys 1", "--keys 3"),
    ("", "", "--op-timeout 500ms", "--op-timeout 2s"),
    ("", "", "--fault-interval 2"),
    ("", "", "", "--recovery 3"),
)
SETTLING = ("", "--settle 0", "--settle 2")


class Design(NamedTuple):
    """`choices` are further settings. `file` has the adapters, and is copied with `companions` from its folder."""

    file: str
    adapters: tuple[str, ...]
    truth: str
    choices: tuple[tuple[str, ...], ...]
    companions: tuple[str, ...] = ()


MATRIX, STANDBYS = "tests/support/matrix/adapters.py", "tests/support/standbys.py"
PROTOCOLS = "benchmarks/designs/adapters.py"
PROTOCOL_SERVERS = ("base.py", "abd.py", "paxos.py", "lease.py", "crdt.py")
WITHOUT_LOSS = (*HARMLESS, *SPARING)  # the first node has the only copy that counts, in memory
DEFECTS = ("forgets", "corrupts", "exits", "panics", "read-only")  # each shows after a restart

DESIGNS = (
    Design(
        MATRIX, ("NeedsPeer",), CORRECT, (WITHOUT_LOSS + SPARING, ("--nodes 2", "--nodes 3")), ("store.py",)
    ),
    Design(
        MATRIX,
        ("Registers",),
        FAULTY,
        (HARMLESS[:1] + SPARING, ("--system-option bugs=freeze --time-limit 15 --rate 20",), ("--nodes 3",)),
        ("store.py",),
    ),
    Design(STANDBYS, ("Standbys", "AlwaysPrimary", "ResetConnections"), CORRECT, (WITHOUT_LOSS, SETTLING)),
    Design(STANDBYS, ("WarmStandbys", "WarmBehindDriver"), CORRECT, (HARMLESS, SETTLING)),
    Design(STANDBYS, ("Shards", "NumberedShards", "RoutedShards", "WritesToAll"), CORRECT, (HARMLESS,)),
    Design(STANDBYS, ("Detached", "ColdStandbys", "WrongPort"), UNREPLICATED, (HARMLESS[:1], SETTLING)),
    Design("tests/support/in_sync.py", ("InSync", "NoticesLate"), CORRECT, (HARMLESS,)),
    Design(
        "tests/support/defective_store.py",
        ("OneNode",),
        FAULTY,
        (
            ("--fault kill --time-limit 15 --keys 8",),  # a write to the only key could hide each loss
            tuple(f"--system-option defect={name}" for name in DEFECTS),
        ),
    ),
    Design(
        PROTOCOLS, ("Abd", "Paxos", "Lease"), CORRECT, (ANY, ("--nodes 3", "--nodes 5")), PROTOCOL_SERVERS
    ),
    Design(
        PROTOCOLS,
        ("Crdt",),
        CORRECT,
        (ANY, ("--nodes 3",), ("--workload set", "--workload counter")),
        PROTOCOL_SERVERS,
    ),
)


def draw(rng, folder):
    """Write a server and its adapter to the folder, and return the command that tests them."""
    seed = rng.randrange(10**6)
    if rng.random() < MATRIX_SHARE:
        return case_of_matrix(rng, folder, seed)

    design = rng.choice(DESIGNS)
    file = ROOT / design.file
    for name in (file.name, *design.companions):
        shutil.copy(file.with_name(name), folder)
    adapter = rng.choice(design.adapters)
    arguments = ["run", "--cluster", "virtual", "--system", f"{file.name}:{adapter}", "--seed", str(seed)]
    for choices in (*SETTINGS, *design.choices):  # the later of two equal flags holds
        arguments += rng.choice(choices).split()
    return Input(arguments, design.truth, f"the adapter {adapter}")


def case_of_matrix(rng, folder, seed):
    bug = rng.choice(("none", *TRUTH_OF_BUGS))
    command = rng.choice(MATRIX_COMMANDS)
    # A budget would make the verdict depend on the machine's speed.
    cases = (draw_case(rng, bug, command)._replace(budget="", accepts=False) for _ in range(100))
    case = next(case for case in cases if case.is_possible())
    return Input(Project(case, folder).prepare(seed), TRUTH_OF_BUGS[bug], f"the case {case}")
