import { useId } from "react";
import { Icon, IconButton } from "./IconButton.jsx";

export function ChatList({ chats, unread, hasMore, loadMore, current, onOpen, onRename, onDelete }) {
  function follow(event, id) {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return; // a new tab or window
    event.preventDefault();
    onOpen(id);
  }

  return (
    <nav aria-label="Chats">
      <p className="brand">
        <img src="/icon.svg" alt="" /> Assistant
      </p>
      <button className="new" onClick={() => onOpen()}>
        <Icon name="plus" /> New chat
      </button>
      <ul>
        {chats.map(({ id, title }) => (
          <li key={id}>
            <a
              href={`?${new URLSearchParams({ chat: id })}`}
              aria-current={id === current ? "page" : undefined}
              onClick={(event) => follow(event, id)}
            >
              <span dir="auto">{title || "Untitled"}</span>
              {unread.has(id) && <span className="dot" role="img" aria-label="unread" />}
            </a>
            <Options title={title} onRename={() => onRename({ id, title })} onDelete={() => onDelete({ id, title })} />
          </li>
        ))}
        {hasMore && (
          <li>
            <button className="quiet" onClick={loadMore}>
              Older chats
            </button>
          </li>
        )}
      </ul>
    </nav>
  );
}

function Options({ title, onRename, onDelete }) {
  const menu = useId();
  const closesMenu = { popoverTarget: menu, popoverTargetAction: "hide" };
  return (
    <>
      <IconButton className="small" icon="more" label={`Options for ${title || "Untitled"}`} popoverTarget={menu} />
      <div id={menu} className="options" popover="auto">
        <button onClick={onRename} {...closesMenu}>
          <Icon name="edit" /> Rename
        </button>
        <button className="danger" onClick={onDelete} {...closesMenu}>
          <Icon name="trash" /> Delete
        </button>
      </div>
    </>
  );
}
