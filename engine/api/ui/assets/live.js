// Keeps a page's data current, within the browser's limit of six connections to a host.
//
// All tabs share that limit, and each blocking query holds a connection. So only the tab that was used last sends
// blocking queries, at most two. Other visible tabs poll, and a hidden tab sends nothing.
//
// Data count as current only while the leader has confirmed the last read of each of the page's queries.

import { TIMEOUT_MS, isDenied, request } from "./api.js";

/** @import { ApiError, Options, Reply } from "./api.js" */

/** Short, because nothing wakes a query when its token loses a right, a TTL changes, or a token expires. */
const WAIT_MS = 3000;
export const POLL_MS = 2000;
const RETRY_MS = 2000;
/** The least time between two blocking queries, which bounds the load that a busy cluster causes. */
const INTERVAL_MS_MIN = 500;
/** After a result that is slow to read, the pause is so many times that long. */
const PAUSE_FACTOR = 5;
/** The longest such pause of `follow`. */
const PAUSE_MS_MAX = 5000;

/**
 * What the last probe of the agent found.
 * @type {{hasLeader: boolean, leader?: string, failure?: ApiError}}
 */
export const agent = { hasLeader: true };

const events = new EventTarget();
/** @type {Set<object>} the queries whose last read has failed, or was not confirmed by a leader */
const outdated = new Set();

/** Whether the page may show its data as facts of the present. */
export const isCurrent = () => outdated.size === 0;

/**
 * Calls `listener` whenever `isCurrent()` has changed, until `end` aborts.
 * @param {AbortSignal} end
 * @param {() => void} listener
 */
export const onCurrentChange = (end, listener) => events.addEventListener("current", listener, { signal: end });

/**
 * @param {object} query
 * @param {boolean} isOutdated
 */
function setOutdated(query, isOutdated) {
  const wasCurrent = isCurrent();
  if (isOutdated) outdated.add(query);
  else outdated.delete(query);
  if (wasCurrent === isCurrent()) return;
  document.body.classList.toggle("outdated", !isCurrent());
  events.dispatchEvent(new Event("current"));
}

/**
 * Takes the result of a probe. After a change, no query goes on waiting for an answer that will not come.
 * @param {string | undefined} leader its address; empty without one, and `undefined` if the probe has not learnt it
 * @param {ApiError} [failure] why no server has answered
 */
export function setAgent(leader, failure) {
  const before = { ...agent };
  agent.leader = leader ?? before.leader;
  agent.hasLeader = agent.leader !== "";
  agent.failure = failure;
  const hasChanged = agent.hasLeader !== before.hasLeader || Boolean(failure) !== Boolean(before.failure);
  if (hasChanged || (before.leader && before.leader !== agent.leader)) refresh();
}

/**
 * Sends a read that the leader confirms. Without a leader, the answering server's own state will do.
 * @template T
 * @param {string} path
 * @param {Options} options
 * @returns {Promise<Reply<T>>}
 */
export const read = (path, options) =>
  request(path, { ...options, query: { ...options.query, stale: !agent.hasLeader } });

let interruption = new AbortController();

/** Ends all waits, so that every loop reads again at once. */
export function refresh() {
  const running = interruption;
  interruption = new AbortController();
  running.abort();
}

/** Tabs post the time at which they claim the blocking queries, and `null` when they give them up. */
const tabs = new BroadcastChannel("curia.blocking");
let claimedAt = 0;
let mayBlock = false;

/** @param {boolean} value */
function setMayBlock(value) {
  if (mayBlock === value) return;
  mayBlock = value;
  refresh();
}

function claim() {
  if (document.hidden) return;
  // The fraction breaks ties between tabs.
  claimedAt = Date.now() + Math.random();
  tabs.postMessage(claimedAt);
  setMayBlock(true);
}

function release() {
  if (mayBlock) tabs.postMessage(null);
  mayBlock = false;
  refresh();
}

/** @param {MessageEvent<number | null>} message */
tabs.onmessage = ({ data }) => {
  if (data === null) claim();
  else if (data > claimedAt) setMayBlock(false);
};
document.addEventListener("visibilitychange", () => (document.hidden ? release() : claim()));
addEventListener("focus", claim);
claim();

/**
 * Resolves after `ms`, or as soon as `signal` aborts.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function sleep(ms, signal) {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", wake);
  });
}

/**
 * Runs `step` again and again while the tab is visible, until `end` aborts.
 * @param {AbortSignal} end
 * @param {(signal: AbortSignal) => Promise<number>} step returns the pause before the next one, in ms
 * @param {(error: unknown) => void} onError
 */
export async function repeat(end, step, onError) {
  while (!end.aborted) {
    const signal = AbortSignal.any([end, interruption.signal]);
    let pauseMs = RETRY_MS;
    try {
      if (!document.hidden) pauseMs = await step(signal);
    } catch (error) {
      if (!signal.aborted) onError(error);
    }
    await sleep(pauseMs, signal);
  }
}

/**
 * As `repeat`, for a step that needs the servers. It fails at once while the probe reaches none.
 * @type {typeof repeat}
 */
export const poll = (end, step, onError) =>
  repeat(end, (signal) => (agent.failure ? Promise.reject(agent.failure) : step(signal)), onError);

/**
 * As `poll`, for a step that can cost much. The longer it takes, the longer the pause after it, also if it fails.
 * @param {AbortSignal} end
 * @param {(signal: AbortSignal) => Promise<void>} step
 * @param {(error: unknown) => void} onError
 */
export function pace(end, step, onError) {
  /** @param {AbortSignal} signal */
  const timed = async (signal) => {
    const begun = performance.now();
    await step(signal).catch((error) => signal.aborted || onError(error));
    return Math.max(POLL_MS, PAUSE_FACTOR * (performance.now() - begun));
  };
  void poll(end, timed, onError);
}

/**
 * Calls `onReply` with the result of a GET, and again whenever it may have changed.
 * @template T
 * @param {AbortSignal} end
 * @param {string} path
 * @param {Options["query"]} query
 * @param {(reply: Reply<T>, signal: AbortSignal) => void | Promise<void>} onReply
 * @param {(error: unknown) => void} onError
 */
export function follow(end, path, query, onReply, onError) {
  let index = "";
  let since = interruption;
  let pauseMs = 0;
  /** @param {AbortSignal} signal */
  const step = async (signal) => {
    const blocks = mayBlock && index !== "" && since === interruption;
    const waitMs = blocks ? Math.round(WAIT_MS + pauseMs) : 0;
    const mode = { index: blocks && index, wait: blocks && `${waitMs}ms` };
    const isConfirmed = agent.hasLeader;
    if (!isConfirmed) setOutdated(step, true);
    [index, since] = ["", interruption];
    const begun = performance.now();
    /** @type {Reply<T>} */
    const reply = await read(path, { query: { ...query, ...mode }, signal, timeoutMs: TIMEOUT_MS + waitMs });
    const hasWaited = performance.now() - begun >= waitMs;
    signal.throwIfAborted();
    await onReply(reply, signal);
    signal.throwIfAborted();
    if (isConfirmed) setOutdated(step, false);
    index = reply.index;
    if (!blocks) pauseMs = Math.min(PAUSE_FACTOR * (performance.now() - begun), PAUSE_MS_MAX);
    if (!mayBlock || index === "") return Math.max(POLL_MS, pauseMs);
    return hasWaited ? 0 : Math.max(INTERVAL_MS_MIN, pauseMs);
  };
  end.addEventListener("abort", () => setOutdated(step, false));
  void poll(end, step, (error) => {
    // After a denial the page drops the query's data.
    setOutdated(step, !isDenied(error));
    onError(error);
  });
}
