// The configs of a topic or a broker: changes are collected, shown and checked before they are made.
import { get, path, post } from "../api.js";
import { fill, h } from "../dom.js";
import { bytes } from "../format.js";
import { attempt, dialog, say, select, table } from "../widgets.js";
import { many } from "./parts.js";

const UNITS = [[86_400_000, "day"], [3_600_000, "hour"], [60_000, "minute"], [1000, "second"]];
const UNLIMITED = 9e15;
/** What most people look for comes after the settings that are not the default. */
const FREQUENT = ["cleanup.policy", "retention.ms", "retention.bytes", "min.insync.replicas", "max.message.bytes", "compression.type"];

const rank = (setting) => (setting.is_own ? -2 : !setting.is_default ? -1 : FREQUENT.indexOf(setting.name) + 1 || FREQUENT.length + 1 + setting.is_read_only);

/** What a number means to people, such as 7 days for retention.ms=604800000. */
export function explain(name, value) {
  const count = Number(value);
  if (value === null || value === "" || !Number.isFinite(count) || count <= 0) return "";
  if (count > UNLIMITED) return "no limit";
  if (name.endsWith(".bytes")) return count >= 1024 ? bytes(count) : "";
  if (!name.endsWith(".ms")) return "";
  const [size, unit] = UNITS.find(([each]) => count >= each) || [];
  return size ? many(Math.round((count / size) * 10) / 10, unit) : "";
}

/** `route` and `name` say whose configs they are, and `role` may change them. Those of a broker can be set for all. */
export async function showConfigs(context, { route, name, title, role, isBroker = false }) {
  const address = `${path`${context.cluster}`}/${route}`;
  const parameters = { name };
  let settings = await get(address, parameters);
  const changes = new Map();
  const search = context.inUrl("search", h("input", { type: "search", placeholder: "Search settings and what they mean", "aria-label": "Search settings" }));
  const onlySet = context.inUrl("set", h("input", { type: "checkbox", onchange: () => draw() }));
  const scope = select([["", `Change ${title}`], ["all", "Change all brokers"]], "", () => (changes.clear(), draw()));
  scope.setAttribute("aria-label", "Scope of changes");
  const content = h(".configs");
  const pending = h(".pending-changes", { "aria-live": "polite" });
  const mayChange = context.may(role);
  /** Whether the value is set in the scope that is being changed. */
  const isSet = (setting) => (scope.value ? setting.is_for_all : setting.is_own);

  const reload = async () => {
    settings = await get(address, parameters);
    changes.clear();
    draw();
  };
  const apply = async () => {
    const wanted = { changes: Object.fromEntries(changes), for_all: Boolean(scope.value) };
    const heading = scope.selectedOptions[0].text;
    // The broker says what is wrong with a value before anything is confirmed.
    if (!(await attempt(() => post(address, { ...wanted, only_check: true }, parameters)))) return;
    const before = new Map(settings.map((each) => [each.name, each]));
    const agreed = await dialog(heading, (close) => [
      table(
        [
          { title: "Setting", cell: ([name]) => name },
          { title: "Now", cell: ([name]) => h("span.old", before.get(name).value) },
          {
            title: "Then",
            cell: ([name, value]) => {
              if (value === null && wanted.for_all) return h("span.faint", "as in server.properties, or the default");
              if (value !== null && before.get(name).type === "password") return h("span.faint", "a new password");
              const next = value ?? before.get(name).default ?? "";
              return [h("b", next), " ", h("span.faint", explain(name, next), value === null && " (default)")];
            },
          },
        ],
        Object.entries(wanted.changes),
      ),
      h(".buttons", h("button", { onclick: () => close() }, "Cancel"), h("button.main", { onclick: () => close(true) }, "Change")),
    ]);
    if (!agreed || !(await attempt(() => post(address, wanted, parameters)))) return;
    say("The settings are changed.");
    await attempt(reload);
  };
  const drawPending = () =>
    fill(
      pending,
      changes.size > 0 &&
        h(
          ".tools.panel",
          h("b", many(changes.size, "change")),
          h("button.main", { onclick: apply }, "Preview"),
          h("button", { onclick: () => (changes.clear(), draw()) }, "Forget"),
        ),
    );
  const set = (setting, value) => {
    if (value === setting.value || (value === null && !isSet(setting))) changes.delete(setting.name);
    else changes.set(setting.name, value);
    drawPending();
  };
  const value = (setting) => {
    const shown = changes.has(setting.name) ? (changes.get(setting.name) ?? setting.default ?? "") : setting.value;
    const meaning = explain(setting.name, shown);
    if (!mayChange || setting.is_read_only) return [h("span.mono", shown ?? h("span.faint", setting.type === "password" ? "not shown" : "not set")), meaning && h("div.faint", meaning)];
    const hint = h("div.faint", meaning);
    const note = (text) => {
      hint.textContent = explain(setting.name, text);
      set(setting, text);
    };
    const label = { "aria-label": setting.name, value: shown ?? "" };
    const control =
      setting.type === "boolean"
        ? h("select", { ...label, onchange: (event) => note(event.target.value) }, ["true", "false"].map((each) => h("option", { selected: each === shown }, each)))
        : h("input.mono", { ...label, type: setting.type === "password" && "password", spellcheck: "false", autocomplete: "off", oninput: (event) => note(event.target.value) });
    const reset = () => {
      set(setting, null);
      draw();
    };
    return [control, hint, isSet(setting) && !changes.has(setting.name) && h("button.quiet", { onclick: reset }, "Back to the default")];
  };
  const draw = () => {
    const wanted = search.value.trim().toLowerCase();
    const found = settings.filter((each) => !(onlySet.checked && each.is_default) && `${each.name} ${each.meaning}`.toLowerCase().includes(wanted));
    found.sort((a, b) => rank(a) - rank(b) || (a.name < b.name ? -1 : 1));
    drawPending();
    fill(
      content,
      table(
        [
          { title: "Setting", cell: (each) => [h("b", each.name), h("div.meaning", each.meaning)] },
          { title: "Value", cell: value },
          {
            title: "From",
            cell: (each) =>
              each.is_own
                ? [h("span.badge.good", each.source), h("div.faint", "default: ", each.default ?? "–")]
                : h("span.faint", each.source, each.is_read_only && isBroker && [" ", h("span.chip", { title: "It cannot be changed while the broker runs" }, "static")]),
          },
        ],
        found,
        { empty: "No setting matches." },
      ),
    );
  };
  search.addEventListener("input", draw);
  draw();
  return h("div", h(".tools", search, h("label.inline", onlySet, "Hide defaults"), isBroker && mayChange && scope), pending, content);
}
