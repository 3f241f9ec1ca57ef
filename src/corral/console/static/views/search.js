// Search over names and data.
import { listen, path as address } from "../api.js";
import { fill, h } from "../dom.js";
import { number } from "../format.js";
import { dialog, field } from "../widgets.js";

/** Asks for a text, and shows where it is while the console looks. */
export function openSearch(context, path) {
  let stop = () => {};
  const { query } = context;
  context.onLeave(() => stop());
  return dialog(
    "Search",
    (close) => {
      const text = h("input", { type: "search", required: true, autofocus: true, "aria-label": "Text", value: query.get("search") });
      const root = h("input", { value: query.get("below") ?? path, spellcheck: "false" });
      const inData = h("input", { type: "checkbox", checked: !query.has("names_only") });
      const sameCase = h("input", { type: "checkbox", checked: query.has("case") });
      const regex = h("input", { type: "checkbox", checked: query.has("regex") });
      const state = h("p.faint", { role: "status" }, "Names and data are searched where they are; nothing is indexed.");
      const results = h("ul.results");
      const go = h("button.main", "Search");
      const halt = h("button", { type: "button", disabled: true, onclick: () => end("Stopped.") }, "Stop");
      const end = (message) => {
        stop();
        halt.disabled = true;
        state.textContent = message || state.textContent;
      };
      const show = ({ path: found, in: place, shown }) =>
        h(
          "li",
          h("a", { href: context.link(found), dir: "auto", onclick: () => (stop(), close(found)) }, found),
          place === "data" && h("code.faint", " ", shown),
        );
      const submit = (event) => {
        event?.preventDefault();
        context.setQuery({ search: text.value, below: root.value, names_only: !inData.checked, case: sameCase.checked, regex: regex.checked });
        stop();
        fill(results);
        let count = 0;
        halt.disabled = false;
        state.textContent = "Searching…";
        stop = listen(
          address`${context.cluster}/search`,
          { text: text.value, path: root.value, data: inData.checked, case: sameCase.checked, regex: regex.checked },
          ({ found, seen, limit, complete, unreadable }) => {
            results.append(...found.map(show));
            count += found.length;
            state.textContent =
              `${number(count)} found in ${number(seen)} znodes` +
              (unreadable ? `; ${number(unreadable)} may not be read` : "") +
              (limit ? ". These are enough: search for more of the text." : complete ? "." : "…");
          },
          (reason) => end(reason),
        );
      };
      if (text.value) submit();
      return h(
        "form",
        { onsubmit: submit },
        h(".tools", text, go, halt),
        h(
          ".tools.options",
          h("label.inline", inData, "also in data"),
          h("label.inline", sameCase, "same case"),
          h("label.inline", regex, "regular expression"),
        ),
        field("Below", root),
        state,
        results,
        h(".buttons", h("button", { type: "button", onclick: () => (stop(), close()) }, "Close")),
      );
    },
    { wide: true },
  ).then((followed) => {
    stop();
    // After a result was followed, Back leads to the search again.
    if (!followed) context.setQuery({ search: null, below: null, names_only: null, case: null, regex: null });
  });
}
