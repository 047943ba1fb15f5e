"""The HTML document of a run; see `harness.page`."""

from __future__ import annotations

import base64
import hashlib
import zlib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from html import escape
from importlib import resources
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers import drawing
from splitbrain.checkers.catalogue import CHECKERS
from splitbrain.checkers.text import printable, shell_command
from splitbrain.harness.page import charts, lamport, words
from splitbrain.harness.page.source import Source, read
from splitbrain.harness.page.timeline import payload
from splitbrain.harness.record import files


def _static(name: str) -> str:
    return resources.files(__package__).joinpath("static", name).read_text(encoding="utf-8")


def _hash(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


STYLE, SCRIPT = _static("page.css"), _static("page.js")
POLICY = "; ".join(
    (
        "default-src 'none'",
        f"style-src {_hash(STYLE)}",
        f"script-src {_hash(SCRIPT)}",
        "base-uri 'none'",
        "form-action 'none'",
    )
)
VERDICTS = {
    "valid": "Everything that clients were told could have come from a correct system.",
    "invalid": "No correct system could have done this.",
    "unknown": "This run proves nothing, neither way.",
    "running": "The run is not over, or was cut short: it has a history and no verdict.",
}
CHANGED = (
    "This is not the history that was judged: it was changed after the run. {} judges it as it is now. What checks say "
    "below is of the history as it was."
)
CLIENTS = "What clients were told"
#: What a check is called for people.
CHECKS = {
    "linearizable": CLIENTS,
    "test": "The test",
    "property": "The properties",
    "invariants": "What the nodes did",
    "replicas": "Whether the replicas held the same data",
    "stats": "Whether each kind of operation succeeded",
    "harness": "Whether the run went as planned",
    "faults": "Whether the faults had an effect",
    "availability": "Whether the system was there for its clients",
    "liveness": "Whether a healed majority made progress",
}


HINT = (
    "Drag to move. Zoom with the buttons, with two fingers, or with Ctrl and the wheel; by keyboard with + and "
    "\N{MINUS SIGN}, the arrows, and N and P for the next operation and the one before. A client without an answer "
    "goes on as another process, whose number is larger by the number of clients."
)
MESSAGES_SHOWN = 60
LINKS_SHOWN = 6
LEADERS_SHOWN = 12


def document(run_dir: Path) -> str:
    """The whole page."""
    run = read(run_dir)
    return printable("".join(_parts(run, run.mentioned())))


def _parts(run: Source, known: Mapping[int, words.Known]) -> Iterator[str]:
    title = f"{run.verdict}: {run.title}"
    yield (
        '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
        f'<meta http-equiv="Content-Security-Policy" content="{POLICY}">'
        '<meta name="viewport" content="width=device-width, initial-scale=1"><meta name="color-scheme" '
        f'content="light dark"><title>{escape(title)}</title><style>{STYLE}</style></head>\n<body><main>'
    )
    yield from _head(run)
    for name, check in run.checks(valid=False):
        yield from _finding(name, check, run.figures.get(name), known, _leaders(run) * (name == "invariants"))
    yield from _time(run)
    yield from _messages(run)
    yield from _story(run)
    yield from _charts(run)
    yield from _faults([fault for fault in run.faults if "set_off" not in fault])
    yield from _good_checks(run, known)
    yield from _commands(run)
    yield f"</main><script>{SCRIPT}</script></body></html>\n"


def _head(run: Source) -> Iterator[str]:
    lead = VERDICTS[run.verdict]
    if run.is_changed:
        lead = CHANGED.format(f"<code>{escape(files.command('check', run.run_dir))}</code>")
    yield (
        f'<header class="{run.verdict}"><h1>{escape(run.verdict)}</h1><p class="lead">{lead}</p>'
        f"<p>{escape(run.title)}</p><dl>"
    )
    for name, value in run.figures_told():
        yield f"<div><dt>{escape(name)}</dt><dd>{escape(value)}</dd></div>"
    yield "</dl></header>"


def _leaders(run: Source) -> str:
    """Who led before it went wrong: what a node did wrong then, it mostly did in an election before."""
    found = [one for one in run.reigns if run.wrong_us is None or one.start_us <= run.wrong_us]
    rows = "".join(
        f"<tr><td>{escape(one.node)}</td><td>{'' if one.term is None else f'term {one.term}'}</td>"
        f"<td>{one.start_us / 1e6:.3f} s .. {one.stop_us / 1e6:.3f} s</td></tr>"
        for one in found[-LEADERS_SHOWN:]
    )
    return f"<h3>Who led until then</h3><table>{rows}</table>" * bool(rows)


def _finding(
    name: str,
    check: Mapping[str, Any],
    figure: drawing.Figure | None,
    known: Mapping[int, words.Known],
    beside: str,
) -> Iterator[str]:
    verdict = "impossible" if check["valid"] is False else "undecided"
    title = CHECKS.get(name) or (f"{CLIENTS} ({name})" if name in CHECKERS else name)
    yield f'<section class="finding {verdict}"><h2>{escape(title)}: {verdict}</h2>'
    if figure is not None and figure.summary:
        yield f'<p class="lead">{escape(figure.summary)}</p>'
    elif name in CHECKERS:
        yield f'<p class="lead">{escape(CHECKERS[name].summary)}: not so here.</p>'
    yield f'<div class="pair"><div class="words">{words.told(check["lines"], known)}</div>'
    if figure is not None:
        yield f'<figure class="drawn">{drawing.svg(replace(figure, title="", endings=()))}</figure>'
    yield f'<div class="beside">{beside}</div></div></section>' if beside else "</div></section>"


def _time(run: Source) -> Iterator[str]:
    if not run.operations.total:
        return
    data = base64.b64encode(zlib.compress(msgspec.json.encode(payload(run)), 3)).decode()
    shown, total = len(run.operations.rows), run.operations.total
    part = (
        ""
        if shown == total
        else f"Of {total:,} operations {shown:,} are drawn, around the moment that matters. "
    )
    yield (
        '<section id="time" hidden><h2>What happened when</h2><div id="tools"></div><div id="stage"></div>'
        f'<output id="chosen"></output><p class="hint">{part}{HINT}</p>'
        f'<script type="application/json" id="data">"{data}"</script></section>'
        "<noscript><p>The time axis of all operations needs JavaScript; the rest of this page does not.</p></noscript>"
    )


def _messages(run: Source) -> Iterator[str]:
    """The last ones before the failure, as a table; the time axis has them as a picture."""
    if not run.messages:
        return
    last = run.messages[-MESSAGES_SHOWN:]
    lost = Counter(f"{src} to {dst}" for _, _, src, dst, _, _, is_lost in run.messages if is_lost)
    since = max(0, run.messages[0][0]) / 1e6
    if run.has_clients_messages:
        yield from _diagram(run)
    told = ", ".join(f"{count} from {link}" for link, count in lost.most_common(LINKS_SHOWN)) or "none"
    title = "Messages" if run.wrong_us is None else "Messages before it went wrong"
    yield (
        f"<section><h2>{title}</h2><p>Lost since {since:.3f} s: {told}.</p>"
        f"<details><summary>The last {len(last)} messages</summary>"
        '<div class="wide"><table><tr><th>sent</th><th>arrived</th><th>from</th><th>to</th><th>message</th></tr>'
    )
    for sent, arrived, src, dst, _, text, is_lost in last:
        cells = (f"{sent / 1e6:.6f} s", "lost" if is_lost else f"{arrived / 1e6:.6f} s", src, dst, text)
        row = "".join(f"<td>{escape(cell)}</td>" for cell in cells)
        yield f"<tr{' class=lost' * is_lost}>{row}</tr>"
    yield "</table></div></details></section>"


def _diagram(run: Source) -> Iterator[str]:
    """The messages around the failure as a picture, or the first ones."""
    went_wrong = run.wrong_us is not None
    shown = run.messages[-lamport.SHOWN_MAX :] if went_wrong else run.messages[: lamport.SHOWN_MAX]
    part = "last messages before it went wrong" if went_wrong else "first messages"
    yield (
        f"<section><details open><summary><h2>Who said what to whom</h2></summary><p>The {len(shown)} {part}, from top "
        'to bottom; rest on one to read it.</p><div class="wide tall">'
        f"{lamport.draw(shown, run.plan.nodes)}</div></details></section>"
    )


def _story(run: Source) -> Iterator[str]:
    if run.story:
        yield f'<section><h2>Timeline</h2><div class="wide"><pre>{escape(run.story)}</pre></div></section>'


def _charts(run: Source) -> Iterator[str]:
    if run.operations.slots.ended:
        yield (
            '<section><h2>Latency, rate and availability</h2><figure class="drawn wide">'
            f"{charts.draw(run.operations.slots, run.bands, run.end_us / 1e6)}</figure>"
            '<p class="key"><i class="ok"></i> ok <i class="refused"></i> refused, as a condition was not met '
            '<i class="unknown"></i> no answer: it may have happened <i class="failed"></i> failed</p></section>'
        )


def _faults(faults: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    if not faults:
        return
    yield (
        f"<section><details><summary><h2>{len(faults)} faults</h2></summary>"
        '<div class="wide"><table><tr><th>from</th><th>to</th><th>fault</th><th>operations meanwhile</th>'
        "<th>proof</th></tr>"
    )
    for fault in faults:
        start, stop = (
            f"{fault[at]:.3f} s" if fault.get(at) is not None else "" for at in ("start_s", "stop_s")
        )
        what = fault.get("description") or f"{fault['kind']}, not injected"
        proof = "; ".join([str(fault.get("proof", "")), *fault.get("evidence", ())[:1]])
        cells = (start, stop, str(what), str(fault.get("overlapped_ops", "")), proof)
        yield "<tr>" + "".join(f"<td>{escape(cell)}</td>" for cell in cells) + "</tr>"
    yield "</table></div></details></section>"


def _good_checks(run: Source, known: Mapping[int, words.Known]) -> Iterator[str]:
    good = list(run.checks(valid=True))
    if good:
        before = " before the history was changed" * run.is_changed
        yield f"<section><h2>What was found in order{before}</h2><ul>"
        for name, check in good:
            said = f'<div class="words">{words.told(check["lines"], known)}</div>' if check["lines"] else ""
            yield f"<li>{escape(CHECKS.get(name, name))}{said}</li>"
        yield "</ul></section>"


def _commands(run: Source) -> Iterator[str]:
    yield '<section><h2>Go on from here</h2><dl class="commands">'
    for what, command in run.commands():
        yield f"<dt>{escape(what)}</dt><dd><code>{escape(shell_command(*command))}</code></dd>"
    yield "</dl></section>"
