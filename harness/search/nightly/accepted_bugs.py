"""Decides which bugs of a sweep the user has accepted with `--accept`, so that they do not fail it.

A *signature* is the name of a kind of bug, such as "linearizable: stale read (mydb)". The value of `--accept` is a
signature, or a settings file with a table `[accept]`. Each thing that is accepted is an *entry*:

    a signature                     excuses every bug with that signature
    the folder of a saved failure   may excuse bugs like that failure, which a nightly run saved; only in `[accept]`

The module `acceptance` decides whether an entry excuses a bug.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.nightly import settings as nightly_settings
from splitbrain.harness.search.nightly.acceptance import Acceptance, entry_of, is_signature
from splitbrain.harness.search.nightly.findings import Finding
from splitbrain.harness.search.reproduce import corpus
from splitbrain.harness.search.subjects.base import Result


class AcceptedBugs:
    """The bugs that some signatures, and the `[accept]` of some settings files, excuse.

    Args:
        sources: the values of `--accept`, such as "linearizable: stale read (mydb)" or "splitbrain.toml".

    Raises:
        ConfigError: a source is neither, or a file or one of its saved failures cannot be read.
    """

    def __init__(self, sources: Sequence[str]) -> None:
        # The signatures on the command line are treated like a settings file that has nothing but `[accept]`. That
        # table maps each entry to the reason for accepting it, which here is "--accept".
        signatures = dict.fromkeys(filter(is_signature, sources), "--accept")
        only_signatures = replace(nightly_settings.NO_SUITES, accepted=signatures)
        # `_rules` has one `Acceptance` for the command line, and one for each file.
        self._rules = [Acceptance(only_signatures, findings=())]
        self.entries = list(signatures)
        for source in sources:
            if source in signatures:
                continue
            file = Path(source)
            if not file.is_file():
                raise ConfigError(
                    f"--accept {str(file)!r} is no file and no signature; give a settings file, or a whole signature "
                    "such as 'linearizable: stale read (mydb)'"
                )
            settings = nightly_settings.load_accepted(file)
            self._rules.append(Acceptance(settings, _saved_failures(settings)))
            self.entries += settings.accepted

    @property
    def signatures(self) -> tuple[str, ...]:
        """The entries that are signatures, and not folders."""
        return tuple(filter(is_signature, self.entries))

    @property
    def possible_signatures(self) -> tuple[str, ...]:
        """The signatures that any entry may excuse, including those of accepted folders."""
        return tuple(signature for rules in self._rules for signature in rules.possible_signatures())

    def entry_for(self, bug: Result) -> str | None:
        """Return the entry that excuses one bug of a run (`Result.by_bug`), or None."""
        for rules in self._rules:
            if entry := rules.entry_for(bug):
                return entry
        return None

    def counted(self, result: Result) -> Result:
        """Return the result of a run without its accepted bugs, as the sweep is to count it."""
        bugs = result.by_bug()  # a copy of the result for each of its signatures
        if not bugs:
            return result
        for bug in bugs:
            if not self.entry_for(bug):
                return bug  # the same run, under the signature of its first bug that is not accepted
        return result.excused()  # all are accepted, so its other checks decide


def _saved_failures(settings: nightly_settings.Settings) -> Iterator[Finding]:
    """Yield the saved failures of a settings file. A sweep does not run them again, so their state is "unclear"."""
    for directory in corpus.directories(settings.failures):
        saved = corpus.read(directory)
        # `Acceptance` reads neither `suite` nor `since` (the day of the discovery), so both stay empty.
        yield Finding(
            suite="",
            name=saved.name,
            signature=saved.failure.signature,
            state="unclear",
            since="",
            saved=saved,
            entry=entry_of(settings, saved),
        )
