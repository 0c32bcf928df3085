"""Clients for rlnode, a clustered rate limiter.

`Client` blocks, and `AsyncClient` runs on asyncio or trio. The modules `rlnode.asgi` and
`rlnode.wsgi` limit a whole web application.
"""

from ._async_client import AsyncClient
from ._blocking import Client
from ._local import LocalLimit, OnSilence
from ._model import (
    Answer,
    BusyError,
    Check,
    CredentialError,
    Detail,
    Error,
    Freshness,
    InvalidCheckError,
    Op,
    Reason,
    RejectedError,
    Settled,
    SettleOutcome,
    Silence,
)
from ._outcome import Outcome
from ._paths import normalise
from ._reservation import AsyncReservation, Reservation

__all__ = [
    "Answer",
    "AsyncClient",
    "AsyncReservation",
    "BusyError",
    "Check",
    "Client",
    "CredentialError",
    "Detail",
    "Error",
    "Freshness",
    "InvalidCheckError",
    "LocalLimit",
    "OnSilence",
    "Op",
    "Outcome",
    "Reason",
    "RejectedError",
    "Reservation",
    "SettleOutcome",
    "Settled",
    "Silence",
    "normalise",
]
