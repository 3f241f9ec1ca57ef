// The clients that are connected to the coordination service.
import { get, path, post } from "../api.js";
import { fill, h } from "../dom.js";
import { duration, number } from "../format.js";
import { refresh } from "../refresh.js";
import { attempt, confirm, dialog, later, say, unavailable } from "../widgets.js";
import { facts, grid } from "./parts.js";

const MISSING = {
  connections: "Addresses and requests",
  dump: "Ephemeral znodes, and sessions without a connection",
  watches: "Watches",
  identities: "Identities",
};
async function openSessions(context) {
  let all = [];
  let reasons = {};
  const unknown = (name) => h("span.faint", { title: reasons[name] }, "–");
  const figure = (title, name, cell, width, wide = true) => ({ title, cell, sort: (row) => row[name] ?? -1, number: true, width, wide });
  const address = (row) => {
    if (!row.address) return h("span.warning", reasons.connections ? "?" : "not connected");
    return h("span.with-chip", h("span", { title: row.address }, row.address), row.is_own && h("span.chip", "this console"));
  };
  const show = (row) => showSession(context, row, reasons).then((ended) => ended && load());
  const rows = grid(
    [
      { title: "Client", cell: address, sort: (row) => row.address || "", width: "minmax(9rem, 4fr)" },
      { title: "Session", cell: (row) => h("code", row.id), sort: (row) => row.id, width: "10.5rem", wide: true },
      { title: "Identities", cell: (row) => (reasons.identities ? unknown("identities") : row.identities.join(", ") || "none"), width: "minmax(6rem, 1.6fr)", wide: true },
      figure("Ephemerals", "ephemerals", (row) => (reasons.dump ? unknown("dump") : number(row.ephemerals)), "6rem", false),
      figure("Watches", "watches", (row) => (reasons.watches ? unknown("watches") : number(row.watches)), "4.5rem"),
      figure("Requests", "requests", (row) => (row.address ? number(row.requests) : ""), "5rem"),
      figure("Latency", "latency", (row) => (row.address ? `${row.latency || "< 1"} ms` : ""), "4.5rem"),
      figure("Connected", "since", (row) => (row.since ? duration(Date.now() - row.since) : ""), "5.5rem"),
    ],
    { open: show, label: "Sessions", order: { column: 0, isDown: false }, empty: "No session matches.", above: 14 },
  );

  const filter = context.inUrl("search", h("input", { type: "search", placeholder: "Filter by address, session or identity", "aria-label": "Filter", oninput: () => draw() }));
  const summary = h("div", { role: "status" });
  const notes = h("div");
  const content = h("div");
  const draw = () => {
    const text = filter.value.trim().toLowerCase();
    rows.update(all.filter((row) => `${row.address} ${row.id} ${row.identities.join(" ")}`.toLowerCase().includes(text)));
    const sum = (name) => number(all.reduce((total, row) => total + (row[name] || 0), 0));
    fill(
      summary,
      facts([number(all.length), "sessions"], !reasons.dump && [sum("ephemerals"), "ephemeral znodes"], !reasons.watches && [sum("watches"), "watches"]),
    );
  };
  const load = async () => {
    const answer = await get(path`${context.cluster}/sessions`);
    all = answer.sessions;
    reasons = answer.reasons;
    const why = Map.groupBy ? Map.groupBy(Object.keys(reasons), (name) => reasons[name]) : new Map(Object.keys(reasons).map((name) => [reasons[name], [name]]));
    fill(notes, [...why].map(([reason, names]) => unavailable(names.map((name) => MISSING[name]).join("; "), reason)));
    content.hidden = !all.length && "connections" in reasons;
    if (content.hidden) fill(notes, h("p", "The service does not say which clients are connected:"), h("ul", [...why.keys()].map((reason) => h("li.faint", reason))));
    draw();
  };
  rows.searchedBy(filter);
  await load();
  refresh(context, 5, load);
  fill(content, summary, h(".tools", filter), rows.element);
  return h("section", h("h1", "ZooKeeper sessions"), content, notes);
}

/** One session: what ends with it. Resolves to true when it was ended. */
function showSession(context, row, reasons) {
  const paths = (title, list, reason) => [
    h("h3", title),
    reason
      ? unavailable(title, reason)
      : list.length
        ? h("ul.results", list.map((each) => h("li", h("a", { href: context.link(each, "tree"), dir: "auto", onclick: () => document.querySelector("dialog")?.remove() }, each))))
        : h("p.empty", "None."),
  ];
  const end = async (close) => {
    const sure = await confirm(
      `End the session ${row.id}?`,
      [
        h("p", `The client${row.address ? ` at ${row.address}` : ""} loses its session, as if it had been silent for too long.`),
        h("p", row.ephemerals ? `Its ${number(row.ephemerals)} ephemeral znodes are deleted, and others may take over its locks.` : "It has no ephemeral znodes."),
      ],
      { action: "End the session" },
    );
    if (!sure) return;
    const done = await attempt(() => post(path`${context.cluster}/session/end`, { id: row.id }));
    if (done) {
      say("The session has ended.");
      close(true);
    }
  };
  return dialog(
    row.address || `Session ${row.id}`,
    (close) => [
      h(
        "p.faint",
        [`session ${row.id}`, row.member && `at ${row.member}`, row.timeout && `times out after ${duration(row.timeout)}`, row.last && `last request ${row.last}`].filter(Boolean).join(" · "),
      ),
      later(
        get(path`${context.cluster}/session`, { id: row.id }).then(({ ephemerals, watches }) =>
          h("div", paths("Ephemeral znodes", ephemerals, reasons.dump), paths("Watched", watches, reasons.watches)),
        ),
      ),
      h(
        ".buttons",
        h("button", { onclick: () => close() }, "Close"),
        h(
          "button.danger",
          { onclick: () => end(close), disabled: !context.may("admin") || row.is_own, title: context.may("admin") ? null : "This needs the role admin." },
          "End the session…",
        ),
      ),
    ],
    { wide: true },
  );
}

export const SESSIONS = { name: "sessions", title: "Sessions", needs: "coordination", open: openSessions };
