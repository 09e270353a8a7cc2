"""An assistant that settles invoices with tools, two of which need an approval."""
