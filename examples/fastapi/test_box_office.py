"""Tests the box office over HTTP, in two worker processes. Run it with `meshstore dev --chaos -- pytest`."""

import random
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path
from uuid import uuid4

import httpx
import pytest

SEATS = 30
PRICE = Decimal("19.90")
CUSTOMERS = 6
# Long enough for every kind of fault to come up.
SELLING_TIME_S = 35
PATIENCE_S = 300


class Browser:
    def __init__(self, http: httpx.Client) -> None:
        self._http = http

    def ask(self, method: str, path: str, **body: object) -> httpx.Response:
        """Retries a request while the box office responds with 503, for up to `PATIENCE_S`."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            response = self._http.request(method, path, json=body or None)
            if response.status_code != 503 or time.monotonic() > deadline:
                return response
            time.sleep(int(response.headers["Retry-After"]))

    def add_show(self) -> str:
        name = str(uuid4())
        # A repeated request may find the show of its first attempt.
        assert self.ask("POST", "/shows", name=name, price=str(PRICE), free_seats=SEATS).status_code in (201, 409)
        return name

    def free_seats(self, name: str) -> int:
        [show] = [show for show in self.ask("GET", "/shows").json() if show["name"] == name]
        return int(show["free_seats"])


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    # Requests wait in the socket until a worker has started.
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        command = [sys.executable, "-m", "uvicorn", "box_office:app", f"--fd={listener.fileno()}", "--no-access-log"]
        workers = [subprocess.Popen(command, cwd=Path(__file__).parent, pass_fds=[listener.fileno()]) for _ in range(2)]
    with httpx.Client(base_url=url, timeout=PATIENCE_S, headers={"Connection": "close"}, trust_env=False) as http:
        yield Browser(http)
    for worker in workers:
        worker.terminate()
        worker.wait()


def buy_until_sold_out(browser: Browser, show: str) -> int:
    """Books seats, cancels some, and clicks everything twice. Returns how many seats this customer was promised."""
    promised = 0
    wanted = random.randint(1, 4)
    while wanted:
        path = f"/bookings/{uuid4()}"
        response = browser.ask("PUT", path, show=show, seats=wanted)
        if response.status_code == 409:
            wanted -= 1
            continue
        assert response.status_code == 200, response.text
        assert browser.ask("PUT", path, show=show, seats=wanted).json() == response.json()
        if random.random() < 0.3:
            assert [browser.ask("DELETE", path).json()["state"] for _ in range(2)] == ["cancelled", "cancelled"]
        else:
            promised += wanted
    return promised


def test_each_seat_is_sold_and_paid_exactly_once(browser: Browser) -> None:
    closing_time = time.monotonic() + SELLING_TIME_S
    while time.monotonic() < closing_time:
        show = browser.add_show()
        with ThreadPoolExecutor(CUSTOMERS) as threads:
            customers = [threads.submit(buy_until_sold_out, browser, show) for _ in range(CUSTOMERS)]
        assert sum(customer.result() for customer in customers) == SEATS
        assert browser.free_seats(show) == 0
        assert {"show": show, "seats": SEATS, "revenue": str(SEATS * PRICE)} in browser.ask("GET", "/sales").json()


def test_a_refused_request_changes_nothing(browser: Browser) -> None:
    show = browser.add_show()
    path = f"/bookings/{uuid4()}"
    assert browser.ask("POST", "/shows", name=show, price=1, free_seats=1).json()["detail"] == f"{show} exists already"
    assert browser.ask("PUT", path, show=show, seats=SEATS + 1).status_code == 409
    assert browser.ask("PUT", path, show=show, seats=-1).status_code == 422
    assert browser.ask("PUT", path, show="unknown", seats=1).status_code == 404
    assert browser.ask("DELETE", path).status_code == 404
    assert browser.ask("PUT", path, show=show, seats=1).json()["booked_at"] is not None
    assert browser.ask("PUT", path, show=show, seats=2).status_code == 409
    assert browser.free_seats(show) == SEATS - 1
