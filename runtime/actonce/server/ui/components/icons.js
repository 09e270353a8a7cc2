// Line icons on a grid of 24 units.

import { svg } from "../lib/dom.js";

const RING = "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0";
const PATHS = {
  overview: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
  chat: "M21 3L3 10l7 4 4 7zM21 3L10 14",
  attention: "M4 13l2.5-8h11l2.5 8v6H4zM4 13h5l1 2.5h4l1-2.5h5",
  dead: "M12 18H3V5h18v7M3 6l9 6 9-6M16 16l5 5M21 16l-5 5",
  tasks: "M10 6h10M10 12h10M10 18h10M4 6h2M4 12h2M4 18h2",
  conversations: "M4 5h16v11h-9l-4 4v-4H4z",
  memory: "M5 6a7 2.5 0 1 0 14 0a7 2.5 0 1 0-14 0v12a7 2.5 0 0 0 14 0V6M5 12a7 2.5 0 0 0 14 0",
  schedules: `${RING}M12 7v5l3 2`,
  quotas: "M5 19a9 9 0 1 1 14 0M12 14l4-5",
  report: "M12 21v-8L6 7V3M12 13l6-6V3",
  search: "M4 11a7 7 0 1 0 14 0a7 7 0 1 0-14 0M16 16l4 4",
  pause: "M9 5v14M15 5v14",
  play: "M7 5l12 7-12 7z",
  theme: "M20 14a8 8 0 1 1-10-10a7 7 0 0 0 10 10",
  keyboard: "M3 6h18v12H3zM7 10h.01M12 10h.01M17 10h.01M8 14h8",
  leave: "M10 4H5v16h5M10 12h10M16 8l4 4-4 4",
  check: "M5 12.5l4.5 4.5L19 7.5",
  warning: "M12 4l9 16H3zM12 10v4M12 17h.01",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  chevron: "M9 6l6 6-6 6",
};

export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
}
