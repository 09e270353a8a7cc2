import { connect } from "./actonce-chat.js";

/** Called at first, and whenever the token has expired. The backend decides who the user is. */
async function token() {
  const response = await fetch("/api/token", { method: "POST" });
  if (response.status === 401) location.assign("/api/login"); // yours to write: see `current_user` in app/backend.py
  if (!response.ok) throw new Error(`the backend answered ${response.status}`);
  return (await response.json()).token;
}

// While no replica is ready, the page says so, and each request is repeated until one is.
export const bot = connect({ url: location.origin, kind: "reply", token, patienceMs: Infinity });
