import { existsSync } from "node:fs";
import react from "@vitejs/plugin-react";
import { createLogger, defineConfig } from "vite";

// In development, Vite routes requests as the Caddyfile does in production. dev.py sets these variables.
const backend = `http://${process.env.BACKEND_AT ?? "127.0.0.1:5174"}`;
const replicas = (process.env.ACTONCE_AT ?? "127.0.0.1:7420").split(",").map((address) => `http://${address}`);

const toReplicas = {
  target: replicas[0],
  configure(proxy, options) {
    function chooseNext() {
      options.target = replicas[(replicas.indexOf(options.target) + 1) % replicas.length];
    }
    proxy.on("error", chooseNext);
    proxy.on("proxyRes", (answer, _request, response) => {
      if (answer.statusCode === 503) chooseNext(); // it leaves, or is cut off from the others
      answer.on("error", () => response.destroy());
    });
  },
};

// The backend gets whatever is no part of the page.
const toBackend = {
  target: backend,
  bypass({ url }) {
    const [path] = url.split("?");
    const isSource = /^\/(@|__|src\/|node_modules\/|index\.html$|$)/.test(path);
    return isSource || existsSync(new URL(`public${path}`, import.meta.url)) ? url : undefined;
  },
};

// The ports close for a moment at each reload, and the page then simply asks again.
const logger = createLogger("warn");
const customLogger = {
  ...logger,
  error: (message, options) => options?.error?.code === "ECONNREFUSED" || logger.error(message, options),
};

export default defineConfig({
  customLogger,
  plugins: [react()],
  build: { chunkSizeWarningLimit: 1000, assetsInlineLimit: 0 }, // the backend's headers forbid inlined fonts
  server: {
    strictPort: true,
    proxy: { "^/((ai-sdk|chat|chat-stream|chat-reminders|chat-title|cancel)/|signal$)": toReplicas, "/": toBackend },
  },
});
