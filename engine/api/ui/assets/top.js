// The table of the clients that load the servers most.

import { h, patch } from "./dom.js";
import { duration, size } from "./format.js";
import { follow } from "./live.js";
import { muted, table } from "./widgets.js";

/** @import { Reply } from "./api.js" */
/** @import { ClientLoad } from "./types.js" */
/** @import { Column } from "./widgets.js" */

/** Most clients that are shown. */
const SHOWN_MAX = 10;

/** @type {Column<ClientLoad>[]} */
const COLUMNS = [
  { title: "Client", class: "name", cell: ({ Address }) => Address },
  { title: "Token", class: "wide", cell: ({ AccessorID }) => AccessorID || muted("–") },
  { title: "Work in 1 min", class: "number", cell: ({ WorkMs }) => duration(WorkMs) },
  { title: "Requests", class: "number wide", cell: ({ Requests }) => String(Requests) },
  { title: "Sent", class: "number wide", cell: ({ SentBytes }) => size(SentBytes) },
  { title: "Watchers", class: "number", cell: ({ Watchers }) => String(Watchers) },
  { title: "Most used route", class: "wide", cell: ({ Route }) => Route },
];

/** @param {AbortSignal} end */
export function topTable(end) {
  const element = h("section", { class: "stack", "aria-label": "Heaviest clients" });
  /** @param {Reply<{Clients: ClientLoad[]}>} reply */
  const show = ({ data }) => {
    const shown = data?.Clients.slice(0, SHOWN_MAX);
    patch(element, shown && table(COLUMNS, shown, ({ Address, AccessorID }) => `${Address} ${AccessorID}`));
  };
  // The page's other requests report a failure. Servers before release 0.5 lack the route.
  follow(end, "operator/top", {}, show, () => patch(element));
  return element;
}
