// Connects a web page to a chat of Actonce, and keeps its answers coming while replicas restart, die or freeze.
// It has no dependencies. Every request here may be repeated: a message has an id, and an approval has a key.

const SILENCE_MS = 3500; // a replica sends a comment every 2 s
const PATIENCE_MS = 60_000;
const UNAVAILABLE_MS = 5000; // a failover takes less
const FIRST_WAIT_MS = 750; // for a response to begin, before another replica is asked as well
const REPEAT_WAIT_MS = 250; // less after a broken stream: a proxy may choose the frozen replica again
const WAIT_MS_MAX = 10_000;
const UPLOAD_BYTES_PER_MS = 10; // 80 kbit/s: fetch reports no progress, so a slower upload looks like silence
const PAUSE_MS_MAX = 2000;
const BROKEN_ANSWERS_MAX = 5;
const DISAGREEMENTS_MAX = 3;
const TRY_ELSEWHERE = [408, 502, 503, 504];
const DONE = "[DONE]";
const RESTART = "data-actonce-restart";
const SENT_FILE = "actonce:sent";
const WITHOUT_CONTENT = [
  "start",
  "start-step",
  "text-start",
  "reasoning-start",
  "tool-output-denied",
  "tool-output-error",
];

/** A refusal, with its HTTP `status`. That is 0 if no replica has answered. */
export class ChatError extends Error {
  constructor(message, status = 0, options = undefined) {
    super(message, options);
    this.name = "ChatError";
    this.status = status;
  }
}

/**
 * @param {object} options
 * @param {string | string[]} options.url The address of a replica or a proxy, or several.
 * @param {string} options.kind A kind that is declared with `agent.chat`.
 * @param {string | (() => string | Promise<string>)} [options.token] An end user's token, or a function that gets
 *   one from your backend. The function is called again if it throws, or if a replica refuses the token. It returns
 *   nothing if nobody is signed in.
 * @param {number} [options.silenceMs] After so long without a byte, a stream is read from another replica.
 *   The default is 3,500. A slow model does not cause silence.
 * @param {number} [options.patienceMs] After so long without any replica, a request fails. The default is 60,000,
 *   and it may be `Infinity`.
 */
export function connect({ url, kind, token, silenceMs = SILENCE_MS, patienceMs = PATIENCE_MS }) {
  const urls = [url ?? []].flat().map((one) => String(one).replace(/\/+$/, ""));
  if (urls.length === 0) throw new TypeError("connect() needs a url: the address of a replica or a proxy, or several");
  if (typeof kind !== "string" || !kind) throw new TypeError("connect() needs the kind that agent.chat declares");
  return new Bot(new Replicas(urls, token, { silenceMs, patienceMs }), kind);
}

/** The chats of one kind. `send` and the methods that read take an `AbortSignal` as the option `signal`. */
class Bot {
  #replicas;
  #kind;

  constructor(replicas, kind) {
    this.#replicas = replicas;
    this.#kind = segment(kind);
  }

  /** False while a request has found no replica for 5 s, which is longer than a failover takes. It goes on trying. */
  isAvailable = () => this.#replicas.availability.isAvailable;

  /** Calls `listener(isAvailable)` at each change. Returns a function that ends this. */
  onAvailabilityChange = (listener) => this.#replicas.availability.subscribe(listener);

  /**
   * Returns the AI SDK's own `Chat`, for `useChat({ chat })`, and takes its options, such as `id` and `onFinish`.
   * It uses that class's protected `state` and `setStatus`, and is tested with `ai` 6.0.325 and 7.0.187.
   *
   * - `watch()` loads the chat and resumes a running answer. While the tab is visible, it also shows reminders and what
   *   other tabs do. It returns a function that ends this.
   * - When the watch ends or the tab is hidden, the answer's stream is closed once a replica has the message. The turn
   *   goes on, and the answer is resumed when the user is back. `onFinish` gets `isAbort` for the closed stream.
   * - `stop()` cancels the turn on the replicas too. Closing the page cancels nothing, whatever `stop_on_close=` says.
   * - `addToolApprovalResponse()` sends the answers once all open approvals have one.
   * - `await loadEarlier()` adds the previous page of messages, if `hasEarlier` is true.
   * - `error.status` is the HTTP status of a refusal, or 0 if no replica could be reached. In that case, `regenerate()`
   *   sends the user's message again, without running it twice.
   * - After a refused edit or regeneration, the earlier messages come back. An edit removes the later messages, but
   *   delivered reminders stay, above the edited message. Both get 412 if the chat has messages that this page lacks.
   */
  chat({ Chat, DefaultChatTransport }, options = {}) {
    if (!Chat || !DefaultChatTransport)
      throw new TypeError("chat() needs { Chat, DefaultChatTransport } of the AI SDK");
    const answers = new Answers(this.#replicas);
    const chat = new Chat({
      sendAutomaticallyWhen: ({ messages }) => hasAnswersToSend(messages, answers.sentApprovals),
      ...options,
      transport: new DefaultChatTransport({
        api: `/ai-sdk/${this.#kind}`,
        fetch: answers.fetch,
        prepareSendMessagesRequest: async (request) => {
          await mirror.stopped; // a stop that is still on its way could cancel this message
          return repeatable(request, await mirror.unloadedBefore(request.messages), rewrite);
        },
      }),
      onData: (part) => part.type === RESTART || options.onData?.(part),
    });
    discardLostRuns(chat);
    const rewrite = trackRewrites(chat);
    const mirror = new Mirror(this, chat, answers, (signal) => this.#changeEvents(chat.id, signal));
    Object.defineProperty(chat, "hasEarlier", { get: () => mirror.earlier !== null });
    return Object.assign(chat, { watch: mirror.watch, loadEarlier: mirror.loadEarlier, stop: mirror.stop });
  }

  /**
   * With a user token, that person's chats, newest first: `{ chats: [{ id, title, updated }], earlier }`.
   * Pass `earlier` as `cursor` to get the next page, here and in `messages` and `turns`.
   */
  chats({ cursor, limit, signal } = {}) {
    return this.#replicas.json(`/chat/${this.#kind}${query({ cursor, limit })}`, { signal });
  }

  /** Give one of the user's chats another title. It needs `agent.chat(kind, manage=True)`, as `deleteChat` does. */
  async renameChat(id, title, { signal } = {}) {
    const request = { body: JSON.stringify({ title }), signal, waitsForQuota: true };
    await this.#replicas.json(`/chat-title/${this.#kind}/${segment(id)}`, request);
  }

  /** Erase one of the user's chats. Do not use its id again: a repeat of this request may arrive late. */
  async deleteChat(id, { signal } = {}) {
    try {
      await this.#replicas.json(`/chat/${this.#kind}/${segment(id)}`, { method: "DELETE", signal, waitsForQuota: true });
    } catch (error) {
      const isGone = error.status === 404 && error.message.startsWith("no chat "); // as after an earlier attempt
      if (!isGone) throw error;
    }
  }

  /** A page of a chat in the AI SDK's format: `{ messages, earlier }`. */
  messages(id, { cursor, since, limit, delays, signal } = {}) {
    const path = `/ai-sdk/${this.#kind}/${segment(id)}/messages${query({ cursor, since, limit, delays })}`;
    return this.#replicas.json(path, { signal });
  }

  /** A page of a chat's transcript: `{ turns, earlier }`. Pass an unfinished turn's `task` to `answer`. */
  turns(id, { cursor, limit, signal } = {}) {
    return this.#replicas.json(`/chat/${this.#kind}/${segment(id)}${query({ cursor, limit })}`, { signal });
  }

  /** Send a message, and return the id of its turn. */
  async send(id, text, { key = randomKey(), signal } = {}) {
    const body = JSON.stringify({ text, key });
    return (await this.#replicas.json(`/chat/${this.#kind}/${segment(id)}`, { body, signal })).task;
  }

  /**
   * Yields the whole answer so far, `{ text, tools, approvals, state, error }`, until its turn has ended.
   * `approvals` are the open ones, and `state` is "running", "waiting", "done", "failed" or "stopped".
   */
  async *answer(task, { signal } = {}) {
    const path = `/chat-stream/${task.split("/").map(segment).join("/")}`;
    const empty = { text: "", tools: [], approvals: [], state: "running", error: null };
    let answer = empty;
    for await (const events of this.#replicas.streams(path, { signal })) {
      answer = empty;
      for await (const batch of events) {
        for (const event of batch) answer = event.type === "reset" ? empty : withEvent(answer, event);
        if (answer !== empty) yield answer; // else the text of a lost run stays until the next one writes
        if (batch.at(-1).type === "end") return;
      }
    }
  }

  /** Answer one of the `approvals` that `answer` yields. One from `turns` needs its turn's `task` added. */
  async approve({ task, signal, key }, approved) {
    if (typeof approved !== "boolean") throw new TypeError("approve() needs true or false");
    await this.#replicas.json("/signal", { body: JSON.stringify({ task, name: signal, key, value: approved }) });
  }

  /** Cancel the unfinished turns of a chat. With a `task`, later turns are safe from a request that arrives late. */
  async stop(id, { task } = {}) {
    await this.#replicas.json(`/ai-sdk/${this.#kind}/${segment(id)}/stop${query({ task })}`, { body: "{}" });
  }

  /** Yields a chat's version on each connection and each change. It waits for a replica however long that takes. */
  async *changes(id, { signal } = {}) {
    for await (const { version } of this.#changeEvents(id, signal)) yield version;
  }

  /** Yields `{ version, reminder }`. The latter is the id of the chat's newest message, if that is a reminder. */
  async *#changeEvents(id, signal) {
    const path = `/chat-reminders/${this.#kind}/${segment(id)}?changes=true`;
    for await (const events of this.#replicas.streams(path, { signal, patienceMs: Infinity, waitsForQuota: true })) {
      for await (const batch of events) yield batch.at(-1);
    }
  }
}

function withEvent(answer, { type, ...event }) {
  switch (type) {
    case "delta":
      return { ...answer, text: answer.text + event.text, approvals: [], state: "running" };
    case "reasoning":
      return { ...answer, reasoning: (answer.reasoning ?? "") + event.text };
    case "tool_call":
      return { ...answer, tools: [...answer.tools, event] };
    case "tool_result":
      return { ...answer, tools: answer.tools.map((tool) => (tool.id === event.id ? { ...tool, ...event } : tool)) };
    case "approval":
      return { ...answer, approvals: [...answer.approvals, event], state: "waiting" };
    case "question":
      return { ...answer, state: "waiting" };
    case "end":
      return { ...answer, approvals: [], state: event.state, error: event.error };
    default:
      return answer;
  }
}

// The AI SDK

/** The `fetch` of the SDK's transport. Each response is one unbroken stream, however many requests it takes. */
class Answers {
  #replicas;
  /** How many requests are under way. */
  open = 0;
  /** How many of them a replica has begun to answer. Nothing is lost if those are closed. */
  started = 0;
  /** Resolves once a replica has the latest request, to its turn if that is known. */
  accepted = Promise.resolve();
  /** The ids of the approvals whose answers a replica has. */
  sentApprovals = new Set();
  /** A stream may end while its turn waits an outage out, because the chat is watched and will resume it. */
  endsAtDelays = false;

  constructor(replicas) {
    this.#replicas = replicas;
  }

  fetch = async (path, { body, headers, signal }) => {
    let accept;
    this.accepted = new Promise((resolve) => (accept = resolve));
    const chunks = this.#chunks(
      `${path}${path.includes("?") ? "&" : "?"}failover=true${this.endsAtDelays ? "&delays=true" : ""}`,
      { body, headers, signal },
      accept,
    );
    let next = await chunks.next(); // a refusal is thrown here
    if (next.done) return new Response(null, { status: 204 });
    const pull = async (controller) => {
      const { done, value } = next ?? (await chunks.next());
      next = null;
      if (done) controller.close();
      else
        controller.enqueue(new TextEncoder().encode(value.map((one) => `data: ${JSON.stringify(one)}\n\n`).join("")));
    };
    const close = () => chunks.return().catch(() => {});
    signal?.addEventListener("abort", close);
    return new Response(new ReadableStream({ pull, cancel: close }));
  };

  /** Yields lists of chunks. After a second "start", the old text stays until there is something in its place. */
  async *#chunks(path, request, accept) {
    const restart = { type: RESTART, data: continuedParts(request.body) };
    const decided = restart.data.filter((part) => part.state === "approval-responded");
    let hasStarted = false;
    let held = null;
    let brokenAnswers = 0;
    this.open++;
    try {
      for await (const events of this.#replicas.streams(path, request)) {
        let failure = null;
        for await (const batch of events) {
          const ready = [];
          for (const chunk of batch) {
            if (chunk === DONE && !failure) break; // what is still held has nothing to show, as after a delayed attempt
            if (chunk.type === "start") {
              if (hasStarted) held = [restart];
              else if (!request.body) held = []; // a resumed answer replaces what the page has of it
              if (!hasStarted) this.started++;
              hasStarted = true;
              for (const part of decided) this.sentApprovals.add(part.approval.id);
              accept(taskOf(chunk.messageId ?? decided[0]?.approval.id));
            }
            if (chunk.type === "error")
              failure = chunk; // without DONE after it, only this connection has failed
            else if (chunk !== DONE) (held ?? ready).push(chunk);
            if (held !== null && chunk !== failure && !WITHOUT_CONTENT.includes(chunk.type)) {
              ready.push(...held);
              held = null;
            }
          }
          const isDone = batch.at(-1) === DONE;
          if (isDone && failure) ready.push(failure);
          yield ready;
          if (isDone) return;
        }
        if (failure && ++brokenAnswers >= BROKEN_ANSWERS_MAX) throw new ChatError(failure.errorText, 500);
      }
    } finally {
      this.open--;
      if (hasStarted) this.started--;
      accept();
    }
  }
}

/** The parts that the answer has already, if the request answers its approvals. */
function continuedParts(body) {
  if (!body) return [];
  const { messages, messageId } = JSON.parse(body);
  const message = messages.find((one) => one.id === messageId) ?? messages.at(-1);
  return message?.role === "assistant" ? message.parts : [];
}

/** Puts the messages back after a refused edit or regeneration. Returns what `repeatable` needs of the latest. */
function trackRewrites(chat) {
  const rewrite = { before: [], editedId: undefined, seen: {} };
  const regenerate = chat.regenerate.bind(chat);
  const sendMessage = chat.sendMessage.bind(chat);
  const undoIfRefused = async (send) => {
    const before = (rewrite.before = chat.messages);
    await send();
    if (chat.error?.status >= 400 && chat.error.status < 500) chat.messages = before;
  };
  const noteSeen = () => {
    // An edit that has found no replica has removed the later messages from the page, but the user has seen them.
    const repeatsEdit = chat.error && chat.lastMessage?.id === rewrite.editedId;
    if (!repeatsEdit) rewrite.seen = endOf(chat.messages);
  };
  chat.regenerate = (request) => {
    noteSeen();
    return undoIfRefused(() => regenerate(request));
  };
  chat.sendMessage = (message, request) => {
    if (message?.messageId == null) return sendMessage(message, request);
    noteSeen();
    rewrite.editedId = message.messageId;
    return undoIfRefused(() => {
      chat.messages = withRemindersBefore(message.messageId, chat.messages);
      return sendMessage(message, request);
    });
  };
  return rewrite;
}

/** Tells the replicas how far the page has the chat: its last answer's turn, and any message of the user after that. */
function endOf(messages) {
  const isAnswer = ({ id, role, metadata }) => role === "assistant" && !metadata?.reminder && taskOf(id);
  const lastAnswer = messages.findLastIndex(isAnswer);
  const unanswered = messages.slice(lastAnswer + 1).findLast(({ role }) => role === "user");
  return { last_task: taskOf(messages[lastAnswer]?.id), last_message: unanswered?.id };
}

/** An edit removes what follows its message. Reminders stay, and move above it, as they do on the replicas. */
function withRemindersBefore(editedId, messages) {
  const edited = messages.findIndex(({ id, role }) => id === editedId && role === "user");
  if (edited === -1) return messages;
  const reminders = messages.slice(edited + 1).filter((message) => message.metadata?.reminder);
  return [...messages.slice(0, edited), ...reminders, messages[edited]];
}

/**
 * A request to regenerate names the answer that it replaces, so that its copies replace no other.
 * Without an answer it repeats the message, and an edit stays an edit.
 */
function repeatable({ api, id, messages, trigger, messageId, body }, unloaded, { before, editedId, seen }) {
  const task = trigger === "regenerate-message" ? taskOf(before[messages.length]?.id) : undefined;
  const repeatsEdit = !task && messages.at(-1)?.id === editedId;
  return {
    api: api + query({ task, ...((task || repeatsEdit) && seen) }),
    body: {
      ...body,
      id,
      messages: [...unloaded, ...messages].map(withoutSentFiles),
      messageId: repeatsEdit ? editedId : messageId,
      trigger: task ? trigger : "submit-message",
    },
  };
}

/** The replicas have the files of a message that they have answered. */
function withoutSentFiles(message, index, messages) {
  if (message.role !== "user" || messages[index + 1]?.role !== "assistant") return message;
  const isSent = (part) => part.type === "file" && part.url.startsWith("data:");
  return { ...message, parts: message.parts.map((part) => (isSent(part) ? { ...part, url: SENT_FILE } : part)) };
}

/** The ids of answers and approvals begin with their turn. */
function taskOf(id) {
  return id?.includes("#") ? id.slice(0, id.lastIndexOf("#")) : undefined;
}

/** No chunk of the SDK removes text in both of its versions. So a part of ours does, as the chat stores its message. */
function discardLostRuns({ state }) {
  const discard = (message) => {
    const last = message.parts.at(-1);
    if (last?.type === RESTART) message.parts = structuredClone(last.data);
    return message;
  };
  const push = state.pushMessage.bind(state);
  const replace = state.replaceMessage.bind(state);
  state.pushMessage = (message) => push(discard(message));
  state.replaceMessage = (index, message) => replace(index, discard(message));
}

/** In any message: a reminder may have come after the question. A failed turn leaves an answer that was `sent`. */
function hasAnswersToSend(messages, sent) {
  const isUnsent = (part) => part.state === "approval-responded" && !sent.has(part.approval.id);
  return messages.some(
    ({ parts }) => parts.some(isUnsent) && !parts.some((part) => part.state === "approval-requested"),
  );
}

/** Keeps the messages of the SDK's chat equal to those that the replicas have. */
class Mirror {
  #bot;
  #chat;
  #answers;
  #changes;
  #disconnect;
  #stopping = 0;
  #watches = 0;
  #wasWatched = false;
  /** An answer was being written when its stream was closed, or when the chat was loaded in a hidden tab. */
  #mustResume = false;
  #version;
  /** The cursor of the page before the first message. */
  earlier = null;
  /** Resolves once each stop so far has been confirmed, or has failed. */
  stopped = Promise.resolve();

  constructor(bot, chat, answers, changes) {
    this.#bot = bot;
    this.#chat = chat;
    this.#answers = answers;
    this.#changes = changes;
    this.#disconnect = chat.stop.bind(chat);
    if (chat.dispose) chat.dispose = this.#disconnect; // or it would call our `stop`
  }

  get #isBusy() {
    return this.#answers.open > 0 || this.#stopping > 0 || ["submitted", "streaming"].includes(this.#chat.status);
  }

  stop = () => {
    const stopping = this.#stop();
    this.stopped = Promise.all([this.stopped, stopping]).then(() => {});
    return stopping;
  };

  async #stop() {
    this.#stopping++;
    try {
      const last = this.#chat.messages.findLast((message) => !message.metadata?.reminder);
      // It waits for a message that is on its way, which it would otherwise overtake.
      const task = this.#answers.open > 0 ? await within(SILENCE_MS, this.#answers.accepted) : taskOf(last?.id);
      await Promise.all([this.#disconnect(), this.#bot.stop(this.#chat.id, { task })]);
    } catch (error) {
      this.#fail(error);
    } finally {
      this.#stopping--;
    }
  }

  loadEarlier = async () => {
    const cursor = this.earlier;
    if (cursor === null) return;
    const page = await this.#bot.messages(this.#chat.id, { cursor });
    if (cursor !== this.earlier) return;
    this.earlier = page.earlier;
    const known = new Set(this.#chat.messages.map((message) => message.id));
    this.#chat.messages = [...page.messages.filter((message) => !known.has(message.id)), ...this.#chat.messages];
  };

  /** The history that a message would lack, because the user has sent it before the chat was loaded. */
  async unloadedBefore(shown) {
    if (!this.#wasWatched || this.#version !== undefined) return [];
    const { messages } = await this.#bot.messages(this.#chat.id);
    const first = messages.findIndex(({ id }) => shown.some((message) => message.id === id));
    return first === -1 ? messages : messages.slice(0, first);
  }

  /** A hidden tab only loads the chat, because over HTTP/1.1 all tabs share six connections. */
  watch = () => {
    const page = globalThis.document;
    let watching;
    this.#wasWatched = true;
    this.#watches++;
    this.#answers.endsAtDelays = true;
    const update = () => {
      watching?.abort();
      if (isHidden() && this.#version !== undefined) return;
      const { signal } = (watching = new AbortController());
      this.#follow(signal).catch((error) => signal.aborted || this.#fail(error));
    };
    const onVisibilityChange = () => {
      update();
      this.#closeAnswerIf(isHidden);
    };
    let hasEnded = false;
    page?.addEventListener("visibilitychange", onVisibilityChange);
    update();
    return () => {
      if (hasEnded) return;
      hasEnded = true;
      this.#watches--;
      this.#answers.endsAtDelays = false;
      page?.removeEventListener("visibilitychange", onVisibilityChange);
      watching?.abort();
      this.#closeAnswerIf(() => this.#watches === 0);
    };
  };

  /** Frees the connection of a running answer, which the next load resumes. A message is first delivered. */
  async #closeAnswerIf(isWanted) {
    const isReceiving = () => this.#answers.open > 0 && this.#answers.started === this.#answers.open;
    do await sleep(50);
    while (isWanted() && this.#isBusy && !isReceiving());
    if (!isWanted() || !isReceiving()) return;
    this.#mustResume = true;
    await this.#disconnect();
  }

  async #follow(signal) {
    let heard;
    let isLoading = false;
    const hasNews = () => heard !== undefined && (heard !== this.#version || this.#mustResume);
    const isBehind = () => this.#version === undefined || hasNews();
    const load = async () => {
      isLoading = true;
      try {
        for (let tries = 0; isBehind(); tries++) {
          await sleep(pause(tries), signal);
          while (this.#isBusy) await sleep(100, signal);
          // A replica that lags would take messages away, so at first two must agree.
          const isTrusted = this.#version === undefined || tries >= DISAGREEMENTS_MAX;
          await this.#load((version) => isTrusted || version === heard, signal);
        }
      } catch (error) {
        if (!signal.aborted) this.#fail(error);
      } finally {
        isLoading = false;
      }
    };
    load();
    if (isHidden()) return;
    for await (const { version, reminder } of this.#changes(signal)) {
      heard = version;
      if (!isLoading) load();
      // Nothing is loaded during an answer, and a reminder must not wait for one whose model hangs.
      const lacksReminder = () => !signal.aborted && !this.#chat.messages.some(({ id }) => id === reminder);
      if (reminder && this.#answers.started > 0) this.#closeAnswerIf(lacksReminder);
    }
  }

  async #load(accepts, signal) {
    const chat = this.#chat;
    const shown = chat.messages;
    let page = await this.#bot.messages(chat.id, { since: this.#version, delays: true, signal });
    const kept = shown.findIndex((message) => message.id === page.after) + 1;
    if (page.after && kept === 0) page = await this.#bot.messages(chat.id, { delays: true, signal });
    if (this.#isBusy || chat.messages !== shown || !accepts(page.version)) return;

    const messages = [...shown.slice(0, kept), ...page.messages];
    const last = shown.at(-1);
    const isUnsent = chat.error && last?.role === "user" && !messages.some((message) => message.id === last.id);
    this.#version = page.version;
    this.#mustResume = page.running && isHidden();
    if (kept === 0) this.earlier = page.earlier;
    for (const part of page.messages.flatMap((message) => message.parts)) {
      // After a restore, a question that this tab has answered may be open again.
      if (part.state === "approval-requested") this.#answers.sentApprovals.delete(part.approval.id);
    }
    chat.messages = isUnsent ? [...messages, last] : messages;
    if (isUnsent) return;
    // The error of a turn has no status. An operator or another tab may have retried that turn.
    const latest = messages.findLast((message) => !message.metadata?.reminder);
    const isRetried = chat.error && chat.error.status === undefined && !latest?.metadata?.error;
    const isLost = chat.error?.status === 404; // it was about a turn that the chat no longer has, as after a restore
    if (chat.error?.status === 0 || isRetried || isLost) chat.clearError();
    if (page.running && !this.#mustResume) chat.resumeStream();
  }

  #fail(error) {
    this.#chat.setStatus({ status: "error", error });
  }
}

function isHidden() {
  return globalThis.document?.hidden === true;
}

// Requests

/** Sends each request to whichever replica answers. */
class Replicas {
  #urls;
  #limits;
  #getToken;
  #token = null;
  #next;
  availability = new Availability();

  constructor(urls, token, limits) {
    this.#urls = urls;
    this.#limits = limits;
    this.#getToken = typeof token === "function" ? token : () => token;
    this.#next = Math.floor(Math.random() * urls.length);
  }

  async json(path, request) {
    const retries = new Retries(request.patienceMs ?? this.#limits.patienceMs, request.signal);
    for (;;) {
      const { response, leave } = await this.#open(path, request, retries);
      let text = "";
      try {
        for await (const part of this.#read(response)) text += part;
        return JSON.parse(text);
      } catch (error) {
        leave();
        if (error instanceof SyntaxError) throw notActonce(response);
        await retries.pause(error);
      }
    }
  }

  /** Yields one connection after another, each as its batches of events, until the caller has enough or gets 204. */
  async *streams(path, request) {
    const retries = new Retries(request.patienceMs ?? this.#limits.patienceMs, request.signal);
    let repeat = {};
    for (;;) {
      const { response, leave, tookMs } = await this.#open(path, { ...request, ...repeat }, retries);
      repeat = { waitsForQuota: true, expectedMs: REPEAT_WAIT_MS + 2 * tookMs };
      if (response.status === 204) return;
      if (!response.headers.get("content-type")?.startsWith("text/event-stream")) throw notActonce(response);
      yield this.#events(response, retries);
      leave();
      await retries.pause(new Error("the stream broke off"));
    }
  }

  /** It simply ends if the connection breaks or falls silent. */
  async *#events(response, retries) {
    const openedAt = performance.now();
    let rest = "";
    try {
      for await (const part of this.#read(response)) {
        if (performance.now() - openedAt > FIRST_WAIT_MS) retries.reset();
        const lines = part.split("\n");
        lines[0] = rest + lines[0];
        rest = lines.pop();
        const data = lines.filter((line) => line.startsWith("data: ")).map((line) => line.slice(6).trim());
        if (data.length > 0) yield data.map((one) => (one === DONE ? DONE : JSON.parse(one)));
      }
    } catch {
      // `streams` connects again, unless the caller has aborted.
    }
  }

  async *#read(response) {
    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    try {
      for (;;) {
        const part = await within(this.#limits.silenceMs, reader.read());
        if (part === undefined) throw new Error("the replica has fallen silent");
        if (part.done) return;
        yield decoder.decode(part.value, { stream: true });
      }
    } finally {
      reader.cancel().catch(() => {});
    }
  }

  /** The first good response. A slow request is not given up, as the network may be slow: another one joins it. */
  async #open(path, request, retries) {
    const attempts = new Set();
    const uploadMs = new Blob([request.body ?? ""]).size / UPLOAD_BYTES_PER_MS;
    let waitMs = Math.min(FIRST_WAIT_MS + uploadMs, request.expectedMs ?? Infinity);
    let renewals = 0;
    const endWait = this.availability.beginWait(UNAVAILABLE_MS + uploadMs);
    try {
      for (;;) {
        attempts.add(this.#attempt(path, request));
        const first = await within(waitMs, Promise.race([...attempts].map((attempt) => attempt.ended)));
        if (first === undefined) {
          this.#next++;
          retries.check(new Error("it is silent"));
          if (attempts.size >= this.#urls.length + 2) dropOldest(attempts);
          waitMs = Math.min(waitMs * 1.5, WAIT_MS_MAX + uploadMs);
          continue;
        }
        attempts.delete(first);
        const { index, response, error } = first;
        const leave = () => (this.#next = index + 1);
        if (error === undefined) {
          this.#next = index;
          return { response, leave, tookMs: performance.now() - first.sentAt };
        }
        if (error.status === 401) {
          if (this.#token === first.token) this.#token = null;
          if (++renewals <= 2) continue;
        }
        const mayBeOwnLoad = request.waitsForQuota || attempts.size > 0;
        const mayPass = TRY_ELSEWHERE.includes(error.status) || (error.status === 429 && mayBeOwnLoad);
        if (first.isRefused && !mayPass) throw error;
        if (error.status === 429) endWait(); // a replica is there
        leave();
        await retries.pause(error);
      }
    } finally {
      endWait();
      for (const attempt of attempts) attempt.abort();
    }
  }

  #attempt(path, { method, body, headers, signal }) {
    const controller = new AbortController();
    const attempt = { index: this.#next, sentAt: performance.now(), abort: () => controller.abort() };
    const send = async () => {
      signal?.throwIfAborted();
      attempt.token = this.#token ??= Promise.resolve().then(this.#getToken);
      const token = await attempt.token.catch((error) => {
        if (this.#token === attempt.token) this.#token = null;
        throw error;
      });
      const sent = new Headers(headers);
      if (token) sent.set("authorization", `Bearer ${token}`);
      if (body) sent.set("content-type", "application/json");
      const response = await fetch(this.#urls[attempt.index % this.#urls.length] + path, {
        method: method ?? (body ? "POST" : "GET"),
        body,
        headers: sent,
        cache: "no-store", // or a browser queues a request behind an equal one
        signal: signal ? AbortSignal.any([signal, controller.signal]) : controller.signal,
      });
      if (response.ok) return { response };
      return { error: await refusal(response), isRefused: true };
    };
    attempt.ended = send()
      .catch((error) => ({ error: error ?? new Error("the token function has failed") }))
      .then((outcome) => Object.assign(attempt, outcome));
    return attempt;
  }
}

function dropOldest(attempts) {
  const [oldest] = attempts;
  attempts.delete(oldest);
  oldest.abort();
}

/** Knows whether any request has waited too long for a replica. */
class Availability {
  #overdue = new Set();
  #listeners = new Set();

  get isAvailable() {
    return this.#overdue.size === 0;
  }

  subscribe(listener) {
    const entry = { listener };
    this.#listeners.add(entry);
    return () => void this.#listeners.delete(entry);
  }

  /** Begins a wait that is overdue after `ms`. Returns a function that ends it. */
  beginWait(ms) {
    const timer = setTimeout(() => this.#change(() => this.#overdue.add(timer)), ms);
    return () => {
      clearTimeout(timer);
      this.#change(() => this.#overdue.delete(timer));
    };
  }

  /** A listener that throws must not fail the request, so each is called in a task of its own. */
  #change(apply) {
    const before = this.isAvailable;
    apply();
    const now = this.isAvailable;
    if (now !== before) for (const { listener } of this.#listeners) queueMicrotask(() => listener(now));
  }
}

/** The failures of one request in a row. */
class Retries {
  #patienceMs;
  #signal;
  #count = 0;
  #since = null;

  constructor(patienceMs, signal) {
    this.#patienceMs = patienceMs;
    this.#signal = signal;
  }

  reset() {
    this.#count = 0;
    this.#since = null;
  }

  /** Throws if the caller has aborted, or has waited long enough. */
  check(cause) {
    this.#signal?.throwIfAborted();
    this.#since ??= performance.now();
    if (performance.now() - this.#since < this.#patienceMs) return;
    throw new ChatError(`the agent cannot be reached: ${cause.message}`, 0, { cause });
  }

  async pause(cause) {
    this.check(cause);
    await sleep(pause(this.#count++), this.#signal);
  }
}

async function refusal(response) {
  const body = await response.json().catch(() => null);
  const reason = body?.errorText ?? body?.error;
  return new ChatError(typeof reason === "string" ? reason : `the server answered ${response.status}`, response.status);
}

function notActonce(response) {
  return new ChatError(`${response.url} is not answered by a replica: check the url`, response.status);
}

/** None at first. The random part keeps the pages of a lost replica from coming back all at once. */
function pause(failures) {
  return Math.min(PAUSE_MS_MAX, 25 * (2 ** failures - 1)) * (0.5 + Math.random() / 2);
}

function sleep(ms, signal) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      if (signal?.aborted) reject(signal.reason);
      else resolve();
    };
    const timer = setTimeout(wake, ms);
    signal?.addEventListener("abort", wake);
  });
}

/** The promise's value, or undefined after `ms`. */
async function within(ms, promise) {
  let timer;
  try {
    return await Promise.race([promise, new Promise((resolve) => (timer = setTimeout(resolve, ms)))]);
  } finally {
    clearTimeout(timer);
  }
}

function segment(name) {
  if (["", ".", ".."].includes(String(name ?? ""))) throw new TypeError(`"${name}" cannot be the id of a chat`);
  return encodeURIComponent(name);
}

function query(values) {
  const given = Object.entries(values).filter(([, value]) => value !== undefined && value !== null);
  return given.length > 0 ? `?${new URLSearchParams(given)}` : "";
}

/** `crypto.randomUUID` is missing on pages without HTTPS. */
function randomKey() {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}
