// A button that changes something at the replica. It is disabled without the scope, and while its request runs.

import { noteActed, takeClick } from "../lib/aim.js";
import { app, refusal } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { ask } from "./dialog.js";
import { icon } from "./icons.js";
import { toast } from "./toast.js";

const MISSED = "The page changed under your pointer, so this click did nothing. Check the row, and click again.";

const busy = new Set();
/** The subjects about which the user is being asked. Their buttons stay enabled, so that the focus can return. */
const asking = new Set();

/**
 * Buttons with the same `subject` are disabled together. `dialog()` resolves to the options of a dialog to show first,
 * or to null to give up. `run(fields)` makes the request, and resolves to the message for its success, if it needs one.
 * For several dialogs, or perhaps none, give `decide()` in place of `dialog`. It resolves to the fields, or to null.
 */
export function action({ label, subject, scope = "admin", tone, iconName, dialog, decide, run }) {
  async function onclick(event) {
    if (event.detail > 1) return; // by the second click of a double click, another request may have moved up
    if (asking.has(subject)) return; // the first click's dialog is still being loaded
    if (!takeClick(event)) return toast("bad", MISSED);
    const button = event.currentTarget;
    asking.add(subject);
    const fields = await orNull(decide ?? (() => confirm(label, dialog)));
    asking.delete(subject);
    if (fields === null || busy.has(subject)) return;
    busy.add(subject);
    app.redraw();
    try {
      const message = await run(fields);
      noteActed(button);
      if (message) toast("good", message);
    } catch (error) {
      toast("bad", error.message);
    }
    await app.reload();
    busy.delete(subject);
    app.redraw();
  }
  const reason = refusal(scope);
  const disabled = reason !== null || busy.has(subject);
  const key = `${subject} ${label}`;
  const props = { key, type: "button", "data-action": true, class: tone, disabled, title: reason, onclick };
  return h("button", props, iconName && icon(iconName), label);
}

async function confirm(label, dialog) {
  if (!dialog) return {};
  const options = await dialog();
  return options && ask({ confirm: label, ...options });
}

/** An error is shown, and counts as giving up. */
async function orNull(decide) {
  try {
    return await decide();
  } catch (error) {
    toast("bad", error.message);
    return null;
  }
}
