// The turns of a chat as bubbles, with the answer that is being written and the approvals that it waits for.

import { post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { href } from "../lib/router.js";
import { action } from "./action.js";
import { signalButtons } from "./answers.js";
import { valueView } from "./value.js";
import { badge } from "./widgets.js";

const TONES = { queued: "plain", running: "info", waiting: "wait", failed: "bad", stopped: "plain" };

/** `live` is the result of `follow`. An answer comes after the last message that its turn has taken. */
export function transcript(turns, live) {
  const byTask = new Map(turns.map((turn) => [turn.task, turn]));
  const lastMessages = new Map(turns.map((turn) => [turn.merged_into ?? turn.task, turn]));
  const bubbles = turns.map((turn) => {
    const answering = byTask.get(turn.merged_into ?? turn.task);
    const isAnsweredHere = answering && lastMessages.get(answering.task) === turn;
    return [
      turn.text !== null && h("li", { class: "user", key: `said ${turn.task}` }, h("p", { dir: "auto" }, turn.text)),
      isAnsweredHere && answerBubble(answering, live?.task === answering.task ? live : null),
    ];
  });
  return h("ol", { class: "chat" }, bubbles);
}

function answerBubble(turn, live) {
  const state = turn.state === "queued" && live?.parts.length > 0 ? "running" : turn.state;
  const parts = live?.parts.length > 0 ? live.parts : [{ type: "delta", text: turn.answer ?? "" }];
  return h(
    "li",
    { class: "other", key: `answer ${turn.task}`, "data-state": state, "aria-busy": String(state === "running") },
    parts.map((one) => (one.type === "delta" ? paragraph(one.text, turn.approvals[0]?.question) : toolCall(one))),
    turn.error && h("p", { class: "error", key: "error" }, turn.error),
    turn.delay && h("p", { class: "muted", key: "delay" }, turn.delay),
    turn.approvals.map((one) => approval(turn.task, one)),
    h(
      "footer",
      null,
      state !== "done" && badge(state, TONES[state]),
      live?.wasReset && h("small", null, "started over"),
      state === "done" && !turn.answer && h("small", null, "no text"),
      h("a", { href: href("tasks", turn.task) }, "Open turn"),
    ),
  );
}

/** A question at its end is left to the approval below. */
function paragraph(text, question) {
  const whole = text.replace(/^\n+/, "").trimEnd();
  const shown = question && whole.endsWith(question) ? whole.slice(0, -question.length).trimEnd() : whole;
  return shown ? h("p", { dir: "auto" }, shown) : null;
}

function toolCall(event) {
  return h(
    "details",
    { class: "tool" },
    h("summary", null, "Tool ", event.name && h("code", null, event.name)),
    [event.arguments, event.result].filter(Boolean).map(valueView),
  );
}

function approval(task, { signal, key, question, tool, arguments: given, needsValue, type }) {
  function button(label, value, tone) {
    async function run() {
      await post("signal", { task, name: signal, value, question: key });
    }
    return action({ label, tone, run, subject: `${task} ${signal}`, scope: "submit" });
  }
  const buttons = needsValue
    ? signalButtons(task, { name: signal, id: key }, { needsValue, type, question: () => [["Question", question]] })
    : [button("Approve", true, "primary"), button("Reject", false)];
  return h(
    "article",
    { class: "request", key },
    h("strong", null, question),
    tool && !question.includes(given || tool) && valueView(`${tool} ${given}`),
    h("div", { class: "actions" }, buttons),
  );
}
