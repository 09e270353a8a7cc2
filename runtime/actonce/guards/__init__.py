"""Guards decide what a replica needs besides its claim before it acts: nothing, or a majority of the voters."""
