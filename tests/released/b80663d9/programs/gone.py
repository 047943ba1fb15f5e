"""An adapter that declares HTTP 410 a refusal, as in docs/adapters.md."""

from statuses import Statuses


class Gone(Statuses):
    absent_status = 410
    refusal_patterns = ["^410 "]
