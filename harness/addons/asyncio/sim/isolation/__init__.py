"""Modules, global state and environment variables for each simulated process.

Some state stays shared, and outlives a kill: objects of the test and its fixtures, the internal state of extension
modules, locks that a package creates on import, module-level generators, `__subclasses__()`, codecs, `sys.meta_path`,
and a program's patches of the standard library. A lock from before the run is not simulated, so a thread that blocks on
it aborts the run after a minute.
"""
