// An answer may end early after a tool has acted. The user must then not be led to ask for the same again.

import { isToolUIPart } from "ai";

// Actonce puts these into the answer's text, for pages that show nothing else.
const ENDED_AFTER_ACTION = "*This answer has ended early, but an action had already been started.*";
const TOOLS_RAN = /\*The tool calls above have already run\.\*(?: \*([^*]*)\*)?/;

/** Whether the turn has failed or was stopped after an action. It cannot be tried again. */
export function hasEndedAfterAction(message) {
  return message?.role === "assistant" && textOf(message.parts).includes(ENDED_AFTER_ACTION);
}

/** If an answer has ended early although all its tools have run, one `notice` takes the place of Actonce's. */
export function withOneNotice(parts) {
  const text = textOf(parts);
  const calls = parts.filter(isToolUIPart);
  const haveAllRun = calls.length > 0 && calls.every((call) => call.state === "output-available");
  const hasActed = text.includes(ENDED_AFTER_ACTION) || (TOOLS_RAN.test(text) && calls.some((call) => call.approval));
  if (!haveAllRun || !hasActed) return { parts };

  const reason = TOOLS_RAN.exec(text)?.[1] ?? "The answer has ended early.";
  const withoutNotices = (text) => text.replace(ENDED_AFTER_ACTION, "").replace(TOOLS_RAN, "");
  return {
    parts: parts.map((part) => (part.type === "text" ? { ...part, text: withoutNotices(part.text) } : part)),
    notice: `What you see above has been done. You need not ask for it again. ${reason}`,
  };
}

function textOf(parts) {
  return parts.map((part) => (part.type === "text" ? part.text : "")).join("");
}
