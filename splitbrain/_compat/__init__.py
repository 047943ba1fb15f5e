"""Code that exists only so that programs written for earlier releases keep working.

old_names   the old names of packages and modules
report      the functions that `harness.report` had in 0.1.0
attributes  the old names of the attributes of adapters
clusters    clusters with the methods of earlier releases

Files that earlier releases stored are read by `harness.record.legacy`.
"""
