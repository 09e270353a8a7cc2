import { useEffect, useLayoutEffect, useRef, useState } from "react";
import { IconButton } from "./IconButton.jsx";
import { readPhoto } from "./photos.js";
import { drafts } from "./unsent.js";

const isTouch = () => matchMedia("(pointer: coarse)").matches;

/** On a phone, Enter begins a new line. */
export function isSendKey(event) {
  return event.key === "Enter" && !event.shiftKey && !event.nativeEvent.isComposing && !isTouch();
}

/** Not on a phone, where the keyboard would cover the answer. */
export function focusComposer() {
  if (!isTouch()) document.getElementById("message")?.focus();
}

export function Composer({ chatId, isBusy, isLoading, onSend, onStop }) {
  const [text, setText] = useState(drafts.get(chatId)?.text ?? "");
  const [photos, setPhotos] = useState(drafts.get(chatId)?.photos ?? []);
  const [reading, setReading] = useState(0);
  const [problem, setProblem] = useState("");
  const field = useRef(null);
  const picker = useRef(null);
  const canSend = !isBusy && !isLoading && reading === 0 && (text.trim() !== "" || photos.length > 0);

  useEffect(focusComposer, []);
  useEffect(() => {
    if (text || photos.length > 0) drafts.set(chatId, { text, photos });
    else drafts.delete(chatId);
  }, [chatId, text, photos]);
  useLayoutEffect(() => {
    field.current.style.height = "auto";
    field.current.style.height = `${field.current.scrollHeight}px`;
  }, [text]);

  function send() {
    if (!canSend) return;
    onSend({ text: text.trim(), files: photos });
    setText("");
    setPhotos([]);
    setProblem("");
  }

  function onKeyDown(event) {
    if (event.nativeEvent.isComposing) return;
    if (event.key === "Escape" && isBusy) onStop();
    if (isSendKey(event)) {
      event.preventDefault();
      send();
    }
  }

  function onStopClick(event) {
    if (event.detail < 2) onStop(); // the second half of a double click on Send is not meant for Stop
  }

  async function attach(files) {
    setProblem("");
    setReading((count) => count + 1);
    for (const file of files) {
      try {
        const photo = await readPhoto(file);
        setPhotos((others) => [...others, photo]);
      } catch {
        setProblem(`${file.name} is not a photo that this browser can read.`);
      }
    }
    setReading((count) => count - 1);
  }

  function onPick(event) {
    attach([...event.target.files]);
    event.target.value = ""; // so that the same file can be chosen again
    focusComposer();
  }

  function onTransfer(event, { files }) {
    if (files.length === 0) return;
    event.preventDefault();
    attach([...files]);
  }

  return (
    <div
      className="composer"
      onPaste={(event) => event.clipboardData.getData("text") || onTransfer(event, event.clipboardData)}
      onDragOver={(event) => event.preventDefault()}
      onDrop={(event) => onTransfer(event, event.dataTransfer)}
    >
      {problem && <p role="alert">{problem}</p>}
      {photos.length > 0 && (
        <ul aria-label="Photos to send">
          {photos.map((photo, index) => (
            <li key={index}>
              <img src={photo.url} alt={photo.filename} />
              <IconButton
                icon="close"
                label={`Remove ${photo.filename}`}
                onClick={() => setPhotos(photos.filter((other) => other !== photo))}
              />
            </li>
          ))}
        </ul>
      )}
      <div>
        <input ref={picker} type="file" accept="image/*" multiple hidden onChange={onPick} />
        <IconButton icon="photo" label="Add photos" onClick={() => picker.current.click()} />
        <textarea
          id="message"
          ref={field}
          rows={1}
          dir="auto"
          aria-label="Message"
          placeholder="Write a message"
          value={text}
          onChange={(event) => setText(event.target.value)}
          onKeyDown={onKeyDown}
        />
        {isBusy ? (
          <IconButton className="primary" icon="stop" label="Stop" onClick={onStopClick} />
        ) : (
          <IconButton className="primary" icon="send" label="Send" aria-disabled={!canSend} onClick={send} />
        )}
      </div>
    </div>
  );
}
