// The Cluster page: the verdict and its problems, the servers with their figures, the shards, and the plots.
//
// Each server reports its own figures, also without a leader. Lag and failure tolerance are the leader's knowledge.

import { isDenied, request } from "../api.js";
import { h, patch } from "../dom.js";
import { byName, compact, duration, goDuration, integer, plural } from "../format.js";
import { poll } from "../live.js";
import { Plot, SPAN_S_MAX } from "../plot.js";
import { resourceTable } from "../resources.js";
import { problemList, recommendationList, toneAndLabel } from "../status.js";
import { topTable } from "../top.js";
import { href } from "../routes.js";
import { badge, heading, icon, link, mono, muted, needsNewerServers, readNotice } from "../widgets.js";
import { table, tableHeading, tabs } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Child } from "../dom.js" */
/** @import { Activity, AutopilotServer, AutopilotState, Point, RaftServer, Shard } from "../types.js" */
/** @import { ClusterStatus, ServerStatus } from "../types.js" */
/** @import { Column, Page, Tone } from "../widgets.js" */

/**
 * @typedef {object} Server
 * @property {string} id
 * @property {string} name
 * @property {string} address
 * @property {"Leader" | "Voter" | "Non-voter" | "Read replica" | "Unknown"} role
 * @property {AutopilotServer} [health] the leader's view
 * @property {ServerStatus} [status]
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
  const tiles = h("div", { class: "tiles" });
  const [servers, shards] = [h("div", { class: "stack" }), h("div", { class: "stack" })];
  const plotRow = h("div", { class: "plots" }, plots.map((plot) => plot.element));
  const tables = [servers, resourceTable(end), shards, topTable(end)];
  const problems = h("div", { class: "stack" });
  const body = h("div", { class: "stack overview", hidden: true }, tiles, problems, plotRow, tables);
  /** @type {Point[]} */
  let points = [];
  /** @type {Sample | undefined} */
  let previous;
  /** @type {Server[]} what stays of the servers when none reports */
  let names = [];

  /** @param {AbortSignal} signal */
  const step = async (signal) => {
    const begun = performance.now();
    const pendingStatus = readStatus(signal);
    // Points are only appended, so the plots keep the history of an earlier leader.
    const query = { cluster: true, after: String(points.at(-1)?.Time ?? "") };
    /** @type {Reply<Activity>} */
    const { data: activity } = await request("operator/raft/activity", { query, signal });
    if (!activity) throw new Error("/v1/operator/raft/activity returned no document");
    const sample = { node: activity.Node, timeMs: performance.now(), shards: activity.Shards };
    const members = await readMembers(activity, signal);
    const status = await pendingStatus;
    signal.throwIfAborted();
    for (const server of members.servers) server.status = status.Servers.find(({ Name }) => Name === server.name);
    const newest = activity.Points.at(-1)?.Time ?? 0;
    points = [...points, ...activity.Points].filter(({ Time }) => Time >= newest - SPAN_S_MAX);
    names = members.servers.map(({ id, name, address }) => ({ id, name, address, role: "Unknown" }));

    body.hidden = plotRow.hidden = false;
    patch(notices);
    patch(source, `Answered by ${activity.Node} · plots measured on ${activity.MeasuredOn}`);
    patch(tiles, statusTile(status), overview(activity, members));
    patch(problems, problemList(status.Problems), recommendationList(status.Recommendations ?? []));
    patch(servers, tableHeading("Servers"), serverTable(members.servers, sample.shards));
    patch(shards, sample.shards.length > 1 && [tableHeading("Shards"), shardTable(sample, previous)]);
    previous = sample;
    for (const plot of plots) plot.show(points);
    return INTERVAL_MS - (performance.now() - begun);
  };
  void poll(end, step, (error) => {
    const unknown = ["Leader", "Failure tolerance", "Commit index"].map((label) => tile(label, "Unknown", ""));
    patch(notices, readNotice(error));
    patch(tiles, statusTile(unknownStatus(error)), unknown);
    patch(servers, tableHeading("Servers"), serverTable(names, []));
    for (const element of [source, problems, shards]) patch(element);
    plotRow.hidden = true;
    body.hidden ||= isDenied(error);
  });
  return { title: "Cluster", content: [heading(["Cluster"], source), clusterTabs("cluster"), notices, body] };
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<ClusterStatus>}
 */
const readStatus = (signal) =>
  request("operator/status", { signal }).then(({ data }) => /** @type {ClusterStatus} */ (data), unknownStatus);

/**
 * @param {unknown} error why there is no verdict
 * @returns {ClusterStatus}
 */
function unknownStatus(error) {
  const Summary = needsNewerServers(error) ? "the servers need a newer release" : "the servers have not reported";
  return { Verdict: "unknown", Summary, Problems: [], Servers: [] };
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
    new Plot({ title: "Slowest flush", series: percentiles("Flush"), format: duration, topMin: 1 }),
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
  const nonVoter = health.ReadReplica ? "Read replica" : "Non-voter";
  const role = /** @type {const} */ ({ leader: "Leader", voter: "Voter", "non-voter": nonVoter })[health.Status];
  const lastIndex = health.LastTerm > 0 ? health.LastIndex : undefined;
  return { id: health.ID, name: health.Name, address: health.Address, role, health, lastIndex };
}

/**
 * @param {RaftServer} server
 * @param {Activity} activity
 * @returns {Server}
 */
function fromRaft(server, activity) {
  const follower = server.Voter ? "Voter" : "Non-voter";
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
  const nonVoters = servers.length - voters;
  const sizes = plural(voters, "voter") + (nonVoters > 0 ? `, ${plural(nonVoters, "non-voter")}` : "");
  const quorum = voters > 0 ? `${sizes}; quorum is ${Math.floor(voters / 2) + 1}` : "no peer set yet";
  const tolerance = state?.FailureTolerance;
  const uncommitted = BigInt(activity.LastIndex) - BigInt(activity.CommitIndex);
  return [
    tile("Leader", activity.Leader || "None", `term ${integer(activity.Term)}`),
    tile("Failure tolerance", String(tolerance ?? "–"), quorum, tolerance === 0 ? "warn" : undefined),
    tile("Commit index", integer(activity.CommitIndex), `${integer(uncommitted)} uncommitted on ${activity.Node}`),
  ];
}

/** @param {ClusterStatus} status */
function statusTile({ Verdict, Summary }) {
  const [tone, label] = toneAndLabel(Verdict);
  return tile("Status", label, Summary, tone);
}

/**
 * @param {"FlushMs" | "RoundTripMs" | "StateAgeMs"} field
 * @returns {(server: Server) => Child}
 */
const figureCell = (field) => ({ status }) => {
  const ms = status?.[field];
  return typeof ms === "number" ? duration(ms) : muted("unknown");
};

/** @param {Server} server */
function serverBadge({ health, status }) {
  if (status?.State === "refused") return badge("bad", "Refused");
  if (status?.State === "unreachable") return badge("bad", "Unreachable");
  if (status?.State === "no-leader") return badge("warn", "Up, no leader");
  if (status && status.Verdict !== "unknown") return badge(...toneAndLabel(status.Verdict));
  // Without its figures there is only the leader's view.
  if (!health) return badge("neutral", "Unknown");
  if (health.Healthy) return badge("good", "Healthy");
  return health.NodeStatus === "failed" ? badge("bad", "Failed") : badge("warn", "Unhealthy");
}

/** @param {Server} server */
function lastContact({ role, health, lastIndex }) {
  if (!health || role === "Leader") return muted("–");
  return lastIndex ? goDuration(health.LastContact) : "not in this term";
}

/**
 * @param {number[]} shards ascending
 * @returns {string} such as "0–3, 5"
 */
function shardRanges(shards) {
  const firsts = shards.filter((shard) => !shards.includes(shard - 1));
  const lasts = shards.filter((shard) => !shards.includes(shard + 1));
  return firsts.map((first, at) => (first === lasts[at] ? first : `${first}–${lasts[at]}`)).join(", ");
}

/**
 * @param {Server[]} servers
 * @param {Shard[]} shards
 */
function serverTable(servers, shards) {
  // A wiped server has the name of the voter that it replaces.
  /** @type {(server: Server) => number[]} */
  const led = ({ name, role }) =>
    shards.filter(({ Leader }) => Leader === name && ["Leader", "Voter"].includes(role)).map(({ Shard }) => Shard);
  /** @type {(server: Server) => Child} */
  const roleCell = (server) => {
    if (server.role === "Leader") return h("span", { class: "badge info" }, server.role);
    return led(server).some((shard) => shard > 0) ? "Shard leader" : server.role;
  };
  /** @type {Column<Server>} */
  const ledColumn = { title: "Leads shards", cell: (server) => shardRanges(led(server)) || muted("–") };
  const leaderIndex = servers.find(({ role, health }) => health && role === "Leader")?.lastIndex;
  /** @param {string | bigint | undefined} value */
  const known = (value) => (value === undefined ? muted("–") : integer(value));
  /** @type {(server: Server) => Child} */
  const lag = ({ lastIndex }) => known(leaderIndex && lastIndex && BigInt(leaderIndex) - BigInt(lastIndex));
  /** @type {Column<Server>[]} */
  const columns = [
    { title: "Server", class: "name", cell: ({ name }) => link(href("nodes", name), name) },
    { title: "Role", cell: roleCell },
    ...(shards.length > 1 ? [ledColumn] : []),
    { title: "Health", cell: serverBadge },
    { title: "Address", class: "wide", cell: ({ address }) => mono(address) },
    { title: "Version", class: "wide", cell: ({ health, status }) => status?.Version || health?.CuriaVersion || "–" },
    { title: "Flush", class: "number", cell: figureCell("FlushMs") },
    { title: "Round trip", class: "number wide", cell: figureCell("RoundTripMs") },
    { title: "Data age", class: "number wide", cell: figureCell("StateAgeMs") },
    { title: "Last contact", class: "number wide", cell: lastContact },
    { title: "Last index", class: "number wide", cell: ({ lastIndex }) => known(lastIndex) },
    { title: "Lag (entries)", class: "number wide", cell: lag },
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
