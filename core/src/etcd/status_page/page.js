// Asks the node for status.json every two seconds, and draws it. Texts from the node become text
// nodes, never markup.
"use strict";

const POLL_MS = 2000;
// The node waits up to three seconds for its leader.
const TIMEOUT_MS = 8000;
const WINDOW_MS = 10 * 60 * 1000;
const NONE = "–";

const byId = (id) => document.getElementById(id);

function element(tag, className, ...children) {
  const made = document.createElement(tag);
  if (className) made.className = className;
  made.append(...children);
  return made;
}

function shape(tag, attributes) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  return made;
}

// Replaces the children of an element, and hides its section if there are none. Equal children
// stay, so that a reader can select a command and copy it.
function fill(id, children) {
  const target = byId(id);
  const old = [...target.children];
  const isSame = old.length === children.length && old.every((it, at) => it.isEqualNode(children[at]));
  if (!isSame) target.replaceChildren(...children);
  target.closest("section").hidden = children.length === 0;
}

function say(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
}

// Text in which backticks mark commands.
const prose = (text) => text.split("`").map((part, at) => (at % 2 ? element("code", "", part) : part));

const count = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;
const digits = (number) => (number >= 100 ? number.toFixed(0) : String(Number(number.toPrecision(2))));
const millis = (number) => `${digits(number)} ms`;

function bytes(number) {
  const power = Math.min(3, Math.floor(Math.log2(Math.max(number, 1)) / 10));
  return `${digits(number / 1024 ** power)} ${["B", "KiB", "MiB", "GiB"][power]}`;
}

function span(ms) {
  const seconds = Math.round(ms / 1000);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

// The colour and the sentence for the state of the cluster.
function verdict(status, kubernetes) {
  if (!status.voters) return ["bad", "This node reaches no leader"];
  const { survives } = status.voters;
  const takesWrites = ["highly_available", "available"].includes(status.availability);
  if (takesWrites && kubernetes?.blocked_paths) return ["bad", "Network paths of Kubernetes are blocked"];
  switch (status.availability) {
    case "highly_available":
      return !kubernetes || kubernetes.highly_available
        ? ["good", `Highly available: survives ${count(survives, "failure")}`]
        : ["doubt", "Only the datastore is highly available"];
    case "available": return ["doubt", "Available, but survives no failure"];
    case "read_only": return ["bad", "The cluster takes no writes"];
    default: return ["bad", "No quorum: the cluster takes no writes"];
  }
}

function drawHeader({ node, status, kubernetes }) {
  const [colour, sentence] = verdict(status, kubernetes);
  say("node", `Quorate ${node.version} on ${node.name}`);
  say("verdict", sentence);
  byId("verdict").className = colour;
  document.title = `${sentence} · ${node.name}`;
  const { alive, total, needed } = status.voters ?? { total: 0 };
  const dots = Array.from({ length: total }, (_, at) => element("i", at < alive ? "good" : "bad"));
  byId("votes").replaceChildren(...dots);
  if (!status.voters) return say("detail", `Reason: ${status.reason}.`);
  let detail = `${alive} of ${count(total, "voter")} alive, ${needed} needed.`;
  if (Object.keys(status.failure_domains.copies).length > 1) {
    detail += status.failure_domains.survives_any
      ? " Any one failure domain may fail."
      : " The loss of one failure domain can stop the cluster.";
  }
  if (status.planner.reason !== "settled") detail += ` Roles: ${status.planner_says}.`;
  const [sql] = status.nodes.flatMap((node) => (node.contact === "responding" && node.sql) || [])
    .sort((a, b) => a.budget_bytes - b.budget_bytes);
  if (sql) detail += ` SQL: ${bytes(sql.live_bytes)} of ${bytes(sql.live_limit_bytes)}, and ${bytes(sql.stored_bytes)} with old pages.`;
  say("detail", detail);
}

const MILD = /^(lost_member|mended|slow_disk|long_link|clock|certificate|no_compaction|quota|sql_budget|dropped_batch|two_.*|settings)$/;

// The node sends the most urgent finding first.
function drawTrouble(status) {
  fill("trouble", (status.findings ?? []).map(({ kind, member, trouble, advice }, at) => element("li", "",
    element("span", MILD.test(kind) ? "doubt" : "bad", ...prose(`${member ?? "Cluster"}: ${trouble}.`)),
    element("span", "soft", ...prose(`${at ? "" : "Next step: "}${advice}.`)))));
}

// A row of cells, each given as its text and its class.
function row(columns, cells) {
  return element("tr", "", ...cells.map(([text, className], at) => {
    const cell = element("td", className, text);
    cell.dataset.column = columns[at];
    return cell;
  }));
}

function state(node, status) {
  if (!node.contact) return ["unknown", "soft"];
  if (node.contact !== "responding") {
    return [`${node.contact} for ${span(node.silent_ms)}`, node.contact === "lost" ? "bad" : "doubt"];
  }
  if (node.leaving) return ["leaving", "doubt"];
  if (node.id === status.leader && status.availability !== "unavailable") return ["leads", "good"];
  return node.role !== "spare" && !node.caught_up ? ["behind", "doubt"] : ["responds", "plain"];
}

function drawMembers(status) {
  const columns = [...byId("members").closest("table").tHead.rows[0].cells].map((it) => it.textContent);
  const nodes = [...status.nodes].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  fill("members", nodes.map((node) => {
    // The last report of a silent member is out of date.
    const { lag, round_trip_ms: trip } = node.contact === "responding" ? node : {};
    const [words, colour] = state(node, status);
    return row(columns, [
      [node.name], [node.role ?? NONE], [words, `state ${colour}`], [node.failure_domain || NONE],
      [lag ?? NONE, "number"], [trip == null ? NONE : millis(trip), "number"], [node.version ?? NONE, "number"],
    ]);
  }));
}

function drawKubernetes(kubernetes) {
  if (!kubernetes) return fill("kubernetes", []);
  const { versions, api_servers: servers, api_servers_ready: serving, nodes, nodes_ready: ready, troubles } = kubernetes;
  const summary = `Version ${versions.join(" and ")}: ${serving} of ${servers} API servers and ${ready} of ${nodes} nodes are ready.`;
  const lines = troubles.length
    ? [...troubles.map((trouble) => element("p", "doubt", trouble)),
      element("p", "soft", "These need attention. The status command says why.")]
    : [element("p", "soft", "No program reports trouble.")];
  fill("kubernetes", [element("p", "", summary), ...lines]);
}

// A line over ten minutes, on an axis from zero to the highest value. A missing value is a gap.
function plot(title, samples, field, format) {
  const values = samples.map((sample) => sample[field]).filter((value) => value !== null);
  const highest = Math.max(0, ...values);
  const runs = [[]];
  for (const { age_ms: age, [field]: value } of samples) {
    if (value === null || age > WINDOW_MS) runs.push([]);
    else runs.at(-1).push([100 - (100 * age) / WINDOW_MS, 100 - (95 * value) / (highest || 1)]);
  }
  const drawn = runs.filter((points) => points.length);
  const line = (points) => `M${points.join("L")}h0`;
  const area = (points) => `${line(points)}V100H${points[0][0]}Z`;
  const svg = shape("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true });
  svg.append(
    shape("path", { class: "area", d: drawn.map(area).join("") }),
    shape("path", { class: "line", d: drawn.map(line).join("") }));
  const [last, peak] = values.length ? [format(values.at(-1)), `highest ${format(highest)}`] : [NONE, "no data"];
  return element("figure", "",
    element("figcaption", "", element("span", "", title), element("strong", "", last)),
    svg,
    element("p", "axis", ...["10 min ago", peak, "now"].map((text) => element("span", "", text))));
}

function draw(data) {
  drawHeader(data);
  drawTrouble(data.status);
  drawMembers(data.status);
  drawKubernetes(data.kubernetes);
  fill("plots", [
    plot("Requests a second", data.samples, "requests_per_second", digits),
    plot("Mean fsync of the log", data.samples, "fsync_ms", millis),
    plot("Size of the database", data.samples, "database_bytes", bytes),
  ]);
  fill("changes", data.changes.map(({ age_ms: age, text }) =>
    element("li", "", element("time", "", `${span(age)} ago`), element("span", "", text))));
}

let lastHeard = null;

// Old data must not look like a healthy cluster.
function drawLost() {
  const since = lastHeard ? ` What follows is from ${lastHeard.toLocaleString()}.` : "";
  say("lost", `The node does not respond. This page keeps trying.${since}`);
  document.title = "No response · Quorate";
}

async function poll() {
  let isCurrent = false;
  try {
    const response = await fetch("status.json", { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok) throw new Error(`status.json: ${response.status}`);
    draw(await response.json());
    lastHeard = new Date();
    isCurrent = true;
  } catch (error) {
    console.error(error);
    drawLost();
  }
  byId("lost").hidden = isCurrent;
  document.body.classList.toggle("stale", !isCurrent);
  setTimeout(poll, POLL_MS);
}

poll();
