// @ts-check
// Names that may be wider than their place.
import { h } from "./dom.js";

const SHORT = 16;

/**
 * A name that is cut in its middle if it does not fit, because related names often differ only at their ends.
 * @param {string} name
 * @param {number=} kept how many characters at the end stay in sight
 */
export function longName(name, kept) {
  const characters = [...name];
  if (characters.length <= SHORT) return h("bdi.name", { title: name }, name);
  const cut = characters.length - (kept ?? Math.floor(characters.length * 0.4));
  const [start, end] = [characters.slice(0, cut).join(""), characters.slice(cut).join("")];
  // Without the label, a screen reader would read two words.
  return h("bdi.name.long-name", { title: name, "aria-label": name }, h("span", start), h("span", end));
}
