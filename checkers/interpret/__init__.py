"""From records to a history: the meaning of fields and outcomes, and the order of events."""
