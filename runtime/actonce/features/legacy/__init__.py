"""Reads the replicated records that releases before 0.9.0 have written, so that all other code knows one format.

What a user has stored with any release opens in every later one, and its open tasks go on without acting twice. A
replica migrates its journal when it opens it. It cannot do so with a record: the bytes of a record break ties between
replicas, and a folder that joins late may bring more of them. So these readers stay for good, and nothing here writes
an old format. Each module stands in the order of imports where the feature stands that it serves.

| Module | Reads | Written by |
|---|---|---|
| `records.py` | Steps, effects, posts and waits without a `Record` | 0.1.0 to 0.3.0 |
| `children.py` | Children without any note | 0.1.0 and 0.2.0 |
| `worker_names.py` | The names of a worker process's contexts in digests | 0.2.0 |
| `tool_context.py` | A tool's changes to the context of the OpenAI Agents SDK | 0.2.0 and 0.3.0 |
| `posts.py` | Half-sent Markdown texts | 0.3.0 and 0.4.0 |
| `change_rows.py` | A step's changes to its arguments, as rows | 0.4.0 |
| `replaced_turns.py` | Turns of a chat that were replaced without a mark | Up to 0.5.0 |

Some differences cannot be read away, because a replay must compare them with the running call, or because they are one
default in a parser. The code that meets one speaks only of the shape of the data. This is where each shape comes from.
Paths are below `features/`, or else below `actonce/`.

| Shape | Where | Written by |
|---|---|---|
| A cursor with only "offset" and "head", and the key of a line | `sources/jsonl.py` | 0.1.0 |
| LangGraph's former keys, shared threads and shared values | `integrations/langgraph/` | 0.2.0 |
| The former keys of agent runs, and the former view of a sync run | `integrations/openai_agents/` | 0.2.0 |
| A streamed run that is recorded as a parallel one | `integrations/pydantic_ai/keys.py` | 0.2.0 |
| A *legacy* record, digest or fingerprint, and an outcome without a record | `replay/`, `steps/` | Up to 0.3.0 |
| A digest of the call behind a fingerprint | `replay/recorded.py` | 0.3.0 |
| A breakpoint that was left to the handler | `integrations/langgraph/approving.py` | 0.3.0 |
| A Slack message without the mark of its files | `channels/attachments.py` | 0.3.0 |
| A typed value that marks no field as mistyped | `core/values/exact/reading.py` | 0.3.0 |
| A failure without its list of effects | `model/failures.py` | Up to 0.3.0 |
| A turn that was unloaded without a note of what it used | `conversations/passing.py` | Up to 0.3.0 |
| A schedule of whole days without its zone | `schedules/service.py` | 0.3.0 |
| A zone such as EST that stands for an offset | `schedules/definitions.py` | 0.3.0 |
| Only verbatim digests of source, unpacked digests, and no version of the app | `replay/` | 0.4.0 |
| The items of a list in place of its length | `memory/transaction.py` | Up to 0.4.0 |
| A wait without the text of its approval event | `replay/records.py` | Up to 0.5.0 |
| Reads of memory under the id of a wait | `replay/memory/read_notes.py` | Up to 0.6.0 |
| An effect of a tool without its arguments | `integrations/openai_agents/tools.py` | Up to 0.6.0 |
| The history of a chat whose page sends it | `loop/history.py` | Projects of 0.6.0 too |
| An effect without a slot or a mark | `replay/debts.py`, `steps/numbering.py` | Up to 0.7.0 |
| A turn that waits for a signal where a channel would ask | `loop/approvals.py` | 0.7.0 |
| A `Packing` that is a boolean | `replay/records.py` | Up to 0.8.0 |
| The usage of a call without its model and cached tokens | `chats/usage.py` | Up to 0.8.0 |
| A cancellation without a note | `steps/api.py` | Up to 0.8.0 |
| The digest of an MCP call that holds only the tool's name | `loop/mcp.py` | From 0.8.0 on |
| The attributes of an error in two forms | `steps/errors.py` | 0.5.0 to 0.9.0 |

A later release has also written some of these, while a replica of the one named held its mesh back.
"""
