"""The regression corpus: a folder for each saved failure, to be put under version control.

    failures/registers-linearizable-stale-read-raft-seed17/
        failure.json     what failed, where and since when, the counts of its trials, and whether it is fixed
        plan.json        the best reproduction: shrunk, and replaced when it stops failing and another is found
        original.json    the plan with which it was first found
        story.txt        the timeline
        exact.json       for a real cluster, a plan that shows it on virtual time; `exact-story.txt` is its timeline
        confirm-ID.json  the record as one `splitbrain confirm` left it
        confirm-ID.plan.json    a new plan with which it failed then
        still-fails      an empty file, left if the failure showed and `failure.json` could not be written

Nightly runs save failures here and recheck them. A trial is a rerun with varied timing; it is clean if the check that
had failed passes. A sighting is any run that shows the failure. A signature identifies a kind of failure, as in
"linearizable: stale read (raft)": the check, the anomaly and the system.

`confirm` runs on the branch of a fix while nightly runs continue on another. So that git can merge both, it only adds
files, and changes only the lines `state` and `fixed` of `failure.json`. `read_record` combines them.

Each file is written atomically, `failure.json` last. Paths in them are relative. A folder that cannot be read is
reported with the file and the remedy, and does not end the nightly run.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.verdict.words import without_phase
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.documents import PLAN_BYTES_MAX, read_json
from splitbrain.harness.definition.plan.model import read_adapted
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search import migrations
from splitbrain.harness.search.reproduce.evidence import Evidence
from splitbrain.harness.search.reproduce.forms import Form, FormName, FormState
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.search.subjects.base import Result
from splitbrain.harness.store import links
from splitbrain.harness.store.circumstance import Circumstance
from splitbrain.harness.store.failure import is_same_failure
from splitbrain.harness.store.files import (
    CONFIRMATION,
    EXACT,
    EXACT_STORY,
    FAILURE,
    ORIGINAL,
    PLAN,
    STORY,
    write_atomically,
)

VERSION = 2  # see `harness.search.migrations`
NAME_CHARS = 40  # of the signature in a folder's name
SAME_NAME_MAX = 1_000  # folders whose names differ only in a numeric suffix
#: The marker is an empty file because a full disk usually has room for one, and git keeps it, unlike an empty folder.
STILL_FAILS = "still-fails"
_PLAN_SUFFIX = f".{PLAN}"
_PLAN_FILES = {FormName.BEST: PLAN, FormName.ORIGINAL: ORIGINAL, FormName.EXACT: EXACT}
_STORY_FILES = {FormName.BEST: STORY, FormName.EXACT: EXACT_STORY}
_STATE_LINES = re.compile(rb'"state": "\w+",(\s+)"fixed": [^,]+,(?=\s+"commit")')
_CONFLICT_MARKER = re.compile(rb"^(<{7}|>{7}) ", re.MULTILINE)
_FOLDER_NAME = re.compile(r".+-seed\d+(-\d+)?")


class FailureRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The content of `failure.json`.

    Attributes:
        suite: the suite that found it; its runs take that suite's current system.
        signature: see `harness.run.checks.signature`.
        since: the day on which it was found.
        found_by: the version of splitbrain that found it.
        state: `open`, or `fixed` once the evidence is sufficient.
        fixed: the day on which it was marked as fixed.
        commit: the commit that was tested when it was found, if that is known.
        server_version: the system's version at that time, if it reports one.
        evidence: the counts of its trials of all kinds, over all nightly runs.
        next_trial: the number of the first trial that has not been run.
        version: the format's version; see `names_only_check`.
        last_seen: when a recheck last showed it, in ISO 8601 and UTC; "" if none has.
        real_cluster: describes the result of the move to a real cluster; "" before that.
        events_sha256: the digest of the events of the last failing run of `plan.json`, or of `exact.json`.
        programs, environment: the digests and versions of all that this run depended on.
        needs_shrinking: some form is not shrunk yet.
        sites_digest: identifies the failpoint sites of that last failing run.
        exact_form: describes the result of the move to virtual time; "" before that.
        by_kind: the counts for each kind of trial, which decide when it is fixed.
        in_suite: how many of the suite's seeds showed it, in the nightly runs that saw it.
        trial_seconds: the duration of the latest trial of each kind.
        code, failing_code: digests of the code on which the clean trials ran, and on which it last showed.
        confirmations: the files of `splitbrain confirm` that this record includes.
        forms: the state of each form; see `state_of`.
        circumstances: those in which it showed before it was accepted. They say which bugs an entry for its folder
            in `[accept]` covers.
        has_all_circumstances: false until those that the plan and the timeline show are added.
        ended_acceptance: the reason of its entry in `[accept]` at the time when it returned after a fix.
        other_signatures: the further signatures of its own plans when it was saved, each with its circumstances. None
            until they are listed.
        is_tried_without_faults: its plans have run without their faults; `circumstances` has the result.
        former_signature: the signature under which it was saved, if that was another.
        cut_s: the length to which its first plan was cut, if the record says so.
    """

    suite: str
    signature: str
    since: str
    found_by: str
    state: Literal["open", "fixed"] = "open"
    fixed: str | None = None
    commit: str | None = None
    server_version: str | None = None
    evidence: Evidence = Evidence()
    next_trial: int = 0
    version: int = 1
    last_seen: str = ""
    real_cluster: str = ""
    programs: dict[str, str] = {}
    events_sha256: str = ""
    environment: dict[str, str] = {}
    needs_shrinking: bool = False
    sites_digest: str = ""
    exact_form: str = ""
    by_kind: dict[str, Evidence] = {}
    in_suite: Evidence = Evidence()
    trial_seconds: dict[str, float] = {}
    code: str = ""
    failing_code: str = ""
    confirmations: tuple[str, ...] = ()
    forms: dict[FormName, FormState] = {}
    circumstances: tuple[Circumstance, ...] = ()
    ended_acceptance: str | None = None
    other_signatures: dict[str, tuple[Circumstance, ...]] | None = None
    is_tried_without_faults: bool = False
    former_signature: str = ""
    cut_s: float = 0.0
    has_all_circumstances: bool = False

    def state_of(self, name: FormName, *, has_plan: bool) -> FormState:
        """Return the state of a form.

        The other fields decide if `forms` lacks it, or if the process was killed between writing a plan and the record.
        """
        stored = self.forms.get(name)
        if name in (FormName.ORIGINAL, FormName.RECURRENCE):
            return FormState.REPRODUCED
        if has_plan:
            if stored in (FormState.SHRUNK, FormState.REPRODUCED):
                return stored
            return FormState.UNSHRUNK if stored or self.needs_shrinking else FormState.SHRUNK
        if stored is not None:
            return stored
        if description := self.exact_form if name is FormName.EXACT else self.real_cluster:
            return FormState.REPRODUCED if description.startswith("also fails") else FormState.NOT_REPRODUCED
        return FormState.UNTRIED

    def of_kind(self, name: str) -> Evidence:
        """Return the counts of one kind of trial."""
        return self.by_kind.get(name) or Evidence()

    def after_clean(self, kind: str) -> FailureRecord:
        """Count a trial of this kind that did not show the failure."""
        by_kind = self.by_kind | {kind: self.of_kind(kind).after_clean()}
        return replace(self, evidence=self.evidence.after_clean(), by_kind=by_kind)

    def after_sighting(self, kind: str | None = None) -> FailureRecord:
        """Count the clean trials as misses of a bug that was there, and a trial of this kind as a reproduction."""
        by_kind = {
            name: self.of_kind(name).after_sighting(is_trial=name == kind)
            for name in filter(None, (*self.by_kind, kind))
        }
        return replace(
            self, evidence=self.evidence.after_sighting(is_trial=kind is not None), by_kind=by_kind
        )

    def with_confirmation(self, name: str, other: FailureRecord) -> FailureRecord:
        """Include the record that `confirm` left. A later sighting wins, unless other code was shown to be fixed."""
        merged = replace(
            self,
            confirmations=(*self.confirmations, name),
            next_trial=max(self.next_trial, other.next_trial),
            cut_s=max(self.cut_s, other.cut_s),
        )
        if self.last_seen > other.last_seen and (other.state == "open" or other.code == self.failing_code):
            # `confirm` has also set our `state`.
            return merged.reopened() if other.state == "fixed" else merged
        fields = (
            "signature",
            "former_signature",
            "version",
            "state",
            "fixed",
            "evidence",
            "by_kind",
            "trial_seconds",
            "code",
            "failing_code",
            "ended_acceptance",
        )
        return replace(
            merged,
            last_seen=max(self.last_seen, other.last_seen),
            **{field: getattr(other, field) for field in fields},
        )

    @property
    def is_failing(self) -> bool:
        """Whether no clean trial has followed its last sighting."""
        return self.state == "open" and not self.evidence.clean

    def was_seen_since(self, earlier: FailureRecord | None) -> bool:
        """Whether this record has a sighting that an earlier one lacks.

        `last_seen` may be missing, so the counts are compared too: `trials` grows only at a sighting.
        """
        return (
            earlier is None
            or self.last_seen > earlier.last_seen
            or self.evidence.trials > earlier.evidence.trials
            or (self.is_failing and not earlier.is_failing)
        )

    def reopened(self) -> FailureRecord:
        """Return the failure as open, without its clean trials."""
        by_kind = {name: replace(counts, clean=0) for name, counts in self.by_kind.items() if counts.trials}
        return replace(
            self, state="open", fixed=None, evidence=replace(self.evidence, clean=0), by_kind=by_kind
        )

    @property
    def check(self) -> str:
        """The name of the check that failed."""
        return short(self.signature.partition(": ")[0])

    @property
    def names_only_check(self) -> bool:
        """Whether the signature has no anomaly to compare. The next sighting supplies one."""
        return self.version < VERSION

    def versions(self, server_version: str | None) -> str:
        """Describe what was tested when the failure was found, beside today's server; "" if nothing is known.

        >>> FailureRecord(suite="", signature="", since="", found_by="", server_version="1.2").versions("1.3")
        'found with server 1.2; rerun with server 1.3'
        """
        parts = (
            ("found at commit", self.commit), ("found with server", self.server_version),
            ("rerun with server", server_version),
        )  # fmt: skip
        return "; ".join(f"{label} {value}" for label, value in parts if value)

    def signature_in(self, result: Result) -> str | None:
        """Return the signature under which a run shows this failure, or None. The system may have been renamed."""
        for signature in result.signatures:
            if self.names_only_check:
                is_same = signature.partition(": ")[0] == self.check
            else:
                is_same = _is_same_signature(self.signature, signature)
            if is_same:
                return signature
        return None

    def updated_signature(self, seen: str) -> str:
        """Return the signature to store after a sighting. A name without a phase stays, since it covers both phases.

        >>> failure = FailureRecord(suite="", signature="bank: wrong-total (Old)", since="", found_by="")
        >>> failure.updated_signature("bank: wrong-total during the load (New)")
        'bank: wrong-total (New)'
        """
        stored, new = Signature.parse(self.signature), Signature.parse(seen)
        if stored.anomaly == without_phase(new.anomaly) != new.anomaly:
            return str(new._replace(anomaly=stored.anomaly))
        return seen

    def listed_as(self, signature: str) -> str:
        """Return the key of `other_signatures` that matches a signature; "" if there is none."""
        return next((key for key in self.other_signatures or () if _is_same_signature(key, signature)), "")


def _is_same_signature(first: str, second: str) -> bool:
    return is_same_failure(Signature.parse(first)[:2], Signature.parse(second)[:2])


class Saved(NamedTuple):
    """A saved failure: its folder, its record, and the plans of its `forms`.

    Attributes:
        plan: that of the best form, which every failure has.
        confirmation: while `confirm` runs, the stem of the files that it writes.
    """

    directory: Path
    failure: FailureRecord
    plan: Plan
    other_plans: Mapping[FormName, Plan] = MappingProxyType({})
    confirmation: str = ""

    @property
    def name(self) -> str:
        """The name in reports."""
        return self.directory.name

    @property
    def forms(self) -> list[Form]:
        """The forms that it has, and that on the other kind of cluster to which it can be moved."""
        kind = self.plan.config.cluster_kind
        moved = [FormName.REAL] if kind.is_traced else [] if kind.has_virtual_time else [FormName.EXACT]
        return [self.form(name) for name in FormName if name in moved or self.plan_of(name)]

    @property
    def ranked_forms(self) -> list[Form]:
        """The forms that have a plan, the best first. Every command takes the first of these that fails.

        That is the smallest plan which is known to fail. But one on virtual time precedes all on real time, since it
        needs only one try. The original comes last: if it were the best, it would be `plan.json` too.
        """

        def rank(form: Form) -> tuple[bool, bool, int]:
            assert form.plan is not None, "only forms with a plan are ranked"
            return form.name is not FormName.EXACT, form.name is FormName.ORIGINAL, edits.size(form.plan)

        ranked: list[Form] = []
        for form in sorted((form for form in self.forms if form.plan is not None), key=rank):
            if all(form.plan != better.plan for better in ranked):
                ranked.append(form)
        return ranked

    @property
    def is_shrunk(self) -> bool:
        """Whether no search is due for the form that commands start from."""
        return self.ranked_forms[0].state is not FormState.UNSHRUNK

    def form(self, name: FormName) -> Form:
        plan = self.plan_of(name)
        story_file = self.directory / _STORY_FILES[name] if name in _STORY_FILES else None
        return Form(name, self.failure.state_of(name, has_plan=plan is not None), plan, story_file)

    def plan_of(self, name: FormName) -> Plan | None:
        return self.plan if name is FormName.BEST else self.other_plans.get(name)

    @property
    def first_plan(self) -> Plan:
        """The plan with which it was found, or else its best."""
        return self.other_plans.get(FormName.ORIGINAL, self.plan)

    @property
    def needed_load_s(self) -> float:
        """How long a load is known to be enough for it; 0 if runs are simulated, or a test decides when they end.

        A violation after 109 s may have had its cause 3 s before. Its shrunk plan then lasts only a few seconds.
        """
        config = self.plan.config
        return config.time_limit_s if config.loads_real_servers else 0.0

    @property
    def repeatable_plan(self) -> Plan:
        """The plan to which `FailureRecord.events_sha256` belongs."""
        return self.other_plans.get(FormName.EXACT, self.plan)

    @property
    def story(self) -> str:
        """The timeline of the best form."""
        return self.form(FormName.BEST).story

    @property
    def circumstances(self) -> frozenset[Circumstance]:
        """The circumstances in which it is known to show."""
        return frozenset(self.failure.circumstances)

    def with_circumstances(self, seen: Iterable[Circumstance]) -> Saved:
        """Return the failure as known to show in these circumstances too."""
        known = tuple(sorted({*self.failure.circumstances, *seen}))
        return self._replace(failure=replace(self.failure, circumstances=known))

    def circumstances_of(self, listed: str) -> frozenset[Circumstance]:
        """Return those of a key of `other_signatures`, which needs faults only if the failure does; "" for its own."""
        if (stored := (self.failure.other_signatures or {}).get(listed)) is None:
            return self.circumstances
        return frozenset(stored) | (self.circumstances & {Circumstance.NO_FAULT})

    def with_plan(self, name: FormName, plan: Plan) -> Saved:
        if name is FormName.BEST:
            return self._replace(plan=plan)
        return self._replace(other_plans={**self.other_plans, name: plan})

    def with_plans(self, change: Callable[[Plan], Plan]) -> Saved:
        """Apply a change to the plans for the suite's cluster, and leave out that of the exact form."""
        others: dict[FormName, Plan] = {
            name: change(plan) for name, plan in self.other_plans.items() if name is not FormName.EXACT
        }
        return self._replace(plan=change(self.plan), other_plans=others)

    def with_state(self, name: FormName, state: FormState) -> Saved:
        states = {form.name: form.state for form in self.forms} | {name: state}
        needs_shrinking = FormState.UNSHRUNK in states.values()
        return self._replace(failure=replace(self.failure, forms=states, needs_shrinking=needs_shrinking))


def read(directory: Path, adapt: Callable[[Plan], Plan] = lambda plan: plan) -> Saved:
    """Read one saved failure. `adapt` changes each plan before the code that it names is imported.

    Raises:
        ConfigError: a file is missing or damaged.
    """
    failure = read_record(directory)
    files = {name: directory / file for name, file in _PLAN_FILES.items()}
    if recurrence := max(directory.glob(f"{CONFIRMATION}*{_PLAN_SUFFIX}"), default=None):
        files[FormName.RECURRENCE] = recurrence
    best = _read_plan(files.pop(FormName.BEST), adapt)
    others = {name: _read_plan(file, adapt) for name, file in files.items() if file.exists()}
    return _with_all_circumstances(Saved(directory, failure, best, others))


def _with_all_circumstances(saved: Saved) -> Saved:
    """Complete the circumstances of a failure, once. No later plan changes them."""
    if saved.failure.has_all_circumstances:
        return saved
    of_plan = Circumstance.AFTER_FAULT if saved.plan.faults else Circumstance.NO_FAULT
    saved = saved.with_circumstances(
        [of_plan, *(saved.circumstances or migrations.circumstances_in(saved.story))]
    )
    return saved._replace(failure=replace(saved.failure, has_all_circumstances=True))


def read_record(directory: Path) -> FailureRecord:
    """Read `failure.json` and the results of `confirm` that it lacks, or raise `ConfigError`."""
    links.require_contained(directory)  # refuse symbolic links that lead out of the folder
    failure = _read_record_file(directory / FAILURE)
    for file in sorted(directory.glob(f"{CONFIRMATION}*.json")):
        if not file.name.endswith(_PLAN_SUFFIX) and file.stem not in failure.confirmations:
            failure = failure.with_confirmation(file.stem, _read_record_file(file))
    return failure.reopened() if (directory / STILL_FAILS).exists() else failure


def _read_plan(file: Path, adapt: Callable[[Plan], Plan]) -> Plan:
    try:
        return read_adapted(file, adapt, allow_code=True)
    except ConfigError:
        _reject_conflict(file)
        raise


def _reject_conflict(file: Path) -> None:
    with contextlib.suppress(OSError):
        if _CONFLICT_MARKER.search(read_json(file, "file", PLAN_BYTES_MAX)):
            raise ConfigError(
                f"{file} has git's conflict markers; keep the side of the branch on which the nightly job runs "
                "(`git checkout --ours` in a rebase onto it, `--theirs` when merging it into yours), and then run "
                "`splitbrain confirm` again"
            ) from None


def _read_record_file(file: Path) -> FailureRecord:
    directory = file.parent
    try:
        failure = msgspec.json.decode(read_json(file, "file", PLAN_BYTES_MAX), type=FailureRecord)
    except msgspec.DecodeError as error:
        _reject_conflict(file)
        raise ConfigError(f"{file}: {error}; correct the file, or remove its folder") from None
    except FileNotFoundError:
        if not (directory / PLAN).exists():
            raise ConfigError(
                f"{directory}: a nightly run found this failure but could not save it, as on a full disk; rerun it "
                "with the command in that nightly run's output, and then remove the folder"
            ) from None
        raise ConfigError(
            f"{file} is missing beside {PLAN}; write it as in docs/nightly.md, or remove the folder"
        ) from None
    except OSError as error:
        raise ConfigError(f"{file}: {error.strerror}; make it readable, or remove its folder") from None
    if not 1 <= failure.version <= VERSION:
        raise ConfigError(f"{file}: version {failure.version} is not known; use a later splitbrain")
    failure = replace(failure, programs=migrations.without_own_files(failure.programs))
    return failure if failure.evidence.clean else failure.reopened()  # nothing is fixed without a trial


def directories(folder: Path) -> list[Path]:
    """Return the folders of the saved failures, by name."""
    return sorted(filter(_is_failure_folder, folder.glob("*")))


def _is_failure_folder(directory: Path) -> bool:
    """Whether a nightly run created this folder for a failure, even if it could write nothing into it."""
    if not directory.is_dir():
        return False
    has_files = any(file for name in (PLAN, FAILURE, ORIGINAL) for file in directory.glob(name))
    return has_files or _FOLDER_NAME.fullmatch(directory.name) is not None


def save(folder: Path, failure: FailureRecord, plan: Plan, story: str = "") -> Saved:
    """Put a new failure into the corpus.

    Raises:
        SetupError: the folder cannot be written.
    """
    slug = re.sub(r"[^a-z0-9]+", "-", failure.signature.lower()).strip("-")[:NAME_CHARS].strip("-")
    name = f"{failure.suite}-{slug}-seed{plan.seed}"
    with _writing(folder):
        folder.mkdir(parents=True, exist_ok=True)
        for number in range(SAME_NAME_MAX):
            directory = folder / (name if not number else f"{name}-{number + 1}")
            with contextlib.suppress(FileExistsError):
                directory.mkdir()
                break
    saved = _with_all_circumstances(Saved(directory, failure, plan))
    return update(saved, FormName.BEST, plan, story, saved.form(FormName.BEST).state)


def update(saved: Saved, name: FormName, plan: Plan, story: str, state: FormState) -> Saved:
    """Add or replace a form. The first best plan stays as the original."""
    directory, repeatable = saved.directory, saved.repeatable_plan
    with _writing(directory, is_failing=True):
        if name is FormName.BEST and saved.plan_of(FormName.ORIGINAL) is None:
            _write_plan(directory / ORIGINAL, saved.plan)
            saved = saved.with_plan(FormName.ORIGINAL, saved.plan)
        _write_plan(directory / _PLAN_FILES.get(name, f"{saved.confirmation}{_PLAN_SUFFIX}"), plan)
        if story_file := saved.form(name).story_file:
            _write_story(story_file, story)
    saved = saved.with_plan(name, plan).with_state(name, state)
    is_digest_valid = saved.repeatable_plan == repeatable
    return mark(saved, saved.failure if is_digest_valid else replace(saved.failure, events_sha256=""))


def mark(saved: Saved, failure: FailureRecord) -> Saved:
    """Write this record, remove the `STILL_FAILS` marker, and return the updated failure."""
    file = saved.directory / (f"{saved.confirmation}.json" if saved.confirmation else FAILURE)
    with _writing(saved.directory, is_failing=failure.is_failing):
        write_atomically(file, msgspec.json.format(msgspec.json.encode(failure), indent=2) + b"\n")
        if saved.confirmation:  # for programs that read only `failure.json`
            state = rf'"state": "{failure.state}",\1"fixed": {json.dumps(failure.fixed)},'.encode()
            text = (saved.directory / FAILURE).read_bytes()
            write_atomically(saved.directory / FAILURE, _STATE_LINES.sub(state, text, count=1))
        (saved.directory / STILL_FAILS).unlink(missing_ok=True)
    return saved._replace(failure=failure)


def _write_story(file: Path, story: str) -> None:
    if not story:
        file.unlink(missing_ok=True)
        return
    # Make the story's paths relative to the parent of the corpus, unless that parent is the root directory.
    resolved = file.parent.resolve()
    is_corpus_in_root = len(resolved.parts) <= 3  # as in ("/", "failures", NAME)
    text = story if is_corpus_in_root else story.replace(f"{resolved.parents[1]}/", "")
    write_atomically(file, text.encode("utf-8", "replace"))


def _write_plan(file: Path, plan: Plan) -> None:
    # Reset the paths that belong to one machine and its user; a nightly run takes them from the suite.
    defaults = {name: row.default for name, row in SETTINGS.items() if row.owner == "machine" and row.path}
    config = replace(plan.config, **defaults)
    write_atomically(file, plans.encode_for(replace(plan, config=config), file.parent))


@contextlib.contextmanager
def _writing(folder: Path, *, is_failing: bool = False) -> Iterator[None]:
    """Turn an `OSError` into a `SetupError`. With `is_failing`, also try to leave the `STILL_FAILS` marker."""
    try:
        yield
    except OSError as error:
        if is_failing:
            with contextlib.suppress(OSError):
                (folder / STILL_FAILS).touch()
        raise SetupError(
            f"failures {folder}: cannot be written ({error.strerror}); free some space, or set another folder"
        ) from None
