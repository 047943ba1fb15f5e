"""Loading of user-defined code, and the gate that keeps data files from choosing code to run."""
