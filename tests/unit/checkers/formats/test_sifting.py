"""The reader skips and counts rows that are no operations, and asks about anything that may matter."""

import io
import json
import re

import pytest

from splitbrain import HistoryError, check
from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.interpret import scanning, table
from splitbrain.checkers.interpret.joining import read_joined
from splitbrain.checkers.interpret.names import role_of
from splitbrain.checkers.judge.stream import check_stream
from tests.support.history_files import as_csv, as_json_lines

pytestmark = [
    pytest.mark.filterwarnings("ignore::splitbrain.checkers.WeakPassWarning"),
    pytest.mark.usefixtures("_both_readers"),
]
TWINS = pytest.mark.parametrize(("seen", "verdict"), [(2, "valid"), (1, "invalid")])
NAN = float("nan")


@pytest.fixture(params=["scanned", "parsed"])
def _both_readers(request, monkeypatch):
    if request.param == "parsed":
        monkeypatch.setattr(scanning, "scan", lambda *_: None)


def rows(*steps):
    return [
        {"client": 0, "op": f, "key": "x", "value": value, "start": 10 * n + 1, "end": 10 * n + 5}
        for n, (f, value) in enumerate(steps)
    ]


def overwrite(seen):
    return rows(("put", 1), ("put", 2), ("get", seen))


def events(*steps):
    return [
        {"process": 0, "type": kind, "f": f, "key": "x", "value": value}
        for f, *values in steps
        for kind, value in zip(("invoke", "ok"), values, strict=True)
    ]


def verdict_on(text, *fields, model=None):
    return check(io.StringIO(text), model, fields=fields)


def screen(verdict):
    return "\n".join(verdict.lines())


@TWINS
@pytest.mark.parametrize("indent", [None, 1])
def test_a_second_list_is_skipped(seen, verdict, indent):
    faults = [{"at": 3, "fault": "kill"}, {"at": 9, "fault": "start"}]
    found = verdict_on(json.dumps({"faults": faults, "nodes": ["a"], "ops": overwrite(seen)}, indent=indent))
    assert found.valid == verdict
    assert "2 entries of the list faults" in screen(found)


def test_a_message_names_the_line_in_the_list_of_operations():
    operations = overwrite(2)
    operations[1]["status"] = "meh"
    text = '{\n"faults": [\n{"at": 3}],\n"ops": [\n' + ",\n".join(map(json.dumps, operations)) + "]}"
    with pytest.raises(AmbiguousHistoryError, match="line 6 has the status"):
        verdict_on(text)


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_second_list_of_operations_is_a_question(is_nested):
    *writes, stale_read = overwrite(1)
    if is_nested:
        stale_read = [stale_read]
    with pytest.raises(AmbiguousHistoryError, match="the lists ops and checks may both hold operations"):
        verdict_on(json.dumps({"ops": writes, "checks": [stale_read]}))


@TWINS
@pytest.mark.parametrize("write", [as_json_lines, as_csv])
@pytest.mark.parametrize(
    "marker",
    [
        {"op": "kill-leader", "target": "n2", "start": 6, "end": 7},
        {"client": "nemesis", "op": "slow", "value": "n2", "start": 6, "end": 7},
        {"phase": "warm-up"},
        {"type": "nemesis", "action": "slow", "healthy": True},
        {"stage": "heal"},
    ],
)
def test_a_row_for_a_fault_or_a_phase_is_skipped(seen, verdict, write, marker):
    first, *others = overwrite(seen)
    found = verdict_on(write([first, marker, *others]))
    assert found.valid == verdict
    assert "1 row of faults or phases" in screen(found)


@pytest.mark.parametrize(
    "row",
    [
        {"client": 1, "op": "kill", "value": "n2", "start": 50, "end": 51},
        {"client": 1, "key": "x", "value": 1, "start": 50, "end": 51},
        {"op": "restart", "key": "x", "start": 50, "end": 51},
        {"op": "clear", "start": 50, "end": 51},
        {"start": 50, "end": 51},
    ],
)
def test_a_row_that_may_be_an_operation_is_not_skipped(row):
    with pytest.raises(HistoryError):
        verdict_on(as_json_lines([*overwrite(2), row]))


@TWINS
@pytest.mark.parametrize("write", [as_json_lines, as_csv])
@pytest.mark.parametrize(
    "row",
    [
        {"op": "read_after_restart", "value": 1, "start": 50, "end": 51},
        {"op": "restart_and_wipe", "start": 50, "end": 51},
        {"op": "restart", "state": 1, "start": 50, "end": 51},
        {"op": "final_read", "state": 1, "time": 50},
        {"op": "clear", "time": 50},
        {"type": "phase", "op": "verify", "value": 1, "start": 50, "end": 51},
        {"type": "nemesis", "op": "verify", "value": 1},
        {"client": "nemesis", "op": "corrupt", "key": "x", "value": 9},
        {"phase": "final", "x": 1},
        {"state_after_restart": 1},
        {"initial": 5},
        {"model": "fifo-queue", "seed": 4},
    ],
)
def test_a_row_that_may_hold_data_is_skipped_only_by_an_option(seen, verdict, write, row):
    text = write([*overwrite(seen), row])
    with pytest.raises(AmbiguousHistoryError, match="did or saw, add: --assume irrelevant-lines"):
        verdict_on(text)
    found = verdict_on(text, "assume=irrelevant-lines")
    assert found.valid == verdict
    assert "skipped 1 row with no operation" in screen(found)


@TWINS
def test_a_read_with_a_fault_in_its_name_is_offered_as_a_read(seen, verdict):
    final_read = {"op": "read_after_restart", "key": "x", "value": seen, "start": 50, "end": 51}
    text = as_json_lines([*overwrite(2), final_read])
    with pytest.raises(AmbiguousHistoryError, match="operations, add: --field f=op:read_after_restart=read"):
        verdict_on(text)
    assert verdict_on(text, "f=op:read_after_restart=read").valid == verdict


@pytest.mark.parametrize(
    ("row", "option"), [({"initial": 5}, "--initial 5"), ({"model": "fifo-queue"}, "--model fifo-queue")]
)
def test_a_row_of_settings_is_offered_as_options(row, option):
    with pytest.raises(AmbiguousHistoryError, match=f"settings, add: {option} --assume irrelevant-lines"):
        verdict_on(as_json_lines([row, *overwrite(2)]))


@TWINS
@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("reads", [[2, "get", "x", 1, 50, 51]]),
        ("reads", [{"client": 2, "read": 1, "start": 50, "end": 51}]),
        ("final_reads", [{"value": 1, "start": 50, "end": 51}]),
        ("final", [1]),
        ("final", {"reads": [{"value": 1}]}),
        ("phases", [{"name": "final", "state": 1}]),
        ("init", [{"name": "x", "value": 5}]),
        ("final_read", rows(("get", 1))[0]),
    ],
)
def test_a_second_list_that_may_hold_data_is_skipped_only_by_an_option(seen, verdict, name, content):
    text = json.dumps({"ops": overwrite(seen), name: content})
    with pytest.raises(AmbiguousHistoryError, match=f"did or saw, add: --field ignore={name}"):
        verdict_on(text)
    assert verdict_on(text, f"ignore={name}").valid == verdict


def test_a_second_list_is_a_question_in_joined_files_too(tmp_path):
    paths = [tmp_path / "a.json", tmp_path / "b.json"]
    for path, write in zip(paths, rows(("put", 1), ("put", 2)), strict=True):
        path.write_text(json.dumps({"ops": [write], "final": [1]}))
    with pytest.raises(AmbiguousHistoryError, match="the top-level field final could change the verdict"):
        read_joined(paths)


def test_a_list_of_initial_elements_is_offered_as_the_initial_value():
    with pytest.raises(AmbiguousHistoryError, match=r"add: --initial '\[5\]' --field ignore=initial_state"):
        verdict_on(json.dumps({"initial_state": [5], "ops": rows(("add", 6), ("read", [5, 6]))}))


def test_a_read_without_a_client_is_checked():
    stale_read = {"op": "get", "key": "x", "value": 1, "start": 50, "end": 51}
    assert verdict_on(as_json_lines([*overwrite(2), stale_read])).valid == "invalid"


@TWINS
def test_the_rows_of_a_client_that_injects_faults_are_skipped_by_an_option(seen, verdict):
    text = as_json_lines([*overwrite(seen), {"client": 9, "op": "kill", "value": "n2", "start": 6, "end": 7}])
    with pytest.raises(HistoryError, match="--field f=op:kill=ignore"):
        verdict_on(text)
    assert verdict_on(text, "f=op:kill=ignore").valid == verdict


@TWINS
@pytest.mark.parametrize("write", [as_json_lines, as_csv])
@pytest.mark.parametrize("sign", ["#", "//"])
def test_comments_are_skipped(seen, verdict, write, sign):
    *lines, last = write(overwrite(seen)).splitlines()
    found = verdict_on("\n".join([f"{sign} seed 7", *lines, f"{sign} healed", last, ""]))
    assert found.valid == verdict
    assert "skipped 2 lines of comments" in screen(found)


@TWINS
@pytest.mark.parametrize(
    ("separator", "comment"),
    [
        (",", '# fault,"kill'),
        (",", "# kill n1, n2, n3, n4"),
        (",", "# phase 2,,,,,"),
        (",", "#phase,,,,,"),
        (" ", "# kill the leader now"),
        (" ", "# then read the key again"),
    ],
)
def test_a_comment_hides_no_row_of_a_table(seen, verdict, separator, comment):
    lines = as_csv(overwrite(seen)).replace(",", separator).splitlines()
    found = verdict_on("".join(f"{comment}\n{line}\n" for line in lines))
    assert found.valid == verdict
    assert "skipped 4 lines of comments" in screen(found)


@TWINS
def test_a_line_with_all_cells_is_a_row_whatever_its_start(seen, verdict):
    text = f"key,op,value,start,end\na,1,1,0,1\na,0,1,2,3\n# g,1,1,4,5\n# g,1,2,6,7\n# g,0,{seen},8,9\n"
    assert verdict_on(text, "f=op:0=read,1=write").valid == verdict


def test_prose_with_as_many_cells_as_a_row_is_named():
    with pytest.raises(HistoryError, match="row 5"):
        verdict_on(as_csv(overwrite(2)) + "# a, b, c, d, e, f\n")


@pytest.mark.parametrize(("seen", "verdict"), [("b", "valid"), ("c", "invalid")])
def test_a_line_inside_a_quoted_cell_is_no_comment(seen, verdict):
    assert verdict_on(as_csv(rows(("put", "a\n# b\nz"), ("get", f"a\n# {seen}\nz")))).valid == verdict


@pytest.mark.parametrize(("seen", "verdict"), [(1, "valid"), ("", "invalid")])
def test_a_first_row_that_begins_like_a_comment_is_an_operation(seen, verdict):
    text = f"#a,put,1,10,20\nb,put,7,22,24\nb,get,7,25,28\n#a,get,{seen},50,60\n"
    assert verdict_on(text, "key=col1", "f=col2", "value=col3", "call=col4", "return=col5").valid == verdict


@TWINS
def test_a_stream_skips_comments(seen, verdict):
    lines = as_json_lines(events(("write", 1, 1), ("write", 2, 2), ("read", None, seen))).splitlines()
    text = "".join(f"# next\n{line}\n" for line in lines)
    found = check_stream(io.BytesIO(text.encode()), "history", "register", is_finite=True)
    assert found.valid == verdict
    assert "skipped 6 lines of comments" in screen(found)


def test_an_operation_is_no_comment_and_no_title():
    *writes, stale_read = as_json_lines(overwrite(1)).splitlines()
    with pytest.raises(HistoryError, match="line 3"):
        verdict_on("\n".join([*writes, f"# {stale_read}", ""]))
    header, *writes, stale_read = as_csv(overwrite(1)).splitlines()
    assert verdict_on("\n".join([header, *writes, f"#{stale_read}", ""])).valid == "invalid"
    with pytest.raises(HistoryError, match="row 1 is an operation above the header"):
        verdict_on("\n".join([stale_read, header, *writes, ""]))


@pytest.mark.parametrize("separator", [",", "\t", " "])
@pytest.mark.parametrize(("seen", "verdict"), [("a", "valid"), ("nil", "invalid")])
def test_the_first_row_of_a_table_without_a_header_is_an_operation(separator, seen, verdict):
    text = f"put a 1 2\nget {seen} 3 4\nput b 5 6\nget b 7 8\n".replace(" ", separator)
    fields = ["f=col1", "call=col3", "return=col4", "value=col2"]
    with pytest.raises(AmbiguousHistoryError, match=f"add: --field {' --field '.join(fields)}$"):
        verdict_on(text)
    assert verdict_on(text, *fields).valid == verdict


def test_a_further_space_shifts_no_cell():
    text = "op value start end\n" + "put a 1 2\n" * 30 + "get a 5 3 4\n"
    with pytest.raises(HistoryError, match="row 32 has 5 words"):
        verdict_on(text)


@pytest.mark.parametrize(
    ("name", "role"),
    [
        *(("input_val", "argument"), ("response_value", "result"), ("result_found", "found")),
        *(("t_invoke", "call"), ("op_end_ms", "return"), ("t_ns", "time"), ("op_key", "key")),
        *(("error_code", "error"), ("expected_value", "old"), ("cas_ok", "outcome")),
        *(
            ("key_value", None),
            ("result_key", None),
            ("host_key", None),
            ("request_start", None),
            ("t0", None),
        ),
    ],
)
def test_the_role_of_a_compound_name(name, role):
    assert role_of(name) == role


@pytest.mark.parametrize(("returned", "outcome"), [((2, 3), "valid"), ((1, 3), "question")])
def test_a_cas_with_a_flag_may_return_its_new_value_only_if_all_do(returned, outcome):
    operations = rows(("put", 1), ("cas", [1, 2]), ("cas", [2, 3]), ("get", 3))
    for swap, result in zip(operations[1:3], returned, strict=True):
        swap |= {"cas_ok": True, "result": result}
    try:
        found = verdict_on(as_json_lines(operations)).valid
    except AmbiguousHistoryError:
        found = "question"
    assert found == outcome


def test_an_unknown_field_below_our_header_is_a_question_unless_that_declares_it():
    steps = events(("write", 1, 1), ("read", None, 1))
    tenants = [step | {"tenant": tenant} for step, tenant in zip(steps, "aabb", strict=True)]
    header = {"splitbrain": "history", "version": 1, "model": "kv"}
    with pytest.raises(AmbiguousHistoryError, match='the field "tenant"'):
        verdict_on(as_json_lines([header, *tenants]))
    assert verdict_on(as_json_lines([header, *tenants]), "key=tenant").valid == "invalid"
    assert verdict_on(as_json_lines([header | {"fields": ["ignore=tenant"]}, *tenants])).valid == "valid"
    with pytest.raises(HistoryError, match="the header cannot declare 'ignore=value'"):
        verdict_on(as_json_lines([header | {"fields": ["ignore=value"]}, *tenants]))


def table_of(*steps):
    return "op,key,value,start,end\n" + "".join(
        f"{step},{2 * n},{2 * n + 1}\n" for n, step in enumerate(steps)
    )


@pytest.mark.parametrize(
    "text",
    [
        as_json_lines(rows(("put", 1.5), ("delete", None), ("get", NAN))),
        as_json_lines(events(("write", 1.5, 1.5), ("delete", None, None), ("read", None, NAN))),
        table_of("put,x,1.5", "get,x,1.5", "put,y,NaN", "get,y,"),
        table_of("put,x,1.5", "delete,x,", "get,x,NaN"),
    ],
)
def test_a_verdict_that_depends_on_nan_is_a_question(text):
    with pytest.raises(AmbiguousHistoryError, match="depends on the NaN"):
        verdict_on(text)
    assert verdict_on(text, "assume=nan-is-absent").valid == "valid"
    assert verdict_on(text, "assume=nan-is-a-value").valid == "invalid"


@pytest.mark.parametrize(
    ("steps", "likely"),
    [(("put,x,1", "delete,x,", "get,x,NaN"), "nan-is-absent"), (("put,x,NaN", "get,x,"), "nan-is-a-value")],
)
def test_nan_is_first_offered_as_a_value_only_if_it_is_written(steps, likely):
    with pytest.raises(AmbiguousHistoryError) as question:
        verdict_on(table_of(*steps))
    assert re.findall("--assume ([a-z-]+)", str(question.value))[0] == likely


def test_nan_needs_no_question_if_it_fills_all_empty_cells_or_changes_nothing():
    assert verdict_on(table_of("put,x,1.5", "delete,x,NaN", "get,x,NaN")).valid == "valid"
    assert verdict_on(as_json_lines(rows(("put", 1.5), ("delete", NAN), ("get", NAN)))).valid == "valid"
    assert verdict_on(table_of("put,x,1.5", "get,y,", "get,x,NaN")).valid == "invalid"
    assert verdict_on(table_of("put,x,1.5", "get,y,", "put,x,NaN", "get,x,NaN")).valid == "valid"


@pytest.mark.parametrize("f", ["add", "remove"])
def test_true_from_a_set_may_mean_that_it_changed(f):
    once = [("add", 1, True), ("remove", 1, True)]
    assert verdict_on(as_json_lines(events(*once, ("read", None, [])))).valid == "valid"
    twice = [once[0], (f, 1, True), once[1], ("read", None, [])]
    with pytest.raises(AmbiguousHistoryError, match="invalid with --model set-with-results"):
        verdict_on(as_json_lines(events(*twice)))


def test_a_wide_table_is_refused_before_its_rows_are_read(monkeypatch):
    monkeypatch.setattr(table, "rows_of", None)
    header = ",".join(["op", "value", "start", "end", *(f"c{number}" for number in range(300))])
    with pytest.raises(HistoryError, match="more than 256 different fields"):
        verdict_on(f"{header}\nput,1,1,2{',1' * 300}\n")


@pytest.mark.parametrize(
    ("error", "outcome"), [("eval:1: attempt to index a nil value", "valid"), ("got nil", "question")]
)
def test_a_null_variable_of_a_script_is_no_absent_key(error, outcome):
    steps = events(("write", 1, 1), ("read", None, 1), ("read", None, None))
    steps[-1] |= {"type": "fail", "error": error}
    try:
        found = verdict_on(as_json_lines(steps)).valid
    except AmbiguousHistoryError:
        found = "question"
    assert found == outcome


@pytest.mark.parametrize(
    ("outcome", "name"), [("info", "an unacknowledged write was seen and then undone"), ("ok", "lost write")]
)
def test_only_an_acknowledged_write_is_called_lost(outcome, name):
    steps = events(("write", 1, 1), ("write", 2, 2), ("read", None, 2), ("cas", [1, 3], [1, 3]))
    steps[2]["process"] = steps[3]["process"] = 1
    steps[3]["type"] = outcome
    assert verdict_on(as_json_lines(steps)).anomaly_names == (name,)


def lost_write(field):
    """Each operation has its own value in this field."""
    lines = events(("write", 1, 1), ("read", None, None))
    return [
        {name: cell for name, cell in line.items() if name != "key"} | {field: f"r{place // 2}"}
        for place, line in enumerate(lines)
    ]


@pytest.mark.parametrize("field", ["request_key", "op_key", "input_key"])
def test_a_compound_name_has_no_role_where_the_format_fixes_the_names(field):
    edn = "".join(
        "{"
        + " ".join(f":{name} {json.dumps(cell).replace('null', 'nil')}" for name, cell in line.items())
        + "}\n"
        for line in lost_write(field)
    )
    assert (
        verdict_on(re.sub('"(invoke|ok|read|write)"', r":\1", edn), model="etcd-register").valid == "invalid"
    )

    header = {"splitbrain": "history", "version": 1, "model": "etcd-register"}
    with pytest.raises(AmbiguousHistoryError, match=f"ignore={field}"):
        verdict_on(as_json_lines([header, *lost_write(field)]))
    header["fields"] = [f"ignore={field}"]
    assert verdict_on(as_json_lines([header, *lost_write(field)])).valid == "invalid"


def test_a_request_key_may_be_for_idempotency_in_any_file():
    with pytest.raises(AmbiguousHistoryError, match="ignore=request_key"):
        verdict_on(as_json_lines(lost_write("request_key")))
