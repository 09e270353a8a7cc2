"""Effects: intent, gate, publish, receipt; and the resolution of in-doubt effects."""
