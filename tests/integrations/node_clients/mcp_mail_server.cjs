// The twin of loop/mcp_mail_server.py on the TypeScript SDK, with sessions and resumable streams.
// Its arguments are the port, and the status for an unknown session: the protocol says 404, the SDK's examples 400.
const { randomUUID } = require("node:crypto");
const fs = require("node:fs");
const http = require("node:http");
const { InMemoryEventStore } = require("@modelcontextprotocol/sdk/examples/shared/inMemoryEventStore.js");
const { McpServer } = require("@modelcontextprotocol/sdk/server/mcp.js");
const { StreamableHTTPServerTransport } = require("@modelcontextprotocol/sdk/server/streamableHttp.js");
const { EmptyResultSchema } = require("@modelcontextprotocol/sdk/types.js");

const [port, unknownSessionStatus] = process.argv.slice(2).map(Number);
const transports = new Map();

async function newTransport() {
  const server = new McpServer({ name: "mail", version: "1" });
  for (const [name, text] of Object.entries({ search: "ada@example.com", send_mail: "Sent." })) {
    server.registerTool(name, {}, async (extra) => {
      fs.appendFileSync("seen", `${name}\n`);
      if (fs.existsSync(`die in ${name}`)) {
        fs.unlinkSync(`die in ${name}`);
        // The answer shows that the client has read the start of this call's stream.
        await extra.sendRequest({ method: "ping" }, EmptyResultSchema);
        process.kill(process.pid, "SIGKILL");
      }
      return { content: [{ type: "text", text }] };
    });
  }
  const transport = new StreamableHTTPServerTransport({
    sessionIdGenerator: randomUUID,
    eventStore: new InMemoryEventStore(),
    retryInterval: 50,
    onsessioninitialized: (session) => transports.set(session, transport),
  });
  await server.connect(transport);
  return transport;
}

http
  .createServer(async (request, response) => {
    const session = request.headers["mcp-session-id"];
    const transport = session ? transports.get(session) : await newTransport();
    if (transport) return transport.handleRequest(request, response);
    response.writeHead(unknownSessionStatus, { "content-type": "application/json" });
    response.end(JSON.stringify({ jsonrpc: "2.0", id: null, error: { code: -32000, message: "No such session" } }));
  })
  .listen(port, "127.0.0.1");
