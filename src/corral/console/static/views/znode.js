// One znode: its data, rights, quota, history and metadata.
import { get, path as address, put } from "../api.js";
import { fill, h } from "../dom.js";
import { bytes, number, time } from "../format.js";
import { showDifference } from "../diff.js";
import { attempt, dialog, say, tabs } from "../widgets.js";
import { showAccess, showQuota } from "./access.js";
import { asText, editor, showContent } from "./contents.js";
import { showHistory } from "./history.js";
import { nameOf, parentOf, wayTo } from "./paths.js";
import { copySubtree, createZnode, deleteSubtree, exportSubtree, importSubtree } from "./subtrees.js";

/** The panel of a znode. `changed(path)` is called after the page has changed something at that path. */
export function openZnode(context, path, { changed }) {
  const element = h("section.panel.znode-panel", { "aria-label": path });
  let znode;
  let writing = null;
  let tab = 0;
  let isClosed = false;
  const go = (to) => context.go(to === "/" ? "" : to);

  const update = async (isForced) => {
    let fault;
    const now = await get(address`${context.cluster}/znode`, { path }).catch((error) => void (fault = error));
    if (isClosed) return;
    // The editor may have been opened since the request was sent. It keeps its text, and the version that it began with.
    if (writing) return warn(now, fault);
    if (now && !isForced && JSON.stringify(now) === JSON.stringify(znode)) return;
    znode = now;
    if (now) return draw();
    fill(element, way(), h("p.failed", { role: "alert" }, fault.status === 404 ? "This znode does not exist." : fault.message));
    if (fault.status === 404) element.append(h("h2", "History"), showHistory(context, path, null, refresh));
  };
  const load = () => update(true);
  const refresh = () => update(false);

  const warn = (now, fault) => {
    if (now?.stat.version === znode.stat.version) return;
    writing.notice.hidden = false;
    if (now) writing.notice.textContent = "Somebody has changed this znode. Saving will show both.";
    else writing.notice.textContent = fault.status === 404 ? "Somebody has deleted this znode." : fault.message;
  };

  const way = () =>
    h(
      "nav.way",
      { "aria-label": "Path" },
      wayTo(path).map((each, i, all) => [
        i > 1 && h("span.faint", "/"),
        h(i === all.length - 1 ? "b" : "span", h("a", { href: context.link(each === "/" ? "" : each), dir: "auto" }, nameOf(each))),
      ]),
      h("button.quiet.copy", { title: "Copy the path", onclick: () => navigator.clipboard?.writeText(path).then(() => say("Copied.")) }, "Copy path"),
    );

  const actions = () => {
    const may = context.may("operator");
    const button = (title, call, more = {}) =>
      h("button", { onclick: call, disabled: !may, title: may ? null : "This needs the role operator.", ...more }, title);
    const isOwn = path === "/" || path === "/zookeeper" || path.startsWith("/zookeeper/");
    return h(
      ".tools.actions",
      button("New child…", () => createZnode(context, path).then((made) => made && changed(path).then(() => go(made))), {
        disabled: !may || Boolean(znode.stat.ephemeral_owner),
      }),
      button("Copy…", () => copySubtree(context, path, false).then((done) => done && changed(parentOf(path)))),
      button("Move…", () => copySubtree(context, path, true).then((done) => done && changed(parentOf(path)).then(() => go(parentOf(path)))), {
        disabled: !may || isOwn,
      }),
      h("button", { onclick: () => exportSubtree(context, path) }, "Export"),
      button("Import…", () => importSubtree(context, path).then((done) => done && changed(path))),
      button("Delete…", () => deleteSubtree(context, path).then((done) => done && changed(parentOf(path)).then(() => go(parentOf(path)))), {
        disabled: !may || isOwn,
        class: "warn",
      }),
    );
  };

  const edit = (body) => {
    const leave = () => {
      writing = null;
      load();
    };
    const save = async () => {
      const content = await attempt(async () => {
        const fault = await form.check();
        if (fault && !(await confirmFault(fault))) return null;
        return form.read();
      });
      if (!content) return;
      await send(content, znode.stat.version);
    };
    const send = async (content, version) => {
      const answer = await attempt(() => put(address`${context.cluster}/znode`, { ...content, path, version }));
      if (!answer) return;
      if (answer.conflict) return void solveConflict(content, answer.conflict);
      say("Saved.");
      leave();
    };
    const solveConflict = async (content, theirs) => {
      const mine = content.base64 ? asText({ format: "binary", base64: content.base64 }) : content.text;
      const keep = await dialog(
        "Somebody else has changed this znode",
        (close) => [
          h("p", "Version ", String(theirs.stat.version), " is of ", time(theirs.stat.mtime), ". What your text would change in it:"),
          theirs.content ? showDifference(asText(theirs.content), mine) : h("p.faint", theirs.hidden),
          h(
            ".buttons",
            h("button", { onclick: () => close() }, "Go on editing"),
            h("button", { onclick: () => close("theirs") }, "Take theirs"),
            h("button.danger", { onclick: () => close("mine") }, "Replace it with mine"),
          ),
        ],
        { wide: true },
      );
      if (keep === "theirs") leave();
      if (keep === "mine") await send(content, theirs.stat.version);
    };
    const form = editor(znode.content, { save, cancel: () => form.isChanged() || leave() });
    const notice = h("p.warning", { role: "status", hidden: true });
    writing = { notice };
    fill(body, notice, form.element, h(".buttons", h("button", { onclick: leave }, "Cancel"), h("button.main", { onclick: save, title: "Ctrl+S" }, "Save")));
    form.focus();
  };

  const data = () => {
    const body = h(".data");
    if (!znode.content) return h("p.empty", znode.hidden);
    const { format, size, gzip } = znode.content;
    fill(
      body,
      h(
        ".tools",
        h("span.faint", [format === "binary" ? "binary" : format.toUpperCase(), gzip && "gzip undone", bytes(size), `version ${znode.stat.version}`].filter(Boolean).join(" · ")),
        h("span.space"),
        h("button", { onclick: () => edit(body), disabled: !context.may("operator"), title: context.may("operator") ? null : "This needs the role operator." }, "Edit"),
      ),
      showContent(znode.content),
    );
    return body;
  };

  const details = () => {
    const { stat } = znode;
    const rows = [
      ["Created", time(stat.ctime), `zxid ${stat.czxid}`],
      ["Data changed", time(stat.mtime), `zxid ${stat.mzxid}, version ${stat.version}`],
      ["Children", number(stat.num_children), `changed ${number(stat.cversion)} times, last by zxid ${stat.pzxid}`],
      ["ACL", `changed ${number(stat.aversion)} times`, ""],
      ["Life", stat.ephemeral_owner ? `ends with the session ${stat.ephemeral_owner}` : "until it is deleted", ""],
    ];
    return h("table.facts", h("tbody", rows.map(([name, value, more]) => h("tr", h("th", { scope: "row" }, name), h("td", value, " ", h("span.faint", more))))));
  };

  function draw() {
    const keep = (i, open) => () => {
      tab = i;
      writing = null;
      return open();
    };
    fill(
      element,
      way(),
      actions(),
      tabs(
        [
          ["Data", keep(0, data)],
          ["History", keep(1, () => showHistory(context, path, znode, load))],
          ["Access", keep(2, () => showAccess(context, znode, load))],
          ["Quota", keep(3, () => showQuota(context, znode, load))],
          ["Details", keep(4, details)],
        ],
        tab,
      ),
    );
  }

  load();
  return { element, refresh, close: () => (isClosed = true) };
}

function confirmFault(fault) {
  return dialog("Save it with this fault?", (close) => [
    h("p", fault),
    h(".buttons", h("button", { onclick: () => close(false) }, "Go on editing"), h("button.danger", { onclick: () => close(true) }, "Save it so")),
  ]);
}
