// How the servers of the coordination service are.
import { listen, path as address } from "../api.js";
import { fill, h } from "../dom.js";
import { bytes, duration, number } from "../format.js";
import { bySubject, liveCharts, rangeControl, rounded } from "../live_charts.js";
import { unavailable } from "../widgets.js";
import { quorumPanel } from "./quorum.js";

const DAY = 86_400_000;
/** Servers measure in whole milliseconds, so 0 only means less than one. */
const ms = (value) => (value ? `${rounded(value)} ms` : "< 1 ms");

/** What an ensemble can bear, as a sentence with its class. */
export function judge(members) {
  const voters = members.filter((each) => each.votes);
  const serving = voters.filter((each) => !each.error);
  const leader = members.find((each) => ["leader", "standalone"].includes(each.role));
  const [first] = members;
  if (members.length === 1 && first.role === "standalone") return ["neutral", "The service runs on one server. If it fails, nothing is served until it is back."];
  if (members.some((each) => each.role === "standalone")) return ["warning", "These servers are not one ensemble: at least one of them is standalone."];
  // The console knows the number of voters only while it has a session.
  if (first.voters && members.every((each) => each.error)) return ["warning", "The ensemble serves the console's session, so it has a quorum. No server reports its state, so how many may fail is not known."];
  if (voters.length !== first.voters) return judgePart(members);
  const quorum = Math.floor(voters.length / 2) + 1;
  const spare = serving.length - quorum;
  if (serving.length && (!leader || spare < 0) && !serving.some((each) => each.role === "read-only")) return ["warning", `The console reaches ${serving.length} of ${voters.length} voting servers${leader ? "" : ", and no leader"}.`];
  if (!leader || spare < 0) return ["bad", `No quorum: ${serving.length} of ${voters.length} voting servers serve, and ${quorum} are needed.`];
  const name = `Server ${leader.number ?? leader.name} leads.`;
  const more = ["None may fail now", "One more may fail", "Two more may fail", "Three more may fail"][spare] || `${spare} more may fail`;
  const away = voters.length - serving.length;
  const kind = spare === 0 ? "bad" : away ? "warning" : "good";
  return [kind, `${name} ${away ? `${away} of ${voters.length} voting servers ${away === 1 ? "is" : "are"} away.` : `All ${voters.length} voting servers serve.`} ${more}.`];
}

/** As `judge`, if the console does not know all voting servers. A server only serves while its ensemble has a quorum. */
function judgePart(members) {
  const serving = members.filter((each) => !each.error && each.role !== "read-only");
  const [first] = members;
  if (!serving.length) {
    return ["bad", members.length === 1 ? `The only known server does not serve clients: ${first.error ?? "it is read-only"}` : `No quorum, or no connection: none of the ${members.length} known servers serves clients.`];
  }
  const known = members.length === 1 ? `The one known server is ${first.role === "observer" ? "an" : first.role === "leader" ? "the" : "a"} ${first.role}` : `${serving.length} of the ${members.length} known servers serve`;
  const size = first.voters ? ` of ${first.voters} voting servers` : "";
  return ["warning", `${known}, so the ensemble${size} has a quorum. How many more may fail is not known: give the console the addresses of all servers.`];
}

/** Reads from memory would be a flat line at 0. Their number says more then. */
function reads(series) {
  const lines = bySubject("readlatency");
  if (lines(series).every((line) => line.values.every((value) => !value)) && lines(series).length) {
    return { title: "Reads, each in less than 1 ms", lines: bySubject("reads"), unit: "/s" };
  }
  return { title: "Time of a read", lines, format: ms };
}

const CHARTS = [
  { title: "Requests received", lines: bySubject("requests"), unit: "/s" },
  reads,
  { title: "Time of a write", lines: bySubject("updatelatency"), format: ms },
  { title: "Time to sync the disk", lines: bySubject("fsynctime"), format: ms },
  { title: "Connections", lines: bySubject("connections") },
  { title: "Znodes", lines: bySubject("znodes") },
];

async function openHealth(context) {
  const verdict = h("p.verdict", { role: "status" }, "Asking the servers…");
  const cards = h(".cards");
  const show = ({ members, quorum }) => {
    const [kind, text] = judge(members);
    verdict.className = `verdict ${kind}`;
    verdict.textContent = text;
    const newest = members.reduce((best, each) => (each.epoch > best.epoch || (each.epoch === best.epoch && each.counter > best.counter) ? each : best), { epoch: -1, counter: 0 });
    const isCompared = members.filter((each) => !each.error).length > 1;
    fill(cards, members.map((member) => card(member, isCompared && newest)), quorumPanel(quorum));
  };
  const stop = listen(address`${context.cluster}/health`, {}, show, (reason) => {
    verdict.className = "verdict bad";
    verdict.textContent = reason || "The console has stopped asking.";
  });
  context.onLeave(stop);
  const title = h(".title", h("h1", "ZooKeeper servers"), h(".tools", rangeControl(context)));
  return h("section", title, verdict, cards, h(".cards.charts", liveCharts(context, { source: "servers" }, CHARTS)));
}

const fact = (name, value, kind) => h("div", h("dt", name), h(kind ? `dd.${kind}` : "dd", value));

function card(member, newest) {
  const title = h("h2", member.number === null ? member.name : `Server ${member.number}`, " ", h(`span.chip.${member.error ? "away" : "on"}`, member.error ? "no report" : member.role));
  if (member.error) return h(".panel.member", title, h("p.faint", member.name), h("p.bad", member.error));
  const lag = member.epoch === newest.epoch ? newest.counter - member.counter : null;
  const files = member.max_file_descriptor_count ? member.open_file_descriptor_count / member.max_file_descriptor_count : 0;
  return h(
    ".panel.member",
    title,
    h("p.faint", [member.number !== null && member.name, member.version.split(",")[0]].filter(Boolean).join(" · ")),
    h(
      "dl.figures",
      fact("Connections", number(member.connections)),
      fact("Waiting requests", number(member.outstanding), member.outstanding > 1000 ? "warning" : ""),
      newest && fact("Behind the newest", lag === null ? "an older epoch" : lag === 0 ? "nothing" : `${number(lag)} transactions`, lag === null || lag > 1000 ? "warning" : ""),
      fact("Average latency", ms(member.latency)),
      fact("Worst latency", ms(member.latency_max)),
      member.approximate_data_size !== undefined && fact("Data", bytes(member.approximate_data_size)),
      member.watch_count !== undefined && fact("Watches", number(member.watch_count)),
      member.uptime !== undefined && fact("Up for", duration(member.uptime)),
      member.max_file_descriptor_count > 0 && fact("Open files", `${number(member.open_file_descriptor_count)} of ${number(member.max_file_descriptor_count)}`, files > 0.8 ? "warning" : ""),
    ),
    member.missing && unavailable("Some figures", member.missing),
    member.disks && disks(member.disks),
    member.certificates && certificates(member.certificates),
    missing(member),
  );
}

/** What the server does not tell, once for each reason. */
function missing({ disks_reason: ofDisks, certificates_reason: ofCertificates }) {
  if (ofDisks && ofDisks === ofCertificates) return unavailable("Disk space and certificates", ofDisks);
  return [ofDisks && unavailable("Disk space", ofDisks), ofCertificates && unavailable("Certificates", ofCertificates)];
}

function disks(found) {
  const places = found.length === 2 && found[0].path === found[1].path ? [{ ...found[0], used: found[0].used + found[1].used, name: "data and logs" }] : found;
  return places.map(({ name, path, used, free, size }) =>
    h(
      ".disk",
      { title: path },
      h("span", `Disk of ${name}: `, h(free / size < 0.1 ? "b.bad" : "b", `${bytes(free)} free`), h("span.faint", `, ${bytes(used)} used by the service`)),
      h("meter", { min: 0, max: size, high: size * 0.8, optimum: 0, value: size - free, "aria-label": `Disk of ${name}` }),
    ),
  );
}

function certificates(found) {
  return found.map(({ subject, ends }) => {
    const days = Math.floor((ends - Date.now()) / DAY);
    const kind = days < 0 ? "bad" : days < 30 ? "warning" : "good";
    return h("p", `Certificate ${subject}: `, h(`b.${kind}`, days < 0 ? `expired ${-days} days ago` : `ends in ${number(days)} days`));
  });
}

export const HEALTH = { name: "health", title: "Servers", needs: "coordination", open: openHealth };
