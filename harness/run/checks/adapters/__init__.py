"""Is the adapter at fault, and not the system?

    every delete raised a NameError     ->  adapter: unknown, since no delete was tested

The *adapter* is the user's class that drives the system. A *declaration* is a line in it that states the system's
design, such as `serves_with_majority = False`. A *hint* names a declaration that would explain a failure. A *refusal*
is a system call that a virtual cluster fails, because it cannot simulate it.
"""
