// The buttons that answer a wait for a signal, and the dialog for a value.

import { post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { parseJson } from "../lib/json.js";
import { misfit, outline } from "../lib/schema.js";
import { action } from "./action.js";
import { field } from "./dialog.js";
import { checkJson } from "./task-actions.js";

/**
 * `wait` is an item of `waiting_for`. Each answer names its id, so the replica refuses it once that wait has closed.
 * `type` has the name and the JSON schema of the value that the handler expects, if that is known.
 * `question()` returns what the operator has been asked, as [label, content] pairs.
 */
export function signalButtons(task, wait, { needsValue, type, question }) {
  const common = { subject: `${task} ${wait.name} ${wait.id}`, scope: "submit" };
  async function send(value, message) {
    const answer = await post("signal", { task, name: wait.name, value, question: wait.id });
    if (!answer.new) throw new Error(`${task} already had this answer, so yours has changed nothing.`);
    return `${message} ${task}.`;
  }
  const asksForValue = {
    ...common,
    dialog: () => valueDialog(task, wait.name, type, question()),
    run: ({ value }) => send(parseJson(value), "Signalled"),
  };
  if (needsValue) return [action({ ...asksForValue, label: "Enter a value…", tone: "primary" })];
  return [
    action({ ...common, label: "Approve", tone: "primary", run: () => send(true, "Approved") }),
    action({ ...common, label: "Reject", run: () => send(false, "Rejected") }),
    action({ ...asksForValue, label: "Other value…" }),
  ];
}

function valueDialog(task, name, type, question) {
  function check(event) {
    checkJson(event);
    const input = event.target;
    if (type && input.validity.valid) input.setCustomValidity(misfit(JSON.parse(input.value), type.schema));
  }
  const shape = type && outline(type.schema);
  const expected = type ? [["Type", h("code", null, shape ? `${type.name}: ${shape}` : type.name)]] : [];
  const input = h("textarea", { name: "value", rows: 5, required: true, spellcheck: "false", oninput: check });
  return {
    title: `Send the signal ${name}`,
    confirm: "Send",
    body: [
      h("p", { class: "id" }, task),
      [...question, ...expected].map(([label, content]) => h("div", { class: "field" }, h("h3", null, label), content)),
      field("Value, as JSON", input),
    ],
  };
}
