// @ts-check
// A textarea turns every line end into "\n". This gives users' text its own line ends back.

/** @param {string} text */
function split(text) {
  const parts = text.split(/(\r\n|\r|\n)/);
  return { lines: parts.filter((_, i) => i % 2 === 0), ends: parts.filter((_, i) => i % 2 === 1) };
}

/**
 * The edited text with the line ends of the original. A line that was not edited keeps its own, also if it has
 * moved. Another line gets the end of the line in its place.
 * @param {string} original
 * @param {string} edited
 */
export function withLineEnds(original, edited) {
  if (!original.includes("\r")) return edited;
  const { lines: before, ends } = split(original);
  const { lines } = split(edited);
  const shift = before.length - lines.length;
  let head = 0;
  while (head < lines.length && lines[head] === before[head]) head++;
  let tail = lines.length;
  while (tail > head && tail + shift > head && lines[tail - 1] === before[tail - 1 + shift]) tail--;
  /** @type {Map<string, string[]>} */
  const between = new Map();
  for (let i = Math.min(tail + shift, ends.length) - 1; i >= head; i--) {
    const known = between.get(before[i]);
    if (known) known.push(ends[i]);
    else between.set(before[i], [ends[i]]);
  }
  /** @param {number} i */
  const endOf = (i) =>
    (i < head ? ends[i] : i >= tail ? ends[i + shift] : between.get(lines[i])?.pop()) ??
    ends[Math.min(i, ends.length - 1)];
  return lines.map((line, i) => (i < lines.length - 1 ? line + endOf(i) : line)).join("");
}
