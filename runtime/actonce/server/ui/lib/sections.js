// The entries of the navigation, each with the key that follows "g" to open it.

export const SECTIONS = [
  { page: "overview", title: "Overview", key: "o" },
  { page: "chat", title: "Chat", key: "h" },
  { page: "attention", title: "Needs you", key: "n" },
  { page: "tasks", title: "Tasks", key: "t" },
  { page: "conversations", title: "Conversations", key: "c" },
  { page: "memory", title: "Memory", key: "m" },
  { page: "schedules", title: "Schedules", key: "s" },
  { page: "quotas", title: "Quotas", key: "q" },
  { page: "report", title: "Partition report", key: "r" },
];
