"""Makes and counts the figures of runs, for tests that need no cluster."""

from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.checks.figures import AllFigures
from splitbrain.harness.store.recorder import MemoryRecorder


def all_figures(**fields):
    """Return figures with these fields, whichever class has each."""
    figures = AllFigures()
    for name, value in fields.items():
        (owner,) = (cls for cls in judge.figure_classes() if name in cls.__struct_fields__)
        figures = figures.replace(owner, **{name: value})
    return figures


def counted_figures(ops, config, record):
    checks, figures = judge.check_run(ops, resolve(config), MemoryRecorder(lambda: 0), record)
    assert [check.lines for check in checks if check.name == "figures"] == []
    return figures
