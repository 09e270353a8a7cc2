import { useEffect, useState } from "react";

const SILENCE_MS = 10_000;

/** Whether a running answer has shown nothing new for a while. Its model may hang, or may still be thinking. */
export function useIsSilent(isWorking, message) {
  const [isSilent, setSilent] = useState(false);
  const shown = isWorking && JSON.stringify(message?.role === "assistant" ? message.parts : []);
  useEffect(() => {
    setSilent(false);
    if (!shown) return;
    const timer = setTimeout(() => setSilent(true), SILENCE_MS);
    return () => clearTimeout(timer);
  }, [shown]);
  return isWorking && isSilent;
}
