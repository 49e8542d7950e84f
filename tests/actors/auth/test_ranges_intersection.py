"""The intersection of key ranges covers exactly the keys that both cover."""

import random

from trioetcd.actors.auth.permissions import KeyRanges

KEYS = [bytes([letter]) + rest for letter in b"abcdef" for rest in (b"", b"\0")]
REQUESTS = [(key, end) for key in KEYS for end in (b"", b"\0", *KEYS) if end <= b"\0" or end > key]


def test_the_intersection_covers_what_both_cover():
    rng = random.Random(0)
    for _ in range(200):
        one, other = (KeyRanges(rng.sample(REQUESTS, rng.randrange(5))) for _ in range(2))
        both = one & other
        for request in REQUESTS:
            assert both.cover(*request) == (one.cover(*request) and other.cover(*request))
