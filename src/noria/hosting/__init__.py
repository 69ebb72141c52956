"""Hosting: three miners keep a web application running while its owner is offline."""
