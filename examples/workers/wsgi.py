"""A Flask application that starts its worker only in the process that serves requests.

flask --app examples/workers/wsgi.py run --debug
"""

import os

import click
from flask import Flask
from flask.helpers import get_debug_flag
from werkzeug.serving import is_running_from_reloader

import trioetcd

app = Flask(__name__)
client = trioetcd.blocking.open_client("http://127.0.0.1:2379")


def send_mail(job):
    print("welcome,", job.text, flush=True)


def serves_requests():
    if is_running_from_reloader():
        return True
    if "FLASK_RUN_FROM_CLI" not in os.environ:
        return __name__ != "__main__"  # a server such as gunicorn has imported this file
    command = click.get_current_context()
    reloads = command.params.get("reload")
    return command.info_name == "run" and not (get_debug_flag() if reloads is None else reloads)


if serves_requests():
    client.queue("mails").run_worker(send_mail)

if __name__ == "__main__":
    app.run(use_reloader=True)
