"""How a group's chain differs from a public one: in who may finalise, and in its pace (protocol 4.7).

``consent.py`` keeps a minority from finalising, and ``idle_pace.py`` skips empty blocks meanwhile.
``resting_pace.py`` does so while nobody uses a group that has finality. Both paces count from the time that
``last_use.py`` finds.
"""
