"""The web interface of `splitbrain serve`, which shows stored runs, failures and nightly runs.

`site` reads the runs, nightly reports and saved failures in the given folders. `app` handles requests by rendering
templates. `history` pages through a history, and `trends` draws charts of nightly runs.

Rules
    1. The server is read-only: no request changes anything, and no file in a store is written.
    2. Text from runs, systems and users is untrusted. Templates escape everything, a strict Content-Security-Policy is
       the second defence, and the files of a run are served as plain text.
    3. A name in a request is only looked up in a directory listing, and never used as a path.
    4. A request with an unknown Host header is rejected, so that another site cannot read the store through the
       user's browser (DNS rebinding).
    5. Pages need no JavaScript, and memory use does not grow with the length of a history.
"""
