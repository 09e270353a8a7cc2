// The replicas and their links, as the answering replica sees them. Those out of reach stand behind a dividing line.

import { svg } from "../lib/dom.js";

const WIDTH = 420;
const HEIGHT = 250;
const LABEL_CHARS_MAX = 14;

/** The rows of `status.replicas`, each with a `label`, a `tone`, and whether it `isReached`. */
export function describeReplicas(status) {
  const rows = status.replicas.map((row) => ({ ...row, ...condition(row, status) }));
  return rows.sort((one, other) => one.name.localeCompare(other.name));
}

function condition(row, status) {
  if (row.state.startsWith("self")) {
    if (status.overlay.follows) return { label: "following", tone: "info", isReached: true, isSelf: true };
    const label = status.acting ? "active" : status.settled ? "not acting" : "joining";
    return { label, tone: status.acting ? "good" : "warn", isReached: true, isSelf: true };
  }
  if (row.leaving)
    return { label: row.linked ? "leaving" : "left", tone: "plain", isReached: row.linked, hasLeft: !row.linked };
  if (row.state === "gone") return { label: "unreachable", tone: "bad", isReached: false };
  if (row.state === "silent") return { label: "silent", tone: "bad", isReached: false };
  if (!row.linked) return { label: "no link", tone: "bad", isReached: false };
  if (row.state === "excluded") return { label: row.state, tone: "bad", isReached: true };
  if (row.state === "member") return { label: "active", tone: "good", isReached: true };
  return { label: row.state, tone: "info", isReached: true };
}

/** Places on an ellipse around `centerX`. */
function place(rows, centerX, radiusX) {
  const count = rows.length;
  const radiusY = count === 2 ? 48 : 70;
  const shift = count === 3 ? 22 : 5; // a triangle is not symmetric around its centre
  return rows.map((row, index) => {
    const angle = (2 * Math.PI * index) / count;
    const reach = count === 1 ? 0 : 1;
    return {
      ...row,
      x: centerX + reach * radiusX * Math.sin(angle),
      y: HEIGHT / 2 + shift - reach * radiusY * Math.cos(angle),
    };
  });
}

/** The class of the line between two replicas, or null if nothing is known of their link. */
function linkClass(one, other) {
  if (one.isReached !== other.isReached) return "edge broken";
  if (!one.isReached) return null;
  if (one.isSelf || other.isSelf) return "edge";
  if (!one.view || !other.view) return null;
  const agree = one.view.members.includes(other.name) && other.view.members.includes(one.name);
  return agree ? "edge" : "edge broken";
}

function node(row, radius) {
  const isShort = row.name.length <= 3;
  const name = row.name.length > LABEL_CHARS_MAX ? `…${row.name.slice(1 - LABEL_CHARS_MAX)}` : row.name;
  const style = { transform: `translate(${row.x.toFixed(1)}px, ${row.y.toFixed(1)}px)` };
  return svg(
    "g",
    { key: row.name, class: `node ${row.tone}`, style },
    svg("title", null, `${row.name}: ${row.label}`),
    svg("circle", { class: row.isSelf ? "halo" : "halo hidden", r: radius + 5 }),
    svg("circle", { r: radius }),
    svg("text", { class: "name", y: 5 }, isShort ? name : row.name.split(/[._-]/).at(-1).slice(-2)),
    svg("text", { class: "label", y: row.y < HEIGHT / 3 ? -radius - 11 : radius + 19 }, isShort ? row.label : name),
  );
}

export function meshMap(rows) {
  const near = rows.filter((row) => row.isReached);
  const far = rows.filter((row) => !row.isReached && !row.hasLeft);
  const isSplit = far.length > 0;
  const placed = isSplit
    ? [...place(near, WIDTH * 0.25, 68), ...place(far, WIDTH * 0.75, 68)]
    : place(near, WIDTH / 2, 118);
  const edges = placed.flatMap((one, index) =>
    placed.slice(index + 1).map((other) => {
      const kind = linkClass(one, other);
      return kind && svg("line", { class: kind, x1: one.x, y1: one.y, x2: other.x, y2: other.y });
    }),
  );
  const label = rows.map((row) => `${row.name} is ${row.label}`).join(", ");
  const radius = placed.length > 6 ? 14 : 23;
  return svg(
    "svg",
    { class: "mesh", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": label },
    isSplit &&
      svg(
        "g",
        { key: "divide", class: "divide" },
        svg("rect", { x: WIDTH / 2, width: WIDTH / 2, height: HEIGHT, rx: 10 }),
        svg("text", { x: WIDTH * 0.75, y: 20 }, "Down or cut off"),
      ),
    svg("g", { key: "edges" }, edges),
    svg(
      "g",
      { key: "nodes" },
      placed.toSorted((one, other) => one.name.localeCompare(other.name)).map((row) => node(row, radius)),
    ),
  );
}
