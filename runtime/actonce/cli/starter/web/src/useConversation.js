import { Chat, useChat } from "@ai-sdk/react";
import { DefaultChatTransport } from "ai";
import { useEffect, useMemo, useState } from "react";
import { bot } from "./bot.js";

const IS_FINAL =
  "This answer cannot be regenerated, because the assistant has acted on it or remembers it. " +
  "To ask again, send a new message.";

/** One chat's messages, and what the user can do with them. The `actions` stay the same between renders. */
export function useConversation(id) {
  const [chat] = useState(() => bot.chat({ Chat, DefaultChatTransport }, { id }));
  useEffect(() => chat.watch(), [chat]); // loads the messages, and follows reminders and other tabs
  const { messages, status, error } = useChat({ chat, experimental_throttle: 40 });
  const [refusal, setRefusal] = useState(null);
  const actions = useMemo(() => actionsOf(chat, setRefusal), [chat]);

  const last = messages.at(-1);
  const isStreaming = status === "submitted" || status === "streaming";
  const current = messages.findLast((message) => !message.metadata?.reminder);
  const isDelayed = Boolean(current?.metadata?.delayed);
  return {
    chat,
    messages,
    actions,
    current,
    isDelayed,
    isBusy: isStreaming || isDelayed, // a message sent now would reach the model without the answer before it
    failure: isStreaming ? undefined : (error?.message ?? last?.metadata?.error),
    refusal: refusal?.after === last?.id ? refusal?.text : undefined,
  };
}

function actionsOf(chat, setRefusal) {
  const request = () => ({ body: { timeZone: Intl.DateTimeFormat().resolvedOptions().timeZone } });

  function send({ text, files = [] }) {
    chat.sendMessage(text ? { text, files } : { files }, request());
  }

  /** Resolves to the error if the request is refused, as with 409 if it would remove an answer that has acted. */
  async function refusalOf(sending) {
    await sending;
    const { error } = chat;
    if (!(error?.status >= 400 && error.status < 500)) return null;
    chat.clearError();
    return error;
  }

  function edit(messageId, { text, files }) {
    return refusalOf(chat.sendMessage({ text, files, messageId }, request()));
  }

  async function regenerate() {
    const { messages, lastMessage, error } = chat;
    const refusal = await refusalOf(chat.regenerate(request()));
    const isRepeated = !error && chat.lastMessage?.id === lastMessage.id; // by an agent that keeps its own history
    if (isRepeated) chat.messages = messages;
    setRefusal({ after: lastMessage.id, text: isRepeated || refusal?.status === 409 ? IS_FINAL : refusal?.message });
  }

  function tryAgain() {
    const last = chat.lastMessage;
    if (last?.role === "user")
      chat.sendMessage(undefined, request()); // by its id, so it counts once
    else if (last && (last.metadata?.error || chat.error.status === undefined)) regenerate();
    else location.reload();
  }

  const decide = (id, approved) => chat.addToolApprovalResponse({ id, approved });
  return { send, edit, regenerate, tryAgain, decide };
}
