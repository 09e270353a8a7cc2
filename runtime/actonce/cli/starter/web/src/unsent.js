// What the user has written and no replica has yet. It outlasts a reload of this tab.

const KEY = "unsent";
const stored = read();
let author = stored.author;

/** By chat: `{ text, photos }` in the message field. */
export const drafts = new Map(stored.drafts);

/** By chat: the last message that was sent, until it is known to have arrived. */
export const outbox = new Map(stored.outbox);

/** Says who uses this tab. If that was somebody else so far, it drops what they have written, and returns false. */
export function confirmAuthor(user) {
  author ??= user;
  if (author === user) return true;
  drafts.clear();
  outbox.clear();
  removeEventListener("beforeunload", saveOrAsk);
  document.removeEventListener("visibilitychange", save);
  write({});
  return false;
}

function read() {
  try {
    return JSON.parse(sessionStorage.getItem(KEY)) ?? {};
  } catch {
    return {}; // the browser allows no storage
  }
}

/** Returns false if the browser has no room, as for many photos. */
function write(content) {
  try {
    sessionStorage.removeItem(KEY);
    sessionStorage.setItem(KEY, JSON.stringify(content));
    return true;
  } catch {
    return false;
  }
}

/** Returns false if something that is unsent could not be stored. */
function save() {
  const hasUnsent = drafts.size > 0 || outbox.size > 0;
  const isWritten = write(hasUnsent ? { author, drafts: [...drafts], outbox: [...outbox] } : {});
  return isWritten || !hasUnsent;
}

function saveOrAsk(event) {
  if (!save()) event.preventDefault();
}

addEventListener("beforeunload", saveOrAsk);
document.addEventListener("visibilitychange", save); // a phone may discard a hidden tab without a further event
