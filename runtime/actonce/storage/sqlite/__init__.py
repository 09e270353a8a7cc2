"""The journal on disk, and its repair, backup and export."""
