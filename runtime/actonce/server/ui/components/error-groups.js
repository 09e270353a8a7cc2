// Dead letters, grouped by their error.

import { get } from "../lib/api.js";
import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { count, number, sum } from "../lib/format.js";
import { href } from "../lib/router.js";
import { queryOf } from "../lib/selection.js";
import { bulkButtons } from "./bulk-actions.js";
import { table, time } from "./widgets.js";

const PAGES_MAX = 25;
const SHOWN_MAX = 30;
const KEPT_MS = 60_000;
let kept = null;

/** Grouping reads every dead letter, so a poll repeats it only if their number has changed, or after a minute. */
export async function loadGroups(filter, { isRequested } = {}) {
  const key = JSON.stringify([filter, app.activity.dead_letters, app.cells.map((row) => row.dead)]);
  if (!isRequested && kept?.key === key && performance.now() - kept.at < KEPT_MS) return kept;
  const parts = [];
  let cursor = null;
  for (let page = 0; page < PAGES_MAX && (page === 0 || cursor); page++) {
    const answer = await get("dead/groups", { ...queryOf(filter), cursor });
    parts.push(...answer.groups);
    cursor = answer.next;
  }
  const groups = [...Map.groupBy(parts, (part) => part.error_group).values()].map(merge);
  groups.sort((one, other) => other.count - one.count);
  const total = sum(groups.map((group) => group.count));
  kept = { key, at: performance.now(), filter, groups, total, isPartial: cursor !== null };
  return kept;
}

function merge(parts) {
  return {
    ...parts[0],
    count: sum(parts.map((part) => part.count)),
    kinds: [...new Set(parts.flatMap((part) => part.kinds))],
    last_ended: parts.map((part) => part.last_ended).sort()[parts.length - 1],
  };
}

/** Takes the result of `loadGroups`. */
export function groupTable({ filter, groups, total, isPartial }) {
  const filterOf = ({ error_group }) => ({ ...filter, error_group });
  const name = (group) =>
    h(
      "a",
      { class: "error-group", href: href("dead", "", filterOf(group)), title: group.example },
      h("strong", null, `${number(group.count)} × `),
      h("bdi", null, (group.count === 1 && group.example) || group.error_group),
    );
  const buttons = (group) => h("div", { class: "actions" }, bulkButtons(["retry", "drop"], filterOf(group)));
  const columns = [
    { title: "Error", class: "fill", cell: name },
    { title: "Kinds", cell: (group) => h("div", { class: "clip kinds" }, group.kinds.join(", ")) },
    { title: "Latest", cell: (group) => time(group.last_ended) },
    { title: "", cell: buttons },
  ];
  const notes = [
    groups.length > SHOWN_MAX && `${count(groups.length - SHOWN_MAX, "rarer error")} left out. Filter to see them.`,
    isPartial && `Only the newest ${number(total)} are counted. An action also takes the older ones.`,
  ];
  return [
    table(columns, groups.slice(0, SHOWN_MAX), (group) => group.error_group),
    notes.map((text) => text && h("p", { class: "footnote" }, text)),
  ];
}
