"""User-defined code: how it is loaded, and how data is kept from naming it."""
