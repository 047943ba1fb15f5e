"use strict";
/* The time axis of a run: faults, leaders, messages between nodes and operations of clients on one canvas.
 *
 * Data: `harness.page.timeline.payload`, packed. Times are microseconds of the run.
 * Levels of detail: an operation narrower than a pixel is drawn once a pixel and lane, the worst outcome first seen; texts
 * and messages appear where there is room for them. So a frame costs as much as there are pixels, not operations.
 */
(async () => {
  const $ = (id) => document.getElementById(id);
  const store = $("data");
  if (!store || !window.DecompressionStream) return;
  const packed = Uint8Array.from(atob(JSON.parse(store.textContent)), (c) => c.charCodeAt(0));
  const stream = new Blob([packed]).stream().pipeThrough(new DecompressionStream("deflate"));
  const run = await new Response(stream).json();
  const { ops, words, keys, nodes } = run;
  const count = ops.call.length;
  const end = Math.max(run.end, 1);
  const OUTCOMES = ["ok", "refused", "failed", "unknown"];
  const SAID = ["ok", "rejected: a condition was not met", "failed: it had no effect", "indeterminate: it may have taken effect"];

  // -- lanes: a client keeps its lane when it goes on as another process --------------------------------------------
  const shared = run.packed && new Map(run.packed);
  const clientOf = run.clients ? (p) => p % run.clients : shared ? (p) => shared.get(p) : (p) => p;
  const clients = [...new Set(ops.process.map(clientOf))].sort((a, b) => a - b);
  const laneOf = new Map(clients.map((c, n) => [c, n]));
  const lanes = clients.map(() => []);
  const longest = clients.map(() => 0);
  const until = new Float64Array(count);
  const marked = new Set(run.marked);
  for (let i = 0; i < count; i++) {
    const lane = laneOf.get(clientOf(ops.process[i]));
    lanes[lane].push(i);
    until[i] = ops.took[i] < 0 ? end : ops.call[i] + ops.took[i];
    if (run.clipped && OUTCOMES[ops.outcome[i]] === "unknown") until[i] = ops.call[i];
    else if (ops.took[i] >= 0) longest[lane] = Math.max(longest[lane], ops.took[i]);
  }
  const ofKey = keys.map(() => []);
  for (let i = 0; i < count; i++) ofKey[ops.key[i]].push(i);
  const match = new Uint8Array(count).fill(1);
  const special = [...Array(count).keys()].filter((i) => marked.has(ops.from[i]));
  const messages = run.messages || [];

  // -- controls -----------------------------------------------------------------------------------------------------
  $("time").hidden = false;
  const tools = $("tools"), stage = $("stage"), chosen = $("chosen");
  const make = (tag, into, fields) => into.appendChild(Object.assign(document.createElement(tag), fields));
  const button = (text, title, act) => make("button", tools, { type: "button", textContent: text, title, onclick: act });
  const plain = (text) => text.replace(/^"(.*)"$/, "$1");
  const keyBox = make("input", tools, { id: "key", type: "search", placeholder: "all keys", title: "Filter by key" });
  keyBox.setAttribute("aria-label", "Filter by key");
  keyBox.setAttribute("list", "keys");
  const list = make("datalist", tools, { id: "keys" });
  keys.slice(0, 1000).forEach((key) => make("option", list, { value: plain(key) }));
  const clientBox = make("select", tools, { id: "client", title: "Filter by process" });
  clientBox.setAttribute("aria-label", "Filter by process");
  make("option", clientBox, { value: "", textContent: "all processes" });
  clients.forEach((c, lane) => {
    const all = [...new Set(lanes[lane].map((i) => ops.process[i]))];
    make("option", clientBox, { value: c, textContent: `process ${all.slice(0, 4).join(", ")}${all.length > 4 ? ", \u2026" : ""}` });
  });
  button("+", "zoom in", () => zoom(0.5));
  button("\u2212", "zoom out", () => zoom(2));
  button("show all", "Show the whole history", () => show(0, end));
  if (special.length || run.wrong) button("go to failure", "Show the counterexample", () => showWrong());
  const shown = make("span", tools, { id: "shown", className: "hint" });
  const canvas = make("canvas", stage, { id: "canvas", tabIndex: 0 });
  canvas.setAttribute("role", "application");
  canvas.setAttribute("aria-label", "Operations over time. Plus and minus zoom, arrows pan, N and P select an operation.");
  const tip = make("div", stage, { id: "tip", hidden: true });
  const pen = canvas.getContext("2d");

  function filter() {
    const wanted = keyBox.value.trim(), client = clientBox.value;
    const key = wanted ? keys.findIndex((k) => k === wanted || plain(k) === wanted) : -2;
    let left = 0;
    for (let i = 0; i < count; i++) {
      match[i] = (key === -2 || ops.key[i] === key) && (client === "" || clientOf(ops.process[i]) === +client) ? 1 : 0;
      left += match[i];
    }
    shown.textContent = left === count ? `${count} operations` : `${left} of ${count} operations`;
    if (run.clipped) shown.textContent += "; indeterminate ones are drawn only where they begin";
    paint();
  }
  keyBox.oninput = clientBox.onchange = filter;

  // -- where things are ---------------------------------------------------------------------------------------------
  const kinds = [...new Set(run.faults.map((f) => f[0]))];
  const OVER = 26, AXIS = 18, FAULT = 16, NODE = messages.length || run.versions.length ? 30 : 18, LANE = 22, GAP = 8;
  const faultsTop = OVER + AXIS, nodesTop = faultsTop + FAULT * kinds.length + GAP;
  const clientsTop = nodesTop + NODE * nodes.length + GAP, height = clientsTop + LANE * lanes.length + 4;
  const nodeY = (name) => nodesTop + NODE * (nodes.indexOf(name) + 0.5);
  let width = 0, left = 0, from = 0, to = end, picked = -1, colours = {};
  const x = (t) => left + ((t - from) / (to - from)) * (width - left);
  const timeAt = (px) => from + ((px - left) / (width - left)) * (to - from);

  function show(a, b) {
    const span = Math.min(end, Math.max(run.event ? 4 * run.event : 20, b - a));
    from = Math.min(Math.max(0, a), end - span);
    to = from + span;
    paint();
  }
  const zoom = (by, px = (left + width) / 2) => {
    const at = timeAt(px), share = (px - left) / (width - left), span = (to - from) * by;
    show(at - span * share, at + span * (1 - share));
  };
  function showWrong() {
    const times = special.flatMap((i) => [ops.call[i], Math.min(until[i], ops.call[i] + 5e6)]);
    times.push(...[run.wrong, run.cause, ...(run.inevitable || [])].filter(Boolean));
    // What only the nodes did wrong began with the leaders before.
    if (!special.length)
      times.push(...run.reigns.map((r) => r[1]).filter((t) => t <= run.wrong && t > run.wrong - 3e6).slice(-3));
    const a = Math.min(...times), b = Math.max(...times), room = Math.max((b - a) * 0.15, 2000);
    show(a - room, b + room);
  }

  // -- drawing ------------------------------------------------------------------------------------------------------
  let asked = 0;
  const paint = () => { asked ||= requestAnimationFrame(() => { asked = 0; draw(); }); };
  const brief = (i) => text(i).replace(/"/g, "");
  /** A value that was cut short is none. */
  const value = (json) => { try { return JSON.parse(json); } catch { return undefined; } };
  const step = ([f, key, what]) => `${f} ${key}${what === null ? "" : ` ${JSON.stringify(what)}`}`;
  const text = (i) => {
    const f = words[ops.f[i]], asks = words[ops.asked[i]], answer = words[ops.answer[i]];
    const pair = f === "cas" && value(asks), steps = f === "txn" && (value(answer) || value(asks));
    if (Array.isArray(pair) && pair.length === 2 && !answer) return `cas ${pair.map((one) => JSON.stringify(one)).join(" to ")}`;
    if (Array.isArray(steps) && steps.every((one) => Array.isArray(one) && one.length === 3))
      return steps.map(step).join(", ") + (answer && !value(answer) ? ` \u2192 ${answer}` : "");
    return f + (asks ? ` ${asks}` : "") + (answer ? ` \u2192 ${answer}` : "");
  };
  const seconds = (t, digits) => (run.event ? `event ${Math.round(t / run.event)}` : `${(t / 1e6).toFixed(digits)} s`);

  function draw() {
    const ratio = window.devicePixelRatio || 1;
    if (canvas.width !== Math.round(width * ratio)) {
      canvas.width = Math.round(width * ratio);
      canvas.height = Math.round(height * ratio);
      canvas.style.height = `${height}px`;
    }
    pen.setTransform(ratio, 0, 0, ratio, 0, 0);
    pen.clearRect(0, 0, width, height);
    pen.font = "11px system-ui, sans-serif";
    pen.textBaseline = "middle";
    overview();
    pen.save();
    pen.beginPath();
    pen.rect(left, OVER, width - left, height);
    pen.clip();
    axis();
    faults();
    leaders();
    downtimes();
    wires();
    reigns();
    versions();
    operations();
    if (run.inevitable) inevitable(...run.inevitable);
    if (run.wrong) line(x(run.wrong), faultsTop, x(run.wrong), height, colours.mark, [3, 3]);
    pen.restore();
    labels();
    canvas.dataset.view = `${from} ${to}`;
  }
  function line(x1, y1, x2, y2, colour, dash = []) {
    pen.strokeStyle = colour;
    pen.setLineDash(dash);
    pen.beginPath();
    pen.moveTo(x1, y1);
    pen.lineTo(x2, y2);
    pen.stroke();
    pen.setLineDash([]);
  }
  /** Mark the interval in which the failure went from rare to certain. */
  function inevitable(start, stop) {
    pen.fillStyle = colours.link;
    pen.globalAlpha = 0.12;
    pen.fillRect(x(start), faultsTop, x(stop) - x(start), height);
    pen.globalAlpha = 1;
    [start, stop].forEach((t) => line(x(t), faultsTop, x(t), height, colours.link));
    label("certain from here", x(stop) + 4, clientsTop - GAP / 2, 120, colours.link);
  }
  function overview() {
    const at = (t) => left + (t / end) * (width - left);
    pen.fillStyle = colours.box;
    pen.fillRect(left, 2, width - left, OVER - 6);
    for (const [, start, stop, , shade] of run.faults) {
      pen.fillStyle = shade;
      pen.globalAlpha = 0.5;
      pen.fillRect(at(start), 2, Math.max(1, at(stop) - at(start)), OVER - 6);
    }
    pen.globalAlpha = 1;
    pen.fillStyle = colours.mark;
    special.forEach((i) => pen.fillRect(at(ops.call[i]) - 1, 2, 2, OVER - 6));
    pen.strokeStyle = colours.link;
    pen.lineWidth = 2;
    pen.strokeRect(at(from) + 1, 2, Math.max(3, at(to) - at(from) - 2), OVER - 6);
    pen.lineWidth = 1;
  }
  function axis() {
    const wanted = Math.max(run.event, ((to - from) / (width - left)) * 90), unit = 10 ** Math.floor(Math.log10(wanted));
    const step = [1, 2, 5, 10].map((n) => n * unit).find((n) => n >= wanted);
    const digits = Math.max(0, 6 - Math.floor(Math.log10(step) + 1e-9));
    for (let t = Math.ceil(from / step) * step; t <= to; t += step) {
      line(x(t), faultsTop - 3, x(t), height, colours.line);
      pen.fillStyle = colours.soft;
      pen.fillText(seconds(t, digits), x(t) + 3, OVER + AXIS / 2);
    }
  }
  function faults() {
    for (const [kind, start, stop, effect, shade] of run.faults) {
      if (stop < from || start > to) continue;
      const a = Math.max(left, x(start)), wide = Math.max(1, Math.min(width, x(stop)) - a);
      pen.fillStyle = shade;
      pen.globalAlpha = 0.16;
      pen.fillRect(a, nodesTop, wide, height);
      pen.globalAlpha = 1;
      pen.fillRect(a, faultsTop + FAULT * kinds.indexOf(kind) + 1, wide, FAULT - 2);
      if (wide > 60) label(effect, a + 4, faultsTop + FAULT * (kinds.indexOf(kind) + 0.5), wide - 8, "#111111");
    }
  }
  function leaders() {
    nodes.forEach((name) => line(left, nodeY(name), width, nodeY(name), colours.line));
    pen.fillStyle = colours.lead;
    for (const [node, start, stop, term] of run.reigns) {
      if (stop < from || start > to) continue;
      const a = Math.max(left, x(start)), wide = Math.max(1.5, Math.min(width, x(stop)) - a);
      pen.fillStyle = colours.lead;
      pen.fillRect(a, nodeY(node) - 6, wide, 12);
    }
  }
  function downtimes() {
    for (const [node, start, stop, cause] of run.downtimes) {
      if (stop < from || start > to) continue;
      const a = Math.max(left, x(start)), wide = Math.max(1.5, Math.min(width, x(stop)) - a);
      pen.fillStyle = cause === "crashed" ? colours.mark : colours.soft;
      pen.fillRect(a, nodeY(node) - 6, wide, 12);
      if (wide > 40) label(cause, a + 4, nodeY(node), wide - 6, colours.paper);
    }
  }
  /** What the bars say, on top of the messages. */
  function reigns() {
    for (const [node, start, stop, term] of run.reigns) {
      const a = Math.max(left, x(start)), wide = Math.min(width, x(stop)) - a;
      if (wide < 12) continue;
      const forms = term === null ? ["leader"] : [`leader, term ${term}`, `term ${term}`, `${term}`];
      const said = forms.find((one) => one.length * 5.8 + 6 <= wide) || "";
      pen.fillStyle = colours.lead;
      pen.fillRect(a, nodeY(node) - 6, Math.min(wide, said.length * 5.8 + 8), 12);
      label(said, a + 4, nodeY(node), wide - 6, colours.paper);
    }
  }
  /** The version of each node, above its line, from each start at which it changed. */
  function versions() {
    for (const [node, start, version] of run.versions) {
      const next = run.versions.find((v) => v[0] === node && v[1] > start), stop = next ? next[1] : end;
      if (stop < from || start > to) continue;
      const a = Math.max(left, x(start));
      if (start > 0) line(x(start), nodeY(node) - 16, x(start), nodeY(node) + 6, colours.ink);
      label(version, a + 4, nodeY(node) - 11, Math.min(width, x(stop)) - a - 6, colours.ink);
    }
  }
  function label(what, at, y, room, colour) {
    const fits = Math.floor(room / 5.8);
    if (fits < 2) return;
    pen.fillStyle = colour;
    pen.fillText(what.length <= fits ? what : `${what.slice(0, fits - 1)}\u2026`, at, y);
  }
  /** The place in a lane of the first operation that can reach into the view. */
  function first(lane) {
    const mine = lanes[lane], since = from - longest[lane];
    let low = 0, high = mine.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (ops.call[mine[middle]] < since) low = middle + 1;
      else high = middle;
    }
    return low;
  }
  function operations() {
    const SEVERE = [0, 1, 3, 2];
    lanes.forEach((mine, lane) => {
      const y = clientsTop + LANE * lane;
      let column = -1, worst = -1;
      const one = (i) => {
        const a = x(ops.call[i]), b = x(until[i]), outcome = ops.outcome[i];
        if (b < left || a > width || !match[i]) return;
        if (b - a < 1.5) {
          const pixel = Math.round(a);
          if (pixel === column && SEVERE[outcome] <= worst) return;
          column = pixel;
          worst = SEVERE[outcome];
        }
        const start = Math.max(left - 2, a), wide = Math.max(1, Math.min(width + 2, b) - start);
        pen.fillStyle = colours[OUTCOMES[outcome]];
        pen.globalAlpha = ops.took[i] < 0 ? 0.35 : 1;
        pen.fillRect(start, y + 2, wide > 4 ? wide - 1 : wide, LANE - 5);
        pen.globalAlpha = 1;
        if (wide > 22) label(brief(i), start + 3, y + LANE / 2, wide - 6, colours.paper);
      };
      for (let n = first(lane); n < mine.length && ops.call[mine[n]] <= to; n++) one(mine[n]);
      open[lane].forEach((i) => ops.call[i] < from - longest[lane] && one(i));
    });
    for (const i of [...special, ...(picked >= 0 ? [picked] : [])]) {
      const a = x(ops.call[i]), y = clientsTop + LANE * laneOf.get(clientOf(ops.process[i]));
      const wide = Math.max(4, x(until[i]) - a);
      pen.strokeStyle = i === picked ? colours.ink : colours.mark;
      pen.lineWidth = 2.5;
      pen.strokeRect(a - 1, y + 1, wide + 1, LANE - 3);
      pen.lineWidth = 1;
      if (wide <= 22 && i !== picked) {
        const said = brief(i).slice(0, 24), room = pen.measureText(said).width + 5;
        const at = a + wide + 2 + room > width ? a - room - 2 : a + wide + 2;
        pen.fillStyle = colours.paper;
        pen.globalAlpha = 0.85;
        pen.fillRect(at, y + 3, room, LANE - 6);
        pen.globalAlpha = 1;
        pen.fillStyle = colours.ink;
        pen.fillText(said, at + 2, y + LANE / 2);
      }
    }
  }
  const open = lanes.map((mine) => mine.filter((i) => ops.took[i] < 0));
  const wiresIn = () => messages.filter((m) => Math.max(m[0], m[1]) >= from && m[0] <= to);
  function wires() {
    const seen = wiresIn();
    if (seen.length > 1500) return;
    const faint = seen.length > 150 ? 0.45 : 1;
    for (const m of seen) {
      const [sent, arrived, src, dst, , , lost] = m;
      const y1 = nodeY(src), y2 = nodeY(dst), share = lost ? 0.6 : 1;
      const x2 = x(sent) + (x(arrived) - x(sent)) * share, yEnd = y1 + (y2 - y1) * share;
      pen.globalAlpha = lost ? 1 : faint;
      line(x(sent), y1, x2, yEnd, lost ? colours.mark : colours.soft, lost ? [4, 3] : []);
      pen.fillStyle = lost ? colours.mark : colours.soft;
      if (lost) pen.fillText("\u2715", x2 - 4, yEnd);
      else { pen.beginPath(); pen.arc(x2, yEnd, 2, 0, 7); pen.fill(); }
    }
    pen.globalAlpha = 1;
  }
  function labels() {
    pen.fillStyle = colours.paper;
    pen.fillRect(0, 0, left, height);
    pen.fillStyle = colours.ink;
    kinds.forEach((kind, n) => label(kind, 2, faultsTop + FAULT * (n + 0.5), left - 6, colours.soft));
    nodes.forEach((name) => label(name, 2, nodeY(name), left - 6, colours.ink));
    lanes.forEach((_, n) => label(`process ${processesInView(n).join(", ")}`, 2, clientsTop + LANE * (n + 0.5), left - 6, colours.ink));
  }
  /** The processes that name a lane: those of its marked operations in view, or else that of its first one in view. */
  function processesInView(lane) {
    const isHere = (i) => laneOf.get(clientOf(ops.process[i])) === lane && until[i] >= from && ops.call[i] <= to;
    const ofFailure = [...new Set(special.filter(isHere).map((i) => ops.process[i]))];
    if (ofFailure.length) return ofFailure;
    const mine = lanes[lane];
    let n = Math.min(first(lane), mine.length - 1);
    while (n < mine.length - 1 && until[mine[n]] < from) n++;
    return [ops.process[mine[n]]];
  }

  // -- telling about one thing --------------------------------------------------------------------------------------
  function describe(i) {
    const key = keys[ops.key[i]], node = words[ops.node[i]], error = words[ops.error[i]];
    const latency = run.event ? "" : ` (${(ops.took[i] / 1000).toFixed(3)} ms)`;
    const back = ops.took[i] < 0 ? "never returned" : `returned at ${seconds(ops.call[i] + ops.took[i], 6)}${latency}`;
    const lines = [
      `${text(i)}${key ? ` on key ${plain(key)}` : ""}`,
      `called at ${seconds(ops.call[i], 6)}, ${back}`,
      SAID[ops.outcome[i]] + (error && error !== "mismatch" ? ` (${error})` : ""),
      `process ${ops.process[i]}${node ? `, via ${node}` : ""}, [${ops.from[i]}]`,
    ];
    const last = key || keys.length === 1 ? seenBefore(i) : -1;
    if (last >= 0) lines.push(`previous on this key: ${brief(last).slice(0, 60)} (process ${ops.process[last]})`);
    return lines.join("\n");
  }
  /** What was known of the object: of the answers that were there before the call, the one that was asked for last. */
  function seenBefore(i) {
    if (words[ops.f[i]] === "txn") return -1;
    const mine = ofKey[ops.key[i]];
    let low = 0, high = mine.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (ops.call[mine[middle]] < ops.call[i]) low = middle + 1;
      else high = middle;
    }
    for (let n = low - 1; n >= 0; n--) if (ops.outcome[mine[n]] === 0 && until[mine[n]] < ops.call[i]) return mine[n];
    return -1;
  }
  function under(px, py) {
    const lane = Math.floor((py - clientsTop) / LANE), t = timeAt(px), near = ((to - from) / (width - left)) * 4;
    if (lane >= 0 && lane < lanes.length) {
      let best = -1, distance = near;
      const look = (i) => {
        const d = Math.max(ops.call[i] - t, t - until[i], 0);
        if (match[i] && d <= distance && (best < 0 || d < distance || ops.call[i] > ops.call[best])) { best = i; distance = d; }
      };
      const mine = lanes[lane];
      open[lane].forEach(look);
      for (let n = first(lane); n < mine.length && ops.call[mine[n]] <= t + near; n++) look(mine[n]);
      return best < 0 ? "" : describe(best);
    }
    if (py >= nodesTop && py < clientsTop) {
      const wire = nearest(px, py);
      if (wire) {
        const [sent, arrived, src, dst, kind, what, lost] = wire;
        return `${src} to ${dst}: ${kind}\n${what}\nsent ${seconds(sent, 6)}, ${lost ? "lost" : `arrived ${seconds(arrived, 6)}`}`;
      }
      const node = nodes[Math.floor((py - nodesTop) / NODE)];
      const down = run.downtimes.find((d) => d[0] === node && d[1] - near <= t && t <= d[2] + near);
      if (down) return `${node} is down (${down[3]})\n${seconds(down[1], 3)} to ${seconds(down[2], 3)}`;
      const reign = run.reigns.find((r) => r[0] === node && r[1] - near <= t && t <= r[2] + near);
      return reign ? `${node} is leader${reign[3] === null ? "" : ` in term ${reign[3]}`}\n${seconds(reign[1], 3)} to ${seconds(reign[2], 3)}` : "";
    }
    const kind = kinds[Math.floor((py - faultsTop) / FAULT)];
    const fault = run.faults.find((f) => f[0] === kind && f[1] - near <= t && t <= f[2] + near);
    return fault ? `${fault[3]}\n${seconds(fault[1], 3)} to ${seconds(fault[2], 3)}` : "";
  }
  function nearest(px, py) {
    const seen = wiresIn();
    let best = null, distance = 6;
    for (const m of seen.length > 1500 ? [] : seen) {
      const x1 = x(m[0]), y1 = nodeY(m[2]), dx = x(m[1]) - x1, dy = nodeY(m[3]) - y1;
      const s = Math.min(1, Math.max(0, ((px - x1) * dx + (py - y1) * dy) / (dx * dx + dy * dy || 1)));
      const d = Math.hypot(px - x1 - s * dx, py - y1 - s * dy);
      if (d < distance) { best = m; distance = d; }
    }
    return best;
  }
  function hover(event) {
    const box = canvas.getBoundingClientRect(), px = event.clientX - box.left, py = event.clientY - box.top;
    const said = px > left && py > OVER ? under(px, py) : "";
    tip.hidden = !said;
    tip.textContent = said;
    tip.style.left = `${Math.min(px + 14, Math.max(0, width - tip.offsetWidth - 4))}px`;
    tip.style.top = `${py + 18}px`;
    return said;
  }
  function pick(i) {
    picked = i;
    chosen.textContent = describe(i);
    if (until[i] < from || ops.call[i] > to) show(ops.call[i] - (to - from) / 2, ops.call[i] + (to - from) / 2);
    paint();
  }

  // -- pointers, wheel, keys ----------------------------------------------------------------------------------------
  const down = new Map();
  let moved = 0, brushing = false;
  const place = (event) => event.clientX - canvas.getBoundingClientRect().left;
  const brush = (px) => {
    const t = ((px - left) / (width - left)) * end, half = (to - from) / 2;
    show(t - half, t + half);
  };
  canvas.onpointerdown = (event) => {
    down.set(event.pointerId, place(event));
    canvas.setPointerCapture(event.pointerId);
    moved = 0;
    brushing = event.clientY - canvas.getBoundingClientRect().top < OVER;
    if (brushing) brush(place(event));
  };
  canvas.onpointermove = (event) => {
    if (!down.has(event.pointerId)) { hover(event); return; }
    const before = down.get(event.pointerId), now = place(event);
    moved += Math.abs(now - before);
    if (brushing) brush(now);
    else if (down.size === 1) {
      const by = ((before - now) / (width - left)) * (to - from);
      if (moved > 3) { show(from + by, to + by); tip.hidden = true; }
    } else {
      const other = [...down].find(([id]) => id !== event.pointerId)[1];
      if (Math.abs(now - other) > 8 && Math.abs(before - other) > 8)
        zoom(Math.abs(before - other) / Math.abs(now - other), (now + other) / 2);
    }
    down.set(event.pointerId, now);
  };
  canvas.onpointerup = canvas.onpointercancel = (event) => {
    down.delete(event.pointerId);
    if (moved <= 3 && !brushing && event.type === "pointerup") chosen.textContent = hover(event);
  };
  canvas.onpointerleave = () => { tip.hidden = true; };
  canvas.ondblclick = (event) => zoom(0.4, place(event));
  canvas.addEventListener("wheel", (event) => {
    if (event.ctrlKey || event.metaKey || document.activeElement === canvas) {
      event.preventDefault();
      if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
        const by = (event.deltaX / width) * (to - from);
        show(from + by, to + by);
      } else zoom(Math.exp(Math.max(-60, Math.min(60, event.deltaY)) * 0.006), place(event));
    }
  }, { passive: false });
  canvas.onkeydown = (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const by = (to - from) * 0.2;
    const next = (step) => {
      let i = picked < 0 ? ops.call.findIndex((t) => t >= from) - (step > 0 ? 1 : 0) : picked;
      do i += step; while (i >= 0 && i < count && !match[i]);
      if (i >= 0 && i < count) pick(i);
    };
    const act = {
      "+": () => zoom(0.6), "=": () => zoom(0.6), "-": () => zoom(1.7), ArrowLeft: () => show(from - by, to - by),
      ArrowRight: () => show(from + by, to + by), Home: () => show(0, end), n: () => next(1), p: () => next(-1),
      N: () => next(1), P: () => next(-1), Escape: () => { picked = -1; chosen.textContent = ""; paint(); },
    }[event.key];
    if (act) { event.preventDefault(); act(); }
  };
  const placeOf = new Map(ops.from.map((index, i) => [index, i]));
  document.querySelectorAll("a.op").forEach((link) => {
    link.onclick = () => {
      const i = placeOf.get(+link.dataset.op);
      if (i !== undefined) pick(i);
    };
  });

  // -- size and colours ---------------------------------------------------------------------------------------------
  function dress() {
    const style = getComputedStyle(document.documentElement);
    for (const name of ["paper", "ink", "soft", "line", "box", "link", "ok", "refused", "unknown", "failed", "mark", "lead"])
      colours[name] = style.getPropertyValue(`--${name}`).trim();
    paint();
  }
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", dress);
  new ResizeObserver(() => {
    width = stage.clientWidth;
    left = width < 600 ? 72 : 110;
    paint();
  }).observe(stage);
  width = stage.clientWidth;
  left = width < 600 ? 72 : 110;
  dress();
  filter();
  if (special.length || run.wrong) showWrong();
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
