import { Chat, useChat } from "@ai-sdk/react";
import { DefaultChatTransport } from "ai";
import { useCallback, useEffect, useRef, useState, useSyncExternalStore } from "react";
import { bot } from "./bot.js";
import { Composer, focusComposer } from "./Composer.jsx";
import { Message } from "./Message.jsx";

const SUGGESTIONS = ["What can you do?", "Buy a coffee", "Remind me in 10 seconds to stretch"];

export function Conversation({ id, isNew, onChange }) {
  const [chat] = useState(() => bot.chat({ Chat, DefaultChatTransport }, { id }));
  useEffect(() => chat.watch(), [chat]); // loads the messages, and follows reminders and other tabs
  const { messages, status, error, sendMessage, regenerate, stop, addToolApprovalResponse } = useChat({
    chat,
    experimental_throttle: 40,
  });
  const isAvailable = useSyncExternalStore(bot.onAvailabilityChange, bot.isAvailable);
  const { scroller, content, onScroll, scrollToEnd } = useScrollAtEnd();
  useEffect(onChange, [onChange, status, messages.length]);

  const startsEmpty = useStartsEmpty(id, isNew);
  const isLoading = messages.length === 0 && !startsEmpty;
  const last = messages.at(-1);
  const isBusy = status === "submitted" || status === "streaming";
  const failure = isBusy ? undefined : (error?.message ?? last?.metadata?.error);

  function send(text, files = []) {
    sendMessage(text ? { text, files } : { files });
    scrollToEnd();
    focusComposer();
  }

  function tryAgain() {
    if (last?.role === "user")
      sendMessage(); // by its id, so it counts once
    else if (last && (last.metadata?.error || error.status === undefined)) regenerate();
    else location.reload();
  }

  const decide = useCallback(
    (approval, approved) => {
      addToolApprovalResponse({ id: approval, approved });
      focusComposer();
    },
    [addToolApprovalResponse],
  );

  return (
    <>
      <div className="scroller" ref={scroller} onScroll={onScroll}>
        <div className="messages" ref={content} role="log" aria-label="Messages" aria-busy={isBusy}>
          {chat.hasEarlier && (
            <button className="quiet" onClick={() => chat.loadEarlier()}>
              Earlier messages
            </button>
          )}
          {messages.length === 0 && startsEmpty && !failure && <Welcome onChoose={send} />}
          {messages.map((message) => (
            <Message key={message.id} message={message} isLast={message === last} onDecide={decide} />
          ))}
          {(isBusy || isLoading) && !failure && <span className="working" role="img" aria-label="Working" />}
          {failure && (
            <div className="failure" role="alert">
              <p>{failure}</p>
              <button onClick={tryAgain}>Try again</button>
            </div>
          )}
        </div>
      </div>
      <div className="outage" role="status">
        {!isAvailable && (
          <p>
            <strong>The assistant is unavailable.</strong> Keep this page open, and the chat goes on when it is back.
          </p>
        )}
      </div>
      <Composer isBusy={isBusy} isLoading={isLoading} onSend={send} onStop={stop} />
    </>
  );
}

function Welcome({ onChoose }) {
  return (
    <div className="welcome">
      <img src="/icon.svg" alt="" />
      <h2>How can I help?</h2>
      <div>
        {SUGGESTIONS.map((text) => (
          <button key={text} onClick={() => onChoose(text)}>
            {text}
          </button>
        ))}
      </div>
    </div>
  );
}

/** Tells an empty chat from one that is still loading, where a message would go out without its history. */
function useStartsEmpty(id, isNew) {
  const [startsEmpty, setStartsEmpty] = useState(isNew);
  useEffect(() => {
    if (startsEmpty) return;
    const leaving = new AbortController();
    bot.messages(id, { limit: 1, signal: leaving.signal }).then(
      (page) => setStartsEmpty(page.messages.length === 0),
      () => leaving.signal.aborted || setStartsEmpty(true), // the chat reports the error
    );
    return () => leaving.abort();
  }, [id, startsEmpty]);
  return startsEmpty;
}

/** Keeps the end in view while the chat grows, unless the reader has scrolled up. */
function useScrollAtEnd() {
  const scroller = useRef(null);
  const content = useRef(null);
  const follows = useRef(true);
  const lastTop = useRef(0);

  useEffect(() => {
    const element = scroller.current;
    const observer = new ResizeObserver(() => follows.current && element.scrollTo(0, element.scrollHeight));
    observer.observe(element);
    observer.observe(content.current);
    return () => observer.disconnect();
  }, []);

  function onScroll() {
    const { scrollTop, scrollHeight, clientHeight } = scroller.current;
    if (scrollHeight - scrollTop - clientHeight < 24) follows.current = true;
    else if (scrollTop < lastTop.current) follows.current = false;
    lastTop.current = scrollTop;
  }

  return { scroller, content, onScroll, scrollToEnd: () => (follows.current = true) };
}
