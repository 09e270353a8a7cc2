import { useCallback, useEffect, useState } from "react";
import { bot } from "./bot.js";
import { unreadAmong } from "./unread.js";

const REFRESH_MS = 5000;

/** The user's chats, newest first. One that changes while it is not open, as by a reminder, is `unread`. */
export function useChats(current) {
  const [pages, setPages] = useState(1);
  const [requests, setRequests] = useState(0);
  const [list, setList] = useState({ chats: [], hasMore: false, unread: new Set() });

  useEffect(() => {
    let isOutdated = false;
    let timer;
    async function load() {
      try {
        const { chats, hasMore } = await fetchChats(pages);
        if (!isOutdated) setList({ chats, hasMore, unread: unreadAmong(chats, current) });
      } catch (error) {
        console.error(error); // the open chat tells the user
      }
      if (!isOutdated) loadLater();
    }
    function loadLater() {
      timer = setTimeout(() => (document.hidden ? loadLater() : load()), REFRESH_MS);
    }
    load();
    return () => {
      isOutdated = true;
      clearTimeout(timer);
    };
  }, [current, pages, requests]);

  const refresh = useCallback(() => setRequests((count) => count + 1), []);
  return { ...list, refresh, loadMore: () => setPages(pages + 1) };
}

async function fetchChats(pages) {
  const chats = new Map();
  let cursor;
  for (let count = 0; count < pages && cursor !== null; count++) {
    const page = await bot.chats({ cursor });
    for (const chat of page.chats) chats.set(chat.id, chat);
    cursor = page.earlier;
  }
  return { chats: [...chats.values()], hasMore: cursor !== null };
}
