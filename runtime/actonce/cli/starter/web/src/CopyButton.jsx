import { useEffect, useState } from "react";
import { IconButton } from "./IconButton.jsx";

const SHOWN_MS = 2000;

export function CopyButton({ text, label }) {
  const [outcome, setOutcome] = useState(null);

  useEffect(() => {
    if (!outcome) return;
    const timer = setTimeout(() => setOutcome(null), SHOWN_MS);
    return () => clearTimeout(timer);
  }, [outcome]);

  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setOutcome({ icon: "check", label: "Copied" });
    } catch {
      setOutcome({ icon: "close", label: "This browser does not allow copying" }); // as on a page without HTTPS
    }
  }

  return <IconButton className="small" icon="copy" label={label} onClick={copy} {...outcome} />;
}
