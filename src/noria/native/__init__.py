"""The native tier: installed programs and Python packages, in a jail, among the members of a group."""
