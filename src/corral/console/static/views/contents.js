// The data of a znode, to look at and to edit.
import { post } from "../api.js";
import { fill, h } from "../dom.js";
import { withLineEnds } from "../line_ends.js";
import { select } from "../widgets.js";

export const FORMATS = [
  ["text", "Text"],
  ["json", "JSON"],
  ["yaml", "YAML"],
  ["xml", "XML"],
  ["binary", "Hex"],
];
const COLOURED_MAX = 200_000;
const HEX_ROWS_MAX = 4096;

const TOKENS = {
  json: /("(?:\\.|[^"\\])*")(\s*:)?|\b(true|false|null)\b|(-?\d[\d.eE+-]*)/g,
  yaml: /^(\s*(?:- )*)([^\s#:][^#:\n]*)(:)(?=\s|$)|(#.*)$|("(?:\\.|[^"\\])*"|'[^']*')/gm,
  xml: /(<!--[\s\S]*?-->)|(<\/?[^\s>/]+|\/?>)|("[^"]*"|'[^']*')/g,
};

/** What each token is, as the class of its element. */
const CLASSES = {
  json: ([, text, colon, word, digits]) => (colon ? "name" : text ? "string" : word ? "word" : digits ? "digits" : ""),
  yaml: ([, , name, , comment, text]) => (name ? "name" : comment ? "comment" : text ? "string" : ""),
  xml: ([, comment, tag]) => (comment ? "comment" : tag ? "name" : "string"),
};

/** Text with its parts in colours. */
function coloured(text, format) {
  if (!TOKENS[format] || text.length > COLOURED_MAX) return text;
  const parts = [];
  let end = 0;
  for (const match of text.matchAll(TOKENS[format])) {
    parts.push(text.slice(end, match.index), h(`span.${CLASSES[format](match)}`, match[0]));
    end = match.index + match[0].length;
  }
  return [...parts, text.slice(end)];
}

/** Text as it is, with numbers of lines. */
export function showText(text, format) {
  const count = text.split("\n").length;
  const numbers = Array.from({ length: Math.min(count, 20_000) }, (_, i) => i + 1).join("\n");
  return h(".code", h("pre.numbers", { "aria-hidden": "true" }, numbers), h("pre", { tabindex: 0 }, coloured(text, format)));
}

export const toBytes = (base64) => Uint8Array.from(atob(base64), (each) => each.charCodeAt(0));

export function toBase64(bytes) {
  let text = "";
  for (let i = 0; i < bytes.length; i += 8192) text += String.fromCharCode(...bytes.subarray(i, i + 8192));
  return btoa(text);
}

const hex = (byte) => byte.toString(16).padStart(2, "0");

/** Bytes in rows of sixteen, with their text beside them. */
export function showBytes(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length && lines.length < HEX_ROWS_MAX; at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const text = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${row.map(hex).join(" ").padEnd(47)}  ${text}`);
  }
  const more = bytes.length - lines.length * 16;
  if (more > 0) lines.push(`… and ${more} more bytes`);
  return h("pre.bytes", { tabindex: 0 }, lines.join("\n"));
}

/** JSON on one line is hard to read and to compare, so it is laid out. The editor has the text as it is. */
const readable = ({ text, format }) => (format === "json" && !text.trim().includes("\n") ? layOut(text) : text);

/** The data, as far as the person may see it. */
export function showContent(content) {
  if (content.format === "null") return h("p.empty", "No data (null).");
  if (!content.size) return h("p.empty", "Empty.");
  if (content.format === "binary") return showBytes(toBytes(content.base64));
  return showText(readable(content), content.format);
}

/** Content as text, for comparing it. */
export function asText(content) {
  return content.format === "binary" ? showBytes(toBytes(content.base64)).textContent : content.text ? readable(content) : "";
}

/** Lays JSON out in lines. Only blanks change: numbers keep their digits. */
export function layOut(text) {
  let out = "";
  let depth = 0;
  const line = () => `\n${"  ".repeat(depth)}`;
  for (const [token] of text.matchAll(/"(?:\\.|[^"\\])*"|[{}[\],:]|[^\s"{}[\],:]+/g)) {
    if (token === "{" || token === "[") {
      depth++;
      out += token + line();
    } else if (token === "}" || token === "]") {
      depth--;
      out = /[{[]\s*$/.test(out) ? out.trimEnd() + token : out + line() + token;
    } else if (token === ",") out += token + line();
    else out += token === ":" ? ": " : token;
  }
  return out;
}

/**
 * An editor. `read()` returns the content to send, or throws what is wrong with it. `keys` are the actions of Ctrl+S and
 * Escape.
 */
export function editor(content, { save, cancel } = {}) {
  const isNull = content.format === "null";
  let format = isNull ? "text" : content.format;
  const text = h("textarea", { spellcheck: "false", "aria-label": "Data", autocapitalize: "off" });
  const status = h("span.status", { role: "status" });
  const gzip = h("input", { type: "checkbox", checked: Boolean(content.gzip) });
  text.value = format === "binary" ? [...toBytes(content.base64)].map(hex).join(" ") : content.text || "";
  const original = text.value;
  /** The text with its own line ends, which the textarea does not keep. */
  let source = content.text || "";
  const edited = () => withLineEnds(source, text.value);

  const bytesOfHex = () => {
    const digits = text.value.replace(/\s+/g, "");
    if (!/^([0-9a-f]{2})*$/i.test(digits)) throw new Error("Hex needs two digits for each byte.");
    return Uint8Array.from(digits.match(/../g) || [], (each) => parseInt(each, 16));
  };
  let latest = 0;
  const check = async () => {
    const number = ++latest;
    let fault = null;
    if (format === "binary") {
      try {
        bytesOfHex();
      } catch (error) {
        fault = error.message;
      }
    } else if (format !== "text" && text.value.trim()) {
      fault = (await post("check", { format, text: text.value })).fault;
    }
    if (number !== latest) return fault;
    status.className = `status ${fault ? "bad" : "good"}`;
    fill(status, fault || (format === "text" ? "" : "valid"));
    return fault;
  };
  let due;
  text.addEventListener("input", () => {
    clearTimeout(due);
    due = setTimeout(check, 300);
  });
  text.addEventListener("keydown", (event) => {
    if (event.key === "s" && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      save?.();
    } else if (event.key === "Escape" && cancel) {
      event.stopPropagation();
      cancel();
    }
  });
  const choose = (next) => {
    try {
      if (next === "binary" && format !== "binary") {
        text.value = [...new TextEncoder().encode(edited())].map(hex).join(" ");
      } else if (format === "binary" && next !== "binary") {
        text.value = source = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytesOfHex());
      }
      format = next;
    } catch {
      formats.value = format;
      status.className = "status bad";
      return void fill(status, "These bytes are not text.");
    }
    tidy.hidden = format !== "json";
    check();
  };
  const formats = select(FORMATS, format, choose);
  formats.setAttribute("aria-label", "Format");
  const tidy = h("button.quiet", { type: "button", onclick: async () => (await check()) || (text.value = layOut(text.value)) }, "Format");
  tidy.hidden = format !== "json";
  return {
    element: h(".editor", h(".tools", formats, tidy, h("label.inline", gzip, "gzip"), status), text),
    focus: () => text.focus(),
    isChanged: () => text.value !== original || gzip.checked !== Boolean(content.gzip),
    check,
    read: () => {
      const zip = { gzip: gzip.checked, zipped_base64: content.zipped_base64 };
      if (format === "binary") return { base64: toBase64(bytesOfHex()), ...zip };
      return { text: edited(), ...zip, format: isNull && !text.value ? "null" : format };
    },
  };
}
