"""The owner's side: packs, deploys and manages an application."""
