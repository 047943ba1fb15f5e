"""What a browser asks for, and what it gets; see `harness.serve`."""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

from jinja2 import Environment, PackageLoader, StrictUndefined
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, PlainTextResponse, Response, StreamingResponse
from starlette.routing import Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from splitbrain.checkers import HistoryError
from splitbrain.checkers.formats import unpack
from splitbrain.checkers.verdict.text import printable
from splitbrain.harness.archive import listing
from splitbrain.harness.archive.listing import STATES, shown_size
from splitbrain.harness.errors import ConfigError, SplitbrainError
from splitbrain.harness.nightly import reports
from splitbrain.harness.record import files, links
from splitbrain.harness.record.legacy import upgraded
from splitbrain.harness.record.results import Results, read_results
from splitbrain.harness.report.page import POLICY as REPORT_POLICY
from splitbrain.harness.report.page import page_of
from splitbrain.harness.serve import history
from splitbrain.harness.serve.site import NIGHTS_SHOWN, Run, Site
from splitbrain.harness.serve.trends import charts
from splitbrain.harness.verdict.signature import describe
from splitbrain.nemesis.plan.descriptions import describe_proof

POLICY = (
    "default-src 'none'; style-src 'self'; img-src 'self' data:; form-action 'self'; base-uri 'none'; "
    "frame-ancestors 'none'"
)
EACH_PAGE = 100
PAGES_KEPT = 8
FAULTS_SHOWN = 200
CHUNK_BYTES = 1 << 18
REFRESH_S = 3
_CONFIG = re.compile(r'"config":\s*')
SORTS: dict[str, Callable[[Run], Any]] = {
    "started": lambda run: run.row.started,
    "state": lambda run: STATES.index(run.row.state),
    "workload": lambda run: run.row.workload,
    "seed": lambda run: run.row.seed or 0,
    "ops": lambda run: run.row.ops,
    "faults": lambda run: run.row.faults,
    "size": lambda run: run.row.size,
}


class Guard:
    """Rules 2 and 4 of the package, before and after everything else."""

    def __init__(self, app: ASGIApp, hosts: Collection[str]) -> None:
        self.app = app
        self.hosts = frozenset(host.casefold() for host in hosts)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer, or refuse."""
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return

        async def send_safely(message: Message) -> None:
            if message["type"] == "http.response.start":
                there = {name for name, _ in message["headers"]}
                more = {
                    b"content-security-policy": POLICY.encode(),
                    b"x-content-type-options": b"nosniff",
                    b"referrer-policy": b"no-referrer",
                    b"cache-control": b"no-store",
                }
                message["headers"] = [
                    *message["headers"],
                    *(one for one in more.items() if one[0] not in there),
                ]
            await send(message)

        given = dict(scope["headers"]).get(b"host", b"").decode("latin-1")
        if _host_of(given) in self.hosts:
            await self.app(scope, receive, send_safely)
            return
        refusal = PlainTextResponse(
            f"host {given!r} is not served here; open http://localhost, or allow it with --allow-host\n",
            421,
        )
        await refusal(scope, receive, send_safely)


def _host_of(given: str) -> str:
    try:
        return urlsplit(f"//{given}").hostname or ""
    except ValueError:
        return ""


def make_app(site: Site, hosts: Collection[str]) -> Guard:
    """The application, for requests to these hosts."""
    pages = _Pages(site)
    routes = [
        Route("/", pages.runs),
        Route("/failures", pages.failures),
        Route("/nights", pages.nights),
        Route("/nights/{name}", pages.night),
        Route("/compare", pages.compare),
        Route("/style.css", pages.style),
        Route("/run/{store:int}/{name}", pages.run),
        Route("/run/{store:int}/{name}/report", pages.report),
        Route("/run/{store:int}/{name}/history", pages.history),
        Route("/run/{store:int}/{name}/files/{file:path}", pages.file),
    ]
    return Guard(Starlette(routes=routes, exception_handlers={HTTPException: pages.refuse}), hosts)


class _Pages:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.templates = Environment(
            loader=PackageLoader("splitbrain.harness.serve"), autoescape=True, undefined=StrictUndefined,
            trim_blocks=True, lstrip_blocks=True,
        )  # fmt: skip
        self.templates.filters["size"] = shown_size
        self.templates.filters["failure"] = describe
        self.templates.filters["proof"] = describe_proof
        self.templates.filters["in_short"] = lambda story: "\n".join(reports.in_short(story.splitlines()))
        # Of a long history it takes seconds; a row is another one as soon as the run is.
        self._page = functools.lru_cache(PAGES_KEPT)(lambda run_dir, _row: page_of(run_dir))

    def _show(self, name: str, request: Request, status: int = 200, **values: Any) -> Response:
        here = {"path": request.url.path, "folders": [str(folder) for folder in self.site.folders]}
        return HTMLResponse(printable(self.templates.get_template(name).render(here=here, **values)), status)

    def refuse(self, request: Request, error: Exception) -> Response:
        """What is not there, or not to be had so."""
        assert isinstance(error, HTTPException), "it is registered for these"
        return self._show("error.html", request, error.status_code, why=error.detail)

    def style(self, _request: Request) -> Response:
        """One style sheet for all pages."""
        sheet = Path(__file__).with_name("static") / "style.css"
        return Response(sheet.read_bytes(), media_type="text/css", headers={"cache-control": "max-age=60"})

    # -- lists ---------------------------------------------------------------------------------------------------

    def runs(self, request: Request) -> Response:
        """All runs, with search, filter and order."""
        asked = request.query_params
        words, state = asked.get("q", ""), asked.get("state", "")
        sort = asked.get("sort", "-started")
        key = sort.removeprefix("-")
        if key not in SORTS:
            key, sort = "started", "-started"
        runs = self.site.runs()
        fits = {
            id(row)
            for row in listing.matching((run.row for run in runs), words.split(), [state] if state else [])
        }
        found = [run for run in runs if id(run.row) in fits]
        found.sort(key=SORTS[key], reverse=sort.startswith("-"))
        page = _number(request, "page", 1)
        shown = found[(page - 1) * EACH_PAGE : page * EACH_PAGE]

        def address(**changed: Any) -> str:
            values = {"q": words, "state": state, "sort": sort, "page": 1} | changed
            return "/?" + urlencode({name: value for name, value in values.items() if value not in ("", 1)})

        heads = [
            (title, address(sort=name if sort == f"-{name}" else f"-{name}"), _arrow(sort, name), name)
            for name, title in _TITLES.items()
        ]
        pages = range(1, -(-len(found) // EACH_PAGE) + 1)
        return self._show(
            "runs.html", request, runs=shown, found=len(found), total=len(runs), words=words, state=state, sort=sort,
            states=STATES, heads=heads, page=page, pages=[(number, address(page=number)) for number in pages],
        )  # fmt: skip

    def failures(self, request: Request) -> Response:
        """Failures that are alike, with the story of one."""
        return self._show("failures.html", request, groups=self.site.groups())

    def nights(self, request: Request) -> Response:
        """How things went over time."""
        nights = self.site.nights()[-NIGHTS_SHOWN:]
        drawn = charts(nights) if nights else []
        return self._show(
            "nights.html", request, nights=nights[::-1], charts=drawn, goes_on=self.site.night_goes_on()
        )

    def night(self, request: Request) -> Response:
        """One night."""
        nights = {night.name: night for night in self.site.nights()}
        night = nights.get(request.path_params["name"])
        if night is None:
            raise HTTPException(404, "there is no such nightly run")
        return self._show(
            "night.html", request, night=night, goes_on=not night.ended and self.site.night_goes_on()
        )

    # -- a run ---------------------------------------------------------------------------------------------------

    def _run(self, request: Request) -> Run:
        run = self.site.run(request.path_params["store"], request.path_params["name"])
        if run is None:
            raise HTTPException(404, "there is no such run; it may have been removed")
        return _contained(run)

    def run(self, request: Request) -> Response:
        """The verdict and all figures; of a run that goes on, how far it is."""
        run = self._run(request)
        if run.row.state == "running":
            lines = history.tail(run.directory)
            limit_s = _settings(run).get("time_limit_s", 0)
            response = self._show("running.html", request, run=run, lines=lines, limit_s=limit_s)
            response.headers["refresh"] = str(REFRESH_S)
            return response
        names = [
            (one.relative_to(run.directory).as_posix(), one.stat().st_size)
            for one in listing.files_of(run.directory)
        ]
        has_plot = unpack.stored(run.directory / files.PLOT).is_file()
        return self._show(
            "run.html", request, run=run, results=_results(run), files=names, has_plot=has_plot,
            faults_shown=FAULTS_SHOWN,
        )  # fmt: skip

    def report(self, request: Request) -> Response:
        """The page that a run has for itself."""
        run = self._run(request)
        try:
            text = self._page(run.directory, run.row)
        except (SplitbrainError, HistoryError) as error:
            raise HTTPException(404, str(error)) from None
        return HTMLResponse(
            text, headers={"content-security-policy": f"{REPORT_POLICY}; frame-ancestors 'none'"}
        )

    def history(self, request: Request) -> Response:
        """What clients asked and were told, a page at a time."""
        run = self._run(request)
        asked = request.query_params
        key, process = asked.get("key", ""), asked.get("process", "")
        try:
            page = history.page(run.directory, _number(request, "from", 0), key, process)
        except (OSError, HistoryError) as error:
            raise HTTPException(404, f"the history cannot be read: {error}") from None
        more = None
        if page.next is not None:
            more = "?" + urlencode({"from": page.next, "key": key, "process": process})
        return self._show(
            "history.html", request, run=run, lines=page.lines, more=more, key=key, process=process
        )

    def file(self, request: Request) -> Response:
        """A file as text; the picture as a picture."""
        run = self._run(request)
        wanted = request.path_params["file"]
        there = {one.relative_to(run.directory).as_posix(): one for one in listing.files_of(run.directory)}
        file = there.get(wanted) or there.get(wanted + files.PACKED)
        if file is None:
            raise HTTPException(404, "the run has no such file")
        kind = "image/svg+xml" if wanted == files.PLOT else "text/plain; charset=utf-8"
        policy = "default-src 'none'; style-src 'unsafe-inline'; sandbox"
        return StreamingResponse(_chunks(file), media_type=kind, headers={"content-security-policy": policy})

    def compare(self, request: Request) -> Response:
        """Two runs side by side."""
        chosen = request.query_params.getlist("run")
        runs = [run for path in chosen for run in self.site.runs() if run.path == path][:2]
        if len(runs) != 2:
            raise HTTPException(400, "choose two runs in the list")
        sides = [_facts(_contained(run)) for run in runs]
        names = dict.fromkeys(name for side in sides for name in side)
        rows = [(name, *(side.get(name, "") for side in sides)) for name in names]
        plots = [unpack.stored(run.directory / files.PLOT).is_file() for run in runs]
        return self._show(
            "compare.html",
            request,
            runs=runs,
            rows=rows,
            plots=plots,
            results=[_results(run) for run in runs],
        )


_TITLES = {
    "state": "Verdict", "started": "Started", "workload": "Workload", "seed": "Seed", "ops": "Operations",
    "faults": "Faults", "size": "Size",
}  # fmt: skip


_FIGURES = {
    "ops": "operations", "ok": "ok", "fail": "fail", "info": "info", "sim_seconds": "cluster time (s)",
    "wall_seconds": "wall time (s)", "faults": "faults injected",
}  # fmt: skip


def _contained(run: Run) -> Run:
    try:
        links.require_contained(run.directory)
    except SplitbrainError as error:
        raise HTTPException(403, str(error)) from None
    return run


def _arrow(sort: str, name: str) -> str:
    if sort.removeprefix("-") != name:
        return ""
    return "descending" if sort.startswith("-") else "ascending"


def _number(request: Request, name: str, least: int) -> int:
    try:
        return max(least, int(request.query_params.get(name, least)))
    except ValueError:
        raise HTTPException(400, f"{name} is not a number") from None


def _chunks(file: Path) -> Any:
    with unpack.open_lines(file) as opened:
        while chunk := opened.read(CHUNK_BYTES):
            yield chunk


def _results(run: Run) -> Results | None:
    """Return the results of a run; None if it has not finished, or they are damaged."""
    try:
        return upgraded(read_results(run.directory), run.directory)
    except ConfigError:
        return None


def _settings(run: Run) -> dict[str, Any]:
    """They stand at the head of the plan, which may go on for a million operations."""
    try:
        with unpack.open_lines(run.directory / files.PLAN) as plan:
            head = plan.read(CHUNK_BYTES).decode("utf-8", "replace")
        found = json.JSONDecoder().raw_decode(_CONFIG.split(head, maxsplit=1)[1])[0]
    except (OSError, HistoryError, ValueError, IndexError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def _facts(run: Run) -> dict[str, str]:
    """Settings and figures, for people to compare."""
    results = _results(run)
    facts: dict[str, Any] = {"verdict": run.row.state, "started": run.row.day, "what failed": run.row.why}
    if results is not None:
        facts |= {
            name: getattr(results, name)
            for name in ("ops", "ok", "fail", "info", "sim_seconds", "wall_seconds")
        }
        facts["faults injected"] = results.faults
        facts |= {f"latency {name} (ms)": value for name, value in results.latency_ms.items()}
        facts |= {f"check {name}": check.verdict for name, check in results.checks.items()}
    settings = {name: value for name, value in _settings(run).items() if value not in (None, [], {}, "")}
    return {name: _text(value) for name, value in (facts | settings).items()}


def _text(value: Any) -> str:
    if isinstance(value, Sequence) and not isinstance(value, str):
        return ", ".join(map(str, value))
    return str(value)
