import { useEffect, useRef, useState } from "react";
import { bot } from "./bot.js";

export function RenameDialog({ chat, onDone, onClose }) {
  return (
    <Dialog
      heading="Rename chat"
      confirm={<button className="primary">Save</button>}
      action={(form) => bot.renameChat(chat.id, form.get("title").trim())}
      onDone={onDone}
      onClose={onClose}
    >
      <input
        name="title"
        aria-label="Title"
        dir="auto"
        autoComplete="off"
        defaultValue={chat.title}
        required
        pattern=".*\S.*"
        maxLength={200}
        onFocus={(event) => event.target.select()}
      />
    </Dialog>
  );
}

export function DeleteDialog({ chat, onDone, onClose }) {
  return (
    <Dialog
      heading="Delete this chat?"
      confirm={<button className="primary danger">Delete</button>}
      action={() => bot.deleteChat(chat.id)}
      onDone={onDone}
      onClose={onClose}
    >
      <p>
        <strong dir="auto">{chat.title || "Untitled"}</strong> and its reminders will be deleted for good.
      </p>
    </Dialog>
  );
}

/** Stays open until its action has succeeded, and shows why if it has not. */
function Dialog({ heading, confirm, action, onDone, onClose, children }) {
  const dialog = useRef(null);
  const [isWaiting, setWaiting] = useState(false);
  const [problem, setProblem] = useState("");
  useEffect(() => dialog.current.showModal(), []);

  async function submit(event) {
    event.preventDefault();
    if (isWaiting) return;
    setWaiting(true);
    setProblem("");
    try {
      await action(new FormData(event.target));
      dialog.current?.close();
      onDone();
    } catch (error) {
      setProblem(error.message);
    }
    setWaiting(false);
  }

  return (
    <dialog ref={dialog} className="question" aria-label={heading} onClose={onClose}>
      <form onSubmit={submit}>
        <h2>{heading}</h2>
        {children}
        {problem && <p role="alert">{problem}</p>}
        <div className="choices">
          {isWaiting && <span className="working" role="img" aria-label="Working" />}
          <button type="button" onClick={() => dialog.current.close()}>
            {isWaiting ? "Close" : "Cancel"}
          </button>
          {confirm}
        </div>
      </form>
    </dialog>
  );
}
