// Which module draws a route.
//
// A page exports `load(route, {isRequested})`, which fetches its data, and `view(data, route)`. It may export
// `frame(route, content, data)`, which is drawn even if loading failed, and `isStatic`, which stops its polling.

import { empty } from "../components/widgets.js";
import * as attention from "./attention.js";
import * as chat from "./chat.js";
import * as conversation from "./conversation.js";
import * as conversations from "./conversations.js";
import * as dead from "./dead.js";
import * as memoryName from "./memory-name.js";
import * as memory from "./memory.js";
import * as overview from "./overview.js";
import * as quotas from "./quotas.js";
import * as report from "./report.js";
import * as schedules from "./schedules.js";
import * as task from "./task.js";
import * as tasks from "./tasks.js";

const LISTS = new Map(
  Object.entries({ overview, chat, attention, dead, tasks, conversations, memory, schedules, quotas, report }),
);
const DETAILS = new Map(Object.entries({ chat, tasks: task, conversations: conversation, memory: memoryName }));
const UNKNOWN = { load: () => null, view: () => empty("search", "No such page", "Choose one from the navigation.") };

export function pageOf(route) {
  return (route.id ? DETAILS : LISTS).get(route.page) ?? UNKNOWN;
}
