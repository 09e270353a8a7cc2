import { isToolUIPart } from "ai";
import { memo, useState } from "react";
import { Approval, isApproval, questionOf, Reasoning, ToolCall } from "./Activity.jsx";
import { CopyButton } from "./CopyButton.jsx";
import { Editor } from "./Editor.jsx";
import { hasEndedAfterAction, withOneNotice } from "./endings.js";
import { Icon, IconButton } from "./IconButton.jsx";
import { Markdown } from "./Markdown.jsx";

export const UserMessage = memo(function UserMessage({ message, isLatest, isBusy, onEdit, onSend }) {
  const [draft, setDraft] = useState(null);
  const [wasCancelled, setCancelled] = useState(false);
  const files = message.parts.filter((part) => part.type === "file");
  const text = textOf(message.parts);

  async function save(edited) {
    if (edited === text) return cancel();
    setDraft(null);
    const refusal = await onEdit(message.id, { text: edited, files });
    if (refusal) setDraft({ text: edited, refusal });
  }

  function sendAsNew(edited) {
    setDraft(null);
    onSend({ text: edited, files });
  }

  function edit() {
    setDraft({ text });
    setCancelled(false);
  }

  function cancel() {
    setDraft(null);
    setCancelled(true);
  }

  return (
    <article className="user" aria-label="You">
      {files.map((file, index) => (
        <Attachment key={index} file={file} />
      ))}
      {draft ? (
        <Editor
          {...draft}
          isLatest={isLatest}
          isBusy={isBusy}
          onSave={save}
          onSendAsNew={sendAsNew}
          onCancel={cancel}
        />
      ) : (
        text && (
          <>
            <p className="bubble" dir="auto">
              {text}
            </p>
            <div className="actions">
              <CopyButton text={text} label="Copy message" />
              <IconButton className="small" icon="edit" label="Edit" autoFocus={wasCancelled} onClick={edit} />
            </div>
          </>
        )
      )}
    </article>
  );
});

export const Answer = memo(function Answer({ message, isLast, isRunning, onDecide, onRegenerate }) {
  const { metadata } = message;
  const { parts, notice } = withOneNotice(withoutQuestions(message.parts));
  const canRegenerate = isLast && !metadata?.error && !notice && !hasEndedAfterAction(message);
  const text = textOf(parts);
  const isIncomplete = Boolean(notice || metadata?.error || metadata?.stopped || metadata?.delayed);
  const isAsking = parts.some((part) => part.state === "approval-requested");

  function show(part, index) {
    const isGrowing = isRunning && index === parts.length - 1;
    if (part.type === "text") return <Markdown key={index} text={part.text} isGrowing={isGrowing} />;
    if (part.type === "reasoning") return <Reasoning key={index} text={part.text} isGrowing={isGrowing} />;
    if (part.type === "file") return <Attachment key={index} file={part} />;
    if (isApproval(part)) {
      // The tool's own words say that an order is placed, as long as the model has not.
      const awaitsModel = isRunning && !textOf(parts.slice(index));
      const showsResult = isIncomplete || awaitsModel;
      return <Approval key={index} part={part} isRunning={isRunning} showsResult={showsResult} onDecide={onDecide} />;
    }
    if (isToolUIPart(part)) return <ToolCall key={index} part={part} isRunning={isRunning} />;
    return null;
  }

  if (metadata?.reminder) {
    return (
      <article className="assistant reminder" aria-label="Assistant">
        <Icon name="bell" />
        {parts.map(show)}
      </article>
    );
  }
  return (
    <article className="assistant" aria-label="Assistant">
      {parts.map(show)}
      {notice && <p className="notice">{notice}</p>}
      {metadata?.stopped && <p className="note">Stopped</p>}
      {metadata?.error && !isLast && !notice && <p className="note">This answer has failed.</p>}
      {!isRunning && !isAsking && (
        <div className="actions">
          {text && <CopyButton text={text} label="Copy answer" />}
          {canRegenerate && <IconButton className="small" icon="again" label="Regenerate" onClick={onRegenerate} />}
        </div>
      )}
    </article>
  );
});

function Attachment({ file }) {
  if (!file.url.startsWith("data:image/")) return <p className="note">{file.filename ?? "A file"}</p>;
  return <img className="photo" src={file.url} alt={file.filename ?? "A photo"} />;
}

function textOf(parts) {
  const texts = parts.filter((part) => part.type === "text").map((part) => part.text.trim());
  return texts.filter(Boolean).join("\n\n");
}

/** An approval's question also comes as text, for pages without buttons. */
function withoutQuestions(parts) {
  const questions = parts.filter(isApproval).map(questionOf);
  return parts.map((part) => {
    if (part.type !== "text") return part;
    const rest = part.text.replace(/Reply "yes" or "no"\. \(approval \w+\)\s*$/, "").trimEnd();
    const question = questions.find((one) => rest.endsWith(one));
    return question ? { ...part, text: rest.slice(0, -question.length) } : part;
  });
}
