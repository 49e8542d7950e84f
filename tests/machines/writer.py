"""A program that writes to a cluster, and logs when each write has succeeded.

Without arguments, it runs in a pod, and writes through the Service.  Otherwise it uses these URLs,
and root's certificate in the directory $CERTS.
"""

import itertools
import os
import sys
import time

import trioetcd

INTERVAL_SECONDS = 0.1


def main() -> None:
    if urls := sys.argv[1:]:
        certs = os.environ["CERTS"]
        tls = trioetcd.TLSSettings(
            cert_file=f"{certs}/root.pem",
            key_file=f"{certs}/root-key.pem",
            trusted_ca_file=f"{certs}/ca.pem",
        )
        opened = trioetcd.blocking.open_client(*urls, tls=tls)
    else:
        password = os.environ["PASSWORD"]
        opened = trioetcd.blocking.open_client("http://etcd:2379", user="root", password=password)
    with opened as client:
        for number in itertools.count():
            try:
                client.put(f"written/{number}", "")
            except trioetcd.EtcdError as error:
                print("failed", time.monotonic(), repr(error), flush=True)
            else:
                print("wrote", time.monotonic(), f"written/{number}", flush=True)
            time.sleep(INTERVAL_SECONDS)


if __name__ == "__main__":
    main()
