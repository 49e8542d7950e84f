"""Patroni and PostgreSQL on the machine of the manual's application, as a client of the cluster."""

import json

import yaml

from tests.docs.machines import blocks
from tests.machines.machine import Machine
from tests.machines.processes import ROOT, report

SETTINGS = "/etc/app/patroni.yml"
PAGE = ROOT / "docs" / "compatibility.md"
_DATABASE = {  # the settings that the manual leaves to its reader
    "name": "app1",
    "restapi": {"listen": "127.0.0.1:8008", "connect_address": "app1:8008"},
    "bootstrap": {"dcs": {"loop_wait": 2}},
    "postgresql": {
        "listen": "127.0.0.1:5432",
        "connect_address": "app1:5432",
        "bin_dir": "/usr/lib/postgresql/15/bin",
        "data_dir": "/var/lib/postgresql/shop",
        "authentication": {
            "superuser": {"username": "postgres"},
            "replication": {"username": "copy"},
        },
    },
}


class Patroni:
    """One database server.  `admin` is the machine with the setup directory."""

    def __init__(self, machine: Machine, admin: Machine) -> None:
        self._machine = machine
        self._admin = admin
        self._writes = 0

    def install(self) -> None:
        report("Patroni starts")
        [user], [settings] = (
            [one.commands for one in blocks(PAGE, kind) if one.section == "Patroni"]
            for kind in ("sh", "yaml")
        )
        self._admin.shell(
            f"{user}cd /root/prod; trioetcd util certs client patroni --no-common-name"
        )
        self._machine.write(SETTINGS, settings + yaml.safe_dump(_DATABASE))
        self._machine.shell("""
            ln -s app /etc/patroni   # where the guides send an application's files
            python3 -m venv /opt/patroni
            /opt/patroni/bin/pip install --find-links /share/patroni 'patroni[etcd3,psycopg3]'
        """)
        self.restart_with("certs")

    def restart_with(self, certs: str) -> None:
        """Restart it with the certificate in this folder of the setup directory."""
        self._admin.shell(f"scp /root/prod/{certs}/patroni{{,-key}}.pem app1:/etc/app/")
        self._machine.shell(f"""
            chown -R postgres /etc/app
            ! systemctl is-active patroni || systemctl stop patroni
            systemd-run --unit=patroni --collect --uid=postgres /opt/patroni/bin/patroni {SETTINGS}
        """)
        self.check()

    def check(self) -> None:
        """Wait until the running Patroni leads, and has written to the store."""
        self._writes += 1
        change = json.dumps({"check": self._writes}, separators=(",", ":"))
        self._machine.until(f"""
            curl -fsS http://127.0.0.1:8008/primary
            curl -fsS -X PATCH -d '{change}' http://127.0.0.1:8008/config
        """)
        stored = self._admin.shell("trioetcd ctl get /service/shop/config --print-value-only")
        assert json.loads(stored)["check"] == self._writes
