"use strict";
/* The interactive time axis of a report: faults, leaders, messages and client operations on one canvas.
 *
 * The data, `run`, comes from `harness.report.page.timeline.payload` as compressed JSON. Times are in microseconds.
 *   ops         a table of operations in order of start, one array per column; `i` is always a row of it. `call` is the
 *               start, `took` the latency (-1: never completed), and `from` the index of the invocation in the history.
 *               `key` indexes `keys`; `f`, `asked` (the argument), `answer`, `node` and `error` index `words`.
 *   marked      the invocation indexes of the operations that prove the failure
 *   names       the role by which a node is shown, if it has one
 *   clients     the number of clients, or 0 if unknown; `packed` may then give [process, lane] pairs
 *   clipped     whether indeterminate operations are drawn only at their start, to save lanes
 *   event       0, or the time between two events if the history has no times of its own
 *   faults      [kind, start, stop, description, colour]
 *   reigns      [node, start, stop, term] for each period of leadership
 *   downtimes   [node, start, stop, cause]
 *   versions    [node, start, version]
 *   messages    [sent, arrived, source, destination, type, body, is lost]
 *   wrong, cause, inevitable   the times of the failure and its cause, and the interval in which it became certain
 *
 * A failure opens on its proof: the filter then passes only the marked operations. Lanes that a filter empties are hidden.
 * A run that is `shrunk` opens on all its operations.
 *
 * A lane is the row of one client. Operations narrower than a pixel are drawn once per pixel and lane, unless a later
 * one has a worse outcome. Labels and messages are drawn only if there is room. This keeps long histories fast to draw.
 */
(async () => {
  const $ = (id) => document.getElementById(id);
  const dataElement = $("data");
  if (!dataElement || !window.DecompressionStream) return;
  const packed = Uint8Array.from(atob(JSON.parse(dataElement.textContent)), (c) => c.charCodeAt(0));
  const stream = new Blob([packed]).stream().pipeThrough(new DecompressionStream("deflate"));
  const run = await new Response(stream).json();
  const { ops, words, keys, nodes } = run;
  const count = ops.call.length;
  const end = Math.max(run.end, 1);
  const OUTCOMES = ["ok", "refused", "failed", "unknown"];
  const OUTCOME_TEXTS = ["ok", "fail: mismatch; no effect", "fail: no effect", "info: outcome unknown"];

  // -- lanes: a client keeps its lane when it continues as a new process --------------------------------------------
  const laneOfProcess = run.packed && new Map(run.packed);
  const clientOf = run.clients ? (p) => p % run.clients : laneOfProcess ? (p) => laneOfProcess.get(p) : (p) => p;
  const clients = [...new Set(ops.process.map(clientOf))].sort((a, b) => a - b);
  const laneOf = new Map(clients.map((c, n) => [c, n]));
  const lanes = clients.map(() => []);
  const longestInLane = clients.map(() => 0);
  const endTimes = new Float64Array(count);
  const marked = new Set(run.marked);
  for (let i = 0; i < count; i++) {
    const lane = laneOf.get(clientOf(ops.process[i]));
    lanes[lane].push(i);
    endTimes[i] = ops.took[i] < 0 ? end : ops.call[i] + ops.took[i];
    if (run.clipped && OUTCOMES[ops.outcome[i]] === "unknown") endTimes[i] = ops.call[i];
    else if (ops.took[i] >= 0) longestInLane[lane] = Math.max(longestInLane[lane], ops.took[i]);
  }
  const opsByKey = keys.map(() => []);
  for (let i = 0; i < count; i++) opsByKey[ops.key[i]].push(i);
  const matchesFilter = new Uint8Array(count).fill(1);
  const markedOps = [...Array(count).keys()].filter((i) => marked.has(ops.from[i]));
  const laneOfOp = (i) => laneOf.get(clientOf(ops.process[i]));
  let shownLanes = [];
  const messages = run.messages || [];

  // -- controls -----------------------------------------------------------------------------------------------------
  $("time").hidden = false;
  const tools = $("tools"), stage = $("stage"), selectionText = $("chosen");
  const make = (tag, into, fields) => into.appendChild(Object.assign(document.createElement(tag), fields));
  const button = (text, title, action) => make("button", tools, { type: "button", textContent: text, title, onclick: action });
  const unquote = (text) => text.replace(/^"(.*)"$/, "$1");
  const keyBox = make("input", tools, { id: "key", type: "search", placeholder: "all keys", title: "Filter by key" });
  keyBox.setAttribute("aria-label", "Filter by key");
  keyBox.setAttribute("list", "keys");
  const list = make("datalist", tools, { id: "keys" });
  keys.slice(0, 1000).forEach((key) => make("option", list, { value: unquote(key) }));
  const clientBox = make("select", tools, { id: "client", title: "Filter by process" });
  clientBox.setAttribute("aria-label", "Filter by process");
  make("option", clientBox, { value: "", textContent: "all processes" });
  clients.forEach((c, lane) => {
    const all = [...new Set(lanes[lane].map((i) => ops.process[i]))];
    make("option", clientBox, { value: c, textContent: `process ${all.slice(0, 4).join(", ")}${all.length > 4 ? ", \u2026" : ""}` });
  });
  const proofLabel = make("label", tools, { hidden: !markedOps.length });
  const proofBox = make("input", proofLabel, { id: "proof-only", type: "checkbox" });
  proofLabel.append(" only the proof");
  button("+", "zoom in", () => zoom(0.5));
  button("\u2212", "zoom out", () => zoom(2));
  button("show all", "Show the whole history", () => { showOnlyProof(false); setView(0, end); });
  if (markedOps.length || run.wrong) button("go to failure", "Show the counterexample", () => showFailure());
  const countLabel = make("span", tools, { id: "shown", className: "hint" });
  const canvas = make("canvas", stage, { id: "canvas", tabIndex: 0 });
  canvas.setAttribute("role", "application");
  canvas.setAttribute("aria-label", "Operations over time. Plus and minus zoom, arrows pan, N and P select an operation.");
  const tip = make("div", stage, { id: "tip", hidden: true });
  const ctx = canvas.getContext("2d");

  function filter() {
    const wanted = keyBox.value.trim(), client = clientBox.value;
    const key = wanted ? keys.findIndex((k) => k === wanted || unquote(k) === wanted) : -2; // -2: no filter; -1: no such key
    const matchingLanes = new Set();
    let matching = 0;
    for (let i = 0; i < count; i++) {
      const isChosen = (key === -2 || ops.key[i] === key) && (client === "" || clientOf(ops.process[i]) === +client);
      matchesFilter[i] = proofBox.checked ? marked.has(ops.from[i]) : isChosen;
      if (matchesFilter[i]) { matching++; matchingLanes.add(laneOfOp(i)); }
    }
    shownLanes = [...matchingLanes]; // a proof reads from the top, in order of time
    if (!proofBox.checked) shownLanes.sort((a, b) => a - b);
    height = clientsTop + LANE_HEIGHT * shownLanes.length + 4;
    countLabel.textContent = matching === count ? `${count} operations` : `${matching} of ${count} operations`;
    if (run.clipped) countLabel.textContent += "; indeterminate ones are drawn only where they begin";
    requestDraw();
  }
  function showOnlyProof(isWanted) {
    proofBox.checked = isWanted && markedOps.length > 0;
    if (proofBox.checked) keyBox.value = clientBox.value = "";
    filter();
  }
  keyBox.oninput = clientBox.onchange = () => showOnlyProof(false);
  proofBox.onchange = () => showOnlyProof(proofBox.checked);

  // -- layout and view: from the top, an overview of the whole run, the axis, faults, nodes and clients --------------
  const kinds = [...new Set(run.faults.map((f) => f[0]))];
  const OVERVIEW_HEIGHT = 26, AXIS_HEIGHT = 18, FAULT_HEIGHT = 16, NODE_HEIGHT = messages.length || run.versions.length ? 30 : 18, LANE_HEIGHT = 22, GAP = 8;
  const CHAR_WIDTH = 5.8; // the average, in pixels
  const MESSAGES_MAX = 1500; // with more in view, none is drawn
  const faultsTop = OVERVIEW_HEIGHT + AXIS_HEIGHT, nodesTop = faultsTop + FAULT_HEIGHT * kinds.length + GAP;
  const clientsTop = nodesTop + NODE_HEIGHT * nodes.length + GAP;
  const nodeY = (name) => nodesTop + NODE_HEIGHT * (nodes.indexOf(name) + 0.5);
  let width = 0, height = 0, plotLeft = 0, viewStart = 0, viewEnd = end, selected = -1, colours = {};
  const x = (t) => plotLeft + ((t - viewStart) / (viewEnd - viewStart)) * (width - plotLeft);
  const timeAt = (px) => viewStart + ((px - plotLeft) / (width - plotLeft)) * (viewEnd - viewStart);

  function setView(a, b) {
    const span = Math.min(end, Math.max(run.event ? 4 * run.event : 20, b - a));
    viewStart = Math.min(Math.max(0, a), end - span);
    viewEnd = viewStart + span;
    requestDraw();
  }
  const zoom = (by, px = (plotLeft + width) / 2) => {
    const at = timeAt(px), share = (px - plotLeft) / (width - plotLeft), span = (viewEnd - viewStart) * by;
    setView(at - span * share, at + span * (1 - share));
  };
  function showFailure() {
    showOnlyProof(!run.shrunk);
    const times = markedOps.flatMap((i) => [ops.call[i], Math.min(endTimes[i], ops.call[i] + 5e6)]);
    times.push(...[run.wrong, run.cause, ...(run.inevitable || [])].filter(Boolean));
    // A failure inside the nodes has no operations, so include the last few elections before it.
    if (!markedOps.length)
      times.push(...run.reigns.map((r) => r[1]).filter((t) => t <= run.wrong && t > run.wrong - 3e6).slice(-3));
    const a = Math.min(...times), b = Math.max(...times), room = Math.max((b - a) * 0.15, 2000);
    setView(a - room, b + room);
  }

  // -- drawing ------------------------------------------------------------------------------------------------------
  let pendingFrame = 0;
  const requestDraw = () => { pendingFrame ||= requestAnimationFrame(() => { pendingFrame = 0; draw(); }); };
  /** Return undefined for a value that was truncated. */
  const parseJson = (json) => { try { return JSON.parse(json); } catch { return undefined; } };
  /** The words are those of `describe_call` in `timeline/operations.py`. A box has no room for the key. */
  const describeStep = ([f, key, value], isDone) => {
    const text = JSON.stringify(value);
    if (f === "r") return `read ${key}${isDone ? ` \u2192 ${text}` : ""}`;
    return f === "w" ? `write ${key} = ${text}` : `${f} ${text} to ${key}`;
  };
  const operationText = (i, key = "") => {
    const f = words[ops.f[i]], argument = words[ops.asked[i]], answer = words[ops.answer[i]];
    const pair = f === "cas" && parseJson(argument), steps = f === "txn" && (parseJson(answer) || parseJson(argument));
    const call = key ? `${f} ${key}` : f, result = answer ? ` \u2192 ${answer}` : "";
    if (Array.isArray(pair) && pair.length === 2 && !answer)
      return `${call}${key && " from"} ${pair.map((item) => JSON.stringify(item)).join(" to ")}`;
    if (Array.isArray(steps) && steps.every((item) => Array.isArray(item) && item.length === 3))
      return steps.map((step) => describeStep(step, ops.outcome[i] === 0 && (!answer || parseJson(answer)))).join(", ") + (parseJson(answer) ? "" : result);
    if (key && argument && ["add", "append", "enqueue"].includes(f)) return `${f} ${argument} to ${key}${result}`;
    return call + (argument ? `${key && " ="} ${argument}` : "") + result;
  };
  const formatTime = (t, digits) => (run.event ? `event ${Math.round(t / run.event)}` : `${(t / 1e6).toFixed(digits)} s`);

  function draw() {
    const ratio = window.devicePixelRatio || 1;
    if (canvas.width !== Math.round(width * ratio) || canvas.height !== Math.round(height * ratio)) {
      canvas.width = Math.round(width * ratio);
      canvas.height = Math.round(height * ratio);
      canvas.style.height = `${height}px`;
    }
    ctx.setTransform(ratio, 0, 0, ratio, 0, 0);
    ctx.clearRect(0, 0, width, height);
    ctx.font = "11px system-ui, sans-serif";
    ctx.textBaseline = "middle";
    drawOverview();
    ctx.save();
    ctx.beginPath();
    ctx.rect(plotLeft, OVERVIEW_HEIGHT, width - plotLeft, height);
    ctx.clip();
    drawAxis();
    drawFaults();
    drawLeaders();
    drawDowntimes();
    drawMessages();
    drawLeaderLabels();
    drawVersions();
    drawOperations();
    if (run.inevitable) drawInevitable(...run.inevitable);
    if (run.wrong) drawLine(x(run.wrong), faultsTop, x(run.wrong), height, colours.mark, [3, 3]);
    ctx.restore();
    drawRowLabels();
    canvas.dataset.view = `${viewStart} ${viewEnd}`;
    canvas.dataset.lanes = shownLanes.length;
  }
  function drawLine(x1, y1, x2, y2, colour, dash = []) {
    ctx.strokeStyle = colour;
    ctx.setLineDash(dash);
    ctx.beginPath();
    ctx.moveTo(x1, y1);
    ctx.lineTo(x2, y2);
    ctx.stroke();
    ctx.setLineDash([]);
  }
  /** Mark the interval in which the failure went from rare to certain. */
  function drawInevitable(start, stop) {
    ctx.fillStyle = colours.link;
    ctx.globalAlpha = 0.12;
    ctx.fillRect(x(start), faultsTop, x(stop) - x(start), height);
    ctx.globalAlpha = 1;
    [start, stop].forEach((t) => drawLine(x(t), faultsTop, x(t), height, colours.link));
    drawLabel("certain from here", x(stop) + 4, clientsTop - GAP / 2, 120, colours.link);
  }
  function drawOverview() {
    const at = (t) => plotLeft + (t / end) * (width - plotLeft);
    ctx.fillStyle = colours.box;
    ctx.fillRect(plotLeft, 2, width - plotLeft, OVERVIEW_HEIGHT - 6);
    for (const [, start, stop, , shade] of run.faults) {
      ctx.fillStyle = shade;
      ctx.globalAlpha = 0.5;
      ctx.fillRect(at(start), 2, Math.max(1, at(stop) - at(start)), OVERVIEW_HEIGHT - 6);
    }
    ctx.globalAlpha = 1;
    ctx.fillStyle = colours.mark;
    markedOps.forEach((i) => ctx.fillRect(at(ops.call[i]) - 1, 2, 2, OVERVIEW_HEIGHT - 6));
    ctx.strokeStyle = colours.link;
    ctx.lineWidth = 2;
    ctx.strokeRect(at(viewStart) + 1, 2, Math.max(3, at(viewEnd) - at(viewStart) - 2), OVERVIEW_HEIGHT - 6);
    ctx.lineWidth = 1;
  }
  function drawAxis() {
    const wanted = Math.max(run.event, ((viewEnd - viewStart) / (width - plotLeft)) * 90), unit = 10 ** Math.floor(Math.log10(wanted));
    const step = [1, 2, 5, 10].map((n) => n * unit).find((n) => n >= wanted);
    const digits = Math.max(0, 6 - Math.floor(Math.log10(step) + 1e-9));
    for (let t = Math.ceil(viewStart / step) * step; t <= viewEnd; t += step) {
      drawLine(x(t), faultsTop - 3, x(t), height, colours.line);
      ctx.fillStyle = colours.soft;
      ctx.fillText(formatTime(t, digits), x(t) + 3, OVERVIEW_HEIGHT + AXIS_HEIGHT / 2);
    }
  }
  function drawFaults() {
    for (const [kind, start, stop, effect, shade] of run.faults) {
      if (stop < viewStart || start > viewEnd) continue;
      const a = Math.max(plotLeft, x(start)), barWidth = Math.max(1, Math.min(width, x(stop)) - a);
      ctx.fillStyle = shade;
      ctx.globalAlpha = 0.16;
      ctx.fillRect(a, nodesTop, barWidth, height);
      ctx.globalAlpha = 1;
      ctx.fillRect(a, faultsTop + FAULT_HEIGHT * kinds.indexOf(kind) + 1, barWidth, FAULT_HEIGHT - 2);
      if (barWidth > 60) drawLabel(effect, a + 4, faultsTop + FAULT_HEIGHT * (kinds.indexOf(kind) + 0.5), barWidth - 8, "#111111");
    }
  }
  function drawLeaders() {
    nodes.forEach((name) => drawLine(plotLeft, nodeY(name), width, nodeY(name), colours.line));
    ctx.fillStyle = colours.lead;
    for (const [node, start, stop, term] of run.reigns) {
      if (stop < viewStart || start > viewEnd) continue;
      const a = Math.max(plotLeft, x(start)), barWidth = Math.max(1.5, Math.min(width, x(stop)) - a);
      ctx.fillStyle = colours.lead;
      ctx.fillRect(a, nodeY(node) - 6, barWidth, 12);
    }
  }
  function drawDowntimes() {
    for (const [node, start, stop, cause] of run.downtimes) {
      if (stop < viewStart || start > viewEnd) continue;
      const a = Math.max(plotLeft, x(start)), barWidth = Math.max(1.5, Math.min(width, x(stop)) - a);
      ctx.fillStyle = cause === "crashed" ? colours.mark : colours.soft;
      ctx.fillRect(a, nodeY(node) - 6, barWidth, 12);
      if (barWidth > 40) drawLabel(cause, a + 4, nodeY(node), barWidth - 6, colours.paper);
    }
  }
  /** Label the bars of leaders. This follows drawMessages, so that no message covers a label. */
  function drawLeaderLabels() {
    for (const [node, start, stop, term] of run.reigns) {
      const a = Math.max(plotLeft, x(start)), barWidth = Math.min(width, x(stop)) - a;
      if (barWidth < 12) continue;
      const captions = term === null ? ["leader"] : [`leader, term ${term}`, `term ${term}`, `${term}`];
      const caption = captions.find((candidate) => candidate.length * CHAR_WIDTH + 6 <= barWidth) || "";
      ctx.fillStyle = colours.lead;
      ctx.fillRect(a, nodeY(node) - 6, Math.min(barWidth, caption.length * CHAR_WIDTH + 8), 12);
      drawLabel(caption, a + 4, nodeY(node), barWidth - 6, colours.paper);
    }
  }
  /** Label each node's row with its version, at each restart that changed it. */
  function drawVersions() {
    for (const [node, start, version] of run.versions) {
      const next = run.versions.find((v) => v[0] === node && v[1] > start), stop = next ? next[1] : end;
      if (stop < viewStart || start > viewEnd) continue;
      const a = Math.max(plotLeft, x(start));
      if (start > 0) drawLine(x(start), nodeY(node) - 16, x(start), nodeY(node) + 6, colours.ink);
      drawLabel(version, a + 4, nodeY(node) - 11, Math.min(width, x(stop)) - a - 6, colours.ink);
    }
  }
  function drawLabel(text, px, y, maxWidth, colour) {
    const fits = Math.floor(maxWidth / CHAR_WIDTH);
    if (fits < 2) return;
    ctx.fillStyle = colour;
    ctx.fillText(text.length <= fits ? text : `${text.slice(0, fits - 1)}\u2026`, px, y);
  }
  /** Return the position in a lane of the first completed operation that may overlap the view. */
  function firstVisible(lane) {
    const indexes = lanes[lane], since = viewStart - longestInLane[lane];
    let low = 0, high = indexes.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (ops.call[indexes[middle]] < since) low = middle + 1;
      else high = middle;
    }
    return low;
  }
  function drawOperations() {
    const SEVERITY = [0, 1, 3, 2]; // by outcome: ok, refused, failed, unknown
    shownLanes.forEach((lane, row) => {
      const indexes = lanes[lane], y = clientsTop + LANE_HEIGHT * row;
      let column = -1, worst = -1;
      const drawOperation = (i) => {
        const a = x(ops.call[i]), b = x(endTimes[i]), outcome = ops.outcome[i];
        if (b < plotLeft || a > width || !matchesFilter[i]) return;
        if (b - a < 1.5) {
          const pixel = Math.round(a);
          if (pixel === column && SEVERITY[outcome] <= worst) return;
          column = pixel;
          worst = SEVERITY[outcome];
        }
        const start = Math.max(plotLeft - 2, a), barWidth = Math.max(1, Math.min(width + 2, b) - start);
        ctx.fillStyle = colours[OUTCOMES[outcome]];
        ctx.globalAlpha = ops.took[i] < 0 ? 0.35 : 1;
        ctx.fillRect(start, y + 2, barWidth > 4 ? barWidth - 1 : barWidth, LANE_HEIGHT - 5);
        ctx.globalAlpha = 1;
        if (barWidth > 22) drawLabel(operationText(i), start + 3, y + LANE_HEIGHT / 2, barWidth - 6, colours.paper);
      };
      for (let n = firstVisible(lane); n < indexes.length && ops.call[indexes[n]] <= viewEnd; n++) drawOperation(indexes[n]);
      unfinishedInLane[lane].forEach((i) => ops.call[i] < viewStart - longestInLane[lane] && drawOperation(i));
    });
    for (const i of [...markedOps, ...(selected >= 0 ? [selected] : [])]) {
      if (!matchesFilter[i]) continue;
      const a = x(ops.call[i]), y = clientsTop + LANE_HEIGHT * shownLanes.indexOf(laneOfOp(i));
      const barWidth = Math.max(4, x(endTimes[i]) - a);
      ctx.strokeStyle = i === selected ? colours.ink : colours.mark;
      ctx.lineWidth = 2.5;
      ctx.strokeRect(a - 1, y + 1, barWidth + 1, LANE_HEIGHT - 3);
      ctx.lineWidth = 1;
      if (barWidth <= 22 && i !== selected) {
        const caption = operationText(i).slice(0, 24), room = ctx.measureText(caption).width + 5;
        const at = a + barWidth + 2 + room > width ? a - room - 2 : a + barWidth + 2;
        ctx.fillStyle = colours.paper;
        ctx.globalAlpha = 0.85;
        ctx.fillRect(at, y + 3, room, LANE_HEIGHT - 6);
        ctx.globalAlpha = 1;
        ctx.fillStyle = colours.ink;
        ctx.fillText(caption, at + 2, y + LANE_HEIGHT / 2);
      }
    }
  }
  const unfinishedInLane = lanes.map((indexes) => indexes.filter((i) => ops.took[i] < 0));
  const messagesInView = () => messages.filter((m) => Math.max(m[0], m[1]) >= viewStart && m[0] <= viewEnd);
  function drawMessages() {
    const visible = messagesInView();
    if (visible.length > MESSAGES_MAX) return;
    const opacity = visible.length > 150 ? 0.45 : 1;
    for (const m of visible) {
      const [sent, arrived, src, dst, , , lost] = m;
      const y1 = nodeY(src), y2 = nodeY(dst), share = lost ? 0.6 : 1;
      const x2 = x(sent) + (x(arrived) - x(sent)) * share, yEnd = y1 + (y2 - y1) * share;
      ctx.globalAlpha = lost ? 1 : opacity;
      drawLine(x(sent), y1, x2, yEnd, lost ? colours.mark : colours.soft, lost ? [4, 3] : []);
      ctx.fillStyle = lost ? colours.mark : colours.soft;
      if (lost) ctx.fillText("\u2715", x2 - 4, yEnd);
      else { ctx.beginPath(); ctx.arc(x2, yEnd, 2, 0, 7); ctx.fill(); }
    }
    ctx.globalAlpha = 1;
  }
  function drawRowLabels() {
    ctx.fillStyle = colours.paper;
    ctx.fillRect(0, 0, plotLeft, height);
    ctx.fillStyle = colours.ink;
    kinds.forEach((kind, n) => drawLabel(kind, 2, faultsTop + FAULT_HEIGHT * (n + 0.5), plotLeft - 6, colours.soft));
    nodes.forEach((name) => drawLabel(run.names[name] || name, 2, nodeY(name), plotLeft - 6, colours.ink));
    shownLanes.forEach((lane, n) => drawLabel(`process ${processesInView(lane).join(", ")}`, 2, clientsTop + LANE_HEIGHT * (n + 0.5), plotLeft - 6, colours.ink));
  }
  /** Return the processes that label a lane: those of its marked operations in view, or else of its first one in view. */
  function processesInView(lane) {
    const isHere = (i) => laneOfOp(i) === lane && endTimes[i] >= viewStart && ops.call[i] <= viewEnd;
    const ofFailure = [...new Set(markedOps.filter(isHere).map((i) => ops.process[i]))];
    if (ofFailure.length) return ofFailure;
    const indexes = lanes[lane];
    let n = Math.min(firstVisible(lane), indexes.length - 1);
    while (n < indexes.length - 1 && endTimes[indexes[n]] < viewStart) n++;
    return [ops.process[indexes[n]]];
  }

  // -- tooltips and selection ---------------------------------------------------------------------------------------
  function describe(i) {
    const key = keys[ops.key[i]], node = words[ops.node[i]], error = words[ops.error[i]];
    const latency = run.event ? "" : ` (${(ops.took[i] / 1000).toFixed(3)} ms)`;
    const completion = ops.took[i] < 0 ? "never returned" : `returned at ${formatTime(ops.call[i] + ops.took[i], 6)}${latency}`;
    const lines = [
      operationText(i, key && unquote(key)),
      `called at ${formatTime(ops.call[i], 6)}, ${completion}`,
      OUTCOME_TEXTS[ops.outcome[i]] + (error && error !== "mismatch" ? ` (${error})` : ""),
      `process ${ops.process[i]}${node ? `, via ${node}` : ""}, [${ops.from[i]}]`,
    ];
    const previous = key || keys.length === 1 ? previousOnKey(i) : -1;
    if (previous >= 0) lines.push(`previous on this key: ${operationText(previous).slice(0, 60)} (process ${ops.process[previous]})`);
    return lines.join("\n");
  }
  /** Of the successful operations on the same key that completed before this one began, return the last to begin; or -1. */
  function previousOnKey(i) {
    if (words[ops.f[i]] === "txn") return -1;
    const indexes = opsByKey[ops.key[i]];
    let low = 0, high = indexes.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (ops.call[indexes[middle]] < ops.call[i]) low = middle + 1;
      else high = middle;
    }
    for (let n = low - 1; n >= 0; n--) if (ops.outcome[indexes[n]] === 0 && endTimes[indexes[n]] < ops.call[i]) return indexes[n];
    return -1;
  }
  /** Return the tooltip for a point of the canvas, or "". */
  function describeAt(px, py) {
    const lane = shownLanes[Math.floor((py - clientsTop) / LANE_HEIGHT)], t = timeAt(px), tolerance = ((viewEnd - viewStart) / (width - plotLeft)) * 4;
    if (lane !== undefined) {
      let best = -1, distance = tolerance;
      const consider = (i) => {
        const d = Math.max(ops.call[i] - t, t - endTimes[i], 0);
        if (matchesFilter[i] && d <= distance && (best < 0 || d < distance || ops.call[i] > ops.call[best])) { best = i; distance = d; }
      };
      const indexes = lanes[lane];
      unfinishedInLane[lane].forEach(consider);
      for (let n = firstVisible(lane); n < indexes.length && ops.call[indexes[n]] <= t + tolerance; n++) consider(indexes[n]);
      return best < 0 ? "" : describe(best);
    }
    if (py >= nodesTop && py < clientsTop) {
      const message = nearestMessage(px, py);
      if (message) {
        const [sent, arrived, src, dst, kind, body, lost] = message;
        return `${src} to ${dst}: ${kind}\n${body}\nsent ${formatTime(sent, 6)}, ${lost ? "lost" : `arrived ${formatTime(arrived, 6)}`}`;
      }
      const node = nodes[Math.floor((py - nodesTop) / NODE_HEIGHT)];
      const down = run.downtimes.find((d) => d[0] === node && d[1] - tolerance <= t && t <= d[2] + tolerance);
      if (down) return `${node} is down (${down[3]})\n${formatTime(down[1], 3)} to ${formatTime(down[2], 3)}`;
      const reign = run.reigns.find((r) => r[0] === node && r[1] - tolerance <= t && t <= r[2] + tolerance);
      return reign ? `${node} is leader${reign[3] === null ? "" : ` in term ${reign[3]}`}\n${formatTime(reign[1], 3)} to ${formatTime(reign[2], 3)}` : "";
    }
    const kind = kinds[Math.floor((py - faultsTop) / FAULT_HEIGHT)];
    const fault = run.faults.find((f) => f[0] === kind && f[1] - tolerance <= t && t <= f[2] + tolerance);
    return fault ? `${fault[3]}\n${formatTime(fault[1], 3)} to ${formatTime(fault[2], 3)}` : "";
  }
  function nearestMessage(px, py) {
    const visible = messagesInView();
    let best = null, distance = 6;
    for (const m of visible.length > MESSAGES_MAX ? [] : visible) {
      const x1 = x(m[0]), y1 = nodeY(m[2]), dx = x(m[1]) - x1, dy = nodeY(m[3]) - y1;
      const s = Math.min(1, Math.max(0, ((px - x1) * dx + (py - y1) * dy) / (dx * dx + dy * dy || 1)));
      const d = Math.hypot(px - x1 - s * dx, py - y1 - s * dy);
      if (d < distance) { best = m; distance = d; }
    }
    return best;
  }
  function hover(event) {
    const box = canvas.getBoundingClientRect(), px = event.clientX - box.left, py = event.clientY - box.top;
    const caption = px > plotLeft && py > OVERVIEW_HEIGHT ? describeAt(px, py) : "";
    tip.hidden = !caption;
    tip.textContent = caption;
    tip.style.left = `${Math.min(px + 14, Math.max(0, width - tip.offsetWidth - 4))}px`;
    tip.style.top = `${py + 18}px`;
    return caption;
  }
  function select(i) {
    selected = i;
    if (!matchesFilter[i]) { keyBox.value = clientBox.value = ""; showOnlyProof(false); }
    selectionText.textContent = describe(i);
    if (endTimes[i] < viewStart || ops.call[i] > viewEnd) setView(ops.call[i] - (viewEnd - viewStart) / 2, ops.call[i] + (viewEnd - viewStart) / 2);
    requestDraw();
  }

  // -- pointers, wheel, keys ----------------------------------------------------------------------------------------
  const pointers = new Map();
  let moved = 0, isDraggingOverview = false;
  const pointerX = (event) => event.clientX - canvas.getBoundingClientRect().left;
  const centreViewAt = (px) => {
    const t = ((px - plotLeft) / (width - plotLeft)) * end, half = (viewEnd - viewStart) / 2;
    setView(t - half, t + half);
  };
  canvas.onpointerdown = (event) => {
    pointers.set(event.pointerId, pointerX(event));
    canvas.setPointerCapture(event.pointerId);
    moved = 0;
    isDraggingOverview = event.clientY - canvas.getBoundingClientRect().top < OVERVIEW_HEIGHT;
    if (isDraggingOverview) centreViewAt(pointerX(event));
  };
  canvas.onpointermove = (event) => {
    if (!pointers.has(event.pointerId)) { hover(event); return; }
    const previousX = pointers.get(event.pointerId), currentX = pointerX(event);
    moved += Math.abs(currentX - previousX);
    if (isDraggingOverview) centreViewAt(currentX);
    else if (pointers.size === 1) {
      const by = ((previousX - currentX) / (width - plotLeft)) * (viewEnd - viewStart);
      if (moved > 3) { setView(viewStart + by, viewEnd + by); tip.hidden = true; }
    } else {
      const otherX = [...pointers].find(([id]) => id !== event.pointerId)[1];
      if (Math.abs(currentX - otherX) > 8 && Math.abs(previousX - otherX) > 8)
        zoom(Math.abs(previousX - otherX) / Math.abs(currentX - otherX), (currentX + otherX) / 2);
    }
    pointers.set(event.pointerId, currentX);
  };
  canvas.onpointerup = canvas.onpointercancel = (event) => {
    pointers.delete(event.pointerId);
    if (moved <= 3 && !isDraggingOverview && event.type === "pointerup") selectionText.textContent = hover(event);
  };
  canvas.onpointerleave = () => { tip.hidden = true; };
  canvas.ondblclick = (event) => zoom(0.4, pointerX(event));
  canvas.addEventListener("wheel", (event) => {
    if (event.ctrlKey || event.metaKey || document.activeElement === canvas) {
      event.preventDefault();
      if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
        const by = (event.deltaX / width) * (viewEnd - viewStart);
        setView(viewStart + by, viewEnd + by);
      } else zoom(Math.exp(Math.max(-60, Math.min(60, event.deltaY)) * 0.006), pointerX(event));
    }
  }, { passive: false });
  canvas.onkeydown = (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const by = (viewEnd - viewStart) * 0.2;
    const next = (step) => {
      let i = selected < 0 ? ops.call.findIndex((t) => t >= viewStart) - (step > 0 ? 1 : 0) : selected;
      do i += step; while (i >= 0 && i < count && !matchesFilter[i]);
      if (i >= 0 && i < count) select(i);
    };
    const action = {
      "+": () => zoom(0.6), "=": () => zoom(0.6), "-": () => zoom(1.7), ArrowLeft: () => setView(viewStart - by, viewEnd - by),
      ArrowRight: () => setView(viewStart + by, viewEnd + by), Home: () => setView(0, end), n: () => next(1), p: () => next(-1),
      N: () => next(1), P: () => next(-1), Escape: () => { selected = -1; selectionText.textContent = ""; requestDraw(); },
    }[event.key];
    if (action) { event.preventDefault(); action(); }
  };
  const rowOfInvocation = new Map(ops.from.map((index, i) => [index, i]));
  document.querySelectorAll("a.op").forEach((link) => {
    link.onclick = () => {
      const i = rowOfInvocation.get(+link.dataset.op);
      if (i !== undefined) select(i);
    };
  });

  // -- size and colours ---------------------------------------------------------------------------------------------
  function readColours() {
    const style = getComputedStyle(document.documentElement);
    for (const name of ["paper", "ink", "soft", "line", "box", "link", "ok", "refused", "unknown", "failed", "mark", "lead"])
      colours[name] = style.getPropertyValue(`--${name}`).trim();
    requestDraw();
  }
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", readColours);
  new ResizeObserver(() => {
    width = stage.clientWidth;
    plotLeft = width < 600 ? 72 : 110;
    requestDraw();
  }).observe(stage);
  width = stage.clientWidth;
  plotLeft = width < 600 ? 72 : 110;
  readColours();
  filter();
  if (markedOps.length || run.wrong) showFailure();
  document.documentElement.dataset.ready = "yes";
})();

/* The search of the server logs shows the lines that contain every word. */
(() => {
  const search = document.querySelector("#logs input");
  if (!search) return;
  const all = document.querySelector("#logs details"), near = document.getElementById("near");
  search.hidden = false;
  search.addEventListener("input", () => {
    const words = search.value.toLowerCase().split(/\s+/).filter(Boolean);
    for (const row of all.querySelectorAll("tr")) {
      const text = row.textContent.toLowerCase();
      row.hidden = !words.every((word) => text.includes(word));
    }
    all.open = true;
    if (near) near.hidden = words.length > 0;
  });
})();
