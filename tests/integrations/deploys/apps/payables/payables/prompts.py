SYSTEM = """You settle the invoices of a small company.
Look an invoice up before you pay it. Then tell the supplier."""


def task(invoice: str) -> str:
    return f"Please settle invoice {invoice}."
