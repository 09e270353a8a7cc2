// Sends a message, and sends it again if the page was reloaded before it arrived. By its id, it counts once.

import { Chat } from "@ai-sdk/react";
import { DefaultChatTransport, generateId } from "ai";
import { bot } from "./bot.js";
import { outbox } from "./unsent.js";

export const openChat = (id) => bot.chat({ Chat, DefaultChatTransport }, { id });

/** What each request carries besides the messages. */
export const request = () => ({ body: { timeZone: Intl.DateTimeFormat().resolvedOptions().timeZone } });

export function send(chat, { text, files = [] }) {
  const parts = text ? [...files, { type: "text", text }] : files;
  return deliver(chat, { id: generateId(), role: "user", parts });
}

/** Sends the chat's message from the outbox, unless the replicas have it by now. */
export async function sendAgain(chat, signal) {
  const message = outbox.get(chat.id);
  if (!message) return;
  const { messages } = await bot.messages(chat.id, { signal });
  if (signal?.aborted || outbox.get(chat.id) !== message) return;
  const hasArrived = messages.some(({ id }) => id === message.id);
  if (hasArrived) return void outbox.delete(chat.id);
  chat.messages = messages;
  deliver(chat, message);
}

/** Does that for the chats that are not open. Ending the watch closes the stream of the answer. */
export function sendAgainExcept(openId) {
  for (const id of outbox.keys()) {
    if (id === openId) continue;
    const chat = openChat(id);
    sendAgain(chat).then(() => chat.watch()(), console.error);
  }
}

/** A refused message stays in the outbox, so that the user finds it with its error when they return. */
async function deliver(chat, message) {
  outbox.set(chat.id, message);
  await chat.sendMessage(message, request());
  const isRefused = chat.error && chat.lastMessage?.id === message.id;
  if (!isRefused && outbox.get(chat.id) === message) outbox.delete(chat.id);
}
