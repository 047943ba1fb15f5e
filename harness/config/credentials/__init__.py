"""Keep passwords and tokens out of stored runs, reports and output. docs/secrets.md describes this for users.

    detection    which settings are secret, and which parts of their values
    references   `env:NAME` in place of a value, and the private copies of literal secrets
    settings     applies references to a whole configuration
    masking      removes known secrets from the text of servers, drivers and tests

A configuration in memory holds what the user gave. It is concealed where it is stored or printed, and references are
resolved where a value is used. Text is masked where it enters the harness, before it is shortened or normalized. Our
own files are never searched and rewritten: a password such as `read` must not change a history or a verdict.
"""
