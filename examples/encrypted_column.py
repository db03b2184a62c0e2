"""An encrypted column with SQLAlchemy: each card number is under the key of its tenant.

Usage: python encrypted_column.py, with the jobs create, encrypt and decrypt for 'tenant/*'
"""

from collections.abc import Sequence
from uuid import UUID, uuid7

from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from keystead_client import Tenants

tenants = Tenants(prefix="tenant/")


class Base(DeclarativeBase):
    """The application's tables."""


class Payment(Base):
    """A row with an encrypted column. A column type cannot do this, because it does not see the row's tenant."""

    __tablename__ = "payments"

    id: Mapped[UUID] = mapped_column(primary_key=True)
    tenant: Mapped[str]
    encrypted_card: Mapped[bytes]

    def __init__(self, tenant: str, card: str) -> None:
        super().__init__(id=uuid7(), tenant=tenant)  # the context needs the ID before the row is stored
        self.card = card

    @property
    def card_context(self) -> dict[str, str]:
        """Binds the value to its cell, so that a copy in another row or column does not decrypt."""
        return {"column": "payments.card", "row": str(self.id)}

    @property
    def card(self) -> str:
        """The card number. Each access is a request, so that nothing outlasts an erasure."""
        return tenants.decrypt(self.tenant, self.encrypted_card, context=self.card_context).decode()

    @card.setter
    def card(self, number: str) -> None:
        self.encrypted_card = tenants.encrypt(self.tenant, number.encode(), context=self.card_context)


def read_cards(payments: Sequence[Payment]) -> list[str]:
    """Decrypt the cards of many rows, also of different tenants, in few requests."""
    items = [(payment.tenant, payment.encrypted_card, payment.card_context) for payment in payments]
    return [card.decode() for card in tenants.decrypt_many(items)]


if __name__ == "__main__":
    engine = create_engine("sqlite:///payments.db")
    Base.metadata.create_all(engine)
    with Session(engine) as session:
        for name, number in (("acme", "4111111111111111"), ("globex", "5500000000000004")):
            tenants.create(name)
            session.add(Payment(name, number))
        session.commit()
        print(*read_cards(session.scalars(select(Payment).order_by(Payment.id)).all()))
