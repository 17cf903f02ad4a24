// The Cluster page: the leader, the servers with their lag and resources, the shards, and the plots.
//
// Health and lag are the leader's knowledge. Without a leader, the page shows what the answering server knows.

import { request } from "../api.js";
import { h, patch } from "../dom.js";
import { byName, compact, duration, integer, plural } from "../format.js";
import { repeat } from "../live.js";
import { Plot, SPAN_S_MAX } from "../plot.js";
import { resourceTable } from "../resources.js";
import { topTable } from "../top.js";
import { href } from "../routes.js";
import { badge, heading, icon, isDenied, link, mono, muted, readNotice, table, tabs } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Child } from "../dom.js" */
/** @import { Activity, AutopilotServer, AutopilotState, Point, RaftServer, Shard } from "../types.js" */
/** @import { Column, Page, Tone } from "../widgets.js" */

/**
 * @typedef {object} Server
 * @property {string} id
 * @property {string} name
 * @property {string} address
 * @property {"Leader" | "Voter" | "Learner" | "Read replica"} role
 * @property {AutopilotServer} [health] the leader's view
 * @property {string} [lastIndex]
 */

/** @typedef {{servers: Server[], state?: AutopilotState}} Members */
/** @typedef {{node: string, timeMs: number, shards: Shard[]}} Sample the shards as one server saw them */

const INTERVAL_MS = 1000;
/** The wait for a leader that may have failed a moment ago. */
const LEADER_TIMEOUT_MS = 2000;

/** @param {string} current */
export const clusterTabs = (current) =>
  tabs({ cluster: "Overview", clients: "Client agents", events: "Events" }, current);

/**
 * @param {AbortSignal} end
 * @returns {Page}
 */
export function clusterPage(end) {
  const plots = createPlots();
  const [notices, source] = [h("div", { class: "stack" }), muted()];
  const [tiles, servers, shards] = [h("div", { class: "tiles" }), h("div"), h("div", { hidden: true })];
  const plotRow = h("div", { class: "plots" }, plots.map((plot) => plot.element));
  const tables = [servers, resourceTable(end), shards, topTable(end)];
  const body = h("div", { class: "stack", hidden: true }, tiles, plotRow, tables);
  /** @type {Point[]} */
  let points = [];
  /** @type {Sample | undefined} */
  let previous;

  /** @param {AbortSignal} signal */
  const step = async (signal) => {
    const begun = performance.now();
    // Points are only appended, so the plots keep the history of an earlier leader.
    const query = { cluster: true, after: String(points.at(-1)?.Time ?? "") };
    /** @type {Reply<Activity>} */
    const { data: activity } = await request("operator/raft/activity", { query, signal });
    if (!activity) throw new Error("/v1/operator/raft/activity returned no document");
    const sample = { node: activity.Node, timeMs: performance.now(), shards: activity.Shards ?? [] };
    const members = await readMembers(activity, signal);
    const newest = activity.Points.at(-1)?.Time ?? 0;
    points = [...points, ...activity.Points].filter(({ Time }) => Time >= newest - SPAN_S_MAX);

    body.hidden = false;
    patch(notices);
    patch(source, `Answered by ${activity.Node} · plots measured on ${activity.MeasuredOn}`);
    patch(tiles, overview(activity, members));
    patch(servers, serverTable(members.servers));
    shards.hidden = sample.shards.length < 2;
    if (!shards.hidden) patch(shards, shardTable(sample, previous));
    previous = sample;
    for (const plot of plots) plot.show(points);
    return INTERVAL_MS - (performance.now() - begun);
  };
  void repeat(end, step, (error) => {
    patch(notices, readNotice(error));
    body.hidden ||= isDenied(error);
  });
  return { title: "Cluster", content: [heading(["Cluster"], source), clusterTabs("cluster"), notices, body] };
}

function createPlots() {
  /** @param {"Commit" | "Flush"} name */
  const percentiles = (name) => [
    { label: "p50", field: /** @type {const} */ (`${name}P50`) },
    { label: "p99", field: /** @type {const} */ (`${name}P99`) },
  ];
  return [
    new Plot({ title: "Commits per second", series: [{ label: "", field: "Commits" }], format: compact, topMin: 10 }),
    new Plot({ title: "Commit latency", series: percentiles("Commit"), format: duration, topMin: 1 }),
    new Plot({ title: "Flush time", series: percentiles("Flush"), format: duration, topMin: 1 }),
  ];
}

/**
 * @param {Activity} activity
 * @param {AbortSignal} signal
 * @returns {Promise<Members>}
 */
async function readMembers(activity, signal) {
  if (activity.Leader) {
    /** @type {Reply<AutopilotState> | null} */
    const reply = await request("operator/autopilot/state", { signal, timeoutMs: LEADER_TIMEOUT_MS }).catch(() => null);
    if (reply?.data) return { state: reply.data, servers: Object.values(reply.data.Servers).map(fromAutopilot) };
  }
  /** @type {Reply<{Servers: RaftServer[]}>} */
  const { data } = await request("operator/raft/configuration", { query: { stale: true }, signal });
  return { servers: (data?.Servers ?? []).map((server) => fromRaft(server, activity)) };
}

/**
 * @param {AutopilotServer} health
 * @returns {Server}
 */
function fromAutopilot(health) {
  const learner = health.ReadReplica ? "Read replica" : "Learner";
  const role = /** @type {const} */ ({ leader: "Leader", voter: "Voter", "non-voter": learner })[health.Status];
  const lastIndex = health.LastTerm > 0 ? health.LastIndex : undefined;
  return { id: health.ID, name: health.Name, address: health.Address, role, health, lastIndex };
}

/**
 * @param {RaftServer} server
 * @param {Activity} activity
 * @returns {Server}
 */
function fromRaft(server, activity) {
  const follower = server.Voter ? "Voter" : "Learner";
  const lastIndex = server.Node === activity.Node ? activity.LastIndex : undefined;
  const role = server.Leader ? "Leader" : follower;
  return { id: server.ID, name: server.Node, address: server.Address, role, lastIndex };
}

/**
 * @param {string} label
 * @param {string} value
 * @param {string} detail
 * @param {Tone} [tone]
 */
function tile(label, value, detail, tone) {
  const figure = h("p", { class: `figure ${tone ?? ""}` }, tone && icon(tone), value);
  return h("section", { class: "card tile", "aria-label": label }, h("h2", {}, label), figure, muted(detail));
}

/**
 * @param {Activity} activity
 * @param {Members} members
 */
function overview(activity, { servers, state }) {
  const voters = servers.filter(({ role }) => role === "Leader" || role === "Voter").length;
  const learners = servers.length - voters;
  const sizes = plural(voters, "voter") + (learners > 0 ? `, ${plural(learners, "learner")}` : "");
  const quorum = voters > 0 ? `${sizes}; quorum is ${Math.floor(voters / 2) + 1}` : "no peer set yet";
  const tolerance = state?.FailureTolerance;
  const uncommitted = BigInt(activity.LastIndex) - BigInt(activity.CommitIndex);
  return [
    statusTile(activity, { servers, state }),
    tile("Leader", activity.Leader || "None", `term ${integer(activity.Term)}`),
    tile("Failure tolerance", String(tolerance ?? "–"), quorum, tolerance === 0 ? "warn" : undefined),
    tile("Commit index", integer(activity.CommitIndex), `${integer(uncommitted)} uncommitted on ${activity.Node}`),
  ];
}

/**
 * @param {Activity} activity
 * @param {Members} members
 */
function statusTile(activity, { servers, state }) {
  if (!activity.Leader) return tile("Status", "No leader", `as far as ${activity.Node} knows`, "bad");
  if (!state) return tile("Status", "Unknown", "the leader has not reported", "warn");
  const healthy = servers.filter(({ health }) => health?.Healthy).length;
  const detail = `${healthy} of ${plural(servers.length, "server")} healthy`;
  return state.Healthy ? tile("Status", "Healthy", detail, "good") : tile("Status", "Degraded", detail, "warn");
}

/** @param {Server} server */
function serverBadge({ health }) {
  if (!health) return badge("neutral", "Unknown");
  if (health.Healthy) return badge("good", "Healthy");
  return health.NodeStatus === "failed" ? badge("bad", "Failed") : badge("warn", "Unhealthy");
}

/** @param {Server} server */
function lastContact({ role, health, lastIndex }) {
  if (!health || role === "Leader") return muted("–");
  return lastIndex ? health.LastContact.replace(/(\.\d)\d+/, "$1") : "not in this term";
}

/** @param {Server[]} servers */
function serverTable(servers) {
  const leaderIndex = servers.find(({ role, health }) => health && role === "Leader")?.lastIndex;
  /** @param {string | bigint | undefined} value */
  const known = (value) => (value === undefined ? muted("–") : integer(value));
  /** @type {(server: Server) => Child} */
  const lag = ({ lastIndex }) => known(leaderIndex && lastIndex && BigInt(leaderIndex) - BigInt(lastIndex));
  /** @type {Column<Server>[]} */
  const columns = [
    { title: "Server", class: "name", cell: ({ name }) => link(href("nodes", name), name) },
    { title: "Role", cell: ({ role }) => (role === "Leader" ? h("span", { class: "badge info" }, role) : role) },
    { title: "Health", cell: serverBadge },
    { title: "Address", class: "wide", cell: ({ address }) => mono(address) },
    { title: "Version", class: "wide", cell: ({ health }) => health?.CuriaVersion ?? muted("–") },
    { title: "Last contact", class: "number wide", cell: lastContact },
    { title: "Last index", class: "number wide", cell: ({ lastIndex }) => known(lastIndex) },
    { title: "Lag (entries)", class: "number", cell: lag },
  ];
  return table(columns, servers.toSorted((a, b) => byName(a.name, b.name)), ({ id }) => id);
}

/**
 * @param {Sample} sample
 * @param {Sample} [previous]
 */
function shardTable(sample, previous) {
  /** @type {(shard: Shard) => Child} */
  const rate = ({ Shard, CommitIndex }) => {
    const before = previous?.node === sample.node && previous.shards[Shard];
    if (!before) return muted("–");
    const commits = Math.max(0, Number(BigInt(CommitIndex) - BigInt(before.CommitIndex)));
    return compact(Math.round((1000 * commits) / (sample.timeMs - previous.timeMs)));
  };
  /** @type {(shard: Shard) => Child} */
  const leader = ({ Leader }) => (Leader ? link(href("nodes", Leader), Leader) : badge("bad", "No leader"));
  /** @type {Column<Shard>[]} */
  const columns = [
    { title: "Shard", class: "name", cell: ({ Shard }) => String(Shard) },
    { title: "Leader", cell: leader },
    { title: "Term", class: "number wide", cell: ({ Term }) => integer(Term) },
    { title: "Commit index", class: "number wide", cell: ({ CommitIndex }) => integer(CommitIndex) },
    { title: "Commits per second", class: "number", cell: rate },
  ];
  return table(columns, sample.shards, ({ Shard }) => String(Shard));
}
