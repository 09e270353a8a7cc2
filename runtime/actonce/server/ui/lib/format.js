// Numbers, times and durations as text. Ages are measured on the replica's clock, which may differ from the browser's.

const UNITS = [
  ["d", 86_400],
  ["h", 3_600],
  ["min", 60],
  ["s", 1],
];
const integers = new Intl.NumberFormat("en");
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
const dates = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "long" });
let clockOffsetS = 0;

export function setClock(unixS) {
  clockOffsetS = unixS - Date.now() / 1000;
}

export function now() {
  return Date.now() / 1000 + clockOffsetS;
}

/** Unix seconds from a time in any form that the API gives. */
export function seconds(time) {
  return typeof time === "number" ? time : Date.parse(time.replace(" ", "T")) / 1000;
}

export function number(value) {
  return integers.format(value);
}

export function shortNumber(value) {
  return compact.format(value);
}

export function count(value, noun, plural = `${noun}s`) {
  return `${number(value)} ${value === 1 ? noun : plural}`;
}

export function sum(values) {
  return values.reduce((total, value) => total + value, 0);
}

export function bytes(size) {
  if (size < 1024) return `${size} B`;
  const power = Math.min(4, Math.floor(Math.log2(size) / 10));
  return `${(size / 1024 ** power).toFixed(1)} ${" KMGT"[power]}iB`;
}

export function duration(span) {
  if (span < 1) return `${Math.max(0, Math.round(span * 1000))} ms`;
  if (span < 60) return `${span.toFixed(span < 10 ? 2 : 1)} s`;
  const index = UNITS.findIndex(([, size]) => span >= size);
  const [[unit, size], [smallUnit, smallSize]] = UNITS.slice(index);
  const rest = Math.floor((span % size) / smallSize);
  return `${Math.floor(span / size)} ${unit}${rest ? ` ${rest} ${smallUnit}` : ""}`;
}

export function relative(time) {
  const age = now() - seconds(time);
  const found = UNITS.find(([, size]) => Math.abs(age) >= size);
  if (!found) return "now";
  const text = `${Math.floor(Math.abs(age) / found[1])} ${found[0]}`;
  return age > 0 ? `${text} ago` : `in ${text}`;
}

export function absolute(time) {
  return dates.format(seconds(time) * 1000);
}

export function capitalize(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** The label of a step, shortened if PydanticAI has made it. */
export function stepTitle(label) {
  return label.replace(/^.+__model\.request(_stream)?:/, "model:").replace(/^.+__.+\.call_tool:([^:]+):.*/, "tool $1");
}

/** What an event of the type "wait" waits for. */
export function awaitedText(event) {
  function text({ type, name }) {
    if (type === "call" || type === "task") return `${type} ${name}`;
    if (type === "sleep" && event.waiting_for.length > 1) return "a timer";
    return name ?? type;
  }
  return event.waiting_for.map(text).join(", ");
}
