"""Keep passwords and tokens out of stored runs, reports and output. docs/secrets.md describes this for users.

    detection    which settings are secret, and which parts of their values
    search       the secrets in variables, command lines and configuration files
    shell        hides the secret variables that a test does not name
    common_words words that are public, even if they are also a password
    references   `env:NAME` in place of a value, and the private copies of literal secrets
    settings     applies references to a whole configuration
    masking      removes known secrets from the text of servers, drivers and tests

A configuration in memory holds what the user gave. When it is stored or printed, each literal secret is *concealed*,
that is, replaced by a reference. A reference is resolved only where its value is used. Text from other programs is
*masked* (secrets become asterisks) as it enters the harness, before shortening could cut a secret in two. The harness's
own files are never searched and rewritten: a password such as `read` must not change a history or a verdict.
"""
