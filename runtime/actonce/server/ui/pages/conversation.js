// One conversation with its turns and its memory.

import { conflictBlocks, memoryValue } from "../components/memory-value.js";
import { turnTable } from "../components/task-table.js";
import { turnLink } from "../components/turn.js";
import { preview } from "../components/value.js";
import { badge, card, empty, facts, heading, link, pager, table, time } from "../components/widgets.js";
import { chatPath, get, getPage, pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { href, withParams } from "../lib/router.js";

const PAGE_TURNS = 20;

export async function load({ id, params }) {
  const page = { limit: PAGE_TURNS, cursor: params.cursor };
  const [conversation, turns, { chats }] = await Promise.all([
    get(pathOf("conversations", id), { name: params.name, after: params.after }),
    getPage("tasks", { conversation: id, ...page }).catch((error) => ({ rows: [], problem: error.message })),
    get("chats"),
  ]);
  const isChat = chats.some((chat) => chat.kind === conversation.kind);
  const transcript = isChat ? await get(chatPath(id), page).catch(() => null) : null;
  const written = new Map(transcript?.turns.map((turn) => [turn.task, turn.text])); // by the chat's own `text=`
  const texts = new Map(turns.rows.map((row) => [row.task, written.get(row.task) ?? row.message]));
  return { conversation, turns, isChat, texts };
}

function turnsCard({ rows, next, problem }, texts, route) {
  const nothing = h("p", { class: "body muted" }, problem ?? "Its turns are older than their retention.");
  const content = rows.length > 0 ? turnTable(rows, texts) : nothing;
  return card("Turns", { flush: true, aside: "newest first" }, content, pager(route, "cursor", next));
}

function failuresCard(failures) {
  const clipped = (text) => h("div", { class: "clip", title: text }, text);
  const columns = [
    { title: "Turn", class: "lead", cell: (row) => link("tasks", row.task) },
    { title: "Cause", cell: (row) => badge(row.cause) },
    {
      title: "Messages and error",
      class: "fill",
      cell: (row) => [...row.messages.map(preview), row.error].map(clipped),
    },
  ];
  const rows = table(columns, failures, (row) => row.task);
  return card("Turns that did not succeed", { flush: true }, rows);
}

export function view({ conversation, turns, isChat, texts }, route) {
  const names = Object.values(conversation.memory).map((recalled) => {
    const more =
      recalled.next &&
      h("a", { class: "button", href: withParams({ name: recalled.name, after: recalled.next }) }, "Later items");
    return card(
      recalled.name,
      { flush: true, aside: recalled.shape },
      conflictBlocks(recalled),
      memoryValue(recalled),
      more && h("div", { class: "pager" }, more),
    );
  });
  const hint = "What a turn writes to `ctx.conversation` appears here once it has succeeded.";
  return [
    heading(h("span", { class: "id" }, conversation.conversation), {
      parent: ["Conversations", href("conversations")],
      actions: isChat && h("a", { class: "button", href: href("chat", route.id) }, "Open chat"),
    }),
    card(
      null,
      {},
      facts([
        ["Open turns", conversation.open_turns],
        ["Current turn", turnLink(conversation.current_turn, texts.get(conversation.current_turn))],
        ["Last turn", turnLink(conversation.last_turn, texts.get(conversation.last_turn))],
        ["Last active", time(conversation.last_active)],
      ]),
    ),
    turnsCard(turns, texts, route),
    conversation.failures.length > 0 && failuresCard(conversation.failures),
    names.length > 0 ? names : card("Memory", {}, empty("memory", "No memory yet", hint)),
    pager(route, "after", conversation.next),
  ];
}
