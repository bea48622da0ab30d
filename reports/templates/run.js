'use strict';
// Draws the timeline of a run. The text of the page is there without it.
(async () => {
  const $ = id => document.getElementById(id);

  if ($('copy')) $('copy').onclick = async () => {
    try {
      await navigator.clipboard.writeText($('command').textContent);
    } catch {
      getSelection().selectAllChildren($('command'));
      document.execCommand('copy');
    }
    $('copy').textContent = 'copied';
    setTimeout(() => { $('copy').textContent = 'copy'; }, 1500);
  };

  const canvas = $('view');
  if (!canvas) return;
  // Let the browser paint the text before it reads the data.
  await new Promise(done => requestAnimationFrame(() => setTimeout(done)));

  // --- data ----------------------------------------------------------------------------------

  const OUTCOMES = ['ok', 'failed', 'unknown'];
  const run = await unpack($('data').textContent);
  const ops = columns(run.operations);
  const count = ops.count;
  const nodes = run.nodes ?? [];
  const faults = (run.faults ?? []).map(fault => ({ ...fault, to: fault.to ?? run.end }));
  const messages = run.messages ?? [];
  const evidenceItems = run.finding?.evidence ?? [];
  const underlined = [...evidenceItems.map(item => item.operation), ...(run.finding?.marked ?? [])];
  const bad = evidenceItems.find(item => ['wrong', 'blamed'].includes(item.part))?.operation ?? -1;
  /** The operation that is shown first. */
  const culprit = bad >= 0 ? bad : evidenceItems[0]?.operation ?? -1;
  const end = Math.max(1, run.end);

  async function unpack(text) {
    const letters = atob(text.trim());
    const bytes = new Uint8Array(letters.length);
    for (let i = 0; i < letters.length; i++) bytes[i] = letters.charCodeAt(i);
    const stream = new Blob([bytes]).stream().pipeThrough(new DecompressionStream('deflate'));
    return new Response(stream).json();
  }

  /** Columns of numbers as typed arrays, with the row of the picture that each operation is in. */
  function columns(told) {
    const count = told.called.length;
    const called = new Float64Array(count);
    const took = new Float64Array(count);
    const row = new Uint32Array(count);
    const rowOf = new Map(told.rows.flatMap((processes, at) => processes.map(process => [process, at])));
    for (let i = 0, at = 0; i < count; i++) {
      called[i] = at += told.called[i];
      took[i] = told.took[i] ?? Math.max(0, run.end - at);
      row[i] = rowOf.get(told.process[i]);
    }
    const { outcome, kind } = { outcome: Uint8Array.from(told.outcome), kind: Uint32Array.from(told.function) };
    return { ...told, count, called, took, row, outcome, kind };
  }

  /** The place of each operation in the order that was found; -1 if it has none. */
  const place = new Int32Array(count).fill(-1);
  run.order?.sequence.forEach((operation, at) => { place[operation] = at; });
  const isOut = i => run.order !== undefined && place[i] < 0;

  /** The operations of each row, by time, and the logarithm of each latency. */
  const rowsOf = ops.rows.map(() => []);
  const bins = new Uint8Array(count);
  for (let i = 0; i < count; i++) {
    rowsOf[ops.row[i]].push(i);
    bins[i] = Math.min(239, Math.log10(ops.took[i] + 1) * 25);
  }

  // --- words ---------------------------------------------------------------------------------

  const SECOND = run.clock === 'events' ? 1000 : 1e6;
  const UNIT = run.clock === 'events' ? '' : ' s';
  const clock = at => (run.clock === 'events' ? `event ${Math.round(at / 1000)}` : `${(at / 1e6).toFixed(6).replace(/(\d{3})$/, '\u202f$1')} s`);
  const long = took =>
    run.clock === 'events' ? `${Math.round(took / 1000)} events`
    : took < 1e3 ? `${Math.round(took)} µs`
    : took < 1e6 ? `${(took / 1e3).toFixed(1)} ms`
    : `${(took / 1e6).toFixed(2)} s`;
  const response = i => (ops.outcome[i] === 0 ? (ops.answered[i] ? ` → ${ops.answered[i]}` : '') : ` → ${OUTCOMES[ops.outcome[i]]}`);
  const ask = i => ops.functions[ops.kind[i]] + (ops.asked[i] && ` ${ops.asked[i]}`);
  const say = i => ask(i) + response(i);
  const whoIs = i => `client ${ops.process[i]}`;

  function model(i) {
    if (!run.order) return 'nobody recorded the order';
    if (place[i] >= 0) {
      const { before: earlier, state, states, starts } = run.order;
      if (!state.length) return `number ${place[i] + 1} in the order`;
      const isFirst = place[i] === 0 || starts.includes(place[i]);
      const after = states[state[place[i]]];
      if (isFirst && !earlier?.length) return `the initial state, then ${after}`;
      const before = states[earlier?.length ? earlier[place[i]] : state[place[i] - 1]];
      return before === after ? `${before}, unchanged` : `${before}, then ${after}`;
    }
    if (i === bad) return 'the wrong response';
    if (ops.outcome[i] === 1) return 'failed, so it changed nothing';
    if (ops.outcome[i] === 2) return 'not in the order: nobody saw an effect';
    if (bad >= 0 && ops.called[i] >= wrongEnd) return 'not judged: it began after the wrong response';
    return 'not in the order that was found';
  }

  function tell(i) {
    const lines = [
      ['called', clock(ops.called[i])],
      ops.took[i] === 0 && ops.called[i] === run.end ? ['returned', 'never']
        : [ops.outcome[i] === 2 ? 'gave up' : 'returned', `${clock(ops.called[i] + ops.took[i])}, after ${long(ops.took[i])}`],
      ['asked', ask(i)],
      [ops.outcome[i] === 0 ? 'response' : OUTCOMES[ops.outcome[i]], ops.answered[i] || (ops.outcome[i] === 0 ? 'done' : 'no reason was told')],
      ['node', ops.nodes[ops.node[i]] ?? 'not recorded'],
      ['model', model(i)],
    ];
    return [`${whoIs(i)}: ${say(i)}`, lines];
  }

  // --- what is in view -----------------------------------------------------------------------

  const view = { from: 0, to: end };
  const hidden = { outcome: new Set(), kind: new Set() };
  let colourBy = 'outcome';
  let search = '';
  let shown = new Uint8Array(count).fill(1);
  let chosen = -1;
  let pointer = null;
  /** The moment of the failure. */
  const wrongEnd = run.finding?.at ?? null;
  /** The end of a wait that lasted too long. */
  const waitEnd = run.finding?.until ?? null;
  const moments = [...faults.map(fault => fault.from), ...(wrongEnd === null ? [] : [wrongEnd])].sort((a, b) => a - b);

  let width = 0;
  let height = 0;
  let gutter = 78;
  let rows = [];
  let colour = {};
  const x = time => gutter + ((time - view.from) / (view.to - view.from)) * (width - gutter);
  const time = px => view.from + ((px - gutter) / (width - gutter)) * (view.to - view.from);

  function look(from, to) {
    const length = Math.min(end, Math.max(SECOND / 500, to - from));
    from = Math.max(0, Math.min(end - length, (from + to - length) / 2));
    view.from = from;
    view.to = from + length;
    soon();
    remember();
  }
  const zoom = (factor, at = (view.from + view.to) / 2) =>
    look(at - (at - view.from) * factor, at + (view.to - at) * factor);

  let isDue = false;
  function soon() {
    if (isDue) return;
    isDue = true;
    requestAnimationFrame(() => { isDue = false; draw(); });
  }

  // --- layout --------------------------------------------------------------------------------

  /** The line of each fault, so that none covers another. */
  const depth = [];
  {
    const ends = [];
    for (const { from, to } of faults) {
      let line = ends.findIndex(end => end <= from);
      if (line < 0) line = ends.length < 6 ? ends.length : ends.indexOf(Math.min(...ends));
      ends[line] = Math.max(to, ends[line] ?? 0);
      depth.push(line);
    }
    depth.rows = Math.max(1, ends.length);
  }

  const pens = {};
  function lay(paper = 0) {
    width = paper || canvas.parentNode.clientWidth;
    const isNarrow = width < 640;
    gutter = isNarrow ? 44 : 78;
    rows = [];
    let y = 0;
    const add = (kind, h, more = {}) => { rows.push({ kind, y, h, ...more }); y += h; };
    add('whole', 28, { label: isNarrow ? '' : 'whole run' });
    add('axis', 20);
    add('faults', depth.rows * 16 + (wrongEnd === null ? 6 : 22), { label: 'faults' });
    const short = name => (isNarrow && name.length > 6 ? name.slice(0, 5) + '…' : name.slice(0, 12));
    nodes.forEach((node, at) => add('node', 23, { node: at, label: short(node.name) }));
    y += 8;
    const tall = ops.rows.length > 40 ? 9 : ops.rows.length > 10 ? 17 : 21;
    ops.rows.forEach((_, row) => add('client', tall, { client: row, label: tall < 12 && row % 2 ? '' : isNarrow ? 'c' : 'client ' }));
    y += 12;
    add('latency', 96, { label: 'latency' });
    y += 12;
    add('rate', 58, { label: 'rate' });
    add('axis', 18);
    height = y;
    const scale = paper ? 3 : devicePixelRatio || 1;
    for (const id of ['view', 'over']) {
      const layer = $(id);
      layer.width = Math.round(width * scale);
      layer.height = Math.round(height * scale);
      layer.style.height = `${height}px`;
      pens[id] = layer.getContext('2d', { alpha: id === 'over' });
      pens[id].setTransform(scale, 0, 0, scale, 0, 0);
    }
    const style = getComputedStyle(document.documentElement);
    const names = ['paper', 'wash', 'ink', 'soft', 'rule', 'bad', 'on-bad', ...OUTCOMES, 'fault', 'band', 'leads', 'on-leads', 'line'];
    for (const name of names) colour[name] = style.getPropertyValue(`--${name}`).trim();
    colour.kinds = ops.functions.map((_, kind) => style.getPropertyValue(`--kind-${Math.min(5, kind)}`).trim());
    overview = null;
    // Now, not in the next frame: a canvas that was resized is empty.
    draw();
  }

  // --- drawing -------------------------------------------------------------------------------

  const FONT = '11px -apple-system, "Segoe UI", Roboto, "Noto Sans", "Liberation Sans", Arial, sans-serif';
  let pen = null;
  const box = (fill, left, top, w, h) => { pen.fillStyle = fill; pen.fillRect(left, top, w, h); };
  const frame = (stroke, left, top, w, h) => { pen.strokeStyle = stroke; pen.lineWidth = 1.5; pen.strokeRect(left, top, w, h); };
  const text = (what, left, top, fill = colour.ink) => { pen.fillStyle = fill; pen.fillText(what, left, top); };
  const widths = new Map();
  function wide(what) {
    let w = widths.get(what);
    if (w === undefined) {
      if (widths.size > 20000) widths.clear();
      widths.set(what, (w = pen.measureText(what).width));
    }
    return w;
  }
  const fits = (what, room) => room > 14 && what.length * 3 < room && wide(what) + 4 <= room;
  const nice = rough => {
    const power = 10 ** Math.floor(Math.log10(rough));
    return power * [1, 2, 5, 10].find(step => step * power >= rough);
  };
  const short = (at, step) => (at / SECOND).toFixed(Math.max(0, Math.min(6, -Math.floor(Math.log10(step / SECOND) + 1e-9))));

  function draw() {
    if (!width) return;
    pen = pens.view;
    pen.font = FONT;
    pen.textBaseline = 'middle';
    box(colour.paper, 0, 0, width, height);
    const top = rows.find(row => row.kind === 'faults').y;
    pen.save();
    pen.beginPath();
    pen.rect(gutter, 0, width - gutter, height);
    pen.clip();
    for (const { from, to } of faults)
      if (to > view.from && from < view.to) box(colour.band, x(from), top, Math.max(1, x(to) - x(from)), height - top - 18);
    axis();
    for (const row of rows) painters[row.kind]?.(row);
    arrows();
    if (wrongEnd !== null) {
      const at = x(wrongEnd);
      const moment = run.clock === 'events' ? clock(wrongEnd) : `${short(wrongEnd, SECOND / 1000)}${UNIT}`;
      const what = bad >= 0 ? 'wrong response' : `${run.finding.check || 'check'} ${run.run.verdict === 'fail' ? 'failed' : 'unknown'}`;
      const words = `${moment}: ${what}${run.finding.node ? ` on ${run.finding.node}` : ''}`;
      const { y, h } = rows.find(row => row.kind === 'faults');
      box(colour.bad, Math.round(at), top, 1, height - top - 18);
      if (waitEnd !== null) {
        box(colour.bad, at, y + h - 2, x(waitEnd) - at, 2);
        box(colour.bad, Math.round(x(waitEnd)), top, 1, height - top - 18);
      }
      text(words, at + 5 + wide(words) > width ? at - 5 - wide(words) : at + 5, y + h - 9, colour.bad);
    }
    pen.restore();
    labels();
    drawOver();
  }

  function axis() {
    const step = nice((view.to - view.from) / Math.max(3, (width - gutter) / 110));
    for (let at = Math.ceil(view.from / step) * step; at <= view.to; at += step) {
      box(colour.rule, Math.round(x(at)), 46, 1, height - 46 - 18);
      const label = short(at, step) + UNIT;
      const left = Math.min(width - wide(label) - 2, Math.max(gutter, x(at) - wide(label) / 2));
      for (const row of rows) if (row.kind === 'axis') text(label, left, row.y + row.h / 2, colour.soft);
    }
  }

  function labels() {
    const offset = { latency: 6, rate: 6, faults: 10, node: 10, whole: 12 };
    for (const row of rows) {
      const isWrong = row.kind === 'client' && bad >= 0 && row.client === ops.row[bad];
      const isLane = row.kind === 'client' || row.kind === 'node';
      const label = row.kind === 'client' && row.label ? row.label + processOf(row.client) : row.label;
      if (label) text(label, 0, row.y + (offset[row.kind] ?? row.h / 2), isWrong ? colour.bad : isLane ? colour.ink : colour.soft);
      for (const [at, name] of row.ticks ?? []) if (at > row.y + 12) text(name, gutter - 6 - wide(name), at, colour.soft);
    }
  }

  /** The process that a row belongs to in this view: that of the wrong response, or of the middle. */
  function processOf(row) {
    const lane = rowsOf[row];
    const isBad = bad >= 0 && ops.row[bad] === row && ops.called[bad] < view.to && right(bad) > view.from;
    return ops.process[isBad ? bad : lane[Math.min(lane.length - 1, after(lane, (view.from + view.to) / 2))]];
  }

  /** What follows the pointer is on a layer of its own, so that it costs nothing to move it. */
  function drawOver() {
    pen = pens.over;
    pen.clearRect(0, 0, width, height);
    if (pointer !== null && pointer > gutter) box(colour.soft, pointer, 30, 1, height - 48);
    if (chosen >= 0) {
      const row = rows.find(row => row.kind === 'client' && row.client === ops.row[chosen]);
      const left = Math.max(gutter, x(ops.called[chosen]));
      const right = Math.min(width, Math.max(left + 4, x(ops.called[chosen] + ops.took[chosen])));
      if (right > gutter) frame(colour.ink, left - 1, row.y + 1, right - left + 2, row.h - 2);
    }
    pen = pens.view;
  }

  let overview = null;
  const painters = {
    /** The whole run, small: responses over time, faults, and where the view is. */
    whole(row) {
      const w = width - gutter;
      const at = time => gutter + (time / end) * w;
      if (!overview) {
        overview = new Float32Array(Math.ceil(w / 2));
        for (let i = 0; i < count; i++)
          if (ops.outcome[i] === 0)
            overview[Math.min(overview.length - 1, Math.floor(((ops.called[i] + ops.took[i]) / end) * overview.length))]++;
        overview.most = overview.reduce((most, n) => Math.max(most, n), 1);
      }
      box(colour.wash, gutter, row.y, w, row.h - 4);
      for (const { from, to } of faults) box(colour.band, at(from), row.y, Math.max(1, at(to) - at(from)), row.h - 4);
      overview.forEach((n, i) => {
        const h = (n / overview.most) * (row.h - 6);
        if (n) box(colour.ok, gutter + i * 2, row.y + row.h - 4 - h, 2, h);
      });
      if (wrongEnd !== null) box(colour.bad, at(wrongEnd) - 1, row.y, 2, row.h - 4);
      pen.strokeStyle = colour.ink;
      pen.lineWidth = 1;
      pen.strokeRect(at(view.from) + 0.5, row.y + 0.5, Math.max(3, at(view.to) - at(view.from) - 1), row.h - 5);
    },

    faults(row) {
      if (!run.faults) return text('not recorded', gutter + 5, row.y + 10, colour.soft);
      if (!faults.length) text('none', gutter + 5, row.y + 10, colour.soft);
      faults.forEach(({ from, to, what }, i) => {
        if (to < view.from || from > view.to) return;
        const left = Math.max(gutter, x(from));
        const top = row.y + 3 + depth[i] * 16;
        box(colour.fault, x(from), top, 2, 13);
        box(colour.band, x(from), top, Math.max(2, x(to) - x(from)), 13);
        const next = faults.find((_, j) => j > i && depth[j] === depth[i]);
        const room = (next ? Math.min(width, x(next.from)) : width) - left - 5;
        let words = what;
        while (words.length > 4 && !fits(words, room)) words = words.slice(0, Math.floor(words.length * 0.8) - 1) + '…';
        if (fits(words, room)) text(words, left + 5, top + 7);
      });
    },

    /** A bar for who leads, a line for who follows, nothing for who is down; a hollow box while the process is paused. */
    node(row) {
      const top = row.y + 3;
      const node = nodes[row.node];
      const part = (from, to) =>
        to > view.from && from < view.to && [Math.max(gutter, x(from)), Math.min(width, Math.max(x(to), x(from) + 1))];
      const pauses = node.impairments.filter(impairment => impairment.of === 'process');
      node.roles.forEach(({ from, role, term }, i) => {
        const span = part(from, node.roles[i + 1]?.from ?? end);
        if (!span) return;
        const [left, right] = span;
        if (role === 'leader') {
          box(colour.leads, left, top, right - left, 14);
          const words = term === undefined ? 'leads' : `leads term ${term}`;
          const isFree = !pauses.some(pause => x(pause.from) < left + wide(words) + 8 && x(pause.to ?? end) > left);
          if (isFree && fits(words, right - left - 4)) text(words, left + 5, top + 7, colour['on-leads']);
        } else if (role === 'follower') box(colour.soft, left, top + 12, right - left, 1);
        else if (fits('down', right - left - 4)) text('down', left + 5, top + 7, colour.soft);
      });
      for (const { from, to, of, what } of node.impairments) {
        const span = part(from, to ?? end);
        if (!span) continue;
        const [left, right] = span;
        if (of === 'process') {
          box(colour.paper, left, top, right - left, 14);
          frame(colour.leads, left + 0.75, top + 0.75, Math.max(1, right - left - 1.5), 12.5);
          if (fits(what, right - left - 4)) text(what, left + 5, top + 7);
        } else box(of === 'disk' ? colour.fault : colour.unknown, left, top + (of === 'disk' ? 15 : 17), Math.max(2, right - left), 2);
      }
    },

    client(row) {
      const lane = rowsOf[row.client];
      const first = Math.max(0, after(lane, view.from) - 1);
      const last = after(lane, view.to);
      const lies = { lane, first, last, top: row.y + 2, tall: row.h - 4 };
      bars(lies);
      if (row.h > 12 && last - first < (width - gutter) / 14) words(lies);
      proof(row.client, lies);
    },

    latency(row) {
      const low = Math.log10(scale.low);
      const high = Math.log10(scale.high);
      const y = took => row.y + row.h - ((Math.log10(Math.max(scale.low, took)) - low) / (high - low)) * row.h;
      row.ticks = [];
      for (let took = scale.low; took <= scale.high; took *= 10) row.ticks.push([y(took), long(took).replace('.0 ', ' ').replace('.00 ', ' ')]);
      for (const [at] of row.ticks) box(colour.rule, gutter, Math.round(at), width, 1);
      const { first, last, size, buckets } = slice();
      if (last - first < 1500)
        for (let i = first; i < last; i++)
          if (shown[i]) box(i === bad ? colour.bad : paint(i), x(ops.called[i]) - 2, y(ops.took[i]) - 2, 4, 4);
      if (last - first >= 300) for (const [share, dash, name] of [[0.99, [], 'p99'], [0.5, [4, 2], 'p50']]) {
        let at = null;
        pen.strokeStyle = colour.line;
        pen.lineWidth = 1.25;
        pen.setLineDash(dash);
        pen.beginPath();
        for (const bucket of buckets) {
          if (bucket.n < 5) { at = null; continue; }
          const next = [x(bucket.from + size / 2), y(quantile(bucket, share))];
          at ? pen.lineTo(...next) : pen.moveTo(...next);
          at = next;
        }
        pen.stroke();
        pen.setLineDash([]);
        if (at) text(name, width - 24, at[1] + (share > 0.5 ? -8 : 8), colour.line);
      }
    },

    rate(row) {
      const { size, buckets } = slice();
      const most = (buckets.reduce((most, bucket) => Math.max(most, bucket.n), 1) / size) * SECOND;
      const y = rate => row.y + row.h - (rate / most) * row.h;
      const right = bucket => Math.max(1, x(bucket.from + size) - x(bucket.from) - 0.5);
      for (const bucket of buckets) {
        let sum = 0;
        bucket.by.forEach((n, group) => {
          if (!n) return;
          const below = y(sum);
          sum += (n / size) * SECOND;
          box(groupColour(group), x(bucket.from), y(sum), right(bucket), below - y(sum));
        });
      }
      const tick = nice(most / 2.01);
      row.ticks = run.clock === 'events' ? [] : [[y(tick), `${tick.toLocaleString('en')}/s`]];
      for (const [at] of row.ticks) box(colour.rule, gutter, Math.round(at), width, 1);
    },
  };

  /** The messages in view, if they can be told apart. */
  function passing() {
    const at = i => messages[i].at;
    const inside = messages.slice(below(messages, view.from, at), below(messages, view.to, at));
    const choices = [inside, inside.filter(({ what }) => what !== 'heartbeat')];
    return choices.find(some => some.length < (width - gutter) / 5) ?? [];
  }

  /** Messages between nodes: an arrow from the sender to the receiver, when it was accepted. */
  function arrows() {
    const lanes = rows.filter(row => row.kind === 'node');
    for (const { at, from, to, what } of passing()) {
      const down = to > from ? 1 : -1;
      const start = lanes[from].y + 10 + 8 * down;
      const tip = lanes[to].y + 10 - 8 * down;
      const left = Math.round(x(at));
      pen.fillStyle = what === 'heartbeat' ? colour.soft : colour.line;
      pen.fillRect(left, Math.min(start, tip), 1, Math.abs(tip - start));
      pen.beginPath();
      pen.moveTo(left + 0.5, tip + down);
      pen.lineTo(left - 2.5, tip - 4 * down);
      pen.lineTo(left + 3.5, tip - 4 * down);
      pen.fill();
    }
  }

  const group = i => (colourBy === 'kind' ? ops.kind[i] : ops.outcome[i]);
  const groupColour = g => (colourBy === 'kind' ? colour.kinds[g] : colour[OUTCOMES[g]]);
  const paint = i => groupColour(group(i));
  const right = i => ops.called[i] + ops.took[i];

  /** Decades that hold nearly all latencies. */
  const scale = { low: 10, high: 1000 };
  {
    const used = new Uint32Array(240);
    for (let i = 0; i < count; i++) used[bins[i]]++;
    let sum = 0;
    let low = -1;
    let high = 0;
    used.forEach((n, bin) => {
      sum += n;
      if (low < 0 && sum > count / 1000) low = bin;
      if (n) high = bin;
    });
    scale.low = 10 ** Math.max(0, Math.floor(low / 25));
    scale.high = 10 ** Math.max(Math.floor(low / 25) + 1, Math.ceil(high / 25));
  }

  /** A client's operations: filled if they have a place in the order, hollow if not. Neighbours of one colour become one bar. */
  function bars({ lane, first, last, top, tall }) {
    const factor = (width - gutter) / (view.to - view.from);
    const origin = gutter - view.from * factor;
    // Where operations are too dense to be told apart, those that went well shrink to a thread: what did not stands out.
    const share = Math.max(0.3, Math.min(1, 1.25 - (2.5 * (last - first)) / (width - gutter)));
    const starts = [];
    const ends = [];
    const flush = g => {
      const high = g === 0 && colourBy === 'outcome' ? tall * share : tall;
      if (ends[g] !== undefined) box(groupColour(g), starts[g], top + (tall - high) / 2, ends[g] - starts[g], high);
      ends[g] = undefined;
    };
    const { called, took } = ops;
    for (let j = first; j < last; j++) {
      const i = lane[j];
      const a = Math.max(-9, origin + called[i] * factor);
      const b = Math.min(width + 9, Math.max(a + 1.5, origin + (called[i] + took[i]) * factor));
      if (!shown[i] || b < gutter || i === bad) continue;
      const g = group(i);
      if (b - a > 5 && (isOut(i) || ops.outcome[i] === 2)) frame(groupColour(g), a + 0.75, top + 0.75, b - a - 1.5, tall - 1.5);
      else if (b - a > 8) box(groupColour(g), a, top, b - a - 1, tall);
      else if (ends[g] !== undefined && a <= ends[g] + 0.6) ends[g] = Math.max(ends[g], b);
      else {
        flush(g);
        starts[g] = a;
        ends[g] = b;
      }
    }
    ends.forEach((_, g) => flush(g));
  }

  /** What was asked and answered: inside the bar if it fits there, or else between it and the next one. */
  function words({ lane, first, last, top, tall }) {
    const middle = top + tall / 2 + 0.5;
    for (let j = first; j < last; j++) {
      const i = lane[j];
      if (!shown[i] || i === bad || x(right(i)) < gutter) continue;
      const a = Math.max(gutter, x(ops.called[i]));
      const b = Math.max(a + 2, x(right(i)));
      const next = lane[j + 1];
      const limit = next === undefined ? width : Math.min(width, x(ops.called[next]) - (next === bad ? reserved() : 0));
      if (limit - a < 30) continue;
      for (const what of [say(i), ask(i), ops.functions[ops.kind[i]]]) {
        const at = fits(what, b - a - 4) ? a + 4 : b < width && fits(what, limit - b - 4) ? b + 4 : 0;
        if (at) { text(what, at, middle); break; }
      }
    }
  }

  /** Room for the words of the wrong response, which stand before its bar if they do not fit inside. */
  const reserved = () => (fits(say(bad), x(right(bad)) - x(ops.called[bad]) - 4) ? 0 : wide(say(bad)) + 8);

  /** The wrong response and the other evidence: on top of everything. */
  function proof(row, { lane, first, last, top, tall }) {
    const size = i => Math.max(4, x(right(i)) - x(ops.called[i]));
    for (const i of underlined)
      if (ops.row[i] === row && i !== bad && shown[i]) box(colour.bad, x(ops.called[i]), top + tall, size(i), 2);
    if (bad < 0 || ops.row[bad] !== row) return;
    const left = x(ops.called[bad]);
    box(colour.bad, left, top - 1, size(bad), tall + 2);
    if (!reserved()) return text(say(bad), Math.max(gutter, left) + 4, top + tall / 2 + 0.5, colour['on-bad']);
    const before = lane[lane.indexOf(bad) - 1];
    const free = left - (before === undefined ? gutter : Math.max(gutter, x(right(before))));
    if (last - first < 200 && fits(say(bad), free)) text(say(bad), left - 4 - wide(say(bad)), top + tall / 2 + 0.5, colour.bad);
  }

  /** Operations of the view by time, each bucket with counts by colour and a histogram of logarithms. */
  let sliced = null;
  function slice() {
    if (sliced && sliced.from === view.from && sliced.to === view.to && sliced.shown === shown) return sliced;
    const size = nice(Math.max((view.to - view.from) / 140, (6 * end) / Math.max(1, count)));
    const start = Math.floor(view.from / size);
    const first = below(ops.called, start * size);
    const last = below(ops.called, Math.ceil(view.to / size) * size);
    const buckets = [];
    const groups = colourBy === 'kind' ? ops.functions.length : 3;
    for (let k = start; k * size < view.to; k++)
      buckets.push({ from: k * size, n: 0, by: new Array(groups).fill(0), bins: new Uint32Array(240) });
    for (let i = first; i < last; i++) {
      const bucket = buckets[Math.floor(ops.called[i] / size) - start];
      if (!shown[i] || !bucket) continue;
      bucket.n++;
      bucket.by[group(i)]++;
      bucket.bins[bins[i]]++;
    }
    return (sliced = { from: view.from, to: view.to, shown, size, first, last, buckets });
  }
  function quantile(bucket, share) {
    let left = Math.ceil(bucket.n * share);
    return 10 ** ((bucket.bins.findIndex(n => (left -= n) <= 0) + 0.5) / 25);
  }
  /** The first place of a sorted list whose value is not below `at`. */
  function below(list, at, value = i => list[i]) {
    let low = 0;
    let high = list.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (value(middle) < at) low = middle + 1;
      else high = middle;
    }
    return low;
  }
  const after = (lane, at) => below(lane, at, j => ops.called[lane[j]]);

  // --- details -------------------------------------------------------------------------------

  const detail = $('detail');
  function show(what, left, top) {
    detail.hidden = !what;
    if (!what) return;
    const [title, lines] = what;
    const head = document.createElement('strong');
    head.textContent = title;
    const table = document.createElement('table');
    for (const [name, value] of lines) {
      const row = table.insertRow();
      const heading = document.createElement('th');
      heading.textContent = name;
      row.append(heading);
      row.insertCell().textContent = value;
    }
    detail.replaceChildren(head, table);
    // The browser keeps the box on the page, also while the window shrinks.
    detail.style.left = `clamp(0px, ${left}px, 100% - ${detail.offsetWidth}px)`;
    detail.style.top = `${top + detail.offsetHeight > height ? Math.max(0, top - detail.offsetHeight - 34) : top}px`;
  }

  /** What lies under a point of the picture. */
  function under(px, py) {
    const row = rows.find(row => py >= row.y && py < row.y + row.h);
    return (row && px >= gutter && finders[row.kind]?.(row, time(px), px, py)) || null;
  }

  const finders = {
    client(row, at, px) {
      const lane = rowsOf[row.client];
      const next = after(lane, at);
      let best = null;
      let nearest = 6;
      for (const i of lane.slice(Math.max(0, next - 2), next + 2)) {
        const away = Math.max(x(ops.called[i]) - px, px - x(right(i)), 0);
        if (shown[i] && away < nearest) { nearest = away; best = { row, op: i }; }
      }
      return best;
    },
    faults(row, at, px, py) {
      const line = Math.floor((py - row.y - 3) / 16);
      const found = faults.find(({ from, to }, i) => depth[i] === line && x(from) - 3 <= px && Math.max(x(to), x(from) + 6) >= px);
      return found && {
        row,
        what: [found.what, [['from', clock(found.from)], ['to', clock(found.to)], ['lasted', long(found.to - found.from)]]],
      };
    },
    node(row, at, px) {
      const node = nodes[row.node];
      const touches = ({ from, to }) => Math.min(from, to) <= row.node && row.node <= Math.max(from, to);
      const message = passing().find(message => touches(message) && Math.abs(x(message.at) - px) < 4);
      if (message) {
        const { from, to, what } = message;
        return { row, what: [`${nodes[from].name} → ${nodes[to].name}: ${what}`, [['accepted', clock(message.at)]]] };
      }
      const now = node.roles.findLast(role => role.from <= at);
      const words = { leader: 'leads', follower: 'follows', down: 'is down' }[now?.role] ?? 'not recorded';
      const impairments = node.impairments.filter(({ from, to }) => from <= at && at < (to ?? end));
      return {
        row,
        what: [
          `${node.name} ${words}${now?.term === undefined ? '' : ` in term ${now.term}`}`,
          [['at', clock(at)], ...impairments.map(({ of, what }) => [of, what])],
        ],
      };
    },
    latency: (row, at) => bucketAt(row, at),
    rate: (row, at) => bucketAt(row, at),
  };

  function bucketAt(row, at) {
    const { size, buckets } = slice();
    const bucket = buckets.find(bucket => bucket.from <= at && at < bucket.from + size);
    if (!bucket?.n) return null;
    const names = colourBy === 'kind' ? ops.functions : OUTCOMES;
    const parts = bucket.by.flatMap((n, g) => (n ? `${n} ${names[g]}` : []));
    return {
      row,
      what: [
        `${short(bucket.from, size)} to ${short(bucket.from + size, size)}${UNIT}`,
        [['operations', parts.join(', ')], ['half within', long(quantile(bucket, 0.5))], ['99 % within', long(quantile(bucket, 0.99))]],
      ],
    };
  }

  function hover(px, py) {
    pointer = px;
    const hit = under(px, py);
    chosen = hit?.op ?? -1;
    show(hit && (hit.what ?? tell(hit.op)), px + 12, hit ? hit.row.y + hit.row.h + 6 : 0);
    drawOver();
  }

  function leave() {
    pointer = null;
    chosen = -1;
    detail.hidden = true;
    drawOver();
  }

  function choose(i, isNear = false) {
    if (!(i >= 0 && i < count)) return;
    chosen = i;
    pointer = null;
    const middle = ops.called[i] + ops.took[i] / 2;
    const length = view.to - view.from;
    if (isNear) around(i);
    else if (middle < view.from + length * 0.1 || middle > view.to - length * 0.1) look(middle - length / 2, middle + length / 2);
    const row = rows.find(row => row.kind === 'client' && row.client === ops.row[i]);
    show(tell(i), x(ops.called[i]), row.y + row.h + 6);
    soon();
  }

  /** The view that shows an operation with about thirty others. */
  function around(i) {
    const first = ops.called[Math.max(0, i - 18)];
    const last = Math.max(ops.called[Math.min(count - 1, i + 12)], right(i));
    const middle = right(i);
    const half = Math.max(SECOND / 100, middle - first, last - middle, ops.took[i]);
    look(middle - half * 1.1, middle + half * 0.6);
  }

  // --- hands ---------------------------------------------------------------------------------

  const fingers = new Map();
  let grabbed = null;
  let scrolled = 0;
  const spot = event => {
    const frame = canvas.getBoundingClientRect();
    return [event.clientX - frame.left, event.clientY - frame.top];
  };
  addEventListener('scroll', () => { scrolled = performance.now(); }, { passive: true });
  canvas.addEventListener('wheel', event => {
    // A page that is being scrolled goes on scrolling over the timeline, and nothing is further out than the whole run.
    const isOutside = event.deltaY > 0 && view.to - view.from >= end && !event.ctrlKey;
    if (performance.now() - scrolled < 250 || isOutside) return;
    event.preventDefault();
    if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
      const by = (event.deltaX / (width - gutter)) * (view.to - view.from);
      look(view.from + by, view.to + by);
    } else zoom(Math.exp(Math.max(-60, Math.min(60, event.deltaY)) * 0.004), time(spot(event)[0]));
  }, { passive: false });
  const jump = event => {
    const at = ((spot(event)[0] - gutter) / (width - gutter)) * end;
    const half = (view.to - view.from) / 2;
    look(at - half, at + half);
  };
  canvas.addEventListener('pointerdown', event => {
    canvas.setPointerCapture(event.pointerId);
    fingers.set(event.pointerId, event);
    grabbed = { x: event.clientX, from: view.from, to: view.to, isWhole: spot(event)[1] < 28, hasMoved: false };
    if (grabbed.isWhole) jump(event);
  });
  canvas.addEventListener('pointermove', event => {
    if (!fingers.has(event.pointerId)) return hover(...spot(event));
    const old = [...fingers.values()];
    fingers.set(event.pointerId, event);
    const now = [...fingers.values()];
    if (now.length === 2) pinch(old, now);
    else if (grabbed?.isWhole) jump(event);
    else if (grabbed && (grabbed.hasMoved || Math.abs(event.clientX - grabbed.x) > 3)) {
      grabbed.hasMoved = true;
      leave();
      const by = ((grabbed.x - event.clientX) / (width - gutter)) * (grabbed.to - grabbed.from);
      look(grabbed.from + by, grabbed.to + by);
    }
  });
  function pinch(old, now) {
    const span = pair => Math.max(20, Math.abs(pair[0].clientX - pair[1].clientX));
    const middle = pair => (spot(pair[0])[0] + spot(pair[1])[0]) / 2;
    const held = time(middle(old));
    const length = ((view.to - view.from) * span(old)) / span(now);
    const share = (middle(now) - gutter) / (width - gutter);
    look(held - length * share, held + length * (1 - share));
    grabbed = null;
  }
  for (const name of ['pointerup', 'pointercancel']) canvas.addEventListener(name, event => {
    fingers.delete(event.pointerId);
    if (name === 'pointerup' && grabbed && !grabbed.hasMoved && !grabbed.isWhole) hover(...spot(event));
    grabbed = null;
  });
  canvas.addEventListener('pointerleave', event => { if (event.pointerType !== 'touch') leave(); });

  const middle = () => (view.from + view.to) / 2;
  const move = share => { const by = (view.to - view.from) * share; look(view.from + by, view.to + by); };
  /** The next or previous operation of the same client. */
  function beside(by) {
    const lane = rowsOf[chosen < 0 ? 0 : ops.row[chosen]];
    const j = chosen < 0 ? after(lane, middle()) : lane.indexOf(chosen) + by;
    choose(lane[Math.max(0, Math.min(lane.length - 1, j))]);
  }
  /** The operation of the client above or below at the same time. */
  function other(by) {
    const row = chosen < 0 ? 0 : (ops.row[chosen] + by + ops.rows.length) % ops.rows.length;
    const lane = rowsOf[row];
    choose(lane[Math.min(lane.length - 1, after(lane, chosen < 0 ? middle() : ops.called[chosen]))]);
  }
  function moment(by) {
    const at = middle();
    const least = (view.to - view.from) * 0.001;
    const next = by > 0 ? moments.find(moment => moment > at + least) : moments.findLast(moment => moment < at - least);
    const half = Math.min(view.to - view.from, 4 * SECOND) / 2;
    if (next !== undefined) look(next - half, next + half);
  }
  const keys = {
    ArrowLeft: () => move(-0.15), ArrowRight: () => move(0.15), ArrowUp: () => other(-1), ArrowDown: () => other(1),
    '+': () => zoom(0.7), '=': () => zoom(0.7), '-': () => zoom(1 / 0.7), 0: () => look(0, end),
    j: () => moment(1), k: () => moment(-1), n: () => beside(1), p: () => beside(-1), Escape: leave,
  };
  canvas.addEventListener('keydown', event => {
    if (event.ctrlKey || event.metaKey || event.altKey || !keys[event.key]) return;
    event.preventDefault();
    keys[event.key]();
  });

  // --- legend, links, printing ---------------------------------------------------------------

  function filter() {
    shown = new Uint8Array(count);
    for (let i = 0; i < count; i++)
      shown[i] = i === bad || (!hidden.outcome.has(ops.outcome[i]) && !hidden.kind.has(ops.kind[i]) && (!search || say(i).includes(search)));
    soon();
  }

  function tools() {
    const totals = { outcome: [0, 0, 0], kind: ops.functions.map(() => 0) };
    for (let i = 0; i < count; i++) { totals.outcome[ops.outcome[i]]++; totals.kind[ops.kind[i]]++; }
    const bar = $('tools');
    const part = (...children) => {
      const span = document.createElement('span');
      span.append(...children);
      bar.append(span);
    };
    const button = (label, act) => {
      const made = document.createElement('button');
      made.type = 'button';
      made.append(label);
      made.onclick = act;
      return made;
    };
    const swatch = (side, paint) => {
      const made = document.createElement('i');
      made.className = 'swatch';
      made.style[side] = paint;
      return made;
    };
    const toggles = (by, names, paint) => names.map((name, g) => {
      const made = button(`${name} ${totals[by][g].toLocaleString('en')}`, () => {
        hidden[by].has(g) ? hidden[by].delete(g) : hidden[by].add(g);
        made.setAttribute('aria-pressed', !hidden[by].has(g));
        filter();
      });
      made.setAttribute('aria-pressed', true);
      const sign = swatch('background', paint(g));
      sign.dataset.by = by;
      made.prepend(sign);
      return made;
    });
    part(...toggles('outcome', OUTCOMES, g => `var(--${OUTCOMES[g]})`));
    if (ops.functions.length < 12) part(...toggles('kind', ops.functions, g => `var(--kind-${Math.min(5, g)})`));
    const select = document.createElement('select');
    select.setAttribute('aria-label', 'colour');
    select.append(new Option('colour by outcome', 'outcome'), new Option('colour by kind', 'kind'));
    const colourNow = () => bar.querySelectorAll('[data-by]').forEach(sign => { sign.hidden = sign.dataset.by !== colourBy; sign.style.display = sign.hidden ? 'none' : ''; });
    select.onchange = () => { colourBy = select.value; sliced = null; colourNow(); soon(); };
    const field = document.createElement('input');
    field.type = 'search';
    field.placeholder = 'only with these letters';
    field.setAttribute('aria-label', 'show only operations with these letters');
    field.oninput = () => { search = field.value; filter(); };
    part(select, field);
    part(
      button('−', () => zoom(1.6)), button('+', () => zoom(1 / 1.6)), button('whole run', () => look(0, end)),
      ...(culprit >= 0 ? [button('failure', () => choose(culprit, true))]
        : wrongEnd === null ? [] : [button('failure', () => look(wrongEnd - SECOND, wrongEnd + SECOND))]),
    );
    const hollow = run.order ? 'hollow: not in the order' : 'hollow: nobody knows if it took effect';
    part(swatch('borderColor', 'var(--soft)'), hollow);
    if (evidenceItems.length) part(swatch('borderBottom', '2px solid var(--bad)'), 'underlined: evidence');
    colourNow();
  }

  let remembering = 0;
  function remember() {
    clearTimeout(remembering);
    remembering = setTimeout(() => {
      try {
        history.replaceState(null, '', `#from=${(view.from / SECOND).toFixed(3)}&to=${(view.to / SECOND).toFixed(3)}`);
      } catch {
        // Some browsers do not allow it for files; nothing is lost.
      }
    }, 400);
  }
  function follow() {
    const wish = new URLSearchParams(location.hash.slice(1));
    const number = name => parseFloat(wish.get(name)) * SECOND;
    if (wish.has('op')) choose(parseInt(wish.get('op'), 10), true);
    else if (wish.has('at')) look(number('at') - SECOND, number('at') + SECOND);
    else {
      if (wish.has('from') && number('to') > number('from')) look(number('from'), number('to'));
      return;
    }
    $('timeline').scrollIntoView({ block: 'start' });
  }
  addEventListener('hashchange', follow);

  let isPrinting = false;
  const print = is => {
    isPrinting = is;
    document.documentElement.classList.toggle('print', is);
    lay(is ? 720 : 0);
  };
  addEventListener('beforeprint', () => print(true));
  addEventListener('afterprint', () => print(false));
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => isPrinting || lay());
  new ResizeObserver(() => {
    if (isPrinting || canvas.parentNode.clientWidth === width) return;
    // The details stand where there may be no page any more.
    leave();
    lay();
  }).observe(canvas.parentNode);

  if (culprit >= 0) around(culprit);
  else if (wrongEnd !== null) look(wrongEnd - 2 * SECOND, (waitEnd ?? wrongEnd) + SECOND);
  lay();
  tools();
  follow();
  performance.mark('timeline');
  document.documentElement.dataset.drawn = count;
})();
