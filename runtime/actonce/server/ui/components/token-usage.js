// The tokens that a task's model calls have used, by model.

import { h } from "../lib/dom.js";
import { number } from "../lib/format.js";
import { card, table } from "./widgets.js";

const COLUMNS = [
  { title: "Model", cell: (row) => row.model ?? "(unnamed)" },
  { title: "Input", class: "numeric", cell: (row) => number(row.input_tokens) },
  { title: "Of it cached", class: "numeric", cell: (row) => number(row.cached_tokens) },
  { title: "Output", class: "numeric", cell: (row) => number(row.output_tokens) },
];
const LOWER_BOUND = "Requests that failed or broke off are not counted, so the bill may be higher.";

export function usageCard(usage) {
  if (usage.length === 0) return null;
  return card(
    "Tokens by model",
    { flush: true },
    table(COLUMNS, usage, (row) => row.model ?? ""),
    h("p", { class: "footnote" }, LOWER_BOUND),
  );
}
