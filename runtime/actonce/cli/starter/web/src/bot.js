import { connect } from "./actonce-chat.js";
import { confirmAuthor } from "./unsent.js";

/** The user's id, once a request has been answered. */
export let user;

/** Called at first, and whenever the token has ended. The backend decides who the user is. */
async function token() {
  const response = await fetch("/api/token", { method: "POST" });
  if (response.status === 401) return leaveFor("/api/login"); // yours to write: see `current_user` in app/backend.py
  if (!response.ok) throw new Error(`the backend answered ${response.status}`);
  const minted = await response.json();
  // After a logout, the next person must neither read this chat nor send it as their own.
  if (!confirmAuthor(minted.user)) return leaveFor("/");
  user = minted.user;
  return minted.token;
}

/** Never resolves, because a repeat of the request would begin the navigation again. */
function leaveFor(path) {
  location.replace(path);
  return new Promise(() => {});
}

// While no replica is ready, the page says so, and each request is repeated until one is.
export const bot = connect({ url: location.origin, kind: "reply", token, patienceMs: Infinity });
