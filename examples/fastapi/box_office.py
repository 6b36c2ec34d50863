"""A box office that never sells a seat twice, however many workers run it, and whatever happens to the cluster."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated
from uuid import UUID

from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from meshstore import aio
from pydantic import BaseModel, Field, PositiveInt

Name = Annotated[str, Field(pattern=r"^[a-z0-9-]{1,60}$")]


class Show(BaseModel):
    __collection__ = "shows"

    name: Name
    price: Decimal = Field(ge=0, max_digits=8, decimal_places=2)
    free_seats: int = Field(ge=0, le=100_000)


class Order(BaseModel):
    show: Name
    seats: PositiveInt


class State(Enum):
    BOOKED = "booked"
    CANCELLED = "cancelled"


class Booking(Order):
    __collection__ = "bookings"

    id: UUID
    total: Decimal
    state: State = State.BOOKED
    booked_at: datetime | None = None


class Sales(BaseModel):
    show: str = Field(validation_alias="_id")
    seats: int
    revenue: Decimal


SHOWS = {"primaryKey": "name", "fields": {"name": {"type": "string"}, "price": {"type": "decimal"}}}
BOOKINGS = {
    "primaryKey": "id",
    "fields": {
        "id": {"type": "uuid"},
        "show": {"references": "shows"},
        "total": {"type": "decimal"},
        "booked_at": {"type": "datetime", "default": "now"},
    },
}


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with aio.connect(service="box-office") as db:  # Reads MESHSTORE_ENDPOINTS.
        patient = db.with_deadline(60)
        await patient.collection(Show).declare(schema=SHOWS)
        await patient.collection(Booking).declare(schema=BOOKINGS)
        app.state.db = db
        yield


app = FastAPI(title="Box office", lifespan=lifespan)
Database = Annotated[aio.Client, Depends(lambda: app.state.db)]


@app.exception_handler(aio.DuplicateKey)
async def taken(request: Request, error: aio.DuplicateKey) -> JSONResponse:
    return JSONResponse({"detail": f"{error.values[0]} exists already"}, 409)


@app.exception_handler(aio.Conflict)
@app.exception_handler(aio.OutcomeUnknown)
@app.exception_handler(aio.QuotaExceeded)
@app.exception_handler(aio.Unavailable)
async def try_again(request: Request, error: aio.Error) -> JSONResponse:
    """Callers choose the ids of shows and bookings, so they may repeat any request, even one that has taken effect."""
    return JSONResponse({"detail": "please try again"}, 503, {"Retry-After": "1"})


@app.post("/shows", status_code=201)
async def add_show(show: Show, db: Database) -> Show:
    await db.collection(Show).insert(show)
    return show


@app.get("/shows")
async def list_shows(db: Database) -> list[Show]:
    return await db.collection(Show).find({}).to_list()


@app.get("/bookings/{id}")
async def get_booking(id: UUID, db: Database) -> Booking:
    booking = await db.collection(Booking).get(id)
    if booking is None:
        raise HTTPException(404, "there is no such booking")
    return booking


@app.put("/bookings/{id}")
async def book(id: UUID, order: Order, db: Database) -> Booking:
    async def take_seats(tx: aio.Transaction) -> None:
        if earlier := await tx.collection(Booking).get(id):
            if earlier.show != order.show or earlier.seats != order.seats:
                raise HTTPException(409, "another booking has this id")
            return
        show = await tx.collection(Show).get(order.show)
        if show is None:
            raise HTTPException(404, "there is no such show")
        if show.free_seats < order.seats:
            raise HTTPException(409, f"only {show.free_seats} seats are free")
        await tx.collection(Show).update_one({"_id": show.name}, {"$inc": {"free_seats": -order.seats}})
        await tx.collection(Booking).insert(Booking(id=id, total=order.seats * show.price, **order.model_dump()))

    await db.transact(take_seats)
    return await get_booking(id, db)


@app.delete("/bookings/{id}")
async def cancel(id: UUID, db: Database) -> Booking:
    async def return_seats(tx: aio.Transaction) -> None:
        still_booked = {"_id": id, "state": State.BOOKED}
        if booking := await tx.collection(Booking).find_and_update(still_booked, {"state": State.CANCELLED}):
            await tx.collection(Show).update_one({"_id": booking.show}, {"$inc": {"free_seats": booking.seats}})

    await db.transact(return_seats)
    return await get_booking(id, db)


@app.get("/sales")
async def list_sales(db: Database) -> list[Sales]:
    totals = db.collection(Booking).aggregate(
        [
            {"$match": {"state": State.BOOKED}},
            {"$group": {"_id": "$show", "seats": {"$sum": "$seats"}, "revenue": {"$sum": "$total"}}},
            {"$sort": {"revenue": -1}},
        ]
    )
    return [Sales.model_validate(total) async for total in totals]
