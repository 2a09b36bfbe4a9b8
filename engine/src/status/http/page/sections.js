// The most rows of partitions. With more, each has a cell in a grid, and rows are for those in trouble or searched for.
const MOST_ROWS = 40;

// The most troubles that are shown before the reader asks for all.
const FIRST_TROUBLES = 5;

const CELLS = {f: "failing or stuck", w: "waiting", r: "running", d: "done", u: "not fetched yet"};
const COMMITTED_CELLS = {w: "not done", d: "done", u: "above the hole map"};

const section = (id, title, beside, ...content) =>
  tag("section", {id, "aria-label": title}, tag("div", {class: "line"}, tag("h2", {}, title), beside), content);
const pairs = rows => tag("dl", {}, rows.map(([name, value]) => [tag("dt", {}, name), tag("dd", {}, value)]));
const runbook = (anchor, text = `runbook: ${anchor}`) => tag("a", {href: `${HERE}runbook#${anchor}`}, text);

const header = (name, facts, state) => tag("header", {class: "line"},
  tag("h1", {}, name), facts.filter(Boolean).map(fact => tag("span", {}, fact)), tag("span", {class: "right"}, state));

// The server derives the verdict, so that all tools agree.
const verdict = ({level, headline, explanation}) =>
  tag("div", {id: "verdict", class: level}, tag("h2", {"aria-live": "polite"}, headline), tag("p", {}, explanation));

// Draws up to 60 values that are `every` seconds apart, the latest at the right edge. An unknown value leaves a gap.
function curve(values, every, format) {
  const top = Math.max(0, ...values), x = index => 60 - values.length + index;
  const step = (value, index) => value == null ? "" :
    `${values[index - 1] == null ? "M" : "L"}${x(index) + 0.5} ${(10 - 9 * value / (top || 1)).toFixed(2)}h0`;
  const age = index => index === values.length - 1 ? "latest" : `${time((values.length - 1 - index) * every)} earlier`;
  const point = (value, index) => tag("rect", {x: x(index), width: 1, height: 11}, tag("title", {}, `${format(value)}, ${age(index)}`));
  return [
    tag("svg", {viewBox: "0 0 60 11", preserveAspectRatio: "none", "aria-hidden": true}, tag("path", {d: values.map(step).join("")}), values.map(point)),
    tag("small", {class: "scale"}, tag("span", {}, `last ${time(60 * every)}`), tag("span", {}, `0 to ${format(top)}`)),
  ];
}

// Ends a history with the current value, so that a curve agrees with the number above it.
const upTo = (history, current) => history.length ? [...history.slice(0, -1), current] : history;

const figure = (name, value, below, chart, isBad) => tag("div", {class: isBad ? "figure bad" : "figure"},
  tag("small", {}, name), tag("b", {}, value), tag("small", {}, below), chart);

const figures = ({recent, totals, history}, ...more) => tag("div", {id: "figures", class: "figures"},
  figure("Throughput", number(recent.done_per_s), `records/s${recent.dead_letters_per_s ? `, ${number(recent.dead_letters_per_s)} as dead letters` : ""}`,
    curve(history.done, history.every_s, number), recent.dead_letters_per_s > recent.done_per_s / 2),
  figure("Remaining", number(totals.remaining), `committed lag ${number(totals.committed_lag)}`, curve(upTo(history.remaining, totals.remaining), history.every_s, number)),
  more);

const fraction = value => value < 1 ? value.toFixed(2) : number(value);

// A status is often taken just after records were dispatched. If others wait for their workers, they count as in flight.
const areWorkersTaken = ({waits}) => waits.some(wait => wait.reason === "workers");

// The calls in flight, of the limit in force.
function inFlight({totals, routes, waits, partitions}) {
  const limit = routes.reduce((sum, route) => sum + route.effective_limit, 0);
  const dispatched = areWorkersTaken({waits}) ? partitions.reduce((sum, row) => sum + row.running, 0) : 0;
  return `${number(Math.max(totals.calls, Math.min(dispatched, Math.floor(limit))))} of ${fraction(limit)}`;
}

const memberFigures = ({recent, totals, history, routes, overload, waits, partitions}) => [
  figure("Time lag", time(totals.late_s), "without stuck keys", curve(upTo(history.late_s, totals.late_s), history.every_s, time)),
  figure("In flight", inFlight({totals, routes, waits, partitions}),
    routes.some(route => route.limit_reason !== "configured") ? `lowered from ${number(totals.calls_limit)} by overload`
      : recent.attempt_p50_s == null ? "no recent calls" : `p50 ${time(recent.attempt_p50_s)}, p99 ${time(recent.attempt_p99_s)}`,
    curve(upTo(history.calls, totals.calls), history.every_s, number)),
  figure("Failed attempts", number(recent.failed_last_minute), `in the last minute${overload.rejected_per_s ? `, and ${number(overload.rejected_per_s)} rejections/s` : ""}`,
    curve(history.failed, history.every_s, number), history.failed.some(Boolean)),
  figure("Dead letters", number(recent.dead_letters_last_hour), "in the last hour",
    curve(history.dead_letters, history.every_s, number), history.dead_letters.some(Boolean)),
];

const offered = ({text, command, isLossy}, isFirst) => [
  tag("p", {}, isFirst && tag("b", {}, "What you can do. "), text),
  command && tag("div", {class: "command"}, tag("code", {}, command), !isLossy && tag("button", {"data-does": "copy"}, "Copy")),
];

function troubleCard(trouble, status) {
  const {title, facts, next, advice, actions = []} = describe(trouble, status);
  const place = trouble.offset == null ? trouble.topic : `${nameOf(trouble)}, offset ${trouble.offset}`;
  return tag("article", {id: encodeURIComponent(`${trouble.kind}/${place}${trouble.kind === "tenant_outage" ? `/${status.troubles.indexOf(trouble)}` : ""}`), class: `pair ${trouble.level}`},
    tag("div", {},
      tag("h3", {}, title),
      tag("p", {class: "line"}, place && tag("span", {}, place), tag("span", {}, `for ${time(trouble.since_s)}`), runbook(trouble.runbook)),
      facts && tag("p", {}, facts),
      trouble.error && tag("code", {class: "error"}, trouble.error)),
    tag("div", {},
      tag("p", {}, tag("b", {}, "What happens next. "), next),
      [...advice ? [{text: advice}] : [], ...actions].map((step, index) => offered(step, index === 0))));
}

// Keeps one of the keys that share a card.
const withoutSimilar = troubles => troubles.filter((trouble, index) => !(trouble.similar >= MIN_SIMILAR) ||
  index === troubles.findIndex(other => other.kind === trouble.kind && other.error === trouble.error));

function troubles(status, view) {
  const all = withoutSimilar(status.troubles), shown = view.showsAll ? all : all.slice(0, FIRST_TROUBLES), total = status.totals.troubles;
  const covered = shown.reduce((sum, {similar}) => sum + (similar >= MIN_SIMILAR ? similar : 1), 0);
  const reasons = (status.not_ready ?? []).filter(({reason}) => !all.some(trouble => trouble.kind === reason));
  if (!all.length && !reasons.length) return null;
  return section("troubles", "Needs attention", covered < total && `the worst ${number(covered)} of ${number(total)}`,
    reasons.map((reason, index) => tag("article", {id: `reason-${index}`, class: "warn"}, tag("h3", {}, reason.text), runbook(reason.runbook))),
    shown.map(trouble => troubleCard(trouble, status)),
    all.length > FIRST_TROUBLES && tag("button", {id: "more", "data-does": "more"}, view.showsAll ? "Show fewer" : `Show ${all.length}`));
}

// The records that wait, by reason. While all is well, only an intended wait is worth a line.
function waits({waits: all, overload, verdict: {level}}) {
  const shown = all.filter(wait => level !== "good" || !wait.due), total = shown.reduce((sum, wait) => sum + wait.records, 0);
  const row = wait => tag("div", {class: "wait"},
    tag("b", {}, number(wait.records)),
    tag("div", {},
      tag("p", {}, runbook(wait.runbook, wait.text), " ", tag("small", {}, wait.remedy)),
      tag("div", {class: "bar", style: `width: ${100 * wait.records / total}%`, "aria-hidden": true}, tag("i", {class: wait.due ? "w" : "d"})),
      wait.reason === "overload" && overload.error && tag("code", {class: "error"}, overload.error)));
  return shown.length > 0 && section("waits", "Records wait for", null, shown.map(row));
}

// Draws a window. Ten times the offsets are a sixth longer, and offsets that are not done are at least 3 px wide.
function bar({window: cells, committed_lag: lag, remaining}) {
  const width = Math.min(100, Math.log10(1 + (lag ?? remaining)) * 100 / 6);
  const piece = run => tag("i", {class: run[0], style: `flex: ${run.length} 0 auto; width: ${run[0] === "d" ? 1 : 3}px`});
  return tag("div", {class: "bar", style: `width: ${width}%`, "aria-hidden": true}, cells?.match(/(.)\1*/g)?.map(piece));
}

function deferredKeys({keys, keys_limit: limit, remaining, oldest_s: oldest, rate_limited: isLimited}) {
  const details = [oldest != null && `the oldest ${time(oldest)} old`, keys >= limit && "the limit of keys", isLimited && "reads are rate limited"];
  return [`${count(keys, "key")} deferred with ${count(remaining, "record")}`, ...details.filter(Boolean)].join(", ");
}

// Returns the partitions, each with the tone and the note of its worst trouble.
function withNotes(status) {
  const noted = status.troubles.map(trouble => ({...trouble, note: describe(trouble, status).note})).filter(({note}) => note);
  const concerns = (trouble, {topic, partition}) => trouble.topic == null
    ? trouble.kind === "no_progress" || status.routes?.length === 1
    : trouble.topic === topic && (!trouble.partitions.length || trouble.partitions.includes(partition));
  const preparing = work => work && `being prepared${work.total ? `: ${Math.floor(100 * work.done / work.total)} %` : ""}`;
  return status.partitions.map(partition => {
    const worst = noted.find(trouble => concerns(trouble, partition));
    const other = partition.error ?? preparing(partition.preparing)
      ?? (partition.keys_failing ? "a key is failing" : partition.paused?.includes("user") && "paused on request");
    const calm = partition.remaining == null ? UNKNOWN : partition.remaining ? "has work" : "all done";
    const note = worst?.note ?? (other || calm);
    return {...partition, tone: worst?.level ?? (other && "warn"), note: partition.deferred ? `${note}; ${deferredKeys(partition.deferred)}` : note};
  });
}

// Makes a table. A column is its heading, a function from a row to the cell's content, and a class.
const table = (rows, [[heading, name], ...columns]) => rows.length > 0 && tag("table", {},
  tag("thead", {}, tag("tr", {}, tag("th", {}, heading), columns.map(([heading, , kind]) => tag("th", {class: kind}, heading)))),
  tag("tbody", {}, rows.map(row => tag("tr", {class: row.tone},
    tag("th", {scope: "row"}, name(row)), columns.map(([, content, kind]) => tag("td", {class: kind}, content(row)))))));

const STATE = ["state", row => row.note, "note"];
const LEFT = [["remaining", row => number(row.remaining)], ["committed lag", row => number(row.committed_lag)]];
const memberColumns = status => [
  ["time lag", row => time(row.late_s), "wide"],
  ["in flight", row => number(areWorkersTaken(status) ? row.running : row.calls), "wide"],
  ["buffered", row => number(row.running + row.waiting), "wide"],
];

function partitions(status, view, columns, legend) {
  const all = withNotes(status), isGrid = all.length > MOST_ROWS;
  const troubled = ["bad", "warn"].flatMap(tone => all.filter(row => row.tone === tone));
  const rows = !isGrid ? all : view.search ? all.filter(row => nameOf(row).includes(view.search)) : troubled;
  const search = tag("label", {class: "right"}, "Find a partition ", tag("input", {type: "search", size: 14}));
  return section("partitions", "Partitions", [`${number(all.length)}, with ${number(troubled.length)} in trouble`, isGrid && search],
    isGrid && tag("div", {class: "cells", "aria-hidden": true}, all.map(row => tag("i", {class: row.tone, title: nameOf(row), "data-does": "find"}))),
    table(rows.slice(0, MOST_ROWS), [["partition", nameOf], STATE, ["from the committed offset to the log's end", bar, "window"], ...LEFT, ...columns]),
    rows.length > MOST_ROWS && tag("small", {}, `and ${number(rows.length - MOST_ROWS)} more`),
    isGrid && view.search !== "" && !rows.length && tag("small", {}, "No partition here has such a name."),
    rows.length > 0 && tag("p", {class: "line wide"}, Object.entries(legend).map(([cell, text]) => tag("span", {}, tag("i", {class: cell}), text))));
}

const longestLanes = ({longest_lanes: lanes}) => lanes.length > 0 && section("lanes", "Longest lanes", "hot or slow keys: each runs one record at a time",
  table(lanes, [["partition", nameOf], ["key", lane => lane.key ?? "not shown"], ["records", lane => number(lane.records)], ["next offset", lane => lane.offset ?? UNKNOWN]]));

const tenants = ({tenants: all}) => all.length > 0 && section("tenants", "Tenants", "those in trouble, and the largest",
  table(all.map(row => ({...row, tone: row.state !== "healthy" && "warn", note: row.state.replaceAll("_", " ")})), [
    ["tenant", row => row.name ?? row.id], STATE, ["records", row => number(row.records)], ["lanes", row => number(row.lanes), "wide"],
    ["deferred", row => number(row.lanes_deferred), "wide"], ["failing", row => number(row.lanes_failing), "wide"]]));

const limits = ({limits, shows_keys, admin_api}) => section("limits", "Limits", null, pairs([
  ["buffers", `${number(limits.buffered_bytes / 2 ** 20)} of ${number(limits.buffer_limit_bytes / 2 ** 20)} MiB${limits.full ? "; fetching is paused" : ""}`],
  ["hole map", `${number(limits.metadata_chars)} of ${number(limits.metadata_limit_chars)} characters in the fullest partition`],
  ["commits", (limits.commit_every_s ? `every ${time(limits.commit_every_s)}` : "after each change") +
    (limits.commit_age_s ? `; finished work has waited ${time(limits.commit_age_s)} for one` : "")],
  ["keys", shows_keys ? "shown" : `hidden; ${setting({admin_api}, "--log-keys", "Builder::log_keys")} shows them`],
]));

const footer = () => tag("footer", {id: "links", class: "line"},
  ["status", "metrics", "ready", "live", "runbook"].map(path => tag("a", {href: HERE + path}, path)));

const memberPage = (status, view) => [
  header(status.group, [status.topics.join(", "), `member ${status.member}`, status.group_partitions &&
    `${number(status.partitions.length)} of the group's ${count(status.group_partitions, "partition")}`, `Keyway ${status.version}, up ${time(status.up_s)}`],
    `${status.ready ? "ready" : "not ready"} at ${clock(status.at_ms)}`),
  verdict(view.silence ?? status.verdict),
  figures(status, memberFigures(status)),
  troubles(status, view),
  waits(status),
  tenants(status),
  longestLanes(status),
  partitions(status, view, memberColumns(status), CELLS),
  tag("div", {id: "past", class: "pair"},
    section("events", "Events", null, pairs(status.events.map(event => [clock(event.at_ms), event.count > 1 ? `${event.text} (${number(event.count)} times)` : event.text]).reverse())),
    limits(status)),
];

const groupPage = (group, view, hasOthers) => [
  header(group.group, [group.state, count(group.members, "member"),
    group.left_topics.length > 0 && `no longer reads ${group.left_topics.join(", ")}`, hasOthers && tag("a", {href: "#"}, "all groups")], `read at ${clock(group.at_ms)}`),
  verdict(view.silence ?? group.verdict),
  figures(group),
  troubles(group, view),
  partitions(group, view, [["holes", row => number(row.holes), "wide"], ["member", row => ownerOf(row) ?? UNKNOWN, "member"]], COMMITTED_CELLS),
];

function groupsPage({groups, error, ready, version, at_ms}, view) {
  const anchor = group => `#${encodeURIComponent(group.group)}`;
  const chosen = groups.length === 1 && !error ? groups[0] : groups.find(group => anchor(group) === location.hash);
  if (chosen) return groupPage(chosen, view, groups.length > 1);
  const rows = groups.map(group => ({...group, ...group.totals, tone: group.verdict.level, note: group.verdict.headline}));
  const worst = ["bad", "warn", "unknown"].find(tone => rows.some(row => row.tone === tone));
  const troubled = rows.filter(row => ["bad", "warn"].includes(row.tone)).length;
  const [level, headline, explanation] = error ? ["bad", "Not all groups can be read", error]
    : !ready || worst === "unknown" ? ["unknown", "Reading the groups", ""]
    : [worst ?? "good", troubled ? `Check ${count(troubled, "group")}` : "Nothing is stuck", `${count(rows.length, "group")} in all.`];
  return [
    header("Groups", [`Keyway ${version}`], `at ${clock(at_ms)}`),
    verdict(view.silence ?? {level, headline, explanation}),
    section("groups", "Groups", null,
      table(rows, [["group", row => tag("a", {href: anchor(row)}, row.group)], STATE, ...LEFT, ["members", row => number(row.members), "wide"]])),
  ];
}
