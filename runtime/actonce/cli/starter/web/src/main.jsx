import "./noEval.js"; // first, before the AI SDK makes its schemas
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { App } from "./App.jsx";
import { sendAgainExcept } from "./sending.js";
import "./style.css";

sendAgainExcept(new URLSearchParams(location.search).get("chat"));

createRoot(document.getElementById("root")).render(
  <StrictMode>
    <App />
  </StrictMode>,
);
