// What an answer holds besides its text: reasoning, tool calls and approvals.

import { getToolName } from "ai";
import { useState } from "react";
import { Icon } from "./IconButton.jsx";
import { Markdown } from "./Markdown.jsx";

const NO_LONGER_OPEN = "this approval was no longer open";
const WAS_STOPPED = "the turn was stopped";
const NOT_RUN = "the tool has failed: This call was not carried out.";
const FAILED = /^the tool has failed(: )?/;
const DEPTH_MAX = 4;

export function Reasoning({ text, isGrowing }) {
  if (!text.trim()) return null;
  return (
    <Fold icon="bulb" label={isGrowing ? "Thinking" : "Reasoning"} isRunning={isGrowing}>
      <Markdown text={text} isGrowing={isGrowing} />
    </Fold>
  );
}

/** A call has its arguments and its result only if the bot's code shows them. */
export function ToolCall({ part, isRunning }) {
  const hasFailed = isFailure(part);
  const isUnderWay = isRunning && !part.state.startsWith("output");
  const details = [
    ["Arguments", part.approval ? null : part.input], // the approval shows them
    hasFailed ? ["Error", part.errorText.replace(FAILED, "")] : ["Result", part.output],
  ].filter(([, value]) => !isEmpty(value));
  if (part.approval && details.length === 0 && !hasFailed) return null;

  const label = (
    <>
      {isUnderWay ? "Using" : "Tool"} <code>{getToolName(part)}</code> {hasFailed && "failed"}
    </>
  );
  return (
    <Fold icon={hasFailed ? "alert" : "tool"} label={label} isRunning={isUnderWay}>
      {details.length > 0 &&
        details.map(([heading, value]) => (
          <section key={heading}>
            <h3>{heading}</h3>
            <Value value={value} />
          </section>
        ))}
    </Fold>
  );
}

/** The question comes from the bot's code, and the arguments from the model. Both are shown as plain text. */
export function Approval({ part, isRunning, showsResult, onDecide }) {
  const { id } = part.approval ?? {};
  const name = getToolName(part);
  const isOpen = part.state === "approval-requested";
  const { text, icon, mayHaveRun } = outcomeOf(part);
  const result = showsResult && part.state === "output-available" && typeof part.output === "string" && part.output;
  return (
    <>
      <section className={isOpen ? "approval open" : "approval"} aria-label="Approval">
        <p dir="auto">
          {listsArguments(part) ? (
            <>
              Run <code>{name}</code>?
            </>
          ) : (
            questionOf(part)
          )}
        </p>
        {!isEmpty(part.input) && <Value value={part.input} />}
        {isOpen ? (
          <div className="choices">
            <button className="primary" onClick={() => onDecide(id, true)}>
              Approve
            </button>
            <button onClick={() => onDecide(id, false)}>Decline</button>
          </div>
        ) : (
          <div className={icon === "check" ? "outcome yes" : "outcome"}>
            <Icon name={icon} />
            {text}
          </div>
        )}
        {result && <Value value={result} />}
      </section>
      {mayHaveRun && <ToolCall part={part} isRunning={isRunning} />}
    </>
  );
}

/** What has become of a card that is closed. A yes alone does not mean that its action has happened. */
function outcomeOf(part) {
  const notRun = (text) => ({ text, icon: "close", mayHaveRun: false });
  const begun = (text, icon) => ({ text, icon, mayHaveRun: true });
  const hasError = part.state === "output-error";
  if (part.callProviderMetadata?.actonce?.expired) return notRun("Expired");
  if (!part.approval?.approved) return notRun(hasError ? "No longer open" : "Declined");
  if (part.errorText === NOT_RUN) return notRun("Approved, but not carried out");
  if (part.errorText === WAS_STOPPED) return begun("Approved, then stopped. It may have gone through.", "alert");
  if (isFailure(part)) return begun("Approved, but the tool has failed", "alert");
  return hasError ? notRun("No longer open") : begun("Approved", "check");
}

/** A part lacks `approval` if nobody has answered it, or if its stream was resumed. */
export function isApproval(part) {
  return Boolean(part.approval) || part.state === "output-denied" || part.errorText === NO_LONGER_OPEN;
}

export function questionOf(part) {
  return part.title ?? getToolName(part);
}

/** Without a question of its own, an approval asks "Run TOOL with JSON?". JavaScript would round a long number in it. */
function listsArguments(part) {
  const question = questionOf(part);
  return question.startsWith(`Run ${getToolName(part)} with {`) && !/[:,[]\s*-?\d{16}/.test(question);
}

/** Its content is rendered only while it is open, which keeps long reasoning cheap. */
function Fold({ icon, label, isRunning, children }) {
  const [isOpen, setOpen] = useState(false);
  const heading = (
    <>
      <Icon name={icon} />
      <span className={isRunning ? "running" : undefined}>{label}</span>
    </>
  );
  if (!children) return <p className="fold">{heading}</p>;
  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary className="fold">
        {heading}
        <Icon name="chevron" />
      </summary>
      {isOpen && <div>{children}</div>}
    </details>
  );
}

/** Any JSON value, as nested lists of plain text. */
function Value({ value, depth = 0 }) {
  if (typeof value !== "object" || isEmpty(value) || depth === DEPTH_MAX) {
    return (
      <div className="value plain" dir="auto">
        {typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER && "about "}
        {typeof value === "string" && value !== "" ? value : JSON.stringify(value)}
      </div>
    );
  }
  if (Array.isArray(value)) {
    return (
      <ol className="value">
        {value.map((item, index) => (
          <li key={index}>
            <Value value={item} depth={depth + 1} />
          </li>
        ))}
      </ol>
    );
  }
  return (
    <dl className="value">
      {Object.entries(value).map(([name, item]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>
            <Value value={item} depth={depth + 1} />
          </dd>
        </div>
      ))}
    </dl>
  );
}

/** Any other error means that the call was closed, as by Stop. */
function isFailure(part) {
  return part.state === "output-error" && FAILED.test(part.errorText);
}

function isEmpty(value) {
  return (value ?? "") === "" || (typeof value === "object" && Object.keys(value).length === 0);
}
