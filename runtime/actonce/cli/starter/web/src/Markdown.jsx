import { lazy, memo } from "react";
import ReactMarkdown from "react-markdown";
import remarkGfm from "remark-gfm";
import { CopyButton } from "./CopyButton.jsx";
import { Fallback } from "./Fallback.jsx";
import { remarkFormulas } from "./formulas.js";

// These two are large, and load when an answer first needs them.
const Formula = lazy(() => import("./Formula.jsx"));
const Highlighted = lazy(() => import("./Highlighted.jsx"));

const PLUGINS = [remarkGfm, remarkFormulas];
const PIECE_CHARACTERS = 1000;

// Whatever a model has read can steer its text. react-markdown shows HTML as text, and empties addresses such as
// `javascript:`. An image becomes a link, because loading it would send its address, with any secret in it, to a stranger.
const COMPONENTS = {
  a: ({ href, children }) => <Link href={href}>{children}</Link>,
  img: ({ src, alt }) => <Link href={src}>Image: {alt || src}</Link>,
  pre: ({ children: { props } }) => (
    <CodeBlock code={(props.children ?? "").replace(/\n$/, "")} language={props.className?.replace("language-", "")} />
  ),
  formula: ({ tex, isBlock }) => (
    <Fallback plain={tex}>
      <Formula tex={tex} isBlock={isBlock} />
    </Fallback>
  ),
  table: ({ children }) => (
    <div className="wide">
      <table>{children}</table>
    </div>
  ),
};

export function Markdown({ text, isGrowing }) {
  if (!text.trim()) return null;
  return (
    <div className="markdown" dir="auto">
      {(isGrowing ? piecesOf(text) : [text]).map((piece, index) => (
        <Piece key={index} text={piece} />
      ))}
    </div>
  );
}

const Piece = memo(function Piece({ text }) {
  return (
    <Fallback plain={<p className="plain">{text}</p>}>
      <ReactMarkdown remarkPlugins={PLUGINS} components={COMPONENTS}>
        {text}
      </ReactMarkdown>
    </Fallback>
  );
});

/** Cuts a long text before paragraphs and headings, so that each new word has only the last piece parsed again. */
function piecesOf(text) {
  const pieces = [""];
  for (const paragraph of text.split(/(?<=\n\n)(?=[\p{L}#]|\*\*)/u)) {
    const last = pieces.at(-1);
    const isComplete = last.length >= PIECE_CHARACTERS && last.split("```").length % 2 === 1; // no code block is open
    if (isComplete) pieces.push(paragraph);
    else pieces[pieces.length - 1] += paragraph;
  }
  return pieces;
}

function Link({ href, children }) {
  if (!/^(https?:\/\/|mailto:)/i.test(href ?? "")) return children;
  return (
    <a href={href} title={href} target="_blank" rel="noopener noreferrer">
      {children}
    </a>
  );
}

function CodeBlock({ code, language }) {
  return (
    <figure className="code" dir="ltr">
      <figcaption>
        <span>{language}</span>
        <CopyButton text={code} label="Copy code" />
      </figcaption>
      <pre>
        <code>
          <Fallback plain={code}>{language ? <Highlighted code={code} language={language} /> : code}</Fallback>
        </code>
      </pre>
    </figure>
  );
}
