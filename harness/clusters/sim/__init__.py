"""`--cluster sim`: nodes on virtual time, at the level of `messages` or as `whole` programs."""
