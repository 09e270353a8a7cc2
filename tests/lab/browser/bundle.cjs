// node bundle.cjs SDK OUTPUT: builds page.jsx with version 6 or 7 of the AI SDK. The module comes from a replica.
const { join } = require("node:path");

const [sdk, outfile] = process.argv.slice(2);
const react = require.resolve({ 6: "ai-sdk-react-3", 7: "@ai-sdk/react" }[sdk]);
require("esbuild").buildSync({
  entryPoints: [join(__dirname, "page.jsx")],
  outfile,
  bundle: true,
  format: "esm",
  jsx: "automatic",
  external: ["/actonce-chat.js"],
  alias: { "@ai-sdk/react": react, ai: require.resolve("ai", { paths: [react] }) },
  nodePaths: process.env.NODE_PATH?.split(":"),
  define: { "process.env.NODE_ENV": '"production"' },
});
