import { config } from "zod";

// Otherwise zod tries `eval`, and the browser reports a violation of the backend's Content-Security-Policy.
config({ jitless: true });
