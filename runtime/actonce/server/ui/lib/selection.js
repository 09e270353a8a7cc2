// The filter for tasks that the address holds. One that cannot be read is an error, never a wider filter.

import { ApiError } from "./api.js";
import { app } from "./app.js";
import { readWhere } from "./attributes.js";

/** The parameters that select tasks, each with its title. */
export const FILTERS = {
  kind: "Kind",
  state: "State",
  within: "Submitted in the last",
  since: "Submitted after",
  until: "Submitted before",
  error: "Error contains",
  error_group: "Error",
  user: "User",
  conversation: "Conversation",
  where: "Attributes",
  search: "Key or id starts with",
  cell: "Cell",
};

/** The filters among the parameters of a route. Throws if they are invalid, or need a cell that would not answer. */
export function readFilter({ cursor, ...filter }) {
  for (const [name, value] of Object.entries(filter)) {
    if (!Object.hasOwn(FILTERS, name)) {
      const known = Object.keys(FILTERS).join(", ");
      throw new ApiError(400, `the address has the unknown filter “${name}”: use ${known}`);
    }
    if (!value.trim()) throw new ApiError(400, `the filter “${name}” is empty: give it a value, or remove it`);
  }
  if (filter.within && filter.since) throw new ApiError(400, "use only one of the filters “within” and “since”");
  const down = app.cells.find((row) => !row.up && [undefined, row.name].includes(filter.cell));
  if (down && !filter.search) throw new ApiError(503, `cell ${down.name} is down: choose another in the filter “Cell”`);
  return filter;
}

/** The query for the API, in which an age is written with its unit, and attributes are JSON. */
export function queryOf({ within, where, ...query }) {
  if (within) query.since = `${within}s`;
  if (where) query.where = JSON.stringify(Object.fromEntries(readWhere(where)));
  return query;
}

/** Whether a filter names some tasks. A cell alone stands for all of its tasks. */
export function isNarrowed({ cell, ...filter }) {
  return Object.keys(filter).length > 0;
}
