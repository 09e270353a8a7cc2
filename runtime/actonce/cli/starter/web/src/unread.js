// Remembers in this browser how far the user has read each chat, so that a reminder is found after a return.

import { user } from "./bot.js";

let unstored; // takes the place of a storage that the browser does not allow

/** Returns the ids of the chats that have changed since the user last saw them. They see the `current` one now. */
export function unreadAmong(chats, current) {
  // What was there before this browser first listed the chats counts as read. The times are texts that sort.
  const marks = read() ?? { since: chats[0]?.updated ?? "", readUpTo: {} };
  const readUpTo = new Map(Object.entries(marks.readUpTo));
  const isNewer = ({ id, updated }) => updated > (readUpTo.get(id) ?? marks.since);
  const open = chats.find(({ id }) => id === current);
  if (open && !document.hidden && isNewer(open)) readUpTo.set(open.id, open.updated);
  write({ ...marks, readUpTo: Object.fromEntries(readUpTo) });
  return new Set(chats.filter((chat) => chat !== open && isNewer(chat)).map(({ id }) => id));
}

function read() {
  try {
    return unstored ?? JSON.parse(localStorage.getItem(`read ${user}`));
  } catch {
    return null;
  }
}

function write(marks) {
  try {
    localStorage.setItem(`read ${user}`, JSON.stringify(marks));
    unstored = undefined;
  } catch {
    unstored = marks;
  }
}
