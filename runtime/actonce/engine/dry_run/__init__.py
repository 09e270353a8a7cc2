"""`actonce check`: replays open tasks on a follower's copy, and writes and sends nothing."""
