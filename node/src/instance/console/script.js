// Polls the instance, and updates only the parts of the page that differ, so that focus and selection are preserved.
// All data from the grid is inserted as text.
"use strict";

const GRID_EVERY_MS = 300, WORK_EVERY_MS = 2000, PLACEMENT_EVERY_MS = 60e3, ANSWER_MAX_MS = 4000, HOUR_MS = 3600e3;
let paused = false, lastGrid = null;

function make(name, attributes, ...children) {
  const element = ["svg", "path"].includes(name) ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children.flat(Infinity).filter(child => child !== "" && child != null));
  return element;
}

function patch(parent, wanted) {
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
  wanted.forEach((node, n) => {
    const old = parent.childNodes[n];
    if (!old) parent.append(node);
    else if (old.isEqualNode(node)) return;
    else if (old.cloneNode().isEqualNode(node.cloneNode())) patch(old, [...node.childNodes]);
    else old.replaceWith(node);
  });
}

const byId = id => document.getElementById(id);
const show = (section, ...nodes) => patch(byId(section).lastElementChild, nodes.flat(Infinity));
const faint = text => make("p", { class: "faint" }, text);
const badge = (tone, text) => make("span", { class: `badge ${tone}` }, text);
const rounded = number => number.toLocaleString("en", number < 100 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });
const bytes = count => count < 2 ** 30 ? `${rounded(count / 2 ** 20)} MiB` : `${rounded(count / 2 ** 30)} GiB`;
const percent = share => `${rounded(share * 100)} %`;
const duration = ms => ms == null ? "" : ms < 1e3 ? `${rounded(ms)} ms` : ms < 120e3 ? `${rounded(ms / 1e3)} s` : `${rounded(ms / 60e3)} min`;
const moment = ms => ms ? make("span", { class: "time" }, new Date(ms).toLocaleString("sv").slice(Date.now() - ms < 20 * HOUR_MS ? 11 : 0)) : "";
const command = line => make("div", { class: "command" }, make("code", {}, line), make("button", { type: "button", "aria-label": `Copy ${line}` }, "Copy"));

// A heading that begins with # marks a numeric column.
function table(headings, rows, otherwise) {
  if (rows.length === 0) return faint(otherwise);
  const looks = n => headings[n].startsWith("#") ? { class: "number" } : {}, name = n => headings[n].replace("#", "");
  return make("table", {},
    make("thead", {}, make("tr", {}, headings.map((_, n) => make("th", { scope: "col", ...looks(n) }, name(n))))),
    make("tbody", {}, rows.map(row => make("tr", {}, row.map((cell, n) => make("td", { "data-heading": name(n), ...looks(n) }, cell))))));
}

// A remedy, with its command highlighted.
function step(text) {
  const [, before, line] = text.replace(/ \((on [^:]+: .*quorate .*)\)$/, ", $1").match(/^(.*?)(quorate(?:-admin| start) .*)$/) ?? [0, text];
  return [before ? make("p", { class: "faint" }, before) : null, line ? command(line) : null];
}

function banner(tone, headline, ...more) {
  document.title = `${headline} – Quorate`;
  patch(byId("verdict"), [make("div", { class: `banner ${tone}` }, make("strong", {}, headline), more)]);
}

function standbyText({ state, location, lag_ms }) {
  const lag = typeof lag_ms === "number" ? `, ${(lag_ms / 1000).toFixed(1)} s behind` : "";
  return `Standby of ${location}: ${state}${lag}`;
}

function showVerdict({ grid, databases, warnings }) {
  const all = [{ ...grid, name: `Grid ${grid.name}`, warnings }, ...databases.map(database => ({ ...database, name: `Database ${database.name}` }))];
  const isWell = it => /^(healthy|all instances are up$)/.test(it.verdict) && it.warnings.length === 0;
  const isDown = databases.some(it => it.wanted === "open" && it.replica_sets.some(set => !set.available));
  const said = new Set();
  const lines = all.map(it => [
    make("p", {}, make("b", {}, `${it.name}: `), it.verdict),
    it.standby ? [make("p", {}, standbyText(it.standby))] : [],
    it.warnings.map(warning => make("p", {}, `Warning: ${warning}`)),
    it.next_steps.filter(text => !said.has(text) && said.add(text)).map(step),
  ]);
  if (isDown) banner("bad", "Data is unavailable", lines);
  else if (all.every(isWell)) banner("good", "All is well", lines);
  else banner("warn", "Needs attention", lines);
}

function showGrid(document_) {
  const { grid, databases, load, own, unknown } = document_;
  byId("seen").textContent = `as ${own} sees it, ${new Date(document_.as_of_ms).toLocaleTimeString("sv")}`;
  byId("details").hidden = Boolean(unknown);
  if (unknown) return banner("warn", "No grid is known here yet", make("p", {}, unknown), command("quorate-admin gridDisplay"));
  lastGrid = document_;
  byId("name").textContent = `${grid.name}, k = ${grid.k}`;
  showVerdict(document_);
  const served = database => database.replica_sets.filter(set => set.available).flatMap(set => set.elements);
  const elements = databases.flatMap(database => database.elements.filter(element => served(database).includes(element.number)));
  const instanceRow = it => {
    const now = load[it.number]?.now, leads = elements.filter(element => element.leader && element.host === it.host && element.instance === it.name);
    const roles = [it.data && "data", it.management && (it.active ? "active manager" : "manager")].filter(Boolean).join(", ");
    const figures = now?.at_ms ? [now.sessions, rounded(now.requests), rounded(now.errors), duration(now.p99_ms), percent(now.processor), bytes(now.memory)] : Array(6).fill("");
    return [it.host, it.name, badge(it.up ? "good" : "bad", it.up ? "up" : "down"), moment(it.since_ms), roles, leads.length, ...figures];
  };
  const headings = ["Host", "Instance", "Status", "Since", "Roles", "#Leads", "#Sessions", "#Requests/s", "#Errors/s", "#p99", "#CPU", "#Memory"];
  show("instances", table(headings, grid.instances.map(instanceRow)));
  const tone = status => ["opened", "loaded"].includes(status) ? "good" : /down|failed/.test(status) ? "bad" : "warn";
  const copy = it => make("span", {}, `${it.host}.${it.instance} `, it.witness ? "(witness) " : "", badge(tone(it.status), it.status),
    it.message && it.status !== "down" ? make("span", { class: "faint" }, ` ${it.message}`) : null);
  const setRows = databases.flatMap(database => database.replica_sets.map(set => {
    const members = database.elements.filter(element => set.elements.includes(element.number)), leader = members.find(element => element.leader);
    const state = set.available ? badge("good", "available") : database.wanted === "unloaded" ? badge("warn", "unloaded") : badge("bad", "no majority");
    return [database.name, set.number, state, leader && set.available ? `${leader.host}.${leader.instance}` : "none", make("div", { class: "copies" }, members.map(copy))];
  }));
  show("sets", setRows.length ? table(["Database", "#Set", "Status", "Leader", "Elements"], setRows) : [faint("There is no database yet."), command("quorate-admin dbCreate NAME")]);
}

function chart(title, key, format, instances, from, to) {
  const top = Math.max(...instances.flatMap(it => it.history.map(sample => sample[key] ?? 0)), 0);
  const curve = it => make("path", { class: `c${(it.number - 1) % 6}`, d: it.history.map((sample, n) => {
    if (sample[key] == null || sample.at_ms < from) return "";
    const point = `${(300 * (sample.at_ms - from) / (to - from)).toFixed(1)} ${(97 - 94 * sample[key] / (top || 1)).toFixed(1)}`, before = it.history[n - 1];
    return before?.[key] != null && before.at_ms >= from ? `L${point}` : `M${point}h0`;
  }).join("") });
  return make("figure", {},
    make("figcaption", {}, make("b", {}, title), make("span", { class: "faint" }, `0 to ${format(top)}`)),
    make("svg", { viewBox: "0 0 300 100", preserveAspectRatio: "none", role: "img", "aria-label": `${title}, at most ${format(top)}` }, instances.map(curve)),
    make("div", { class: "axis faint" }, make("span", {}, `${duration(to - from)} ago`), make("span", {}, "now")));
}

function showWork({ unknown, as_of_ms: now, instances, open, transactions, failovers, events }) {
  if (unknown) return;
  const from = Math.max(now - HOUR_MS, Math.min(now - 60e3, ...instances.map(it => it.history[0]?.at_ms ?? now)));
  const charts = [["Requests per second", "requests", rounded], ["Latency, p99", "p99_ms", duration], ["CPU", "processor", percent], ["Memory", "memory", bytes]];
  show("curves", make("div", { class: "charts" }, charts.map(it => chart(...it, instances, from, now))),
    make("p", { class: "copies" }, instances.map(it => make("span", { class: `legend c${(it.number - 1) % 6}` }, it.name))));
  const transactionRow = ([database, it]) => [
    it.transaction || it.transaction_id, it.user && `${it.user}@${database}`, it.state, it.transaction_since_ms ? duration(Math.max(0, now - it.transaction_since_ms)) : "",
    it.blocks.length ? badge("bad", it.blocks.length > 3 ? `${it.blocks.length} others` : it.blocks.join(", ")) : "", it.waits_for.slice(0, 3).join(", "),
    [it.statement ? make("code", {}, it.statement) : null, it.blocks.length && it.transaction && !it.waits_for.length ? command(`quorate-admin xactRollback ${database} ${it.transaction}`) : null],
  ];
  show("transactions", table(["Transaction", "Session", "State", "#Age", "Blocks", "Waits for", "Statement"], transactions.map(transactionRow), "No open transactions."),
    open > transactions.length ? faint(`${open - transactions.length} more are open: quorate-admin xactList DATABASE`) : []);
  const slow = instances.flatMap(it => it.slow).sort((a, b) => b.at_ms - a.at_ms).slice(0, 15);
  const slowRow = it => [moment(it.at_ms), `${it.user}@${it.database}`, duration(it.ms), duration(it.cpu_ms), it.spilled ? bytes(it.spilled) : "",
    [it.failed ? [badge("bad", "failed"), " "] : null, make("code", {}, it.text)]];
  show("slow", table(["Ended", "Session", "#Duration", "#CPU", "#Disk", "Statement"], slow.map(slowRow), "No statement has exceeded slow_statement."));
  const failoverRow = it => [moment(it.at_ms), it.group_name, it.trigger, it.old_leader, it.new_leader,
    it.new_leader ? duration(it.detection_ms + it.election_ms + it.takeover_ms) : "", badge(it.new_leader ? "good" : "bad", it.result)];
  show("failovers", table(["Started", "Group", "Trigger", "From", "To", "#Duration", "Result"], failovers.reverse().slice(0, 15).map(failoverRow), "No leader has changed."));
  show("events", table(["Time", "Event"], (events ?? []).slice(0, 15).map(it => [moment(it.at_ms), it.text]), "No management instance answers."));
}

function showPlacement({ unknown, databases }) {
  if (unknown) return;
  const groupRow = name => ({ now, after, changes }) => {
    const both = (key, format) => `${format(now[key])} → ${format(after[key])}`;
    return [name, both("requests", rounded), both("two_phase", percent), both("busiest_set", percent),
      changes.map(it => [command(`${it.statement};`), faint(it.reason)])];
  };
  const slotRow = ({ name, slots }) => {
    const moves = slots.moves.map(it => `${it.slot}=${it.replica_set}`).join(",");
    return [name, "", "", `${percent(slots.busiest_set_now)} → ${percent(slots.busiest_set_after)}`,
      [command(`quorate-admin dbDistribute ${name} -slots ${moves} -apply`), faint("Some replica sets have more of the busy slots than others")]];
  };
  const rows = databases.flatMap(it => [...(it.groups ?? []).map(groupRow(it.name)), ...(it.slots ? [slotRow(it)] : [])]);
  const headings = ["Database", "#Requests", "#Two-phase", "#Busiest set", "Changes"];
  const late = databases.filter(it => !it.groups).map(it => command(`quorate-admin dbAdvise ${it.name}`));
  show("placement", table(headings, rows, "No change is proposed."),
    late.length ? [faint("The advisor did not finish for these databases:"), late] : []);
}

function showSilence(error) {
  const own = lastGrid?.own ?? "This instance";
  const link = it => {
    const [, host, port] = lastGrid.load[it.number]?.http?.match(/^(.*):(\d+)$/) ?? [], name = `${it.host}.${it.name}`;
    const reached = /^(0\.0\.0\.0|\[::\])$/.test(host) ? it.peer_address.replace(/:\d+$/, "") : host;
    return host && name !== own ? make("a", { href: `${location.protocol}//${reached}:${port}/` }, name) : null;
  };
  const others = (lastGrid?.grid.instances ?? []).map(link).filter(Boolean);
  banner("bad", `${own} does not answer`, make("p", {}, error.status ?? "The data below is from its last response."),
    others.length ? make("p", { class: "copies" }, "Consoles of the other instances:", others) : null, command("quorate-admin gridDisplay"));
}

async function keepAsking(path, every, answered, failed) {
  for (;;) {
    if (!paused) {
      const document_ = await fetch(location.origin + location.pathname + path, { signal: AbortSignal.timeout(ANSWER_MAX_MS) })
        .then(async answer => answer.ok ? answer.json() : Promise.reject({ status: await answer.text() })).catch(failed);
      if (document_) answered(document_);
    }
    await new Promise(resolve => setTimeout(resolve, document.hidden ? 10 * every : every));
  }
}

document.addEventListener("click", ({ target }) => {
  if (target.id === "pause") {
    paused = !paused;
    target.setAttribute("aria-pressed", paused);
    target.textContent = paused ? "Paused" : "Pause";
  } else if (target.matches(".command button")) {
    // Without TLS a page has no clipboard, so the line is only selected.
    getSelection().selectAllChildren(target.previousSibling);
    navigator.clipboard?.writeText(target.previousSibling.textContent).catch(() => {});
  }
});

const setStale = is => document.body.classList.toggle("stale", is);
keepAsking("console/grid", GRID_EVERY_MS, grid => { setStale(false); showGrid(grid); }, error => { setStale(true); showSilence(error); });
keepAsking("console/work", WORK_EVERY_MS, showWork, () => {});
keepAsking("console/placement", PLACEMENT_EVERY_MS, showPlacement, () => {});
