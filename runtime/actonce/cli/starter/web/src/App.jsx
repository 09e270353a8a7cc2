import { generateId } from "ai";
import { useEffect, useRef, useState } from "react";
import { DeleteDialog, RenameDialog } from "./ChatDialog.jsx";
import { ChatList } from "./ChatList.jsx";
import { Conversation } from "./Conversation.jsx";
import { IconButton } from "./IconButton.jsx";
import { drafts, outbox } from "./unsent.js";
import { useChats } from "./useChats.js";

const deletedIds = new Set(); // the Back button must not bring one into use again

/** The address names the open chat, so that a reload, the Back button and a second tab find it. */
function chatInAddress() {
  const id = new URLSearchParams(location.search).get("chat") ?? "";
  return /^[\w-]{1,64}$/.test(id) && !deletedIds.has(id) ? { id, isNew: false } : newChatInAddress();
}

function newChatInAddress() {
  const id = generateId();
  history.replaceState(null, "", `?chat=${id}`);
  return { id, isNew: true };
}

export function App() {
  const [{ id, isNew, notice }, setChat] = useState(chatInAddress);
  const [toRename, setToRename] = useState(null);
  const [toDelete, setToDelete] = useState(null);
  const list = useChats(id);
  const drawer = useRef(null);
  const title = list.chats.find((chat) => chat.id === id)?.title;

  useEffect(() => {
    const follow = () => setChat(chatInAddress());
    addEventListener("popstate", follow);
    return () => removeEventListener("popstate", follow);
  }, []);

  useEffect(() => {
    document.title = title ? `${title} · Assistant` : "Assistant";
  }, [title]);

  /** Without an id, a new chat. */
  function open(other = "") {
    if (other !== id) history.pushState(null, "", `?${new URLSearchParams({ chat: other })}`);
    setChat(chatInAddress());
    drawer.current.close();
  }

  /** If the deleted chat is open, a new one takes its place, with what the user was writing. */
  function leave(deleted) {
    const isOpen = chatInAddress().id === deleted;
    deletedIds.add(deleted);
    outbox.delete(deleted);
    const draft = drafts.get(deleted);
    drafts.delete(deleted);
    list.refresh();
    if (!isOpen) return;
    const chat = newChatInAddress();
    if (draft) drafts.set(chat.id, draft);
    setChat({ ...chat, notice: "The chat was deleted." });
  }

  const chatList = <ChatList {...list} current={id} onOpen={open} onRename={setToRename} onDelete={setToDelete} />;
  return (
    <div className="app">
      <a className="skip" href="#message">
        Skip to the message field
      </a>
      <aside>{chatList}</aside>
      <dialog
        ref={drawer}
        className="drawer"
        aria-label="Chats"
        onClick={(event) => event.target === drawer.current && drawer.current.close()}
      >
        {chatList}
      </dialog>
      <main>
        <header>
          <IconButton
            icon="menu"
            label="Chats"
            marked={list.unread.size > 0}
            onClick={() => drawer.current.showModal()}
          />
          <h1 dir="auto">{title || "New chat"}</h1>
          <IconButton icon="plus" label="New chat" onClick={() => open()} />
        </header>
        <Conversation
          key={id}
          id={id}
          isNew={isNew}
          notice={notice}
          onChange={list.refresh}
          onDeleted={() => leave(id)}
        />
      </main>
      {toRename && <RenameDialog chat={toRename} onDone={list.refresh} onClose={() => setToRename(null)} />}
      {toDelete && <DeleteDialog chat={toDelete} onDone={() => leave(toDelete.id)} onClose={() => setToDelete(null)} />}
    </div>
  );
}
