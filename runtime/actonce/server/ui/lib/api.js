// Calls the replica's HTTP API. The token travels in a header, and is kept for this tab only.

import { parseJson } from "./json.js";
import { stored } from "./storage.js";

const BASE = new URL("../../", import.meta.url);
const READ_TIMEOUT_MS = 8_000;
const WRITE_TIMEOUT_MS = 30_000;
/** Reads that go through thousands of tasks get as long as a write. */
const SLOW_READ = /^(dead\/groups|select\/(retry|drop|cancel|doubts|skipped))$/;

export const token = stored("sessionStorage", `actonce-token ${BASE.pathname}`);

/** The cell on the screen, and whether an answer has shown that there are several. */
export const cell = { name: new URLSearchParams(location.search).get("cell"), hasOthers: false };
/** The routes that go to that cell, unless the query names one. The others, such as a pause, concern all cells. */
const OF_CELL =
  /^(status|activity|tasks|dead$|doubts|quota|report|explain|timeline|retry|rewind|drop|cancel|signal)\b/;

/** A refusal by the replica. Status 0 means that it did not answer. */
export class ApiError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** The path of one task, effect or name. */
export function pathOf(route, name) {
  const isDotSegment = name === "." || name === ".."; // which a URL would resolve
  return `${route}${isDotSegment ? "%2F" : "/"}${encodeURIComponent(name)}`;
}

/** The path of a chat's conversation, whose id is KIND/KEY. */
export function chatPath(id) {
  const [kind, ...key] = id.split("/");
  return pathOf(pathOf("chat", kind), key.join("/"));
}

export async function get(path, query = {}) {
  return (await request("GET", path, { query })).body;
}

/** One page of a listing, and the cursor of the next page or null. */
export async function getPage(path, query) {
  const { body, headers } = await request("GET", path, { query });
  const link = headers.get("link")?.match(/^<[^?]*\?([^>]*)>/);
  return { rows: body, next: link ? new URLSearchParams(link[1]).get("cursor") : null };
}

export async function post(path, body = {}, query = {}) {
  return (await request("POST", path, { body, query })).body;
}

/** Yields the values of server-sent events. `EventSource` would not do, since it cannot send the token's header. */
export async function* readEvents(path, signal) {
  const response = await fetch(new URL(path, BASE), { headers: authorization(), signal, cache: "no-store" });
  if (!response.ok) throw new ApiError(response.status, "The stream was refused.");
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop();
    yield* lines.filter((line) => line.startsWith("data:")).map((line) => parseJson(line.slice("data:".length)));
  }
}

function authorization() {
  return token.get() ? { authorization: `Bearer ${token.get()}` } : {};
}

async function request(method, path, { query = {}, body }) {
  const url = new URL(path, BASE);
  for (const [name, value] of Object.entries(query)) {
    if (value !== null && value !== undefined && value !== "") url.searchParams.set(name, value);
  }
  if (cell.name && !query.cell && OF_CELL.test(path)) url.searchParams.set("cell", cell.name);
  const headers = authorization();
  if (body !== undefined) headers["content-type"] = "application/json";
  const signal = AbortSignal.timeout(method === "GET" && !SLOW_READ.test(path) ? READ_TIMEOUT_MS : WRITE_TIMEOUT_MS);
  let response;
  let text;
  try {
    response = await fetch(url, { method, headers, signal, body: JSON.stringify(body), cache: "no-store" });
    text = await response.text();
  } catch {
    const consequence = method === "GET" ? "" : " The action may still have taken effect.";
    throw new ApiError(0, `The replica did not answer.${consequence}`);
  }
  cell.hasOthers ||= response.headers.has("actonce-layout");
  const isJson = response.headers.get("content-type")?.startsWith("application/json");
  const answer = isJson ? parseJson(text) : null;
  if (!response.ok || !isJson) {
    throw new ApiError(response.status, answer?.error ?? `Unexpected answer with HTTP status ${response.status}.`);
  }
  return { body: answer, headers: response.headers };
}
