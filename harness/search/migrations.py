"""Brings the sweeps and saved failures of earlier releases into today's format.

    up to    a sweep's header lacked    a saved failure lacked
    0.1.0    `until_s`
    0.5.0    `code_version`
    0.6.0    `explicit`                 `by_kind`
    0.7.0                               `forms` (see `FailureRecord.state_of`) and `circumstances`
    0.8.0                               `other_signatures`, and the circumstance of a lost value
    0.9.0    `fit`
    0.11.0                              the circumstances that its plan and its timeline show

In a record of version 1, the signature named only the check, and one passing run made the failure fixed.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.definition.choices import Fit
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.plan.model import profile_of
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.migrations import signature_of
from splitbrain.harness.search.subjects.base import DISAGREEMENT, Result
from splitbrain.harness.store.circumstance import Circumstance


def fit_of(config: Config) -> Fit:
    """A search without `fit` shows a limit on the rate only by the lowered value."""
    is_lowered = config.rate_hz < min(Config().rate_hz, profile_of(config).rate_hz_max)
    return Fit(limits={"rate_hz": config.rate_hz} if is_lowered else {})


def sweep_results(results: Sequence[Result], system: str) -> tuple[Result, ...]:
    """Update the failure signatures that an earlier release wrote, so that one bug stays one group.

    A current signature ends with the system's name in parentheses. An old one is recomputed from its stored run if
    possible, and otherwise only gets that suffix.
    """
    migrated = []
    for result in results:
        signature_text = result.signature
        if (
            signature_text
            and signature_text != DISAGREEMENT
            and not signature_text.endswith(f" ({short(system)})")
        ):
            signature_text = f"{signature_text} ({short(system)})"
            if result.run_dir is not None:
                with contextlib.suppress(ConfigError):  # the run may have been removed
                    signature_text = signature_of(Path(result.run_dir))
        migrated.append(replace(result, signature=signature_text))
    return tuple(migrated)


def circumstances_in(story: str) -> set[Circumstance]:
    """Return the role in the timeline of a stale read that 0.7.0 has saved.

    >>> [*map(str, circumstances_in("read k2 -> null (via n1, which did not lead)   <== violation"))]
    ['follower']
    """
    roles = re.findall(r"(was the leader|still claimed to lead|did not lead)\) +<== violation", story)
    return {Circumstance.FOLLOWER if role == "did not lead" else Circumstance.LEADER for role in roles}
