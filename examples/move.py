"""Billing changes to another cluster and back, while a shop takes orders. It starts both clusters itself.

python examples/move.py

No order is lost or billed twice. docs/kafka/moving.md explains the commands.
"""

import subprocess
import sys
import threading

from confluent_kafka import Consumer, Producer

from corral.testing import Broker


def take_orders(servers: str, closed: threading.Event) -> None:
    producer = Producer({"bootstrap.servers": servers})
    number = 0
    while not closed.wait(0.01):
        producer.produce("orders", str(number))
        producer.flush()
        number += 1


def bill(servers: str, count: int) -> list[int]:
    """Bill the next orders, wherever the group is."""
    consumer = Consumer(
        {
            "bootstrap.servers": servers,
            "group.id": "billing",
            "auto.offset.reset": "earliest",
            "enable.auto.offset.store": False,  # An order is billed once it is stored: see docs/kafka/moving.md.
        }
    )
    consumer.subscribe(["orders"])
    billed = []
    while len(billed) < count:
        message = consumer.poll(1)
        if message is not None and message.error() is None:
            billed.append(int(message.value()))
            consumer.store_offsets(message)
    consumer.close()
    print(f"billed at {servers}: {billed[0]} to {billed[-1]}", flush=True)
    return billed


def main(count: int = 200) -> None:
    with Broker(in_process=False) as old, Broker(in_process=False) as new:
        old.create_topic("orders")
        closed = threading.Event()
        shop = threading.Thread(target=take_orders, args=(old.address, closed))
        shop.start()

        def move(*command: str) -> list[str]:
            return [sys.executable, "-m", "corral", "move", *command, "--from", old.address, "--to", new.address]

        try:
            billed = bill(old.address, count)
            subprocess.run(move("plan"), check=True)
            with subprocess.Popen(move("run")) as copying:
                try:
                    subprocess.run(move("cutover", "billing", "--wait", "60"), check=True)
                    billed += bill(new.address, count)
                    subprocess.run(move("cutover", "billing", "--back"), check=True)
                    billed += bill(old.address, count)
                finally:
                    copying.terminate()
        finally:
            closed.set()
            shop.join()
    assert billed == list(range(3 * count))
    print(f"{len(billed)} orders, each billed once")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
