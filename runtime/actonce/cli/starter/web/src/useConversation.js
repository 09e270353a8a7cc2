import { useChat } from "@ai-sdk/react";
import { useEffect, useMemo, useState } from "react";
import { hasEndedAfterAction } from "./endings.js";
import { openChat, request, send, sendAgain } from "./sending.js";
import { outbox } from "./unsent.js";

const IS_FINAL = "This answer cannot be regenerated, because the assistant has acted on it or remembers it.";
const IS_OUTDATED = 412;

/** One chat's messages, and what the user can do with them. The `actions` stay the same between renders. */
export function useConversation(id) {
  const [chat] = useState(() => openChat(id));
  useEffect(() => chat.watch(), [chat]); // loads the messages, and follows reminders and other tabs
  useEffect(() => {
    const leaving = new AbortController();
    sendAgain(chat, leaving.signal).catch(() => {}); // the chat reports the error
    return () => leaving.abort();
  }, [chat]);
  const { messages, status, error } = useChat({ chat, experimental_throttle: 40 });
  const [refusal, setRefusal] = useState(null);
  const actions = useMemo(() => actionsOf(chat, setRefusal), [chat]);

  const last = messages.at(-1);
  const isStreaming = status === "submitted" || status === "streaming";
  const current = messages.findLast((message) => !message.metadata?.reminder);
  const isDelayed = Boolean(current?.metadata?.delayed);
  const isRefusalCurrent = refusal?.isLasting || refusal?.after === last?.id;
  const needsNoRetry = hasEndedAfterAction(last) && error?.status === undefined; // the answer itself says why
  return {
    chat,
    messages,
    actions,
    current,
    isDelayed,
    isBusy: isStreaming || isDelayed, // a message sent now would reach the model without the answer before it
    failure: isStreaming || needsNoRetry ? undefined : (error?.message ?? last?.metadata?.error),
    refusal: isRefusalCurrent ? refusal?.text : undefined,
  };
}

function actionsOf(chat, setRefusal) {
  function sendNew(content) {
    setRefusal(null);
    send(chat, content);
  }

  /** Resolves to the error if the request is refused, as with 409 if it would remove an answer that has acted. */
  async function refusalOf(sending) {
    setRefusal(null);
    await sending;
    const { error } = chat;
    if (!(error?.status >= 400 && error.status < 500)) return null;
    chat.clearError();
    return error;
  }

  function edit(messageId, { text, files }) {
    outbox.delete(chat.id); // the edit replaces a message that was refused
    return refusalOf(chat.sendMessage({ text, files, messageId }, request()));
  }

  async function regenerate() {
    const { messages, lastMessage, error } = chat;
    const refusal = await refusalOf(chat.regenerate(request()));
    // An agent that keeps its own history gives the same answer again.
    const isRepeated = !error && !refusal && chat.lastMessage?.id === lastMessage.id;
    if (isRepeated) chat.messages = messages;
    const text = isRepeated || refusal?.status === 409 ? IS_FINAL : refusal?.message;
    setRefusal({ text, after: lastMessage.id, isLasting: refusal?.status === IS_OUTDATED }); // newer messages follow
  }

  function tryAgain() {
    const last = chat.lastMessage;
    if (last?.role === "user")
      chat.sendMessage(undefined, request()); // by its id, so it counts once
    else if (last && (last.metadata?.error || chat.error.status === undefined)) regenerate();
    else location.reload();
  }

  const decide = (id, approved) => chat.addToolApprovalResponse({ id, approved });
  return { send: sendNew, edit, regenerate, tryAgain, decide };
}
