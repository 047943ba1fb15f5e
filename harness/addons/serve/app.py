"""The Starlette application of `splitbrain serve`: routes, page handlers and security middleware.

`harness.addons.serve` lists the security rules. A `Site` supplies the data: the stored runs, each with a summary
(`Run.row`), and the reports of nightly runs (*nights*). A *store* is a directory of runs, which URLs identify by its
index. A run's files may be compressed; `unpack` finds and reads them in either form.
"""

from __future__ import annotations

import functools
import json
import math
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
from splitbrain.harness.addons.serve import history
from splitbrain.harness.addons.serve.site import NIGHTS_SHOWN, Run, Site
from splitbrain.harness.addons.serve.trends import charts
from splitbrain.harness.errors import ConfigError, SplitbrainError
from splitbrain.harness.report.archive import listing
from splitbrain.harness.report.archive.listing import STATES, shown_size
from splitbrain.harness.report.page import page_of
from splitbrain.harness.report.page.document import POLICY as REPORT_POLICY
from splitbrain.harness.run.checks.signature import describe
from splitbrain.harness.search.nightly import reports
from splitbrain.harness.store import files, links
from splitbrain.harness.store.results import Results, read_results
from splitbrain.nemesis.plan.descriptions import describe_proof

#: The default Content-Security-Policy.
POLICY = (
    "default-src 'none'; style-src 'self'; img-src 'self' data:; form-action 'self'; base-uri 'none'; "
    "frame-ancestors 'none'"
)
RUNS_PER_PAGE = 100
REPORTS_CACHED = 8
FAULTS_SHOWN = 200  # the most faults listed on a run's page
CHUNK_BYTES = 1 << 18
REFRESH_S = 3  # how often the page of a run in progress reloads
_CONFIG = re.compile(r'"config":\s*')  # precedes the settings in a plan file
#: The sort key of each column of the list of runs.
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
    """ASGI middleware that rejects requests for unknown hosts, and adds security headers to every response."""

    def __init__(self, app: ASGIApp, hosts: Collection[str]) -> None:
        self.app = app
        self.hosts = frozenset(host.casefold() for host in hosts)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass the request on if its Host header is allowed; otherwise respond with status 421."""
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                present = {name for name, _ in message["headers"]}
                defaults = {
                    b"content-security-policy": POLICY.encode(),
                    b"x-content-type-options": b"nosniff",
                    b"referrer-policy": b"no-referrer",
                    b"cache-control": b"no-store",
                }
                message["headers"] = [
                    *message["headers"],
                    *(header for header in defaults.items() if header[0] not in present),
                ]
            await send(message)

        host = dict(scope["headers"]).get(b"host", b"").decode("latin-1")
        if _host_of(host) in self.hosts:
            await self.app(scope, receive, send_with_headers)
            return
        refusal = PlainTextResponse(
            f"host {host!r} is not served here; open http://localhost, or allow it with --allow-host\n",
            421,
        )
        await refusal(scope, receive, send_with_headers)


def _host_of(header: str) -> str:
    try:
        return urlsplit(f"//{header}").hostname or ""
    except ValueError:
        return ""


def make_app(site: Site, hosts: Collection[str]) -> Guard:
    """Build the application for a site, accepting only requests for these hosts."""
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
    return Guard(Starlette(routes=routes, exception_handlers={HTTPException: pages.error_page}), hosts)


class _Pages:
    """The request handlers, one for each route."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.templates = Environment(
            loader=PackageLoader("splitbrain.harness.addons.serve"), autoescape=True, undefined=StrictUndefined,
            trim_blocks=True, lstrip_blocks=True,
        )  # fmt: skip
        self.templates.filters["size"] = shown_size
        self.templates.filters["failure"] = describe
        self.templates.filters["proof"] = describe_proof
        self.templates.filters["in_short"] = lambda story: "\n".join(reports.in_short(story.splitlines()))
        # Rendering a long history takes seconds. The row is part of the key, so a changed run misses the cache.
        self._cached_report = functools.lru_cache(REPORTS_CACHED)(lambda run_dir, _row: page_of(run_dir))

    def _render(self, name: str, request: Request, status: int = 200, **values: Any) -> Response:
        here = {"path": request.url.path, "folders": [str(folder) for folder in self.site.folders]}
        return HTMLResponse(printable(self.templates.get_template(name).render(here=here, **values)), status)

    def error_page(self, request: Request, error: Exception) -> Response:
        """Render the error page for an `HTTPException`."""
        assert isinstance(error, HTTPException), "it is registered for these"
        return self._render("error.html", request, error.status_code, why=error.detail)

    def style(self, _request: Request) -> Response:
        sheet = Path(__file__).with_name("static") / "style.css"
        return Response(sheet.read_bytes(), media_type="text/css", headers={"cache-control": "max-age=60"})

    # -- lists ---------------------------------------------------------------------------------------------------

    def runs(self, request: Request) -> Response:
        """Render the list of runs, searched, filtered, sorted and paginated."""
        params = request.query_params
        words, state = params.get("q", ""), params.get("state", "")
        sort = params.get("sort", "-started")  # a column's name, after a minus sign for descending order
        key = sort.removeprefix("-")
        if key not in SORTS:
            key, sort = "started", "-started"
        runs = self.site.runs()
        matching_ids = {
            id(row)
            for row in listing.matching((run.row for run in runs), words.split(), [state] if state else [])
        }
        matches = [run for run in runs if id(run.row) in matching_ids]
        matches.sort(key=SORTS[key], reverse=sort.startswith("-"))
        page = _int_param(request, "page", 1)
        shown = matches[(page - 1) * RUNS_PER_PAGE : page * RUNS_PER_PAGE]

        def list_url(**changed: Any) -> str:
            """Return the URL of this list with some query parameters changed."""
            values = {"q": words, "state": state, "sort": sort, "page": 1} | changed
            # Leave out the defaults: an empty filter, and page 1.
            return "/?" + urlencode({name: value for name, value in values.items() if value not in ("", 1)})

        # The heading of each column links to descending order, or to ascending if the list is already sorted so.
        columns = [
            (
                title,
                list_url(sort=name if sort == f"-{name}" else f"-{name}"),
                _sort_direction(sort, name),
                name,
            )
            for name, title in _COLUMN_TITLES.items()
        ]
        pages = range(1, math.ceil(len(matches) / RUNS_PER_PAGE) + 1)
        return self._render(
            "runs.html", request, runs=shown, found=len(matches), total=len(runs), words=words, state=state, sort=sort,
            states=STATES, heads=columns, page=page, pages=[(number, list_url(page=number)) for number in pages],
        )  # fmt: skip

    def failures(self, request: Request) -> Response:
        """Render the failures, in groups that failed in the same way (by signature), with a timeline for each."""
        return self._render("failures.html", request, groups=self.site.groups())

    def nights(self, request: Request) -> Response:
        """Render the list of nightly runs, with charts of their trends."""
        nights = self.site.nights()[-NIGHTS_SHOWN:]
        drawn = charts(nights) if nights else []
        return self._render(
            "nights.html", request, nights=nights[::-1], charts=drawn, goes_on=self.site.is_night_running()
        )

    def night(self, request: Request) -> Response:
        """Render one nightly run."""
        nights = {night.name: night for night in self.site.nights()}
        night = nights.get(request.path_params["name"])
        if night is None:
            raise HTTPException(404, "there is no such nightly run")
        return self._render(
            "night.html", request, night=night, goes_on=not night.ended and self.site.is_night_running()
        )

    # -- a run ---------------------------------------------------------------------------------------------------

    def _run(self, request: Request) -> Run:
        run = self.site.run(request.path_params["store"], request.path_params["name"])
        if run is None:
            raise HTTPException(404, "there is no such run; it may have been removed")
        return _require_contained(run)

    def run(self, request: Request) -> Response:
        """Render a run's verdict and statistics, or its progress if it is still running."""
        run = self._run(request)
        if run.row.state == "running":
            lines = history.tail(run.directory)
            limit_s = _settings(run).get("time_limit_s", 0)
            response = self._render("running.html", request, run=run, lines=lines, limit_s=limit_s)
            response.headers["refresh"] = str(REFRESH_S)
            return response
        names_and_sizes = [
            (path.relative_to(run.directory).as_posix(), path.stat().st_size)
            for path in listing.files_of(run.directory)
        ]
        has_plot = unpack.stored(run.directory / files.PLOT).is_file()
        return self._render(
            "run.html", request, run=run, results=_results(run), files=names_and_sizes, has_plot=has_plot,
            faults_shown=FAULTS_SHOWN, command=files.command,
        )  # fmt: skip

    def report(self, request: Request) -> Response:
        """Render the run's standalone HTML report."""
        run = self._run(request)
        try:
            text = self._cached_report(run.directory, run.row)
        except (SplitbrainError, HistoryError) as error:
            raise HTTPException(404, str(error)) from None
        return HTMLResponse(
            text, headers={"content-security-policy": f"{REPORT_POLICY}; frame-ancestors 'none'"}
        )

    def history(self, request: Request) -> Response:
        """Render one page of a run's history, optionally filtered by key and process."""
        run = self._run(request)
        params = request.query_params
        key, process = params.get("key", ""), params.get("process", "")
        try:
            page = history.page(run.directory, _int_param(request, "from", 0), key, process)
        except (OSError, HistoryError) as error:
            raise HTTPException(404, f"the history cannot be read: {error}") from None
        next_page_url = None
        if page.next is not None:
            next_page_url = "?" + urlencode({"from": page.next, "key": key, "process": process})
        return self._render(
            "history.html", request, run=run, lines=page.lines, more=next_page_url, key=key, process=process
        )

    def file(self, request: Request) -> Response:
        """Serve a file of a run as plain text, or the plot as a sandboxed SVG image."""
        run = self._run(request)
        wanted = request.path_params["file"]
        available = {
            path.relative_to(run.directory).as_posix(): path for path in listing.files_of(run.directory)
        }
        file = available.get(wanted) or available.get(wanted + files.PACKED)
        if file is None:
            raise HTTPException(404, "the run has no such file")
        media_type = "image/svg+xml" if wanted == files.PLOT else "text/plain; charset=utf-8"
        policy = "default-src 'none'; style-src 'unsafe-inline'; sandbox"
        return StreamingResponse(
            _chunks(file), media_type=media_type, headers={"content-security-policy": policy}
        )

    def compare(self, request: Request) -> Response:
        """Render two runs side by side."""
        chosen = request.query_params.getlist("run")
        runs = [run for path in chosen for run in self.site.runs() if run.path == path][:2]
        if len(runs) != 2:
            raise HTTPException(400, "choose two runs in the list")
        sides = [_facts(_require_contained(run)) for run in runs]
        names = dict.fromkeys(name for side in sides for name in side)
        rows = [(name, *(side.get(name, "") for side in sides)) for name in names]
        plots = [unpack.stored(run.directory / files.PLOT).is_file() for run in runs]
        return self._render(
            "compare.html",
            request,
            runs=runs,
            rows=rows,
            plots=plots,
            results=[_results(run) for run in runs],
        )


_COLUMN_TITLES = {
    "state": "Verdict", "started": "Started", "workload": "Workload", "seed": "Seed", "ops": "Operations",
    "faults": "Faults", "size": "Size",
}  # fmt: skip


def _require_contained(run: Run) -> Run:
    """Return the run, or respond with status 403 if it contains a link that leads outside its directory."""
    try:
        links.require_contained(run.directory)
    except SplitbrainError as error:
        raise HTTPException(403, str(error)) from None
    return run


def _sort_direction(sort: str, name: str) -> str:
    if sort.removeprefix("-") != name:
        return ""
    return "descending" if sort.startswith("-") else "ascending"


def _int_param(request: Request, name: str, minimum: int) -> int:
    """Return an integer query parameter; `minimum` is both its default and its lower limit."""
    try:
        return max(minimum, int(request.query_params.get(name, minimum)))
    except ValueError:
        raise HTTPException(400, f"{name} is not a number") from None


def _chunks(file: Path) -> Any:
    with unpack.open_lines(file) as opened:
        while chunk := opened.read(CHUNK_BYTES):
            yield chunk


def _results(run: Run) -> Results | None:
    """Return the results of a run; None if it has not finished, or they are damaged."""
    try:
        return read_results(run.directory)
    except ConfigError:
        return None


def _settings(run: Run) -> dict[str, Any]:
    """Return the run's settings, parsing only the start of its plan, which may hold a million operations."""
    try:
        with unpack.open_lines(run.directory / files.PLAN) as plan:
            head = plan.read(CHUNK_BYTES).decode("utf-8", "replace")
        from_settings_on = _CONFIG.split(head, maxsplit=1)[1]
        settings, _end = json.JSONDecoder().raw_decode(from_settings_on)  # ignores what follows the value
    except (OSError, HistoryError, ValueError, IndexError, RecursionError):
        return {}
    return settings if isinstance(settings, dict) else {}


def _facts(run: Run) -> dict[str, str]:
    """Return a run's statistics and settings as text, for the comparison page."""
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
