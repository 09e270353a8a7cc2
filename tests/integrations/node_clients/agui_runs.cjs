// One thread of the official client. Each line of the input starts a run; the output has its deltas, then its end.
const { createInterface } = require("node:readline");
const { HttpAgent } = require("@ag-ui/client");

const print = (value) => console.log(JSON.stringify(value));

async function main() {
  const agent = new HttpAgent({ url: "", threadId: process.argv[2] });
  for await (const line of createInterface({ input: process.stdin })) {
    const { url, text, ...run } = JSON.parse(line);
    const end = {};
    agent.url = url;
    if (text) agent.addMessage({ id: run.runId, role: "user", content: text });
    try {
      await agent.runAgent(run, {
        onTextMessageContentEvent: ({ event }) => print({ delta: event.delta }),
        onRunFinishedEvent: ({ event }) => void (end.outcome = event.outcome),
        onRunErrorEvent: ({ event }) => void (end.error = event.message),
      });
    } catch (error) {
      end.thrown = String(error);
    }
    print({ ...end, messages: agent.messages });
  }
}

main();
