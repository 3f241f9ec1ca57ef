// @ts-check
// Balance the cluster and drain brokers: the buttons, the plan, and the progress.
import { get, path, post } from "../api.js";
import { fill, h } from "../dom.js";
import { bytes, number } from "../format.js";
import { attempt, confirm, dialog, field, later, say, table } from "../widgets.js";
import { bar, many } from "./parts.js";

/** @typedef {Record<"bytes" | "replicas" | "leaders", number>} Load */
/** @typedef {{id: number, rack: string | null, now: Load, later: Load}} Broker */
/** @typedef {{name: string, from: number[], to: number[], bytes: number}} Move */
/** @typedef {Record<"partitions" | "replicas" | "bytes", number> & {warnings: string[], brokers: Broker[], moves: Move[]}} Plan */
/** @typedef {{partitions: number, done: number, total: number, silent: number[], cordoned: number[], problem: string}} Progress */

const THROTTLE_MB = 50;
const MOVES_PER_BROKER = 5;

/** @param {Plan} plan */
function showPlan(plan) {
  /** @type {(title: string, key: keyof Load, format: (value: number) => string) => object} */
  const change = (title, key, format) => ({
    title,
    number: true,
    cell: (/** @type {Broker} */ broker) => `${format(broker.now[key])} → ${format(broker.later[key])}`,
  });
  const ofBrokers = [
    { title: "Broker", cell: (/** @type {Broker} */ broker) => [broker.id, broker.rack && ` · ${broker.rack}`] },
    change("Size", "bytes", bytes),
    change("Replicas", "replicas", number),
    change("Leads", "leaders", number),
  ];
  const ofMoves = [
    { title: "Partition", cell: (/** @type {Move} */ move) => move.name },
    { title: "Replicas", cell: (/** @type {Move} */ move) => `${move.from.join(", ")} → ${move.to.join(", ")}` },
    { title: "To copy", number: true, cell: (/** @type {Move} */ move) => bytes(move.bytes) },
  ];
  const part = plan.moves.length < plan.partitions ? `The first ${plan.moves.length} of ` : "";
  return [
    h(
      "p",
      plan.partitions ? `To copy: ${many(plan.replicas, "replica")} with ${bytes(plan.bytes)}.` : "Nothing to move.",
    ),
    plan.warnings.map((warning) => h("p.warning", warning)),
    table(ofBrokers, plan.brokers),
    plan.partitions > 0 &&
      h("details", h("summary", part, many(plan.partitions, "changed partition")), table(ofMoves, plan.moves)),
  ];
}

/**
 * Shows the plan, and begins it if the user agrees. Returns whether it has begun.
 * @param {string} address
 * @param {number[]} drain empty to balance the cluster
 */
function planDialog(address, drain) {
  /** @param {(begun?: boolean) => void} close */
  const content = (close) => {
    const rate = h("input", { type: "number", min: 0.001, step: "any", value: THROTTLE_MB });
    /** @type {number | null | undefined} Undefined until it is edited: the server's default raises no rate. */
    let throttle;
    rate.addEventListener("input", () => {
      throttle = rate.value ? Math.round(rate.value * 1e6) : null;
    });
    const atOnce = h("input", { type: "number", min: 1, required: true, value: MOVES_PER_BROKER });
    const go = h("button.main", { disabled: true }, drain.length ? "Drain" : "Balance");
    const plan = post(address, { drain, only_check: true }).then((found) => {
      go.disabled = false;
      return h("div", showPlan(found));
    });
    /** @param {Event} event */
    const begin = async (event) => {
      event.preventDefault();
      go.disabled = true;
      const begun = await attempt(() => post(address, { drain, throttle, moves_per_broker: Number(atOnce.value) }));
      go.disabled = false;
      if (!begun) return;
      for (const warning of begun.warnings) say(warning, "error");
      close(true);
    };
    return h(
      "form",
      { onsubmit: begin },
      later(plan),
      field(
        "Throttle, MB/s",
        rate,
        "What each broker may send and receive for the moves. Unchanged: a lower rate stays. Empty: no limit.",
      ),
      field("Moves per broker", atOnce, "How many partitions each broker may send or receive at a time."),
      h(".buttons", h("button", { type: "button", onclick: () => close() }, "Cancel"), go),
    );
  };
  return dialog(drain.length ? `Drain broker ${drain.join(", ")}` : "Balance the cluster", content, { wide: true });
}

/** The parts of the brokers' screen that move replicas. */
export class Balancing {
  /**
   * @param {{cluster: string, may: (role: string) => boolean}} context
   * @param {() => Promise<void>} reload draws the screen again
   */
  constructor(context, reload) {
    this.address = path`${context.cluster}/brokers/moves`;
    this.mayChange = context.may("admin");
    this.reload = reload;
    this.element = h("div");
    /** @type {number[]} */
    this.cordoned = [];
    this.hasBegun = false;
    // The cluster forgets the moves that have ended.
    this.mostBytes = 0;
  }

  /** Reads the progress. The screen is of use without it, as when there is no controller. */
  async load() {
    const hadBegun = this.hasBegun;
    try {
      /** @type {Progress} */
      const progress = await get(this.address);
      this.cordoned = progress.cordoned;
      this.mostBytes = progress.partitions ? Math.max(this.mostBytes, progress.total) : 0;
      const stopped = `▲ The moves have stopped: ${progress.problem}. Balance or drain again to continue.`;
      const problem = progress.problem !== "" && h("p.bad", stopped);
      fill(this.element, problem, progress.partitions > 0 && this.showProgress(progress));
      if (hadBegun && !progress.partitions && !problem) {
        await post(`${this.address}/finish`);
        this.hasBegun = false;
        say("The moves have ended.");
      }
    } catch (error) {
      fill(this.element, h("p.hint", `Moves are not known: ${/** @type {Error} */ (error).message}`));
    }
  }

  /** @param {Progress} progress */
  showProgress(progress) {
    const left = progress.total - progress.done;
    const stop = async () => {
      const text =
        "Unfinished moves go back to their old brokers. Finished ones stay. Balance or drain again to continue.";
      if (await confirm("Stop moving replicas", text, { action: "Stop" })) await this.cancel([]);
    };
    return h(
      ".panel",
      { style: { marginBottom: "1rem" } },
      h(
        ".title",
        h("h2", { style: { margin: 0 } }, `Moving ${many(progress.partitions, "partition")}`),
        this.mayChange && h("button.spread", { onclick: stop }, "Stop moving…"),
      ),
      h("div", bar(1 - left / Math.max(this.mostBytes, 1)), ` ${bytes(left)} left to copy`),
      progress.silent.length > 0 && h("p.bad", `▲ The moves wait for broker ${progress.silent.join(", ")}.`),
    );
  }

  /** @param {number[]} drain */
  async cancel(drain) {
    this.hasBegun = false;
    await attempt(() => post(`${this.address}/cancel`, { drain }).then(this.reload));
  }

  /** @param {number[]} drain empty to balance the cluster */
  button(drain) {
    const open = async () => {
      if (!(await planDialog(this.address, drain))) return;
      this.hasBegun = true;
      await attempt(this.reload);
    };
    const label = drain.length > 0 && `Drain broker ${drain.join(", ")}`;
    return this.mayChange && h("button", { onclick: open, "aria-label": label }, label ? "Drain…" : "Balance…");
  }

  /** @param {{id: number, replicas: number}} broker */
  controls(broker) {
    const isCordoned = this.cordoned.includes(broker.id);
    return h(
      ".tools",
      { style: { marginTop: "0.6rem" } },
      (!isCordoned || broker.replicas > 0) && this.button([broker.id]),
      isCordoned && this.mayChange && h("button", { onclick: () => this.cancel([broker.id]) }, "Use again"),
      isCordoned &&
        h("span.badge.warning", { title: "Gets no new replicas" }, broker.replicas ? "cordoned" : "drained"),
    );
  }
}
