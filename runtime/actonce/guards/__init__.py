"""What a replica needs beside its claim before it acts: nothing, a majority or a lock service."""
