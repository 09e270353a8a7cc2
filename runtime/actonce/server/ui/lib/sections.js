// The entries of the navigation, each with the key that follows "g" to open it. Some show one cell at a time.

export const SECTIONS = [
  { page: "overview", title: "Overview", key: "o", ofCell: true },
  { page: "chat", title: "Chat", key: "h" },
  { page: "attention", title: "Needs you", key: "n", ofCell: true },
  { page: "dead", title: "Dead letters", key: "d" },
  { page: "tasks", title: "Tasks", key: "t" },
  { page: "conversations", title: "Conversations", key: "c" },
  { page: "memory", title: "Memory", key: "m" },
  { page: "schedules", title: "Schedules", key: "s" },
  { page: "quotas", title: "Quotas", key: "q", ofCell: true },
  { page: "report", title: "Partition report", key: "r", ofCell: true },
];
