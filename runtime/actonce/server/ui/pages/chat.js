// The chat box. Its route names the conversation, so a reload or another replica shows the same one.

import { action } from "../components/action.js";
import { isOperatorApproval } from "../components/requests.js";
import { toast } from "../components/toast.js";
import { transcript } from "../components/transcript.js";
import { card, empty, heading, link } from "../components/widgets.js";
import { chatPath, get, getPage, pathOf, post } from "../lib/api.js";
import { app, refusal } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { capitalize } from "../lib/format.js";
import { follow } from "../lib/live-answer.js";
import { currentRoute, href, withParams } from "../lib/router.js";
import { stored } from "../lib/storage.js";

const PAGE_TURNS = 50;
const OPEN = ["queued", "running", "waiting"];
const lastOpened = stored("sessionStorage", `actonce-chat ${location.pathname}`);

/** The message that may not have arrived: {id, text, key}. Sent again, it keeps its key and so makes one turn. */
let unconfirmed = null;
let isSending = false;

export async function load({ id, params }) {
  const kinds = (await get("chats")).chats.map((chat) => chat.kind);
  if (id.includes("/")) {
    const page = await get(chatPath(id), { limit: PAGE_TURNS, cursor: params.cursor });
    await Promise.all(page.turns.filter((turn) => turn.state === "failed" && turn.error).map(explainFailure));
    await Promise.all(page.turns.filter((turn) => turn.approvals.length > 0).map(markValueQuestions));
    if (currentTask(page.turns)) await explainDelays(id, page.turns);
    lastOpened.set(id);
    return { kinds, ...page };
  }
  if (kinds.length > 0 && currentRoute().page === "chat" && currentRoute().id === id) {
    const resumes = !id && kinds.includes(lastOpened.get()?.split("/")[0]);
    location.replace(resumes ? href("chat", lastOpened.get()) : newChat(id || kinds[0]));
  }
  return { kinds };
}

/** The chat routes show a fixed text in place of the error. It stays if the turn was retried meanwhile. */
async function explainFailure(turn) {
  const outcome = await get(pathOf("result", turn.task)).catch(() => null);
  if (outcome?.ok === false && typeof outcome.result === "string") turn.error = outcome.result;
}

/** The chat routes call every question an approval, even if its wait takes no boolean. */
async function markValueQuestions(turn) {
  const { needs_value = [], value_types = {} } = await get(pathOf("timeline", turn.task)).catch(() => ({}));
  for (const approval of turn.approvals) {
    approval.needsValue = needs_value.includes(approval.signal);
    approval.type = value_types[approval.signal];
  }
}

/** The chat routes call a turn running while it waits for an outage to end or for an operator, which may take hours. */
async function explainDelays(conversation, turns) {
  const { rows } = await getPage("tasks", { conversation, state: "held" }).catch(() => ({ rows: [] }));
  for (const row of rows.filter((one) => one.waiting_for.some((wait) => wait.type === "outage"))) {
    const turn = turns.find((one) => one.task === row.task && OPEN.includes(one.state));
    if (turn) Object.assign(turn, { state: "waiting", delay: `It ${row.waits}.` });
  }
  for (const row of rows.filter((held) => held.waiting_for.some((wait) => isOperatorApproval(wait.name)))) {
    const turn = turns.find((listed) => listed.task === row.task && OPEN.includes(listed.state));
    if (turn) Object.assign(turn, { state: "waiting", delay: "An operator can answer under “Needs you”." });
  }
  for (const row of await get("doubts").catch(() => [])) {
    const turn = turns.find((one) => one.task === row.task && OPEN.includes(one.state));
    const next = row.waits.startsWith("is ") ? `It ${row.waits}.` : "You can resolve it under “Needs you”.";
    if (turn) turn.delay = `Its side effect is in doubt. ${next}`;
  }
}

/** `crypto.randomUUID` exists only with HTTPS or on localhost. */
function randomHex(bytes) {
  return Array.from(crypto.getRandomValues(new Uint8Array(bytes)), (one) => one.toString(16).padStart(2, "0")).join("");
}

function newChat(kind) {
  return href("chat", `${kind}/dashboard-${randomHex(5)}`);
}

function currentTask(turns = []) {
  const open = turns.filter((turn) => OPEN.includes(turn.state) && !turn.merged_into);
  return (open.find((turn) => turn.state !== "queued") ?? open[0])?.task;
}

export function view({ kinds, turns, earlier }, route) {
  if (!turns) {
    const hint = 'Declare one with `agent.chat("KIND")`, and talk to it here.';
    return [heading("Chat"), kinds.length === 0 && card(null, {}, empty("chat", "This agent has no chat", hint))];
  }
  const live = follow(currentRoute().page === "chat" ? currentTask(turns) : null);
  const pageLink = (title, cursor) => h("a", { class: "button", key: title, href: withParams({ cursor }) }, title);
  const log = h(
    "div",
    null,
    earlier && pageLink("Earlier messages", earlier),
    turns.length > 0 ? transcript(turns, live) : empty("chat", "No messages yet", "What you send runs as a real turn."),
    route.params.cursor && pageLink("Latest messages", null),
  );
  const note = turns.length > 0 ? link("conversations", route.id) : h("span", { class: "id" }, route.id);
  return [
    heading("Chat", { note, actions: choices(kinds, route.id.split("/")[0]) }),
    h("div", { class: "card chat-log", role: "log", "aria-label": "Messages", tabindex: 0 }, log),
  ];
}

/** What was typed stays there while the transcript cannot be read. */
export function frame(route, content, data) {
  if (!route.id.includes("/")) return content;
  return h("div", { class: "chat-box" }, content, composer(route.id, currentTask(data?.turns)));
}

function choices(kinds, chosen) {
  const options = kinds.map((kind) => h("option", { value: kind, selected: kind === chosen }, kind));
  const onchange = ({ target }) => location.assign(newChat(target.value));
  return [
    kinds.length > 1 && h("select", { "aria-label": "Kind", onchange }, options),
    h("button", { onclick: () => location.assign(newChat(chosen)) }, "New chat"),
  ];
}

function stopButton(task) {
  async function run() {
    await post(pathOf("cancel", task));
  }
  return action({ label: "Stop", subject: task, run });
}

function composer(id, task) {
  const reason = refusal("submit");
  function onsubmit(event) {
    event.preventDefault();
    if (reason === null) send(id, event.target.elements.text);
  }
  function onkeydown(event) {
    if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
    event.preventDefault();
    event.target.form.requestSubmit();
  }
  const placeholder = reason ?? "Write a message";
  return h(
    "form",
    { class: "composer", onsubmit },
    h("textarea", { name: "text", rows: 2, dir: "auto", "aria-label": "Message", placeholder, onkeydown }),
    task && stopButton(task),
    h("button", { class: "primary", disabled: reason !== null || isSending, title: reason }, "Send"),
  );
}

async function send(id, input) {
  const text = input.value;
  if (isSending || !text.trim()) return;
  if (unconfirmed?.id !== id || unconfirmed.text !== text) unconfirmed = { id, text, key: randomHex(16) };
  isSending = true;
  input.focus();
  app.redraw();
  try {
    await post(chatPath(id), { text, key: unconfirmed.key });
    unconfirmed = null;
    if (input.value.startsWith(text)) input.value = input.value.slice(text.length);
    if (input.isConnected) location.replace(href("chat", id));
  } catch (error) {
    toast("bad", capitalize(error.message));
  }
  isSending = false;
  await app.reload();
  document.querySelector(".chat-log")?.scrollTo(0, 0); // its end, since it is laid out in reverse
}
