"""`--cluster sim`: nodes on virtual time, simulated at message level (`messages`) or as full programs (`whole`)."""
