from dataclasses import dataclass
from decimal import Decimal

from sqlalchemy import create_engine, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from refund_desk import settings

engine = create_engine(settings.DATABASE)


class Base(DeclarativeBase):
    pass


class OrderRow(Base):
    __tablename__ = "orders"
    id: Mapped[str] = mapped_column(primary_key=True)
    email: Mapped[str]
    item: Mapped[str]
    cents: Mapped[int]
    voucher_cents: Mapped[int] = mapped_column(default=0)


class Complaint(Base):
    __tablename__ = "complaints"
    id: Mapped[int] = mapped_column(primary_key=True)
    order: Mapped[str]
    text: Mapped[str]


@dataclass
class Order:
    id: str
    email: str
    item: str
    price: Decimal
    has_voucher: bool


def load_order(order_id: str) -> Order:
    with Session(engine) as session:
        row = session.get_one(OrderRow, order_id)
        return Order(row.id, row.email, row.item, Decimal(row.cents) / 100, row.voucher_cents > 0)


def voucher_value(order_id: str) -> Decimal:
    with Session(engine) as session:
        return Decimal(session.get_one(OrderRow, order_id).voucher_cents) / 100


def count_orders(email: str) -> int:
    with Session(engine) as session:
        return session.scalar(select(func.count()).where(OrderRow.email == email))


def save(session: Session, complaint: Complaint) -> int:
    session.add(complaint)
    session.commit()
    return complaint.id


def set_up() -> None:
    Base.metadata.create_all(engine)
    with Session(engine) as session:
        session.merge(OrderRow(id="A-1041", email="ann@example.org", item="Espresso machine", cents=124_900))
        session.merge(OrderRow(id="A-1042", email="bob@example.org", item="Kettle", cents=10_000, voucher_cents=2500))
        session.merge(OrderRow(id="A-1043", email="cem@example.org", item="Grinder", cents=34_950))
        session.commit()
