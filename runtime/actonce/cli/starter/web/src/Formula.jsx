import katex from "katex";
import "katex/dist/katex.min.css";
import { useLayoutEffect, useRef } from "react";

// With `trust`, a formula could hold links and load images.
const OPTIONS = { trust: false, maxSize: 20, strict: "ignore", throwOnError: false, errorColor: "var(--muted)" };

export default function Formula({ tex, isBlock }) {
  const element = useRef(null);
  useLayoutEffect(() => katex.render(tex, element.current, { ...OPTIONS, displayMode: isBlock }), [tex, isBlock]);
  return <span ref={element} className={isBlock ? "formula block" : "formula"} dir="ltr" />;
}
