"""A network on several machines that share an invitation: its founding, and the admission of members."""
