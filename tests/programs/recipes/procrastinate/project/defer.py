"""Defers a batch of jobs. The first has a queueing lock, which must keep its duplicate out."""

import sys

from procrastinate.exceptions import AlreadyEnqueued
from tasks import app, square

with app.open():
    first = square.configure(queue="batch", queueing_lock="first")
    first.defer(n=0)
    try:
        first.defer(n=0)
    except AlreadyEnqueued:
        square.configure(queue="batch").batch_defer(*({"n": n} for n in range(1, int(sys.argv[1]))))
    else:
        sys.exit("the queueing lock admitted a duplicate")
