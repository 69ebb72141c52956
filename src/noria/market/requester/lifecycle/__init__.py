"""The life cycle that verified, native and streaming jobs share."""
