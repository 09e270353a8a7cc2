"""Guards decide what a replica needs besides its claim before it acts: nothing, a majority or a lock service."""
