// Keeps a page's data current, within the browser's limit of six connections to a host.
//
// All tabs share that limit, and each blocking query holds a connection. So only the tab that was used last sends
// blocking queries, at most two. Other visible tabs poll, and a hidden tab sends nothing.

import { TIMEOUT_MS, request } from "./api.js";

/** @import { Options, Reply } from "./api.js" */

const WAIT_S = 60;
const POLL_MS = 2000;
const RETRY_MS = 2000;
/** The least time between two blocking queries, which bounds the load that a busy cluster causes. */
const INTERVAL_MS_MIN = 500;
/** After a result that is slow to read, the pause is so many times that long, up to the maximum. */
const PAUSE_FACTOR = 5;
const PAUSE_MS_MAX = 5000;

/** What the last probe of the agent found. */
export const agent = { hasLeader: true };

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
    // The leader answers a first read, so that it shows the user's own write. Without a leader, any state will do.
    const mode = { index: blocks && index, wait: blocks && `${WAIT_S}s`, stale: blocks || !agent.hasLeader };
    const timeoutMs = TIMEOUT_MS + (blocks ? WAIT_S * 1000 : 0);
    [index, since] = ["", interruption];
    const begun = performance.now();
    /** @type {Reply<T>} */
    const reply = await request(path, { query: { ...query, ...mode }, signal, timeoutMs });
    signal.throwIfAborted();
    await onReply(reply, signal);
    index = reply.index;
    if (!blocks) pauseMs = Math.min(PAUSE_FACTOR * (performance.now() - begun), PAUSE_MS_MAX);
    if (!mayBlock || index === "") return Math.max(POLL_MS, pauseMs);
    return blocks ? Math.max(INTERVAL_MS_MIN, pauseMs) : 0;
  };
  void repeat(end, step, onError);
}
