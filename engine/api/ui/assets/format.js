// Formats numbers, durations and sizes.

const whole = new Intl.NumberFormat("en");
const precise = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });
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

/** @param {string} text a duration in Go's notation */
const goParts = (text) => [...text.matchAll(/([\d.]+)([^\d.]+)/g)].filter(([, value]) => Number(value) > 0);

/** @type {Record<string, number>} */
const UNIT_SECONDS = { h: 3600, m: 60, s: 1, ms: 0.001 };

/** @param {string} text a duration in Go's notation */
export const goSeconds = (text) =>
  goParts(text).reduce((sum, [, value, unit = ""]) => sum + Number(value) * (UNIT_SECONDS[unit] ?? 0), 0);

/**
 * A duration in Go's notation, in the style of the others: `1m2.345s` becomes `1 min 2.35 s`.
 * @param {string} text
 */
export function goDuration(text) {
  const parts = goParts(text);
  const shown = parts.map(([, value, unit]) => `${precise.format(Number(value))} ${unit === "m" ? "min" : unit}`);
  return shown.join(" ") || "0";
}

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(bytes || 1) / 10));
  return power === 0 ? `${bytes} B` : `${(bytes / 1024 ** power).toFixed(1)} ${"KMGT"[power - 1]}iB`;
}

/** @param {number} seconds */
export function age(seconds) {
  const [minutes, hours] = [Math.floor(seconds / 60), Math.floor(seconds / 3600)];
  if (hours >= 24) return `${Math.floor(hours / 24)} d ${hours % 24} h`;
  if (hours > 0) return `${hours} h ${minutes % 60} min`;
  return minutes > 0 ? `${minutes} min` : `${seconds} s`;
}

/**
 * The browser's time zone at a date, as `UTC+01:00`.
 * @param {Date} date
 */
function zone(date) {
  const minutes = -date.getTimezoneOffset();
  const digits = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
  return minutes === 0 ? "UTC" : `UTC${minutes < 0 ? "-" : "+"}${digits}`;
}

/**
 * The local date and time, as `2025-01-31 23:59:59 UTC+01:00`.
 * @param {string | number} time in RFC 3339, or in ms since 1970
 */
export const dateTime = (time) => `${new Date(time).toLocaleString("sv")} ${zone(new Date(time))}`;

/**
 * The local time without its zone, for where another time shows that.
 * @param {number} unixSeconds
 */
export const timeOfDay = (unixSeconds) => new Date(unixSeconds * 1000).toTimeString().slice(0, 8);

/** @param {number} unixSeconds */
export const clock = (unixSeconds) => `${timeOfDay(unixSeconds)} ${zone(new Date(unixSeconds * 1000))}`;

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
