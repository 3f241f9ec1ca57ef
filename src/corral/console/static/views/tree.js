// The tree of znodes, with the chosen one beside it.
import { get, listen, path as address } from "../api.js";
import { fill, h } from "../dom.js";
import { bytes, number } from "../format.js";
import { refresh } from "../refresh.js";
import { attempt, longList } from "../widgets.js";
import { Branches } from "./branches.js";
import { parentOf } from "./paths.js";
import { openSearch } from "./search.js";
import { openZnode } from "./znode.js";

const RETRY_S = 3;

/** Opens the screen. The rest of the address is the path of a znode. */
async function openTree(context) {
  const { cluster } = context;
  let chosen = context.rest || "/";
  let active = 0;
  /** Counts what the person does in the tree with the keyboard. */
  let steps = 0;
  let stop = () => {};
  let watched = "";
  let panel;
  /** Whether changes may have been missed. */
  let isOutdated = false;

  const failed = () => (isOutdated = true);
  const redraw = () => {
    list.update(branches.size);
    follow();
  };
  const branches = new Branches(cluster, redraw, failed);

  const row = (at) => {
    const znode = branches.at(at);
    if (!znode) return null;
    const choose = () => {
      active = at;
      context.go(znode.path === "/" ? "" : znode.path);
    };
    const toggle = (event) => {
      event.stopPropagation();
      active = at;
      attempt(() => branches.toggle(at));
    };
    const mark = znode.children > 0 ? (znode.isOpen ? "▾" : "▸") : "";
    const count = znode.children > 0 && znode.depth > 0 ? h("span.count", number(znode.children)) : null;
    const size = znode.size > 0 ? h("span.size", bytes(znode.size)) : null;
    return h(
      ["div.row.znode", znode.path === chosen && "chosen", at === active && "active", znode.gone && "gone"].filter(Boolean).join("."),
      {
        id: `row-${at}`,
        role: "treeitem",
        "aria-level": znode.depth + 1,
        "aria-selected": String(znode.path === chosen),
        "aria-expanded": znode.children > 0 && String(znode.isOpen),
        style: { paddingLeft: `${znode.depth * 1.05 + 0.3}rem` },
        // The first click draws the row anew, so there is no event for a double click.
        onclick: (event) => (event.detail === 2 ? toggle(event) : choose()),
      },
      h("span.toggle", { onclick: mark && znode.depth > 0 ? toggle : undefined }, mark),
      h("span.name", { dir: "auto", title: znode.path }, znode.name),
      znode.ephemeral && h("span.chip", { title: "Ephemeral: ends with its session" }, "eph"),
      znode.closed && h("span.chip", { title: "The ACL does not let the console read it" }, "closed"),
      count,
      size,
    );
  };

  const list = longList(1, row);
  list.element.setAttribute("role", "tree");
  list.element.setAttribute("aria-label", "Znodes");
  const move = (to) => {
    active = Math.max(0, Math.min(to, branches.size - 1));
    list.reveal(active);
    list.element.setAttribute("aria-activedescendant", `row-${active}`);
  };
  const page = () => Math.max(1, Math.floor(list.element.clientHeight / 28) - 1);
  const keys = {
    ArrowDown: () => move(active + 1),
    ArrowUp: () => move(active - 1),
    PageDown: () => move(active + page()),
    PageUp: () => move(active - page()),
    Home: () => move(0),
    End: () => move(branches.size - 1),
    ArrowRight: async () => {
      const znode = branches.at(active);
      if (znode?.isOpen) move(active + 1);
      else if (znode?.children) await branches.toggle(active);
    },
    ArrowLeft: async () => {
      const znode = branches.at(active);
      if (znode?.isOpen && znode.branch) await branches.toggle(active);
      else if (znode?.branch) move(await branches.reveal(parentOf(znode.path)));
    },
    Enter: () => {
      const znode = branches.at(active);
      if (znode) context.go(znode.path === "/" ? "" : znode.path);
    },
  };
  list.element.addEventListener("keydown", (event) => {
    if (!keys[event.key] || event.ctrlKey || event.altKey || event.metaKey) return;
    event.preventDefault();
    steps++;
    attempt(async () => keys[event.key]());
  });

  /** Watches what is open, and the chosen znode. */
  function follow() {
    const paths = [...new Set([chosen, ...branches.openPaths()])].slice(0, 50);
    if (paths.join("\n") === watched || !context.isOpen()) return;
    watched = paths.join("\n");
    stop();
    const received = (event) => {
      // No event tells of what has changed between the reading and the start of the watches.
      const changed = event.watching ? paths : event.paths;
      branches.refresh(...changed);
      if (changed.includes(chosen)) panel?.refresh();
    };
    stop = listen(address`${cluster}/tree/changes`, { path: paths }, received, failed);
  }
  context.onLeave(() => stop());
  refresh(context, RETRY_S, async () => {
    if (!isOutdated) return;
    // Once the server answers again, new watches have everything read again.
    await branches.read(branches.root, { count: 1 });
    isOutdated = false;
    watched = "";
    follow();
  });

  const suggestions = h("datalist", { id: "paths" });
  const bar = h("input.path", {
    type: "text",
    "aria-label": "Path",
    list: "paths",
    placeholder: "/path/of/a/znode",
    autocomplete: "off",
    spellcheck: "false",
    oninput: async (event) => {
      const text = event.target.value;
      if (!text.startsWith("/")) return;
      const found = await get(address`${cluster}/tree/completions`, { text }).catch(() => []);
      if (bar.value === text) fill(suggestions, found.map((path) => h("option", { value: path })));
    },
    onkeydown: (event) => {
      if (event.key === "Enter") context.go(bar.value === "/" ? "" : bar.value.replace(/(.)\/+$/, "$1"));
    },
  });

  const detail = h(".detail");
  const choose = async (path) => {
    // People also write such addresses by hand: #/live/tree/config/web
    chosen = path.startsWith("/") ? path : `/${path}`;
    bar.value = chosen;
    panel?.close();
    panel = openZnode(context, chosen, {
      changed: async (changed) => {
        await branches.refresh(changed);
      },
    });
    fill(detail, panel.element);
    const before = steps;
    try {
      const found = await branches.reveal(chosen);
      // Unless the person has gone on meanwhile.
      if (steps === before) active = found;
    } catch {
      // The panel says that there is no such znode.
    }
    list.update(branches.size);
    list.reveal(active);
    follow();
  };
  context.onRest(choose);

  await branches.load(branches.root, { from: 0 });
  queueMicrotask(() => choose(chosen));
  if (context.isOpen() && context.query.has("search")) openSearch(context, chosen);
  return h(
    ".tree-screen",
    h("h1.unseen", "Znode tree"),
    h(
      ".tools.path-bar",
      bar,
      suggestions,
      h("button", { onclick: () => openSearch(context, chosen), title: "Search names and data" }, "Search…"),
    ),
    h(".split", h(".side", list.element), detail),
  );
}

export const TREE = { name: "tree", title: "Znode tree", needs: "coordination", open: openTree };
