// Modal dialogs. The browser traps the focus, closes them on Escape, and gives the focus back.

import { h, render } from "../lib/dom.js";

/**
 * Resolves to the fields of the form once it is confirmed, or to null. Without `confirm`, it only informs.
 * It closes when `signal` is aborted.
 */
export function ask({ title, body, confirm, dismiss = confirm ? "Back" : "Close", tone = "primary", isWide, signal }) {
  return new Promise((resolve) => {
    let fields = null;
    function onsubmit(event) {
      event.preventDefault();
      fields = Object.fromEntries(new FormData(event.target));
      dialog.close();
    }
    function onclose() {
      dialog.remove();
      resolve(fields);
    }
    const dialog = h(
      "dialog",
      { "aria-label": title, class: isWide && "wide", onclose },
      h(
        "form",
        { onsubmit },
        h("h2", null, title),
        body,
        h(
          "div",
          { class: "actions" },
          h("button", { type: "button", onclick: () => dialog.close() }, dismiss),
          confirm && h("button", { class: tone }, confirm),
        ),
      ),
    );
    signal?.addEventListener("abort", () => dialog.close());
    document.body.append(dialog);
    dialog.showModal();
  });
}

/** Shows each {text, share} that `steps` yields. Resolves to false if the user has stopped it, at the next step. */
export async function withProgress(title, steps) {
  const body = h("div", { class: "field", role: "status" });
  const ended = new AbortController();
  let isStopped = false;
  const closed = ask({ title, body, dismiss: "Stop", signal: ended.signal }).then(() => (isStopped = true));
  try {
    for await (const { text, share } of steps) {
      if (isStopped) break;
      render(body, h("p", null, text), h("progress", { value: share, "aria-label": title }));
    }
    return !isStopped;
  } finally {
    ended.abort();
    await closed;
  }
}

export function field(label, input) {
  return h("label", { class: "field" }, h("span", null, label), input);
}
