// The module with the SDK's real Chat, against one real replica. Faults come from a `fetch` that the cases control.
// test_module.py sets SDK, REPLICA, TOKEN and EXAMPLE.
const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { afterEach, before, test } = require("node:test");
const { setTimeout: sleep } = require("node:timers/promises");
const { isDeepStrictEqual } = require("node:util");

const { SDK, REPLICA, TOKEN, EXAMPLE } = process.env;
const realFetch = fetch;
const closers = [];
let connect, sdk, moduleUrl;

const asModule = (source) => `data:text/javascript,${encodeURIComponent(source).replaceAll("'", "%27")}`;

before(async () => {
  const react = require.resolve({ 6: "ai-sdk-react-3", 7: "@ai-sdk/react" }[SDK]);
  const ai = await import(require.resolve("ai", { paths: [react] }));
  sdk = { Chat: (await import(react)).Chat, DefaultChatTransport: ai.DefaultChatTransport };
  moduleUrl = asModule(await (await fetch(`${REPLICA}/actonce-chat.js`)).text());
  ({ connect } = await import(moduleUrl));
});

afterEach(() => {
  globalThis.fetch = realFetch;
  for (const close of closers.splice(0)) close();
});

const bot = (options) => connect({ url: REPLICA, kind: "reply", token: TOKEN, ...options });
const open = (options, chatOptions) => bot(options).chat(sdk, { id: randomUUID(), ...chatOptions });
const texts = (chat) => chat.messages.map((message) => message.parts.map((part) => part.text ?? "").join(""));
const states = async (chat) => (await bot().turns(chat.id)).turns.map((turn) => turn.state);

function watch(id) {
  const chat = open({}, { id });
  closers.push(chat.watch());
  return chat;
}

async function until(actual, expected) {
  const deadline = Date.now() + 60_000;
  let found;
  while (!isDeepStrictEqual((found = await actual()), expected) && Date.now() < deadline) await sleep(20);
  assert.deepEqual(found, expected);
}

/** The next requests meet these faults, one each. Returns all requests. */
function inject(...faults) {
  const requests = [];
  globalThis.fetch = (...request) => {
    requests.push(request);
    return (faults.shift() ?? realFetch)(...request);
  };
  return requests;
}

const refused = () => Promise.reject(new TypeError("Failed to fetch"));
const frozen = () => new Promise(() => {});
const status = (code) => async () => new Response("<h1>nginx</h1>", { status: code });
const answerLost = async (...request) => (await realFetch(...request)).text().then(refused);

/** Passes the answer on byte by byte up to the end of a text, and then does what `end` says. */
const cutAfter =
  (text, end) =>
  async (...request) => {
    const response = await realFetch(...request);
    const whole = await response.text();
    const bytes = [...new TextEncoder().encode(whole.slice(0, whole.indexOf("\n\n", whole.indexOf(text)) + 9))];
    const pull = (controller) =>
      bytes.length > 0 ? controller.enqueue(Uint8Array.of(bytes.shift())) : end(controller);
    return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }), { headers: response.headers });
  };
const reset = (controller) => controller.error(new TypeError("network error"));
const closed = (controller) => controller.close();

const FAULTS = {
  refused,
  frozen,
  answerLost,
  badGateway: status(502),
  draining: status(503),
  reset: cutAfter("You said", reset),
  closed: cutAfter("You said", closed),
  silent: cutAfter("You said", frozen),
  tokenEnded: cutAfter("You said", (controller) => {
    controller.enqueue(new TextEncoder().encode('\0\n\ndata: {"type": "error", "errorText": "expired"}\n\n'));
    controller.close();
  }),
};

for (const [name, fault] of Object.entries(FAULTS)) {
  test(`one turn and one answer: ${name}`, async () => {
    const heard = [];
    const callbacks = { onFinish: () => heard.push("finish"), onData: heard.push.bind(heard), onError: assert.fail };
    const chat = open({ silenceMs: name === "silent" ? 1000 : 60_000 }, callbacks);
    inject(fault, fault);
    await chat.sendMessage({ text: "grüß 🦊" });
    assert.deepEqual([texts(chat), heard], [["grüß 🦊", "You said: grüß 🦊"], ["finish"]]);
    assert.deepEqual(await states(chat), ["done"]);
  });
}

test("of several addresses, the one that answers is kept", async () => {
  const chat = open({ url: ["http://dead.test", `${REPLICA}/`, "http://frozen.test"] });
  const asked = [];
  globalThis.fetch = (url, init) => {
    asked.push(url.startsWith(REPLICA));
    return (url.startsWith(REPLICA) ? realFetch : url.includes("dead") ? refused : frozen)(url, init);
  };
  await chat.sendMessage({ text: "one" });
  asked.length = 0;
  await chat.sendMessage({ text: "two" });
  assert.deepEqual([texts(chat).at(-1), asked[0]], ["You said: two", true]);
});

test("a lost run is replaced, and what came before an approval stays", async () => {
  const chat = open();
  await chat.sendMessage({ text: "stumble" });
  await chat.sendMessage({ text: "refund" });
  inject(cutAfter("Lost words", reset));
  await chat.addToolApprovalResponse({ id: chat.lastMessage.parts.at(-1).approval.id, approved: true });
  await until(() => [texts(chat), chat.status], [["stumble", "Kept.", "refund", "Refund 40 euros?Kept."], "ready"]);
  const tools = chat.lastMessage.parts.filter((part) => part.toolCallId);
  assert.deepEqual(
    tools.map((part) => part.state),
    ["output-available"],
  );
});

test("a token is renewed, and its function may fail", async () => {
  const tokens = [() => `${TOKEN}x`, refused, () => TOKEN];
  const chat = open({ token: () => tokens.shift()() });
  await chat.sendMessage({ text: "one" });
  await chat.sendMessage({ text: "two" });
  assert.deepEqual([texts(chat).at(-1), tokens], ["You said: two", []]);
});

test("a refusal and a failed turn are plain errors", async () => {
  const signedOut = open({ token: () => null });
  await signedOut.sendMessage({ text: "hi" });
  assert.equal(signedOut.error.status, 401);
  const chat = open();
  await chat.sendMessage({ text: " " });
  assert.deepEqual([chat.error.status, chat.error.message], [400, "the message has no text"]);
  await chat.sendMessage({ text: "fail" });
  assert.equal(chat.error.message, "the agent could not answer this message");
  assert.deepEqual(await states(chat), ["failed"]);
  inject(status(200));
  await chat.sendMessage({ text: "hi" });
  assert.match(chat.error.message, /check the url/);
});

test("a chat that cannot be loaded has the error", async () => {
  const signedOut = open({ token: () => null });
  closers.push(signedOut.watch());
  await until(() => [signedOut.status, signedOut.error?.status], ["error", 401]);
});

test("a turn that fails after its approval leaves the chat usable", async () => {
  const chat = open();
  await chat.sendMessage({ text: "ask and fail" });
  await chat.addToolApprovalResponse({ id: chat.lastMessage.parts.at(-1).approval.id, approved: true });
  await until(() => chat.status, "error");
  await chat.sendMessage({ text: "hi" });
  assert.deepEqual([texts(chat).at(-1), chat.error], ["You said: hi", undefined]);
});

test("a message that is sent before the chat has loaded has its history", async () => {
  const earlier = open();
  await earlier.sendMessage({ text: "one" });
  const chat = watch(earlier.id);
  await chat.sendMessage({ text: "history" });
  await until(() => texts(chat), ["one", "You said: one", "history", "one, You said: one, history"]);
});

test("after an outage the message is still there, and runs once", async () => {
  const chat = open({ patienceMs: 200 });
  inject(answerLost, ...Array(100).fill(refused));
  await chat.sendMessage({ text: "dice" });
  assert.deepEqual([texts(chat), chat.error.status], [["dice"], 0]);
  inject();
  await until(() => states(chat), ["done"]);
  await chat.regenerate();
  assert.deepEqual([texts(chat).length, await states(chat)], [2, ["done"]]);
});

test("a refused edit or regeneration leaves the messages as they were", async () => {
  const chat = open();
  for (const text of ["one", "two"]) await chat.sendMessage({ text });
  const before = structuredClone(chat.messages);
  const messageId = before[0].id;
  for (const rewrite of [() => chat.sendMessage({ text: "1", messageId }), () => chat.regenerate({ messageId })]) {
    inject(status(409));
    await rewrite();
    assert.deepEqual([chat.messages, chat.error.status], [before, 409]);
  }
  await chat.sendMessage({ text: "1", messageId });
  assert.deepEqual([texts(chat), chat.error], [["1", "You said: 1"], undefined]);
});

test("an edit that is sent again after an outage still replaces its message", async () => {
  const chat = open({ patienceMs: 200 });
  await chat.sendMessage({ text: "one" });
  inject(...Array(100).fill(refused));
  await chat.sendMessage({ text: "1", messageId: chat.messages[0].id });
  inject();
  await chat.regenerate();
  assert.deepEqual(texts(await bot().messages(chat.id)), ["1", "You said: 1"]);
});

/** Until the returned function is called, every request meets this fault. */
function outage(fault) {
  globalThis.fetch = fault;
  return () => (globalThis.fetch = realFetch);
}

for (const name of ["draining", "frozen"]) {
  test(`a long outage is announced, and the message is answered after it: ${name}`, async () => {
    const patient = bot({ patienceMs: Infinity });
    const heard = [];
    closers.push(patient.onAvailabilityChange((isAvailable) => heard.push(isAvailable)));
    const chat = patient.chat(sdk, { id: randomUUID(), onError: assert.fail });
    const end = outage(FAULTS[name]);
    const sending = chat.sendMessage({ text: "hi" });
    await until(patient.isAvailable, false);
    assert.deepEqual([texts(chat), chat.status], [["hi"], "submitted"]);
    end();
    await sending;
    assert.deepEqual([texts(chat), heard, await states(chat)], [["hi", "You said: hi"], [false, true], ["done"]]);
  });
}

test("a failover is no outage", async () => {
  const failing = bot();
  closers.push(failing.onAvailabilityChange(assert.fail));
  const chat = failing.chat(sdk, { id: randomUUID() });
  inject(FAULTS.closed, FAULTS.draining, FAULTS.badGateway);
  await chat.sendMessage({ text: "hi" });
  assert.deepEqual([texts(chat).at(-1), failing.isAvailable()], ["You said: hi", true]);
});

test("a stop that is delayed by an outage spares the next message", async () => {
  const chat = open();
  const paths = [];
  let isDown = true;
  globalThis.fetch = (url, init) => {
    if (isDown && url.includes("/stop")) return FAULTS.draining();
    paths.push(new URL(url).pathname.split("/").at(-1));
    return realFetch(url, init);
  };
  const requests = [chat.stop(), chat.sendMessage({ text: "hi" })];
  await sleep(200);
  isDown = false;
  await Promise.all(requests);
  assert.deepEqual([paths[0], texts(chat).at(-1)], ["stop", "You said: hi"]);
});

test("copies that a thawed replica reads late regenerate and stop nothing", async () => {
  const chat = open();
  await chat.sendMessage({ text: "dice" });
  const [, first] = texts(chat);
  const requests = inject(frozen);
  await chat.regenerate();
  assert.notEqual(texts(chat)[1], first);
  for (const _ of [1, 2]) {
    chat.sendMessage({ text: "hang" });
    await until(() => [texts(chat).at(-1), chat.status], ["Thinking.", "streaming"]);
    for (const [url, { signal, ...init }] of requests.filter(([url]) => url.includes("task="))) {
      await (await realFetch(url, init)).text();
    }
    assert.equal((await states(chat)).at(-1), "running");
    await chat.stop();
    await until(async () => [(await states(chat)).at(-1), chat.status], ["stopped", "ready"]);
  }
  assert.deepEqual(await states(chat), ["done", "done", "stopped", "stopped"]);
});

test("stop does not overtake its message", async () => {
  const chat = open();
  const requests = inject((...request) => sleep(200).then(() => realFetch(...request)));
  chat.sendMessage({ text: "hang" });
  await until(() => requests.length > 0, true);
  await chat.stop();
  await until(() => states(chat), ["stopped"]);
});

test("disposing of a chat does not stop its turn", { skip: SDK === "6" }, async () => {
  const chat = open();
  chat.sendMessage({ text: "hang" });
  await until(() => texts(chat), ["hang", "Thinking."]);
  const requests = inject();
  await chat.dispose();
  assert.deepEqual(requests, []);
  assert.deepEqual(await states(chat), ["running"]);
  await chat.stop();
});

test("two tabs agree on messages, approvals and reminders", async () => {
  const id = `${randomUUID()} ?#%`;
  const [one, other] = [watch(id), watch(id)];
  await one.sendMessage({ text: "refund" });
  await until(() => [other.lastMessage?.parts.at(-1).state, other.status], ["approval-requested", "ready"]);
  await other.addToolApprovalResponse({ id: other.lastMessage.parts.at(-1).approval.id, approved: false });
  await until(() => texts(one).at(-1).endsWith("Nothing was refunded."), true);
  await until(() => one.status, "ready");
  await one.sendMessage({ text: "remind" });
  await until(() => texts(one).slice(2), ["remind", "You said: remind", "Stretch!"]);
  await until(() => texts(other), texts(one));
  assert.equal((await bot().chats()).chats[0].id, id);
});

test("an edit keeps a delivered reminder, in each tab and on each page", async () => {
  const id = randomUUID();
  const [one, other] = [watch(id), watch(id)];
  await one.sendMessage({ text: "hello" });
  await one.sendMessage({ text: "remind" });
  await until(() => [one, other].map((chat) => texts(chat).at(-1)), ["Stretch!", "Stretch!"]);
  for (const text of ["tea", "coffee"]) {
    const expected = ["hello", "You said: hello", "Stretch!", text, `You said: ${text}`];
    await one.sendMessage({ text, messageId: one.messages.findLast(({ role }) => role === "user").id });
    assert.deepEqual(texts(one), expected);
    await until(() => texts(other), expected);
    const last = await bot().messages(id, { limit: 1 });
    assert.deepEqual([await bot().messages(id, { cursor: last.earlier }), last].flatMap(texts), expected);
  }
});

test("a chat is renamed and deleted although each first answer is lost, and another tab empties", async () => {
  const id = `${randomUUID()} ?#%/`;
  const title = async () => (await bot().chats()).chats.find((chat) => chat.id === id)?.title;
  await open({}, { id }).sendMessage({ text: "my diary" });
  inject(answerLost);
  await bot().renameChat(id, "Tea");
  assert.equal(await title(), "Tea");
  await assert.rejects(bot().renameChat(id, " "), { status: 400 });
  const other = watch(id);
  await until(() => texts(other), ["my diary", "You said: my diary"]);
  inject(answerLost);
  await bot().deleteChat(id);
  assert.equal(await title(), undefined);
  await until(() => texts(other), []);
  await assert.rejects(bot().renameChat(id, "Tea"), { status: 404 });
  inject(status(404)); // a proxy that does not pass the route on
  await assert.rejects(bot().deleteChat(id), { status: 404 });
});

test("a reopened chat resumes its answer, and loads earlier pages", async () => {
  const id = randomUUID();
  for (const text of ["one", "two", "hang"]) await bot().send(id, text);
  await until(() => states({ id }), ["done", "done", "running"]);
  globalThis.fetch = (url, init) => realFetch(url.replace(/\/messages\??/, "/messages?limit=2&"), init);
  const chat = watch(id);
  await until(() => [texts(chat), chat.hasEarlier], [["two", "You said: two", "hang", "Thinking."], true]);
  await Promise.all([chat.loadEarlier(), chat.loadEarlier()]);
  assert.deepEqual([texts(chat).slice(0, 3), chat.hasEarlier], [["one", "You said: one", "two"], false]);
  await chat.stop();
  await until(() => states(chat), ["done", "done", "stopped"]);
});

test("a photo is uploaded once, and the model keeps seeing it", async () => {
  const url = "data:image/png;base64,cGhvdG8=";
  const chat = open();
  await chat.sendMessage({ text: "look", files: [{ type: "file", mediaType: "image/png", url }] });
  const requests = inject();
  await chat.sendMessage({ text: "files" });
  assert.deepEqual([requests[0][1].body.includes(url), texts(chat).at(-1)], [false, url]);
  assert.equal(chat.messages[0].parts[0].url, url);
});

test("a large request gets the time of a slow uplink, and a small one does not", async (context) => {
  context.mock.timers.enable({ apis: ["setTimeout"] });
  async function copiesWithin(ms, text) {
    const requests = inject(...Array(100).fill(frozen));
    bot().send("chat", text).catch(assert.ifError);
    for (let passed = 0; passed < ms; passed += 250) {
      await new Promise(setImmediate);
      context.mock.timers.tick(250);
    }
    return requests.filter(([, { body }]) => body?.includes(text)).length;
  }
  const threeBytesEach = "語".repeat(90_000);
  assert.equal(await copiesWithin(270_000 / 16 + 1000, threeBytesEach), 1); // 128 kbit/s
  assert.equal(await copiesWithin(1500, "hi"), 2);
});

test("a tab that opens hidden loads its chat, and streams only once it is shown", async () => {
  const id = randomUUID();
  await bot().send(id, "hang");
  await until(() => states({ id }), ["running"]);
  const page = (globalThis.document = Object.assign(new EventTarget(), { hidden: true }));
  closers.push(() => delete globalThis.document);
  const requests = inject();
  const chat = watch(id);
  await until(() => texts(chat), ["hang"]);
  await states(chat);
  assert.deepEqual(
    requests.map(([url]) => url).filter((url) => /stream|changes/.test(url)),
    [],
  );
  page.hidden = false;
  page.dispatchEvent(new Event("visibilitychange"));
  await until(() => texts(chat), ["hang", "Thinking."]);
  await chat.stop();
});

test("the manual's page without the SDK", async (context) => {
  const lines = [];
  context.mock.method(console, "log", (...words) => lines.push(words.join(" ")));
  const source = EXAMPLE.replace('"./actonce-chat.js"', JSON.stringify(moduleUrl))
    .replace('"http://127.0.0.1:7420"', `"${REPLICA}", token: "${TOKEN}"`)
    .replace('"ada"', `"${randomUUID()}"`);
  inject(answerLost, realFetch, refused, realFetch, answerLost);
  await import(asModule(source));
  assert.deepEqual([lines[0], lines.at(-1)], ["waiting ", "done Kept."]);
});

test("bad options are named", () => {
  assert.throws(() => connect({ url: [], kind: "reply" }), /needs a url/);
  assert.throws(() => connect({ url: REPLICA }), /needs the kind/);
  assert.throws(() => bot().chat({ id: "ada" }), /needs { Chat, DefaultChatTransport }/);
  assert.throws(() => bot().turns(".."), /cannot be the id/);
});
