// Attributes as text, written NAME=VALUE. The filter `where` is a list of these, separated by spaces.

import { ApiError } from "./api.js";

/** Controls, marks that change the direction of text, and all spaces but the usual one. */
const UNSEEN = /(?! )[\p{C}\p{Z}]/gu;
const PLAIN_TEXT = /^[^\p{C}\p{Z}"]+$/u;
const PAIR = /\s*([A-Za-z_]\w*)=("(?:[^"\\]|\\.)*"|[^\s"]+)(?:\s+|$)/gy;

/** A text is quoted as in JSON unless it is one plain word. So nothing in it is hidden, and it stays on one line. */
export function valueText(value) {
  if (typeof value === "string" && PLAIN_TEXT.test(value) && !isFloat(value)) return value;
  const escapeUnit = (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(value).replace(UNSEEN, (character) => character.split("").map(escapeUnit).join(""));
}

/** Whether the browser writes a float like this. The replica may write it otherwise, so it is sent as a number. */
function isFloat(word) {
  return /[.e]/.test(word) && String(Number(word)) === word;
}

/** The filter for these [name, value] pairs. */
export function whereText(pairs) {
  return pairs.map(([name, value]) => `${name}=${valueText(value)}`).join(" ");
}

/** The wanted value for each name. Throws unless all of the text can be read, since a part would select more. */
export function readWhere(text) {
  const invalid = (why) => new ApiError(400, `the filter “where” ${why}`);
  const malformed = invalid('cannot be read: write it like customer=acme stage="in review"');
  const pairs = [...text.matchAll(PAIR)];
  if (pairs.map(([whole]) => whole).join("") !== text) throw malformed;
  const wanted = new Map();
  for (const [, name, word] of pairs) {
    if (wanted.has(name)) throw invalid(`names “${name}” twice, but an attribute has only one value`);
    try {
      wanted.set(name, word.startsWith('"') || isFloat(word) ? JSON.parse(word) : word);
    } catch {
      throw malformed;
    }
  }
  return wanted;
}
