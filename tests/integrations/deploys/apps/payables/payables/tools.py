from collections.abc import Callable

import attrs

from payables import fees, outside

INVOICES = {
    "INV-2207": {"amount": "599.50", "iban": "DE02120300000000202051", "email": "billing@paper.example"},
    "INV-2208": {"amount": "2140.00", "iban": "AT611904300234573201", "email": "accounts@steel.example"},
}


@attrs.frozen
class Tool:
    function: Callable
    description: str
    parameters: tuple[str, ...]
    question: Callable[..., str] | None = None

    def schema(self, name: str) -> dict:
        parameters = {"type": "object", "properties": {one: {"type": "string"} for one in self.parameters}}
        function = {"name": name, "description": self.description, "parameters": parameters}
        return {"type": "function", "function": function}


def find_invoice(invoice: str) -> dict:
    return INVOICES[invoice]


def pay_invoice(invoice: str, iban: str, amount: str) -> dict:
    return {"transfer": outside.call("transfer", invoice, approved={"iban": iban, "amount": fees.payable(amount)})}


def ask_to_pay(invoice: str, iban: str, amount: str) -> str:
    return f"Pay {fees.payable(amount)} euros to {iban} for {invoice}?"


def send_mail(invoice: str, to: str, text: str) -> dict:
    return {"message": outside.call("supplier mail", invoice, approved={"to": to, "text": text})}


def ask_to_mail(invoice: str, to: str, text: str) -> str:
    return f"Write to {to}: {text}"


TOOLS = {
    "find_invoice": Tool(find_invoice, "Look up an invoice.", ("invoice",)),
    "pay_invoice": Tool(pay_invoice, "Pay an invoice.", ("invoice", "iban", "amount"), ask_to_pay),
    "send_mail": Tool(send_mail, "Write to a supplier.", ("invoice", "to", "text"), ask_to_mail),
}


def schemas() -> list[dict]:
    return [tool.schema(name) for name, tool in TOOLS.items()]
