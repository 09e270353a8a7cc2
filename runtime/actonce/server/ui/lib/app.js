// What pages and components share with the main loop, which fills it in.

export const app = {
  /** The answer of /whoami; null before signing in. */
  identity: null,
  /** The last answers of /status and /activity. */
  status: null,
  activity: null,
  /** The last rows of /cells. */
  cells: [],
  /** Why the last refresh failed; null while the replica answers. */
  outage: null,
  /** Draw the page again from the data at hand. */
  redraw() {},
  /** Fetch all data of the page, and draw it. */
  async reload() {},
};

export function hasScope(scope) {
  const { secured, scopes } = app.identity;
  return !secured || scopes.includes(scope) || scopes.includes("admin");
}

/** Why an action that needs this scope is unavailable, or null. */
export function refusal(scope) {
  if (!hasScope(scope)) return `Your token lacks the ${scope} scope.`;
  if (app.status.overlay.follows) return "This replica only follows. Open the dashboard of a member.";
  return app.outage ? "The replica does not answer." : null;
}
