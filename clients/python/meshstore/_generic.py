"""The public classes that are generic in their mode. `meshstore` and `meshstore.aio` each export them in their own mode."""

# ruff: noqa: PLC0414 (type checkers treat `X as X` as an export)

from ._client import Client as Client
from ._client import Store as Store
from ._client import Transaction as Transaction
from ._consumer import Consumer as Consumer
from ._delivery_transaction import DeliveryTransaction as DeliveryTransaction
from ._documents import Collection as Collection
from ._engine import Engine as Engine
from ._engine_runner import EngineRunner as EngineRunner
from ._engine_runner import Presence as Presence
from ._locks import HeldLock as HeldLock
from ._locks import Lease as Lease
from ._locks import Lock as Lock
from ._mailbox import Delivery as Delivery
from ._mailbox import Mailbox as Mailbox
from ._paths import Paths as Paths
from ._results import Pages as Pages
from ._run import MailboxRunner as MailboxRunner
from ._values import Namespace as Namespace
from ._watch import Watch as Watch
