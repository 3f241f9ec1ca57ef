// @ts-check
// The subjects of a schema registry, and their versions.
import { get, path } from "../api.js";
import { showDifference } from "../diff.js";
import { fill, h } from "../dom.js";
import { repeat } from "../refresh.js";
import { select } from "../widgets.js";
import { layOut, showText } from "./contents.js";
import { listing } from "./listing.js";
import { facts } from "./parts.js";

const SUMMARY_REFRESH_S = 30;

/**
 * Makes cells that show a field of a subject's summary. Only the rows in sight are loaded, because each costs two
 * requests to the registry.
 * @param {any} context
 */
function summaryCells(context) {
  /** @type {Map<string, Promise<any>>} */
  const summaries = new Map();
  /** @type {WeakMap<Element, () => void>} */
  const loaders = new WeakMap();
  /** @type {Set<Element>} */
  const inSight = new Set();
  const observer = new IntersectionObserver((entries) => {
    for (const { target, isIntersecting } of entries) {
      if (isIntersecting) {
        inSight.add(target);
        loaders.get(target)?.();
      } else inSight.delete(target);
    }
  });
  context.onLeave(() => observer.disconnect());
  repeat(context, SUMMARY_REFRESH_S, () => {
    summaries.clear();
    for (const cell of inSight) loaders.get(cell)?.();
  });
  return (/** @type {(summary: any) => unknown} */ field) => (/** @type {string} */ name) => {
    const cell = h("span.inline", "…");
    loaders.set(cell, () => {
      const summary = summaries.get(name) ?? get(path`${context.cluster}/subject/summary`, { name });
      summaries.set(name, summary);
      summary.then(
        (/** @type {any} */ found) => fill(cell, field(found) ?? "not known"),
        (/** @type {Error} */ error) => fill(cell, h("span.faint", { title: error.message }, "not known")),
      );
    });
    observer.observe(cell);
    return cell;
  };
}

/** @param {any} context */
async function openList(context) {
  const summary = summaryCells(context);
  const list = await listing(context, {
    what: "subjects",
    load: async () => /** @type {string[]} */ ((await get(path`${context.cluster}/subjects`)).subjects),
    text: (name) => name,
    columns: [
      { title: "Subject", cell: (name) => h("a", { href: context.link(name) }, h("bdi", name)) },
      { title: "Format", cell: summary((each) => each.type) },
      { title: "Latest version", cell: summary((each) => `v${each.version}`) },
      { title: "Compatibility", cell: summary((each) => each.compatibility) },
    ],
    hint: "The subjects TOPIC-value and TOPIC-key usually have the schemas of a topic.",
  });
  return h("section", h("h1", "Schemas"), list);
}

/** @param {any} context */
async function openSubject(context) {
  const name = context.rest;
  const subject = await get(path`${context.cluster}/subject`, { name, version: context.query.get("version") });
  /** @type {(name: string, version: string) => string} */
  const link = (name, version) => `${context.link(name)}?${new URLSearchParams({ version })}`;
  const isJson = subject.type !== "PROTOBUF";
  /** @param {string} text */
  const readable = (text) => (isJson && !text.trim().includes("\n") ? layOut(text) : text);
  const versions = select(
    subject.versions.map((/** @type {number} */ version) => [version, `Version ${version}`]),
    subject.version,
    (/** @type {string} */ version) => location.assign(link(name, version)),
  );
  versions.setAttribute("aria-label", "Version");
  /** @param {{name: string, subject: string, version: string}} to */
  const reference = (to) =>
    h("li", h("a", { href: link(to.subject, to.version) }, h("bdi", to.name)), `, version ${to.version}`);
  return h(
    "section",
    h(".title", h("a.crumb", { href: context.link() }, "Schemas ›"), h("h1", name), h(".tools", versions)),
    facts([subject.type, "type"], [subject.id, "schema id"], [subject.compatibility ?? "not known", "compatibility"]),
    showText(readable(subject.text), isJson ? "json" : "text"),
    subject.references.length > 0 && [h("h2", "References"), h("ul.plain", subject.references.map(reference))],
    subject.previous && [
      h("h2", `Changes since version ${subject.previous}`),
      showDifference(readable(subject.previous_text), readable(subject.text)),
    ],
  );
}

/** @param {any} context */
const open = (context) => (context.rest ? openSubject(context) : openList(context));

export const SUBJECTS = { name: "schemas", title: "Schemas", needs: "registry", open };
