import { useCallback, useEffect, useMemo, useRef, useState, useSyncExternalStore } from "react";
import { bot } from "./bot.js";
import { Composer, focusComposer } from "./Composer.jsx";
import { Answer, UserMessage } from "./Message.jsx";
import { useConversation } from "./useConversation.js";
import { useIsSilent } from "./useIsSilent.js";

const SUGGESTIONS = ["What can you do?", "Buy a coffee", "Remind me in 10 seconds to stretch"];
const DELAYS = {
  step: ["The model is unavailable.", "The answer will follow when it is back"],
  action: ["A service that this request needs is unavailable.", "The answer will follow when it is back"],
  doubt: ["We are checking whether this went through.", "Please do not repeat it. The answer will follow"],
  operator: ["Our staff have been asked to approve this.", "The answer will follow"],
};

export function Conversation({ id, isNew, notice, onChange, onDeleted }) {
  const { chat, messages, actions, current, isDelayed, isBusy, failure, refusal } = useConversation(id);
  const isAvailable = useSyncExternalStore(bot.onAvailabilityChange, bot.isAvailable);
  const { scroller, content, onScroll, onUse, scrollToEnd } = useScrollAtEnd();
  useEffect(onChange, [onChange, isBusy, messages.length]);
  useOnEmptied(messages, onDeleted);

  const startsEmpty = useStartsEmpty(id, isNew);
  const isLoading = messages.length === 0 && !startsEmpty;
  const isWorking = isBusy && !isDelayed;
  const isSilent = useIsSilent(isWorking, current);
  const [delay, outlook] = DELAYS[current?.metadata?.delayedBy] ?? DELAYS.step;
  const latestOfUser = messages.findLast((message) => message.role === "user");

  const { send, edit, regenerate, decide } = useMemo(() => {
    const andFollow =
      (action) =>
      (...values) => {
        scrollToEnd();
        focusComposer();
        return action(...values);
      };
    return Object.fromEntries(Object.entries(actions).map(([name, action]) => [name, andFollow(action)]));
  }, [actions, scrollToEnd]);

  function show(message, index) {
    const isLast = index === messages.length - 1;
    return message.role === "user" ? (
      <UserMessage
        key={message.id}
        message={message}
        isLatest={message === latestOfUser}
        isBusy={isBusy}
        onEdit={edit}
        onSend={send}
      />
    ) : (
      <Answer
        key={message.id}
        message={message}
        isLast={isLast}
        isRunning={message === current && isBusy}
        onDecide={decide}
        onRegenerate={regenerate}
      />
    );
  }

  return (
    <>
      <div className="scroller" ref={scroller} onScroll={onScroll} onClick={onUse} onFocus={onUse}>
        <div className="messages" ref={content} role="log" aria-label="Messages" aria-busy={isWorking}>
          {chat.hasEarlier && (
            <button className="quiet" onClick={() => chat.loadEarlier()}>
              Earlier messages
            </button>
          )}
          {messages.length === 0 && notice && <p className="notice">{notice}</p>}
          {messages.length === 0 && startsEmpty && !failure && <Welcome onChoose={(text) => send({ text })} />}
          {messages.map(show)}
          {(isWorking || isLoading) && !failure && <span className="working" role="img" aria-label="Working" />}
          {failure && (
            <div className="failure" role="alert">
              <p>{failure}</p>
              <button onClick={actions.tryAgain}>Try again</button>
            </div>
          )}
          {refusal && <p className="notice">{refusal}</p>}
        </div>
      </div>
      <div className="outage" role="status">
        {!isAvailable && (
          <p>
            <strong>The assistant is unavailable.</strong> Keep this page open, and the chat goes on when it is back.
          </p>
        )}
        {isAvailable && isSilent && (
          <p>
            <strong>This is taking longer than usual.</strong> You can keep waiting, or press Stop.
          </p>
        )}
        {isAvailable && isDelayed && (
          <p>
            <strong>{delay}</strong> {outlook}, even if you close this page. To send another message, press Stop first.
          </p>
        )}
      </div>
      <Composer chatId={id} isBusy={isBusy} isLoading={isLoading} onSend={send} onStop={chat.stop} />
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

/** A chat that had an answer loses all its messages only when it is deleted, as in another tab. */
function useOnEmptied(messages, onEmptied) {
  const hadAnswer = useRef(false);
  useEffect(() => {
    if (hadAnswer.current && messages.length === 0) onEmptied();
    hadAnswer.current = messages.some((message) => message.role === "assistant");
  }, [messages, onEmptied]);
}

/** Keeps the end in view while the chat grows, unless the reader has scrolled up, unfolds something or edits a message. */
function useScrollAtEnd() {
  const scroller = useRef(null);
  const content = useRef(null);
  const follows = useRef(true);
  const lastTop = useRef(0);

  useEffect(() => {
    const element = scroller.current;
    const observer = new ResizeObserver(() => {
      follows.current ||= isAtEnd(element);
      if (follows.current) element.scrollTo(0, element.scrollHeight);
    });
    observer.observe(element);
    observer.observe(content.current);
    return () => observer.disconnect();
  }, []);

  function onScroll() {
    const { scrollTop } = scroller.current;
    if (isAtEnd(scroller.current)) follows.current = true;
    else if (scrollTop < lastTop.current) follows.current = false;
    lastTop.current = scrollTop;
  }

  function onUse(event) {
    if (event.target.closest("summary, textarea")) follows.current = false;
  }

  const scrollToEnd = useCallback(() => (follows.current = true), []);
  return { scroller, content, onScroll, onUse, scrollToEnd };
}

function isAtEnd({ scrollTop, scrollHeight, clientHeight }) {
  return scrollHeight - scrollTop - clientHeight < 24;
}
