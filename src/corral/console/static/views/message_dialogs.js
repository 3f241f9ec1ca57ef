// @ts-check
// Write a message, or an earlier one again. What was not edited is sent as the bytes that it was.
import { path, post, RequestError } from "../api.js";
import { h } from "../dom.js";
import { withLineEnds } from "../line_ends.js";
import { attempt, dialog, field, say, select } from "../widgets.js";

/** @typedef {{name: string, name_base64?: string, text: string, format: string, value_base64: string | null}} Header */

const NEW_ENCODINGS = [
  ["auto", "with the topic's schema, if it has one"],
  ["text", "as text"],
  ["hex", "from hex"],
];
/** @type {Record<string, string>} */
const HINTS = {
  text: "",
  hex: "The bytes in hex, because they are not plain text.",
  schema: "JSON, which is encoded with the schema of the original.",
};

/**
 * The editor of the key or the value.
 * @param {"key" | "value"} part
 * @param {any} message
 * @param {string=} schema the key of a schema that the user has given
 */
function partEditor(part, message, schema) {
  const label = part === "key" ? "Key" : "Value";
  const original = message[`${part}_base64`];
  /** @type {{encoding: string, text: string} | undefined} */
  const edit = message[`${part}_edit`];
  const control = h(`textarea.${part}-editor`, { spellcheck: "false", dir: "auto", rows: 1, value: edit?.text ?? "" });
  const unedited = control.value;
  const isNull = h("input", { type: "checkbox", checked: original === null });
  const encoding = select(NEW_ENCODINGS, "auto");
  encoding.setAttribute("aria-label", `Encoding of the ${part === "key" ? "key" : "payload"}`);
  const disable = () => {
    control.disabled = isNull.checked;
  };
  isNull.addEventListener("change", disable);
  disable();
  const hint = edit ? (HINTS[edit.encoding] ?? `It is compressed with ${edit.encoding} again.`) : encoding;
  return {
    element: h("div", field(label, control), h(".tools.hint", h("label.inline", isNull, "null"), hint)),
    read: () => {
      // A new message with an empty key has none.
      if (isNull.checked || (part === "key" && original === undefined && !control.value)) return { [part]: null };
      if (edit && control.value === unedited) return { [`${part}_base64`]: original };
      return {
        [part]: withLineEnds(edit?.text ?? "", control.value),
        [`${part}_encoding`]: edit?.encoding ?? encoding.value,
        [`${part}_original_base64`]: edit && original,
        [`${part}_schema`]: schema,
      };
    },
  };
}

/**
 * The editor of the headers, one on each line. A header that a line cannot hold can be kept or removed, but not edited.
 * @param {Header[]} before
 */
function headerEditor(before) {
  const known = before.map((header) => {
    const line = `${header.name}=${header.text}`;
    const isText = ["text", "JSON", "empty"].includes(header.format) && !/[\r\n␛]/.test(line);
    return {
      header,
      line: isText ? line : `${header.name}=‹${header.format}: ${header.text}›`.replace(/[\r\n]/g, "↵"),
    };
  });
  const value = known.map(({ line }) => line).join("\n");
  const control = h("textarea.header-editor", { rows: 3, spellcheck: "false", placeholder: "name=value", value });
  const read = () => {
    const unused = [...known];
    return /** @type {string[]} */ (control.value.split("\n")).filter(Boolean).map((line) => {
      const index = unused.findIndex((entry) => entry.line === line);
      if (index >= 0) {
        const [{ header }] = unused.splice(index, 1);
        return { name: header.name, name_base64: header.name_base64, value_base64: header.value_base64 };
      }
      const [name, ...rest] = line.split("=");
      if (rest[0]?.startsWith("‹"))
        throw new RequestError(`The header ${name} is not plain text: keep, replace or remove it.`, 400);
      return { name, value: rest.join("=") };
    });
  };
  return { element: field("Headers", control, "One on each line"), read };
}

/**
 * Returns where the new message is, or undefined.
 * @param {any} context
 * @param {any} message one to begin with, as the page of a message has it
 * @param {{key_schema?: string, value_schema?: string}} schemas
 */
export function writeMessage(context, message, schemas) {
  const key = partEditor("key", message, schemas.key_schema);
  const value = partEditor("value", message, schemas.value_schema);
  const headers = headerEditor(message.headers ?? []);
  const partition = h("input", { type: "number", min: 0, placeholder: "the key decides", value: message.partition });
  // The partition of the original is that of its key.
  key.element.addEventListener(
    "input",
    () => {
      if (partition.value === String(message.partition)) partition.value = "";
    },
    { once: true },
  );
  const send = () => {
    const wanted = { partition: partition.value === "" ? null : Number(partition.value), headers: headers.read() };
    return post(
      path`${context.cluster}/messages`,
      { ...wanted, ...key.read(), ...value.read() },
      { topic: context.topic },
    );
  };
  /** @param {(result?: unknown) => void} close */
  const form = (close) => {
    /** @param {Event} event */
    const submit = async (event) => {
      event.preventDefault();
      const written = await attempt(send);
      if (!written) return;
      say(
        `Written ${written.schema ? `as ${written.schema} ` : ""}to partition ${written.partition} at offset ${written.offset}.`,
      );
      close(written);
    };
    return h(
      "form",
      { onsubmit: submit },
      key.element,
      value.element,
      headers.element,
      field("Partition", partition),
      h(".buttons", h("button", { type: "button", onclick: () => close() }, "Cancel"), h("button.main", "Write")),
    );
  };
  return dialog(`${message.headers ? "Send again" : "Write"} to ${context.topic}`, form, { wide: true });
}
