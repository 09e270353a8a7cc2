// One chat of `ai` or `@ag-ui/client`, as a page uses it. Each line of the input is something that the user does, and
// each but "drop" is answered by a line with the texts on the screen.
const { randomUUID } = require("node:crypto");
const { createInterface } = require("node:readline");

const [library, id] = process.argv.slice(2);
let origin;

function aiSdk() {
  const ai = require(library);
  const state = {
    status: "ready",
    messages: [],
    pushMessage: (message) => state.messages.push(structuredClone(message)),
    popMessage: () => state.messages.pop(),
    replaceMessage: (index, message) => (state.messages[index] = structuredClone(message)),
    snapshot: (thing) => structuredClone(thing),
  };
  let finished = () => {};
  const chat = new ai.AbstractChat({
    id,
    state,
    transport: new ai.DefaultChatTransport({ api: "/ai-sdk/reply", fetch: (path, init) => fetch(origin + path, init) }),
    sendAutomaticallyWhen: ai.lastAssistantMessageIsCompleteWithApprovalResponses,
    onFinish: () => finished(),
  });
  return {
    say: (text) => chat.sendMessage({ text }),
    attach: (url) => chat.sendMessage({ files: [{ type: "file", mediaType: "image/png", url }] }),
    edit: (text) => chat.sendMessage({ text, messageId: chat.messages.findLast((one) => one.role === "user").id }),
    regenerate: () => chat.regenerate(),
    approve: () =>
      new Promise((resolve) => {
        finished = resolve;
        const { approval } = chat.lastMessage.parts.find((part) => part.state === "approval-requested");
        chat.addToolApprovalResponse({ id: approval.id, approved: true });
      }),
    drop: () => chat.stop(),
    reconnect: () => chat.resumeStream(),
    texts: () => chat.messages.map((message) => message.parts.map((part) => part.text ?? "").join("")),
  };
}

function agUi() {
  const agent = new (require(library).HttpAgent)({ url: "", threadId: id });
  const lastOfUser = () => agent.messages.findLastIndex((one) => one.role === "user");
  let unfinished;
  const run = async (messages, options) => {
    agent.url = `${origin}/ag-ui/reply`;
    agent.setMessages(messages);
    unfinished = options;
    await agent.runAgent(options);
    unfinished = undefined;
  };
  const say = (content, earlier = agent.messages) => run([...earlier, { id: randomUUID(), role: "user", content }]);
  return {
    say,
    attach: (url) => say([{ type: "image", source: { type: "data", mimeType: "image/png", value: url.split(",")[1] } }]),
    edit: (text) => say(text, agent.messages.slice(0, lastOfUser())),
    regenerate: () => run(agent.messages.slice(0, lastOfUser() + 1)),
    approve: () => {
      const [{ id: interruptId }] = agent.pendingInterrupts;
      return run(agent.messages, { resume: [{ interruptId, status: "resolved", payload: { approved: true } }] });
    },
    drop: () => agent.abortRun(),
    reconnect: () => {
      if (!unfinished) agent.pendingInterrupts = []; // as after a reload
      return run(agent.messages, unfinished);
    },
    texts: () => agent.messages.map((message) => String(message.content ?? "")),
  };
}

const page = library === "@ag-ui/client" ? agUi() : aiSdk();
createInterface({ input: process.stdin }).on("line", async (line) => {
  const { action, text, address } = JSON.parse(line);
  if (action === "drop") return page.drop();
  origin = `http://${address}`;
  await page[action](text).catch(console.error);
  console.log(JSON.stringify(page.texts().filter(Boolean)));
});
