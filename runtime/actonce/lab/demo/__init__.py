"""`actonce demo`: replicas as real processes, a feed to post to, and a proxy that can cut a replica off."""
