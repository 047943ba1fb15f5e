"""A mail service on the job queue Procrastinate: `mailer.py migrate | api | worker`.

The API defers a job for each mail, and a worker records the mail in the table `sent`. A job that has not finished
after 20 s is retried, so it may run twice. Unless SENDING is `idempotent`, its mail is then sent twice.
"""

import asyncio
import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import procrastinate

DATABASE = os.environ["DATABASE_URL"]
UNIQUE = ", UNIQUE (recipient, number)" if os.environ["SENDING"] == "idempotent" else ""
QUERIES = {
    "/sent": "SELECT number FROM sent WHERE recipient = %(recipient)s",
    "/pending": "SELECT id AS number FROM procrastinate_jobs WHERE task_name = 'send' AND status IN ('todo', 'doing')",
}

role = sys.argv[1]
connector = procrastinate.PsycopgConnector if role == "worker" else procrastinate.SyncPsycopgConnector
app = procrastinate.App(connector=connector(conninfo=DATABASE))


@app.task(name="send", retry=procrastinate.RetryStrategy(wait=1))
async def send(recipient, number):
    await app.connector.execute_query_async(
        "INSERT INTO sent VALUES (%(recipient)s, %(number)s) ON CONFLICT DO NOTHING",
        recipient=recipient,
        number=number,
    )
    await asyncio.sleep(0.1)  # the mail server's reply


@app.periodic(cron="* * * * * */10")
@app.task(name="retry_stalled_jobs", priority=1)
async def retry_stalled_jobs(timestamp):
    del timestamp
    # Heartbeats are not enough: a lost response from the database can strand a job with a worker that stays alive.
    for job in await app.job_manager.get_stalled_jobs(nb_seconds=20):
        await app.job_manager.retry_job(job)


def respond(path, recipient=None, number=None):
    if path == "/send":
        return send.defer(recipient=recipient, number=number)
    return [row["number"] for row in app.connector.execute_query_all(QUERIES[path], recipient=recipient)]


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        values = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            result = respond(self.path, *values)
        except procrastinate.exceptions.ConnectorException:
            self.send_error(503)
        else:
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps(result).encode())


if role == "worker":
    app.run_worker(concurrency=8, delete_jobs="successful")
elif role == "api":
    with app.open():
        ThreadingHTTPServer(("", 8080), Handler).serve_forever()
else:
    with app.open():
        app.schema_manager.apply_schema()
        app.connector.execute_query(f"CREATE TABLE sent (recipient text, number int{UNIQUE})")
