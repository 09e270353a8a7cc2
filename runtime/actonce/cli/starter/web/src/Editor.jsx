import { useEffect, useRef, useState } from "react";
import { isSendKey } from "./Composer.jsx";

const IS_FINAL =
  "This message cannot be changed, because the assistant has acted since, or remembers it. " +
  "You can send your text as a new message.";

/** Takes the place of a message while the user edits it. */
export function Editor({ text: initial, refusal, isLatest, isBusy, onSave, onSendAsNew, onCancel }) {
  const [text, setText] = useState(initial);
  const field = useRef(null);
  const canSend = !isBusy && text.trim() !== "";
  const isFinal = refusal?.status === 409;

  useEffect(() => {
    field.current.focus();
    field.current.setSelectionRange(initial.length, initial.length);
    field.current.form.scrollIntoView({ block: "nearest" });
  }, [initial]);

  function send(event) {
    event.preventDefault();
    if (canSend) (isFinal ? onSendAsNew : onSave)(text.trim());
  }

  function onKeyDown(event) {
    if (event.key === "Escape" && !event.nativeEvent.isComposing) onCancel();
  }

  return (
    <form className="editor" onSubmit={send} onKeyDown={onKeyDown}>
      <textarea
        ref={field}
        dir="auto"
        aria-label="Edited text"
        value={text}
        onChange={(event) => setText(event.target.value)}
        onKeyDown={(event) => isSendKey(event) && !event.repeat && send(event)}
      />
      {!isLatest && !refusal && <p className="note">Sending replaces all later messages.</p>}
      {refusal && <p role="alert">{isFinal ? IS_FINAL : refusal.message}</p>}
      <div className="choices">
        <button type="button" onClick={onCancel}>
          Cancel
        </button>
        <button className="primary" aria-disabled={!canSend}>
          {isFinal ? "Send as new message" : "Save and send"}
        </button>
      </div>
    </form>
  );
}
