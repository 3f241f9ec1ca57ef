// The messages of a topic: the newest or oldest first, or as they are written, with filters.
import { get, listen, path } from "../api.js";
import { fill, h } from "../dom.js";
import { bytes, number } from "../format.js";
import { attempt, dialog, field, later, select } from "../widgets.js";
import { writeMessage } from "./message_dialogs.js";
import { grid, many } from "./parts.js";
import { chooseSchema, FORMATS } from "./schemas.js";

const PAGE = 100;
const KEPT = 5000;

const CLOCK = { hour: "2-digit", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3, hourCycle: "h23" };

const isNarrow = () => matchMedia("(max-width: 50rem)").matches;

/** A time with its day only if that is not today. On a phone there is room for one of them. */
export function moment(ms) {
  if (ms < 0) return "–";
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  const time = date.toLocaleTimeString(undefined, isToday && !isNarrow() ? CLOCK : { ...CLOCK, fractionalSecondDigits: undefined });
  if (isToday) return time;
  return isNarrow() ? date.toLocaleDateString() : `${date.toLocaleDateString()} ${time}`;
}

/** A time as a datetime-local field has it. The URL has ms since the epoch, which mean the same in every zone. */
function localTime(ms) {
  const date = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return Number.isNaN(date.getTime()) ? "" : date.toISOString().slice(0, 19);
}

const place = (message) => `${message.partition}:${message.offset}`;

/** Users' text as it is. Its own direction must not change that of the line. */
const text = (content, format, kind) =>
  content === "" && format !== "text" ? h("span.faint", format) : h(`bdi.${kind}`, content);

export async function showMessages(context) {
  const { topic } = context;
  const { partitions } = await get(path`${context.cluster}/topic`, { name: topic });
  const input = (attributes) => h("input", { autocomplete: "off", spellcheck: "false", ...attributes });
  const order = select([["newest", "Newest first"], ["oldest", "Oldest first"], ["live", "Live"]], "newest", () => start());
  order.setAttribute("aria-label", "Order");
  const partition = select([["", "All partitions"], ...partitions.map((each) => [each.partition, `Partition ${each.partition}`])], "", () => start());
  partition.setAttribute("aria-label", "Partition");
  const value = input({ type: "search", placeholder: "Text or /expression/" });
  const key = input({ type: "search", placeholder: "Text or /expression/" });
  const header = input({ type: "search", placeholder: "name=value" });
  const where = input({ type: "search", placeholder: "amount > 100" });
  const offset = input({ type: "number", min: 0 });
  const uncommitted = h("input", { type: "checkbox", onchange: () => start() });
  for (const [name, control] of Object.entries({ order, partition, value, key, header, where, offset, uncommitted })) context.inUrl(name, control);
  order.value ||= "newest";
  const { query } = context;
  const timeInput = (name) => input({ type: "datetime-local", step: 1, value: query.has(name) && localTime(Number(query.get(name))) });
  const [since, until] = [timeInput("since"), timeInput("until")];
  const formatOf = (part) => ({ format: query.get(`${part}_format`) || "auto", schema: query.get(`${part}_schema`) || "" });
  const formats = { key: formatOf("key"), value: formatOf("value") };
  const isDetailed = [...query.keys()].some((name) => /^(since|until|offset|uncommitted)$|_(format|schema)$/.test(name));

  let messages = [];
  let known = new Set();
  let positions = {};
  let stop = null;
  const rows = grid(
    [
      { title: "Time", cell: (each) => h("span.faint", moment(each.time)), width: isNarrow() ? "4.6rem" : "10.5rem" },
      { title: "Partition", cell: (each) => each.partition, number: true, width: "4.2rem", wide: true },
      { title: "Offset", cell: (each) => number(each.offset), number: true, width: "5.5rem", wide: true },
      { title: "Key", cell: (each) => text(each.key, each.key_format, "message-key"), width: isNarrow() ? "minmax(3rem, 1fr)" : "minmax(3rem, 0.8fr)" },
      { title: "Value", cell: (each) => text(each.value, each.value_format, "message-value"), width: isNarrow() ? "minmax(6rem, 2fr)" : "minmax(6rem, 3fr)" },
      { title: "Size", cell: (each) => bytes(each.size), number: true, width: "5rem", wide: true },
    ],
    { open: (message) => showMessage(message), label: "Messages", empty: "No message.", above: 21 },
  );
  const state = h("p.hint", { role: "status" });
  const skipped = h(".warning");
  const exportButton = h("button", { type: "button", onclick: () => download(), title: "All messages that match, in the order of the log" }, "Export");
  const progress = h("i");
  const working = h(".working", progress);
  const more = h("button", { type: "button", onclick: () => run(true) }, "More");
  const halt = h("button", { type: "button", onclick: () => finish("Stopped.") }, "Stop");

  const parameters = () => {
    const given = {
      topic,
      order: order.value,
      partitions: partition.value || null,
      key: key.value || null,
      value: value.value || null,
      header: header.value || null,
      where: where.value || null,
      since: since.value ? new Date(since.value).getTime() : null,
      until: until.value ? new Date(until.value).getTime() : null,
      all: uncommitted.checked ? "1" : null,
      key_format: formats.key.format,
      value_format: formats.value.format,
      key_schema: formats.key.schema || null,
      value_schema: formats.value.schema || null,
    };
    if (offset.value) given.from = JSON.stringify(Object.fromEntries(partitions.map((each) => [each.partition, Number(offset.value)])));
    return given;
  };
  const finish = (reason) => {
    stop?.();
    stop = null;
    halt.hidden = true;
    working.style.visibility = "hidden";
    if (reason) fill(state, reason);
    more.hidden = order.value === "live";
  };
  const run = (isMore) => {
    finish();
    const given = { ...parameters(), limit: PAGE };
    const shared = ["since", "until", "key_format", "value_format", "key_schema", "value_schema"];
    context.setQuery(Object.fromEntries(shared.map((name) => [name, given[name] !== "auto" && given[name]])));
    const isLive = order.value === "live";
    if (isMore) given[order.value === "oldest" ? "from" : "before"] = JSON.stringify(positions);
    else {
      messages = [];
      known = new Set();
      rows.update(messages);
    }
    const before = messages.length;
    halt.hidden = false;
    more.hidden = true;
    working.style.visibility = "";
    progress.style.width = "2%";
    fill(state, isLive ? "Waiting for new messages …" : "Looking …");
    const received = (found) => {
      const fresh = found.messages.filter((each) => !known.has(place(each)));
      for (const each of fresh) known.add(place(each));
      messages = isLive ? [...fresh.reverse(), ...messages].slice(0, KEPT) : [...messages, ...fresh];
      positions = found.positions;
      fill(skipped, found.skipped.length > 0 && `Partition ${found.skipped.join(", ")} cannot be read now, and is left out.`);
      exportButton.disabled = found.skipped.length > 0;
      if (fresh.length) rows.update(messages);
      progress.style.width = isLive ? "100%" : `${Math.max(2, (found.looked_at / Math.max(found.total, 1)) * 100)}%`;
      const looked = isLive ? `${many(found.looked_at, "message")} since the start` : `looked at ${number(found.looked_at)} of ${number(found.total)}`;
      fill(state, `${many(messages.length, "message")}, ${looked}`);
    };
    stop = listen(path`${context.cluster}/messages`, given, received, (reason) => {
      const isAll = !reason && messages.length - before < PAGE;
      finish();
      if (reason) fill(state, h("span.bad", { role: "alert" }, reason));
      if (isAll) {
        more.hidden = true;
        if (!messages.length) fill(state, "No message fits.");
      }
    });
  };
  const start = () => run(false);

  const format = (part) => {
    const choose = async (chosen) => {
      formats[part] = { format: chosen, schema: "" };
      if (chosen === "schema") {
        const schema = await chooseSchema(context, part);
        formats[part] = { format: "auto", schema: schema || "" };
        if (!schema) control.value = "auto";
      }
      start();
    };
    const control = select([...FORMATS, ["schema", "with a schema …"]], formats[part].schema ? "schema" : formats[part].format, choose);
    return control;
  };

  const showMessage = (message) => {
    const own = { ...parameters(), partition: message.partition, offset: message.offset };
    let index = messages.indexOf(message);
    return dialog(
      `Partition ${message.partition}, offset ${message.offset}`,
      (close) => {
        const step = (by) => {
          const next = messages[index + by];
          if (!next) return;
          close();
          showMessage(next);
        };
        const move = (event) => {
          if (event.target.closest("pre, input, textarea")) return;
          if (event.key === "ArrowRight") step(1);
          if (event.key === "ArrowLeft") step(-1);
        };
        const content = later(get(path`${context.cluster}/message`, own).then((whole) => describe(context, whole, close, own)));
        return h(
          ".message",
          { onkeydown: move },
          content,
          h(
            ".buttons",
            h("button", { disabled: index <= 0, onclick: () => step(-1) }, "← Previous"),
            h("button", { disabled: index >= messages.length - 1, onclick: () => step(1) }, "Next →"),
            h("button.main", { autofocus: true, onclick: () => close() }, "Close"),
          ),
        );
      },
      { wide: true },
    );
  };

  const download = () => {
    const query = new URLSearchParams(Object.entries(parameters()).filter(([, each]) => each !== null));
    h("a", { href: `api/${path`${context.cluster}/messages/export`}?${query}`, download: `${topic}.jsonl` }).click();
  };
  const write = async () => {
    if ((await writeMessage(context, {}, parameters())) && order.value === "newest") start();
  };
  const submit = (event) => {
    event.preventDefault();
    start();
  };
  context.onLeave(() => stop?.());
  start();
  return h(
    "form",
    { onsubmit: submit, "aria-label": "Search messages" },
    h(
      ".tools",
      order,
      partition,
      h("button.main", "Search"),
      halt,
      h("span.spread"),
      exportButton,
      context.may("operator") && h("button", { type: "button", onclick: write }, "Write a message"),
    ),
    h(".filters", field("Value", value), field("Key", key), field("Header", header), field("Condition", where)),
    h(
      "details",
      { open: isDetailed },
      h("summary", "Time, offsets and formats"),
      h(
        ".filters",
        field("From", since),
        field("Until", until),
        field("From offset", offset),
        field("Keys are", format("key")),
        field("Values are", format("value")),
        h("label.field", uncommitted, " Also what is not committed"),
      ),
    ),
    working,
    skipped,
    state,
    rows.element,
    h(".tools", more),
  );
}

/** One message with everything that is known about it. */
function describe(context, whole, close, schemas) {
  const again = async () => {
    close();
    await attempt(() => writeMessage(context, whole, schemas));
  };
  const part = (title, content, format, size) => [
    h("h2", title, " ", h("span.faint", `${format}${size === undefined || size === null ? "" : `, ${bytes(size)}`}`)),
    content !== "" && h("pre", { dir: "auto", tabindex: 0 }, content),
  ];
  const isHidden = whole.value_format === "hidden";
  return h(
    "div",
    h(
      "dl",
      h("dt", "Time"),
      h("dd", `${new Date(whole.time).toLocaleString()} `, h("span.faint", `(${whole.time})`)),
      h("dt", "Compressed"),
      h("dd", whole.compression),
      whole.producer !== null && [h("dt", "Producer"), h("dd", whole.producer, whole.is_transactional && ", in a transaction")],
    ),
    part("Key", whole.key, whole.key_format, whole.key_size),
    whole.headers.length > 0 && [
      h("h2", "Headers"),
      h("dl", whole.headers.map((each) => [h("dt", h("bdi", each.name)), h("dd", each.format === "null" ? h("span.faint", "null") : h("bdi", each.text))])),
    ],
    part("Value", whole.value, whole.value_format, whole.value_size),
    (whole.key_is_cut || whole.value_is_cut) && h("p.warning", "Only the beginning is shown. An export has all of it."),
    h(
      ".tools",
      !isHidden && h("button", { onclick: () => attempt(() => navigator.clipboard.writeText(whole.value_edit?.text ?? "")) }, "Copy the value"),
      !isHidden && context.may("operator") && !whole.is_marker && h("button", { onclick: again }, "Send again"),
    ),
  );
}
