// Formats numbers, durations and sizes.

const whole = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });

/** @param {number | bigint | string} value an integer of any size */
export const integer = (value) => whole.format(BigInt(value));

/** @param {number} value */
export const compact = (value) => short.format(value);

/** @param {number} ms */
export function duration(ms) {
  if (ms === 0) return "0";
  if (ms < 1) return `${compact(ms * 1000)} µs`;
  return ms < 1000 ? `${compact(ms)} ms` : `${compact(ms / 1000)} s`;
}

/** @param {number} bytes */
export const size = (bytes) => (bytes < 1024 ? `${bytes} B` : `${(bytes / 1024).toFixed(1)} KiB`);

/** @param {number} unixSeconds */
export const clock = (unixSeconds) => new Date(unixSeconds * 1000).toTimeString().slice(0, 8);

/**
 * @param {number} count
 * @param {string} noun in the singular
 */
export const plural = (count, noun) => `${integer(count)} ${noun}${count === 1 ? "" : "s"}`;

/**
 * @param {string} host
 * @param {number} [port]
 */
export function address(host, port) {
  if (!port) return host;
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Orders names as people do: `web-2` before `web-10`. */
export const byName = new Intl.Collator("en", { numeric: true }).compare;
